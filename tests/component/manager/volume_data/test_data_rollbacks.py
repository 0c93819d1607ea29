"""On a simulated swarm: the leader carries ``rollback --data`` through without its client."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any
from unittest import mock

import pytest
from support.simulated import jobs
from support.simulated.host import Directory
from support.simulated.world import World

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import User
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.control.service_lifecycle import ServiceLifecycle
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.volume_data.operations.steps import unfinished

pytestmark = pytest.mark.slow

ROLLBACK = ("stack", "rollback", "--data", "--force", "app")
DATA = {"data": {"labels": {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}}}
FIRST, SECOND = {"app_web": "web:1"}, {"app_web": "web:2", "app_added": "added:1"}
STOPPED = "The rollback of app has left its services stopped"


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def files(world: World, images: dict[str, str]) -> list[str]:
    """Writes the stack's file, and returns the arguments that deploy it."""
    services: dict[str, Any] = {name.removeprefix("app_"): {"image": image} for name, image in images.items()}
    services["web"]["volumes"] = ["data:/data"]
    return ["--resolve-image=never", "-c", world.write_stack(services, DATA), "app"]


def volume(world: World) -> Directory:
    return next(host.volumes["app_data"] for host in world.hosts if "app_data" in host.volumes)


def running(world: World) -> dict[str, str]:
    tasks = (task for task in world.store.view.tasks.values() if task.status.has_process)
    return {task.service_name: task.spec.container_spec.image for task in tasks}


def last_status(world: World) -> str:
    return ok(world, "stack", "history", "--format={{.Status}}", "app").split()[-1]


@pytest.fixture(autouse=True)
def _released(world: World) -> None:
    """The first release was left with 1 in the volume, and the second is healthy with 2."""
    for number, images in enumerate((FIRST, SECOND), 1):
        ok(world, "stack", "deploy", *files(world, images))
        world.wait(60)
        volume(world).data = (number,)


def begin_and_die(world: World) -> None:
    with mock.patch("pyswarm.cli.deploy.project_data.restore.follow", side_effect=SystemExit(137)):
        assert not world.pyswarm(*ROLLBACK).is_ok


@contextmanager
def slow_jobs() -> Iterator[None]:
    with mock.patch.object(jobs.Job, "duration_s", return_value=8):
        yield


@contextmanager
def previous_release() -> Iterator[None]:
    with mock.patch.object(Store, "can_store", lambda _store, number: number < NEW_FORMAT):
        yield


def test_the_leader_finishes_the_rollback_of_a_killed_client(world: World) -> None:
    with slow_jobs():
        begin_and_die(world)
        world.wait(12)
        assert (last_status(world), STOPPED in world.pyswarm("status").output) == ("applying", False)
        world.run(world.elect())
        world.wait(120)
    assert (running(world), volume(world).data, last_status(world)) == (FIRST, (1,), "healthy")
    assert [service.spec.name for service in world.store.view.services.values()] == ["app_web"]
    volume(world).data = (3,)
    assert "An earlier attempt has restored the data" in ok(world, *ROLLBACK, "1")
    assert volume(world).data == (3,)


def test_a_new_leader_repeats_the_changes_of_the_services(world: World) -> None:
    async def lose_leader(*_args: object) -> None:
        world.later(0, world.elect)
        patch.stop()
        await asyncio.Event().wait()

    patch = mock.patch.object(ServiceLifecycle, "start_service", side_effect=lose_leader)
    start = patch.start()
    try:
        begin_and_die(world)
        world.wait(120)
    finally:
        patch.stop()
    assert start.call_count == 1
    assert (running(world), volume(world).data, last_status(world)) == (FIRST, (1,), "healthy")


def test_a_deployment_waits_for_the_rollback(world: World) -> None:
    with slow_jobs():
        begin_and_die(world)
        output = ok(world, "stack", "deploy", "--no-backup", *files(world, SECOND))
    assert "Waiting for the rollback of app" in output
    assert [bool(entry.spec.services) for entry in history_of(world.store.view, "app")] == [True] * 4


