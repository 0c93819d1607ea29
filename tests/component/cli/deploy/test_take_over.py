"""``compose up --take-over`` makes a stack a project, and changes only what its plan shows."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import yaml
from support.simulated.world import World, simulated_swarm

pytestmark = pytest.mark.slow

STACK = ("--resolve-image", "never", "-c", "compose.yaml", "app")
UP = ("compose", "-p", "app", "up", "-d", "--pull", "never")
SERVICES: dict[str, Any] = {
    "db": {"image": "postgres:16", "volumes": ["data:/var/lib/postgresql/data"], "secrets": ["key"]},
    "web": {"image": "web", "volumes": ["/srv/web:/srv"], "configs": ["conf"]},
    "migrate": {"image": "once", "deploy": {"mode": "replicated-job"}},
}


def write(folder: Path, services: dict[str, Any]) -> None:
    files = {"secrets": {"key": {"file": "content"}}, "configs": {"conf": {"file": "content"}}}
    (folder / "content").write_text("text")
    (folder / "compose.yaml").write_text(yaml.safe_dump({"services": services, "volumes": {"data": {}}, **files}))


def run(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    world.wait(30)
    return outcome.output


def task_ids(world: World) -> set[str]:
    return {task.id for task in world.store.view.tasks.values()}


def condition(world: World, name: str) -> str:
    return world.store.view.services.find(f"app_{name}").spec.task_template.restart_policy.condition


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        write(tmp_path, SERVICES)
        run(made, "stack", "deploy", *STACK)
        yield made


def test_the_same_file_restarts_no_task_and_runs_no_job(world: World) -> None:
    before = task_ids(world)
    run(world, *UP, "--take-over")
    assert "is up to date" in run(world, *UP)
    assert (task_ids(world), condition(world, "db")) == (before, "any")


def test_a_rollback_makes_the_project_a_stack_again(world: World) -> None:
    before = task_ids(world)
    run(world, *UP, "--take-over")
    run(world, "compose", "-p", "app", "rollback", "1")
    assert "Stack app is up to date" in run(world, "stack", "diff", *STACK)
    assert task_ids(world) == before


def test_a_restart_condition_stays_until_the_file_names_another(world: World, tmp_path: Path) -> None:
    write(tmp_path, {**SERVICES, "web": {**SERVICES["web"], "restart": "no"}, "new": {"image": "web"}})
    assert "RestartPolicy.Condition: none" in run(world, "compose", "-p", "app", "diff", "--take-over")
    run(world, *UP, "--take-over")
    assert [condition(world, name) for name in ("db", "web", "new")] == ["any", "none", "on-failure"]
