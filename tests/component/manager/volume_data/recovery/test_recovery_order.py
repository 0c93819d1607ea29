"""On a simulated swarm: after each kind of recovery, an application starts only once its database runs."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated import agents
from support.simulated.host import Container, Host
from support.simulated.jobs import Job
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import Task, TaskState
from pyswarm.manager.tasks.orchestrator.features.recovery_order import MAX_START

pytestmark = pytest.mark.slow

IMAGE = {"image": "db", "pull_policy": "never"}
DB = {**IMAGE, "volumes": ["data:/data"]}
WEB = {**IMAGE, "volumes": ["files:/files"], "depends_on": ["db"]}
STANDBY = {"labels": {"pyswarm.size": "1G", "pyswarm.standby": "1"}}


class Starts:
    """Records the order in which the containers of services start."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def started(self, _host: Host, container: Container) -> None:
        self.names.append(container.task.service_name.removeprefix("app_"))

    def stopping(self, *_args: object) -> None:
        """Ignores the stop of a container."""

    def deleted(self, *_args: object, **_kwargs: object) -> None:
        """Ignores the deletion of data."""


@pytest.fixture
def starts() -> Starts:
    return Starts()


@pytest.fixture
def world(tmp_path: Path, starts: Starts) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, starts) as made:
        yield made


