"""The job of ``compose run`` has its service's surroundings, and takes none of its requests."""

from pathlib import Path
from typing import Any

import pytest
from support.causes import task_status

from pyswarm.cli.composefile.cluster.translate import Translation, translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.cli.deploy.one_off.job import OneOffJob, finish_spec, job_key, with_job
from pyswarm.cli.deploy.one_off.task import exit_code
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.labels import ONE_OFF_LABEL

PROJECT = """
services:
  db: {image: db}
  web:
    build: .
    container_name: front
    depends_on: [db]
    environment: {A: "1", B: "2"}
    healthcheck: {test: "false"}
    labels: {pyswarm.domain: shop.test, team: sales}
    networks: {default: {aliases: [www]}}
    ports: ["8080:80"]
    restart: always
    volumes: ["data:/data", /cache]
    deploy: {labels: {traefik.enable: "true"}, placement: {constraints: [node.role == worker]}}
volumes: {data: {}}
"""
JOB = OneOffJob("web", "web-run-1", {"environment": {"B": "3"}, "command": ["true"]}, True, False)


def translated(directory: Path, job: OneOffJob) -> Translation:
    (directory / "compose.yaml").write_text(PROJECT)
    project = with_job(load_project(ProjectOptions((str(directory / "compose.yaml"),), "shop"), {}), job)
    translation = translate(project)
    finish_spec(translation, "shop_web-run-1", project.model["services"][job.key], is_attached=True)
    return translation


def test_the_job_runs_once_beside_its_service(tmp_path: Path) -> None:
    translation = translated(tmp_path, JOB)
    db, spec = translation.stack.services
    template, container = spec["TaskTemplate"], spec["TaskTemplate"]["ContainerSpec"]
    assert (db["Name"], spec["Name"], spec["Mode"]) == ("shop_db", "shop_web-run-1", {"ReplicatedJob": {}})
    assert (container["Image"], container["Args"], container["Env"]) == ("shop-web", ["true"], ["A=1", "B=3"])
    assert (template["RestartPolicy"], container["Healthcheck"]) == ({"Condition": "none"}, {"Test": ["NONE"]})
    assert template["Placement"] == {"Constraints": ["node.role == worker"]}
    assert template["Pyswarm"] == {"AwaitAttach": True}
    assert (template["Networks"][0]["Aliases"], spec["EndpointSpec"]["Ports"]) == (["web-run-1"], [])
    assert (spec["Labels"][ONE_OFF_LABEL], "traefik.enable" in spec["Labels"]) == ("web", False)
    assert ("pyswarm.domain" in spec["Labels"] | container["Labels"], container["Labels"]["team"]) == (
        False,
        "sales",
    )
    assert {one["Target"]: one.get("Source") for one in container["Mounts"]} == {
        "/data": "shop_data",
        "/cache": None,
    }
    assert any(group.services == ("web", "web-run-1") and group.is_shared for group in translation.storage.groups)


def test_dependencies_and_ports_are_the_users_choice(tmp_path: Path) -> None:
    (spec,) = translated(tmp_path, JOB._replace(with_dependencies=False, with_ports=True)).stack.services
    assert "DependsOn" not in spec.get("Pyswarm", {})
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [8080]


def test_a_long_name_is_shortened_to_what_the_swarm_takes() -> None:
    assert len(f"shop_{job_key('shop', 'w' * 58, 'abcdef')}") == 63


class Daemon:
    def __init__(self, state: str, error: str, code: int) -> None:
        self._status = task_status(State=state, Err=error, Message="ended", ContainerStatus={"ExitCode": code})

    def listed(self, _kind: str, _filters: object) -> list[Any]:
        return [{"CreatedAt": "", "Status": self._status}]


def test_only_a_command_that_ended_by_itself_gives_its_exit_code() -> None:
    def code_after(*status: Any) -> int:
        daemon: Any = Daemon(*status)
        return exit_code(daemon, "job")

    assert code_after("complete", "", 0) == 0
    assert code_after("failed", "task: non-zero exit (3)", 3) == 3
    with pytest.raises(CliError, match="task is rejected: No such image"):
        code_after("rejected", "No such image", 0)
    with pytest.raises(CliError, match="task is shutdown: ended"):
        code_after("shutdown", "", 0)