@pytest.mark.parametrize("kind", ["project-restore", "rollback"])
def test_a_cancellation_during_the_restore_calls_the_rollback_off(world: World, kind: str) -> None:
    with slow_jobs():
        begin_and_die(world)
        (cancelled,) = (op for op in unfinished(world.store.view) if op.spec.kind == kind)
        ok(world, "operation", "cancel", cancelled.id)
        world.wait(120)
    assert (running(world), volume(world).data, unfinished(world.store.view)) == (SECOND, (2,), [])
    assert STOPPED not in world.pyswarm("status").output
    world.post("/pyswarm/services/app_added/stop", None)
    world.wait(30)
    assert STOPPED not in world.pyswarm("status").output, "the rollback has not stopped this service"


@pytest.mark.parametrize("job", ["backup_restore", "replacement_swap"])
def test_the_code_stays_if_the_restore_fails(world: World, job: str) -> None:
    @wraps(getattr(jobs.Job, job))
    def fail(*_args: object) -> None:
        raise FailedPrecondition("the disk is full")

    with mock.patch.object(jobs.Job, job, fail):
        assert "the disk is full" in world.pyswarm(*ROLLBACK).output
        world.wait(60)
    assert (world.store.view.services.find("app_web").spec.image, last_status(world)) == ("web:2", "incomplete")
    assert (STOPPED in world.pyswarm("status").output) == (job == "replacement_swap")


def repeat_as_status_says(world: World) -> None:
    outcome = world.pyswarm("status")
    assert (outcome.is_ok, STOPPED in outcome.output, running(world)) == (False, True, {}), outcome.output
    (command,) = re.findall(r"pyswarm (stack rollback .*)", outcome.output)
    ok(world, *command.split(), "--force")
    assert (running(world), volume(world).data) == (FIRST, (1,))
    assert STOPPED not in world.pyswarm("status").output


def test_the_leader_acts_with_the_present_rights_of_the_user(world: World) -> None:
    with slow_jobs():
        with world.as_user(User(name="ann", role="operator", stacks=("app",))):
            begin_and_die(world)
        with world.as_user(User(name="bob", role="operator")):
            world.wait(120)
    assert "user ann was removed" in ok(world, "operation", "ls", "--no-trunc")
    repeat_as_status_says(world)


def test_a_limited_user_rolls_back(world: World) -> None:
    with world.as_user(User(name="ann", role="operator", stacks=("app",))):
        ok(world, *ROLLBACK)
    assert (running(world), volume(world).data) == (FIRST, (1,))


def test_the_client_makes_the_steps_while_a_manager_runs_the_previous_release(world: World) -> None:
    with previous_release():
        begin_and_die(world)
        assert "rollback" not in {op.spec.kind for op in world.store.view.operations.values()}
        world.wait(60)
        repeat_as_status_says(world)


def test_the_status_reports_a_stopped_stack_after_its_operations_are_deleted(world: World) -> None:
    with previous_release():
        begin_and_die(world)
        world.wait(60)
    ended = list(world.store.view.operations.values())
    world.run(world.store.update(lambda tx: [tx.delete(op) for op in ended]))
    assert STOPPED in world.pyswarm("status").output


def test_diff_shows_a_stopped_service_that_a_deployment_would_start(world: World) -> None:
    world.post("/pyswarm/services/app_added/stop", None)
    outcome = world.pyswarm("stack", "diff", "--exit-code", *files(world, SECOND))
    assert (outcome.is_ok, outcome.output.strip()) == (False, "~ service app_added: start")
    ok(world, "stack", "deploy", *files(world, SECOND))
    world.wait(10)
    ok(world, "stack", "diff", "--exit-code", *files(world, SECOND))


def test_the_history_records_other_clients_after_the_rollback_of_a_killed_client(world: World) -> None:
    begin_and_die(world)
    world.wait(120)
    ok(world, "service", "update", "--detach", "--no-resolve-image", "--image=web:3", "app_web")
    world.wait(120)
    images = [entry.spec.services[-1].image for entry in history_of(world.store.view, "app")]
    assert images == ["web:1", "web:2", "web:1", "web:3"]