def run(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    world.wait(5)
    return outcome.output


def deploy_on_h1(world: World, starts: Starts, services: dict[str, Any], **volumes: Any) -> None:
    """Deploys the services on h1, from where they may leave, and backs up their volumes."""
    world.write_project(services, {"data": {}, "files": {}, **volumes})
    for name in ("h2", "h3"):
        run(world, "node", "update", "--availability", "pause", name)
    run(world, "compose", "up")
    for name in ("h2", "h3"):
        run(world, "node", "update", "--availability", "active", name)
    for volume in world.host("h1").volumes.values():
        volume.data = (1,)
    run(world, "compose", "backup")
    world.wait(60)
    starts.names.clear()


def lose_h1(world: World) -> None:
    world.run(world.lose(world.host("h1"), for_good=True))
    world.wait(15)


def slow_database_start(world: World, seconds: float) -> Any:
    """Returns a patch with which the database's tasks do not get ready in the next ``seconds``."""
    until_s, advance = world.loop.time() + seconds, agents.Agents._advance

    def delayed(self: agents.Agents, host: Host, task: Task) -> Any:
        is_starting = task.is_wanted and task.status.state is TaskState.READY
        if task.service_name == "app_db" and is_starting and world.loop.time() < until_s:
            self.wake_in(1)
            return None
        return advance(self, host, task)

    return mock.patch.object(agents.Agents, "_advance", delayed)


def slow_database_restore(seconds: float) -> Any:
    """Returns a patch with which the restore of the database's volume takes ``seconds``."""

    def duration_s(job: Job) -> float:
        return seconds if job._order.action == "backup.restore" and b"app_data" in job._order.body else 0.0

    return mock.patch.object(Job, "duration_s", duration_s)


@pytest.mark.parametrize("is_removed", [False, True], ids=["down", "removed"])
@pytest.mark.parametrize("command", ["node failover", "backup recover"])
def test_the_application_waits_for_the_restore_and_the_start_of_its_database(
    world: World, starts: Starts, command: str, is_removed: bool
) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": WEB})
    node_id = world.host("h1").node_id
    lose_h1(world)
    if is_removed:
        run(world, "node", "rm", "--force", "h1")
    with slow_database_restore(20), slow_database_start(world, 45):
        run(world, *command.split(), "--force", node_id)
        world.wait(60)
    assert starts.names == ["db", "web"]


def test_the_application_waits_for_a_database_that_it_needs_indirectly(world: World, starts: Starts) -> None:
    api = {**IMAGE, "depends_on": ["db"]}
    deploy_on_h1(world, starts, {"db": DB, "api": api, "web": {**WEB, "depends_on": ["api"]}})
    lose_h1(world)
    with slow_database_start(world, 30):
        run(world, "node", "failover", "--force", "h1")
    assert starts.names == ["api", "db", "web"]


def test_services_that_fail_over_to_one_standby_start_in_order(world: World, starts: Starts) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": {**DB, "depends_on": ["db"]}}, data=STANDBY)
    lose_h1(world)
    with slow_database_start(world, 30):
        run(world, "volume", "failover", "--force", "app_data")
        world.wait(30)
    assert starts.names == ["db", "web"]


def test_services_whose_shared_volume_is_replaced_start_in_order(world: World, starts: Starts) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": {**DB, "depends_on": ["db"]}})
    backup_id = run(world, "backup", "ls", "-q", "app_data").split()[0]
    with slow_database_start(world, 30):
        output = run(world, "volume", "restore", "--replace", backup_id, "h1/app_data")
    assert starts.names == ["db", "web"]
    assert "does not run yet" not in output


def test_an_application_that_still_runs_is_left_alone(world: World, starts: Starts) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": WEB})
    run(world, "volume", "move", "app_files", "h2")
    starts.names.clear()
    lose_h1(world)
    run(world, "node", "failover", "--force", "h1")
    assert starts.names == ["db"]


def test_a_database_without_a_backup_holds_nothing_up(world: World, starts: Starts) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": WEB})
    run(world, "backup", "rm", *run(world, "backup", "ls", "-q", "app_data").split())
    lose_h1(world)
    assert not world.pyswarm("node", "failover", "--force", "h1").is_ok
    world.wait(5)
    assert starts.names == ["web"]


def test_a_database_that_never_starts_holds_the_application_for_a_limited_time(
    world: World, starts: Starts
) -> None:
    deploy_on_h1(world, starts, {"db": DB, "web": WEB})
    lose_h1(world)
    with slow_database_start(world, 86_400):
        world.pyswarm("node", "failover", "--force", "h1")
        assert starts.names == []
        assert "waiting for app_db to be started" in world.pyswarm("service", "why", "app_web").output
        world.wait(MAX_START.total_seconds())
        assert starts.names == ["web"]


def test_a_project_s_restore_keeps_the_order_beside_a_stopped_dependency(world: World, starts: Starts) -> None:
    deploy_on_h1(world, starts, {"db": DB, "mail": IMAGE, "web": {**IMAGE, "depends_on": ["db", "mail"]}})
    run(world, "compose", "stop", "mail")
    with slow_database_start(world, 30):
        run(world, "compose", "restore", "--force")
    assert starts.names == ["db", "web"]


def test_a_dependency_without_a_host_holds_a_restored_project_for_a_limited_time(
    world: World, starts: Starts
) -> None:
    mail = {**IMAGE, "deploy": {"placement": {"constraints": ["node.labels.mail==1"]}}}
    run(world, "node", "update", "--label-add", "mail=1", "h1")
    deploy_on_h1(world, starts, {"db": DB, "mail": mail, "web": {**WEB, "depends_on": ["db", "mail"]}})
    run(world, "node", "update", "--label-rm", "mail", "h1")
    world.pyswarm("compose", "restore", "--force")
    world.wait(MAX_START.total_seconds())
    assert starts.names == ["db", "web"]


def crash(world: World, service_name: str) -> None:
    for host in world.hosts:
        for task_id, container in list(host.containers.items()):
            if host.is_up and container.task.service_name == service_name:
                del host.containers[task_id]
    world.wait(15)


@pytest.mark.parametrize("is_stopped", [False, True], ids=["restarts used up", "stopped"])
def test_an_application_without_data_that_has_given_up_starts_after_its_database(
    world: World, starts: Starts, is_stopped: bool
) -> None:
    web = {**IMAGE, "depends_on": ["db"], "restart": "on-failure:1"}
    deploy_on_h1(world, starts, {"db": DB, "web": web})
    lose_h1(world)
    for _ in range(2):
        crash(world, "app_web")
    assert not any(task.is_wanted for task in world.store.view.tasks.values() if task.service_name == "app_web")
    if is_stopped:
        run(world, "compose", "stop", "web")
    starts.names.clear()
    with slow_database_start(world, 30):
        run(world, "node", "failover", "--force", "h1")
    assert starts.names == (["db"] if is_stopped else ["db", "web"])
    crash(world, "app_web")
    assert starts.names == (["db"] if is_stopped else ["db", "web", "web"])


def test_any_number_of_applications_that_have_given_up_are_brought_back(world: World, starts: Starts) -> None:
    web = {**IMAGE, "depends_on": ["db"], "restart": "no"}
    names = [f"web{number}" for number in range(52)]
    deploy_on_h1(world, starts, {"db": DB, **dict.fromkeys(names, web)})
    lose_h1(world)
    for host in world.hosts:
        if host.is_up:
            host.containers.clear()
    world.wait(15)
    starts.names.clear()
    run(world, "node", "failover", "--force", "h1")
    assert starts.names[0] == "db"
    assert sorted(starts.names[1:]) == sorted(names)
