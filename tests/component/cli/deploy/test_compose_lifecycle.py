"""What Compose's commands do to scheduled jobs, sidecars and rollbacks, against a real manager."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.raft_cluster import eventually

from pyswarm.common.docker.labels import HAS_SIDECARS_LABEL
from pyswarm.manager.monitoring.status.services import examine

WEB: dict[str, Any] = {"image": "web", "pull_policy": "never", "deploy": {"update_config": {"monitor": "50ms"}}}
NIGHTLY = {"image": "once", "pull_policy": "never", "labels": {"pyswarm.schedule": "0 3 1 1 *"}}
SIDECAR = {**WEB, "network_mode": "service:vpn"}
NOWHERE = {"constraints": ["node.labels.zone == none"]}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        yield swarm


@pytest.fixture
def entered_ids(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The IDs of the tasks that ``compose exec`` has chosen. Agents in memory have no containers to enter."""
    ids: list[str] = []
    monkeypatch.setattr("pyswarm.cli.tasks.running.RunningTask.of", lambda task: ids.append(task["ID"]))
    monkeypatch.setattr("pyswarm.cli.commands.compose.exec.execute", mock.Mock())
    return ids


async def test_rm_keeps_a_scheduled_job_until_kill_has_stopped_it(swarm: ComposeSwarm) -> None:
    swarm.write({"clean": NIGHTLY})
    await swarm.compose("up")
    await swarm.pyswarm("service", "update", "--force", "app_clean")
    assert await swarm.compose("rm", "-f") == "No stopped containers\n"
    assert await swarm.compose("kill", "-s", "HUP") == "No container to kill\n"
    await swarm.compose("kill")
    assert swarm.service("clean").stopped is not None
    assert "Going to remove app_clean" in await swarm.compose("rm", "-f")


async def test_a_sidecar_of_a_stopped_service_is_no_problem_and_is_not_waited_for(swarm: ComposeSwarm) -> None:
    swarm.write({"vpn": WEB, "app": SIDECAR})
    await swarm.compose("up")
    await swarm.compose("stop", "vpn")
    tasks, app = swarm.store.view.tasks, swarm.service("app")
    await eventually(lambda: any("is stopped" in task.status.err for task in tasks.by_service(app.id)))
    assert not examine(swarm.store.view, app, app.updated_at.replace(year=2999)).troubles
    for argv in (("restart", "app"), ("exec", "app", "true")):
        assert "app_vpn, whose network it uses, is stopped" in await swarm.compose(*argv, code=1)
    assert swarm.service("app").spec == app.spec
    await swarm.compose("restart")
    assert sorted(swarm.running()) == ["app_app.1", "app_vpn.1"]


async def test_exec_in_a_sidecar_waits_for_the_update_of_its_owner(
    swarm: ComposeSwarm, entered_ids: list[str]
) -> None:
    swarm.write({"vpn": WEB, "app": SIDECAR})
    await swarm.compose("up")
    old_id = swarm.running()["app_app.1"]
    # The old tasks go on running while the image of the owner's new task is pulled.
    swarm.agents.pull_s = 1.0
    swarm.write({"vpn": {**WEB, "image": "web:2"}, "app": SIDECAR})
    await swarm.compose("up", "-d")
    await swarm.compose("exec", "app", "true")
    assert entered_ids == [swarm.running()["app_app.1"]] != [old_id]


@pytest.mark.parametrize(
    "change",
    [
        {"image": "missing"},
        {"image": "web:2", "deploy": {"update_config": {"order": "start-first"}, "placement": NOWHERE}},
    ],
    ids=["failed", "pending"],
)
async def test_exec_enters_a_sidecar_although_the_update_of_its_owner_does_not_proceed(
    swarm: ComposeSwarm, entered_ids: list[str], monkeypatch: pytest.MonkeyPatch, change: dict[str, Any]
) -> None:
    swarm.write({"vpn": WEB, "app": SIDECAR})
    await swarm.compose("up")
    old_id = swarm.running()["app_app.1"]
    swarm.write({"vpn": {**WEB, **change}, "app": SIDECAR})
    await swarm.compose("up", "-d")
    monkeypatch.setattr("pyswarm.cli.deploy.waiting.health.BLOCKED_TIMEOUT_S", 0.2)
    await swarm.compose("exec", "app", "true")
    assert entered_ids == [old_id]


async def test_exec_in_a_sidecar_waits_for_only_one_replica_of_its_owner(
    swarm: ComposeSwarm, entered_ids: list[str]
) -> None:
    owner = {**WEB, "deploy": {"replicas": 2, "update_config": {"monitor": "50ms", "delay": "30s"}}}
    sidecar = {**SIDECAR, "deploy": {"replicas": 2}}
    swarm.write({"vpn": owner, "app": sidecar})
    await swarm.compose("up")
    old_ids = set(swarm.running().values())
    swarm.write({"vpn": {**owner, "image": "web:2"}, "app": sidecar})
    await swarm.compose("up", "-d")
    await swarm.compose("exec", "app", "true")
    (entered_id,) = entered_ids
    assert entered_id not in old_ids
    assert len(old_ids.intersection(swarm.running().values())) == 2


async def test_a_sidecar_in_a_profile_marks_its_owner_while_it_is_deployed(swarm: ComposeSwarm) -> None:
    swarm.write({"vpn": WEB, "app": {**SIDECAR, "profiles": ["debug"]}})
    await swarm.compose("up")
    assert HAS_SIDECARS_LABEL not in swarm.service("vpn").spec.labels
    await swarm.compose("up", "app")
    assert "is up to date" in await swarm.compose("up")
    assert HAS_SIDECARS_LABEL in swarm.service("vpn").spec.labels


@pytest.mark.parametrize(("failure_action", "previous"), [("pause", "V=1"), ("rollback", "V=2")])
async def test_restart_keeps_the_previous_spec_unless_a_failure_would_go_back_to_it(
    swarm: ComposeSwarm, failure_action: str, previous: str
) -> None:
    deploy = {"update_config": {"monitor": "50ms", "failure_action": failure_action}}
    for variable in ("V=1", "V=2"):
        swarm.write({"web": {**WEB, "environment": [variable], "deploy": deploy}})
        await swarm.compose("up")
    before = swarm.running()
    await swarm.compose("restart")
    assert swarm.running() != before
    await swarm.pyswarm("service", "rollback", "-d", "app_web")
    assert swarm.service("web").spec.task_template.container_spec.env == (previous,)
