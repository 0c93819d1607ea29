"""On a simulated swarm: a service gets a new image only once the data that it writes is backed up."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated import jobs
from support.simulated.host import Directory
from support.simulated.world import World

from pyswarm.cli.deploy.project_data import capture, stalls
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import User
from pyswarm.common.types.backup import BackupSetOrder, BackupSetResult
from pyswarm.common.types.volume import Obstacle
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.proto.jobs import CREATE_BACKUP_SET

pytestmark = pytest.mark.slow

HOURLY = {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}
#: A first backup is due a minute after the tasks are healthy.
FIRST_BACKUP_S = 150
REFUSAL = r"nothing was deployed.*{}.*use --no-backup"


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def deploy(world: World, image: str, *options: str, labels: Any = HOURLY, is_stack: bool = False) -> str:
    """Deploys web, which writes ``own`` on h1, and another service, which writes ``other`` on h2."""
    services = {
        name: {
            "image": its_image,
            "volumes": [f"{volume}:/data"],
            "deploy": {"placement": {"constraints": [f"node.hostname=={host}"]}},
        }
        for name, its_image, volume, host in (("web", image, "own", "h1"), ("files", "files", "other", "h2"))
    }
    volumes = {name: {"labels": dict(labels)} for name in ("own", "other")}
    if is_stack:
        argv = ["stack", "deploy", "--resolve-image=never", "-c", world.write_stack(services, volumes), "app"]
    else:
        world.write_project(services, volumes)
        argv = ["compose", "up", "-d", "--pull=never"]
    output = ok(world, *argv, *options)
    world.wait(5)
    own(world).data += (1,)
    world.host("h2").volumes.get("app_other", Directory()).data += (1,)
    return output


def own(world: World) -> Directory:
    return world.host("h1").volumes["app_own"]


def image_of_web(world: World) -> str:
    return world.store.view.services.find("app_web").spec.image


def backed_up(world: World) -> set[str]:
    return {backup.spec.name for backup in world.store.view.backups.values() if backup.is_for_deployment}


@contextmanager
def failing(job: str, name: str, *causes: ErrorCause) -> Iterator[None]:
    original = getattr(jobs.Job, job)

    def method(self: jobs.Job, order: BackupSetOrder) -> Any:
        if name in order.grants:
            return BackupSetResult(errors={name: "it went wrong"}, noted_causes={name: causes})
        return original(self, order)

    with mock.patch.object(jobs.Job, job, method):
        yield


@contextmanager
def slow_to_store(name: str) -> Iterator[None]:
    """Makes the storing of a volume take a minute, without progress."""

    def duration_s(job: jobs.Job) -> float:
        return 60 if job._order.action == CREATE_BACKUP_SET.name and name.encode() in job._order.body else 0

    with (
        mock.patch("support.simulated.world.COMMAND_TIMEOUT_S", 600),
        mock.patch.object(jobs.Job, "duration_s", duration_s),
        mock.patch.object(jobs.Job, "total_bytes", return_value=0),
    ):
        yield


@pytest.mark.parametrize(("job", "is_stack"), [("backup_capture", True), ("backup_create_set", False)])
def test_a_failed_backup_stops_a_new_image_but_no_rollback(world: World, job: str, is_stack: bool) -> None:
    for image in ("web:1", "web:2"):
        deploy(world, image, is_stack=is_stack)
    with slow_to_store("app_own"), failing(job, "app_own"):
        with pytest.raises(AssertionError, match=REFUSAL.format("it went wrong")):
            deploy(world, "web:3", is_stack=is_stack)
        assert (image_of_web(world), len(history_of(world.store.view, "app"))) == ("web:2", 2)
        deploy(world, "web:3", "--no-backup", is_stack=is_stack)
        ok(world, *(("stack", "rollback", "app") if is_stack else ("compose", "rollback")), "1")
    assert image_of_web(world) == "web:1"


def test_a_stalled_backup_stops_a_new_image(world: World) -> None:
    deploy(world, "web:1")
    with (
        slow_to_store("app_own"),
        mock.patch.object(stalls, "STALL_TIMEOUT_S", 20),
        pytest.raises(AssertionError, match=REFUSAL.format("no progress")),
    ):
        deploy(world, "web:2")


def test_a_refused_backup_stops_a_new_image(world: World) -> None:
    deploy(world, "web:1")
    with (
        mock.patch("pyswarm.manager.volume_data.projects.backup.begin", side_effect=FailedPrecondition("not now")),
        pytest.raises(AssertionError, match=REFUSAL.format("not now")),
    ):
        deploy(world, "web:2")


def test_a_new_image_waits_for_the_host_of_its_data(world: World) -> None:
    deploy(world, "web:1")
    world.run(world.lose(world.host("h1")))
    world.wait(30)
    with pytest.raises(AssertionError, match=REFUSAL.format("app_own: its host is down")):
        deploy(world, "web:2")


def test_the_data_of_another_service_stops_no_new_image(world: World) -> None:
    deploy(world, "web:1")
    with failing("backup_capture", "app_other"):
        assert "will not work for h2/app_other" in deploy(world, "web:2")
    assert backed_up(world) == {"app_own"}
    with slow_to_store("app_other"):
        assert "still being stored" in deploy(world, "web:3")
    world.wait(60)
    world.run(world.lose(world.host("h2")))
    world.wait(30)
    assert "its host is down" in deploy(world, "web:4")


def test_data_without_a_schedule_stops_no_new_image(world: World) -> None:
    for image in ("web:1", "web:2"):
        with failing("backup_capture", "app_own"):
            deploy(world, image, labels={"pyswarm.backup-every": "0"})
    assert image_of_web(world) == "web:2"


@pytest.mark.parametrize(
    ("labels", "wait_s", "cause", "goes_on"),
    [
        ({}, FIRST_BACKUP_S, ErrorCause.SHORT_PAUSE, True),
        ({}, 0, ErrorCause.SHORT_PAUSE, False),
        ({}, FIRST_BACKUP_S, ErrorCause.NO_ROOM, False),
        (HOURLY, FIRST_BACKUP_S, ErrorCause.SHORT_PAUSE, False),
    ],
    ids=["busy", "no backup", "another failure", "own schedule"],
)
def test_a_recent_backup_is_enough_only_for_data_that_is_too_busy_for_the_default_schedule(
    world: World, labels: dict[str, str], wait_s: float, cause: ErrorCause, goes_on: bool
) -> None:
    ok(world, "swarm", "update", "--volume-backup-every", "1h")
    deploy(world, "web:1", labels=labels)
    world.wait(wait_s)
    with failing("backup_capture", "app_own", cause):
        if goes_on:
            assert re.search(r"newest backup of h1/app_own is \w+, from .* ago", deploy(world, "web:2", labels={}))
        else:
            with pytest.raises(AssertionError, match=REFUSAL.format("it went wrong")):
                deploy(world, "web:2", labels=labels)


@pytest.mark.parametrize("obstacle", [Obstacle.BUSY, Obstacle.NO_ROOM])
def test_data_that_is_too_busy_for_any_backup_only_causes_a_warning(world: World, obstacle: Obstacle) -> None:
    ok(world, "swarm", "update", "--volume-backup-every", "1h")
    deploy(world, "web:1", labels={})
    (volume,) = world.store.view.volumes.named("app_own")
    world.run(world.store.update(lambda tx: tx.update(replace(volume, unprotected=obstacle))))
    if obstacle is Obstacle.BUSY:
        assert "will not work for h1/app_own" in deploy(world, "web:2", labels={})
    else:
        with pytest.raises(AssertionError, match=REFUSAL.format("no room")):
            deploy(world, "web:2", labels={})


def test_a_new_image_waits_for_the_measuring_of_its_data(world: World) -> None:
    deploy(world, "web:1")
    own(world).survey_s = 20
    deploy(world, "web:2")
    assert "app_own" in backed_up(world)


def test_managers_of_the_previous_release_do_not_say_which_operation_is_needed(world: World) -> None:
    ask = capture.ask

    def without_operations(*args: Any, **options: Any) -> Any:
        answer = ask(*args, **options)
        for part in answer["Parts"]:
            part.pop("OperationID", None)
        return answer

    deploy(world, "web:1")
    with (
        mock.patch.object(capture, "ask", without_operations),
        failing("backup_capture", "app_own"),
        pytest.raises(AssertionError, match=REFUSAL.format("it went wrong")),
    ):
        deploy(world, "web:2")


def test_a_manual_backup_waits_for_that_of_a_deployment(world: World) -> None:
    deploy(world, "web:1")
    with slow_to_store("app_other"):
        assert "still being stored" in deploy(world, "web:2")
        assert "waiting for the backup of a deployment" in ok(world, "volume", "backup", "app_other")
    assert backed_up(world) == {"app_own", "app_other"}


def deploy_group(world: World, image: str) -> str:
    """Deploys web and another service, whose volumes are in one backup set, as both services read a third."""
    services = {
        name: {
            "image": its_image,
            "volumes": [f"{volume}:/data", "common:/common:ro"],
            "deploy": {"placement": {"constraints": ["node.hostname==h1"]}},
        }
        for name, its_image, volume in (("web", image, "own"), ("files", "files", "other"))
    }
    world.write_project(services, {name: {"labels": HOURLY} for name in ("own", "other", "common")})
    output = ok(world, "compose", "up", "-d", "--pull=never")
    world.wait(5)
    for name in ("app_own", "app_other"):
        world.host("h1").volumes[name].data += (1,)
    return output


@pytest.mark.parametrize("job", ["backup_capture", "backup_create_set"])
def test_the_data_of_another_service_in_the_same_set_stops_no_new_image(world: World, job: str) -> None:
    deploy_group(world, "web:1")
    with failing(job, "app_own"), pytest.raises(AssertionError, match=REFUSAL.format("it went wrong")):
        deploy_group(world, "web:2")
    with failing(job, "app_other"):
        assert "'rollback --data' will not work" in deploy_group(world, "web:2")
    kept_ids = history_of(world.store.view, "app")[0].backups
    assert "app_own" in {b.spec.name for b in world.store.view.backups.values() if b.original_id in kept_ids}


@pytest.mark.parametrize("labels", [HOURLY, {"pyswarm.backup-every": "0"}], ids=["schedule", "no schedule"])
def test_data_that_a_limited_user_may_not_back_up_counts_only_with_a_schedule(
    world: World, labels: dict[str, str]
) -> None:
    deploy(world, "web:1", labels=labels)
    guest = ("--name=guest", "--mount=src=app_own,dst=/data", "--constraint=node.hostname==h1")
    ok(world, "service", "create", "--detach", "--no-resolve-image", *guest, "guest")
    world.wait(10)
    with world.as_user(User(name="ann", role="operator", stacks=("app",))):
        if labels == HOURLY:
            with pytest.raises(AssertionError, match=REFUSAL.format("other stacks")):
                deploy(world, "web:2", labels=labels)
        else:
            deploy(world, "web:2", labels=labels)
            assert image_of_web(world) == "web:2"
