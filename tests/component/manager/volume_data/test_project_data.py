"""On a simulated swarm: ``compose backup``, ``compose restore``, and the backup before ``up``."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import wraps
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated import jobs
from support.simulated.agents import Network
from support.simulated.host import Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.deploy.history.record import Recorder
from pyswarm.cli.deploy.project_data import capture, stalls
from pyswarm.cli.shared.errors import ReportedError
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types import User, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment, DeploymentState, ProjectLock
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.catalog import BackupCatalog
from pyswarm.manager.volume_data.backups.keeping.retention import past_deployments
from pyswarm.manager.volume_data.operations.steps import unfinished
from pyswarm.proto.jobs import CAPTURE_VOLUMES, CREATE_BACKUP_SET

pytestmark = pytest.mark.slow

NAMES = ("app_data", "app_wal", "app_files")
HOURLY = {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}


def up(world: World, *options: str, image: str = "web:1", labels: Any = HOURLY, **web: Any) -> str:
    services = {
        "db": {"image": "db", "volumes": ["data:/data", "wal:/wal"]},
        "files": {"image": "files", "volumes": ["files:/files"]},
        "web": {"image": image, "depends_on": ["db"], **web},
    }
    world.write_project(
        {key: {"pull_policy": "never", **each} for key, each in services.items()},
        {name.removeprefix("app_"): {"labels": dict(labels)} for name in NAMES},
    )
    output = ok(world, "compose", "up", "-d", *options)
    world.wait(5)
    return output


def ok(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    return outcome.output


def host_of(world: World, name: str) -> Host:
    return next(host for host in world.hosts if host.is_up and name in host.volumes)


def write(world: World, number: int) -> None:
    for name in NAMES:
        host_of(world, name).volumes[name].data = (number,)


def found(world: World) -> set[Data]:
    return {host_of(world, name).volumes[name].data for name in NAMES}


def running(world: World) -> set[str]:
    return {task.service_name for task in world.store.view.tasks.values() if task.status.has_process}


def backups(world: World, *, for_deployment: bool = True) -> list[Backup]:
    view = world.store.view
    return [b for b in records.distinct(view, records.listed(view)) if b.is_for_deployment == for_deployment]


def stored(world: World, backup: Backup) -> Data:
    return next(host.backups()[backup.snapshot.id] for host in world.hosts if backup.snapshot.id in host.backups())


def backed_up(world: World) -> None:
    """The backups have 1, and the volumes 2."""
    up(world, labels={})
    write(world, 1)
    ok(world, "compose", "backup")
    write(world, 2)


def test_a_restore_puts_all_data_back_and_prints_the_way_back(world: World) -> None:
    backed_up(world)
    output = ok(world, "compose", "restore", "--force")
    assert (found(world), running(world)) == ({(1,)}, {"app_db", "app_files", "app_web"})
    assert all(name in output for name in NAMES)
    for expected in (2, 1):
        (command,) = re.findall(r"Bring it back: pyswarm (.*)", output)
        output = ok(world, *command.split(), "--force")
        assert found(world) == {(expected,)}


def test_a_restore_asks_first(world: World) -> None:
    backed_up(world)
    outcome = world.pyswarm("compose", "restore")
    assert (outcome.is_ok, "Are you sure" in outcome.output, found(world)) == (False, True, {(2,)})


def test_a_restore_takes_the_backups_of_a_time(world: World) -> None:
    backed_up(world)
    between = str(int(world.loop.now()) + 1)
    world.wait(5)
    ok(world, "compose", "backup")
    write(world, 3)
    ok(world, "compose", "restore", "--force", "--at", between)
    assert found(world) == {(1,)}
    outcome = world.pyswarm("compose", "restore", "--force", "--at", "1")
    assert (outcome.is_ok, "no backup from then" in outcome.output) == (False, True)


def test_nothing_runs_during_any_swap_although_the_leader_changes(world: World) -> None:
    backed_up(world)
    swap, seen = jobs.Job.replacement_swap, []

    def watched(job: jobs.Job, order: jobs.Swap) -> Any:
        seen.append(running(world))
        if len(seen) == 2:
            world.later(0, world.elect)
            raise Unavailable("the daemon restarts")
        return swap(job, order)

    with mock.patch.object(jobs.Job, "replacement_swap", watched):
        ok(world, "compose", "restore", "--force")
    assert (found(world), len(seen) > len(NAMES), set().union(*seen)) == ({(1,)}, True, set())


@pytest.mark.parametrize("job", ["backup_restore", "replacement_check"])
def test_a_failure_before_the_swap_changes_no_volume(world: World, job: str) -> None:
    backed_up(world)
    with failing(job, "app_wal"):
        outcome = world.pyswarm("compose", "restore", "--force")
    world.wait(10)
    assert (outcome.is_ok, "no data was changed" in outcome.output) == (False, True)
    assert (found(world), len(running(world)), unfinished(world.store.view)) == ({(2,)}, 3, [])
    assert {name for host in world.hosts for name in host.volumes} == set(NAMES)


def test_a_failed_swap_leaves_the_project_stopped_until_it_is_repeated(world: World) -> None:
    backed_up(world)
    with failing("replacement_swap", "app_wal"):
        outcome = world.pyswarm("compose", "restore", "--force")
    world.wait(10)
    assert (outcome.is_ok, found(world), running(world)) == (False, {(1,), (2,)}, set())
    output = ok(world, "compose", "restore", "--force")
    ok(world, *re.findall(r"then run 'pyswarm ([^']*)'", outcome.output)[0].split())
    assert (found(world), len(running(world)), "stopped as before" in output) == ({(1,)}, 3, True)
    for time in set(re.findall(r"--replaced ([-0-9]+)", output)):
        ok(world, "compose", "restore", "--force", "--replaced", time)
    assert found(world) == {(2,)}


def test_a_repeated_return_to_the_replaced_data_swaps_no_volume_twice(world: World) -> None:
    backed_up(world)
    (command,) = re.findall(r"Bring it back: pyswarm (.*)", ok(world, "compose", "restore", "--force"))
    with failing("replacement_swap", "app_wal"):
        assert not world.pyswarm(*command.split(), "--force").is_ok
    world.wait(10)
    ok(world, *command.split(), "--force")
    assert found(world) == {(2,)}


def failing(job: str, name: str) -> Any:
    original = getattr(jobs.Job, job)

    @wraps(original)
    def method(self: jobs.Job, order: Any) -> Any:
        if name in repr(order):
            raise FailedPrecondition("the disk is full")
        return original(self, order)

    return mock.patch.object(jobs.Job, job, method)


def test_the_data_of_a_lost_host_is_restored_on_another(world: World) -> None:
    backed_up(world)
    world.run(world.lose(host_of(world, "app_data"), for_good=True))
    world.wait(30)
    ok(world, "compose", "restore", "--force")
    assert (found(world), host_of(world, "app_data")) == ({(1,)}, host_of(world, "app_wal"))


def test_data_that_another_service_uses_is_not_restored(world: World) -> None:
    backed_up(world)
    there = f"node.hostname=={host_of(world, 'app_files').name}"
    mount = ("--mount", "type=volume,src=app_files,dst=/files", "--constraint", there)
    ok(world, "service", "create", "-d", "--no-resolve-image", "--name", "other", *mount, "other")
    world.wait(5)
    output = ok(world, "compose", "restore", "--force")
    assert [host_of(world, name).volumes[name].data for name in NAMES] == [(1,), (1,), (2,)]
    assert re.search("has left out .*app_files", output.splitlines()[-1])
    (command,) = re.findall(r"'pyswarm (volume restore [^']*)'", output)
    ok(world, *command.split())
    assert found(world) == {(1,)}
    with world.as_user(User(name="ann", role="operator", stacks=("app",))):
        outcome = world.pyswarm("compose", "backup")
    assert (outcome.is_ok, "other stacks keep data in it too" in outcome.output) == (False, True)


def test_up_backs_up_before_an_image_changes(world: World) -> None:
    up(world)
    write(world, 1)
    up(world, environment={"A": "1"})
    up(world, "--no-backup", image="web:2")
    assert backups(world) == []
    up(world, image="web:3")
    assert [stored(world, each) for each in backups(world)] == [(1,)] * len(NAMES)


def test_up_leaves_data_without_a_schedule_alone(world: World) -> None:
    up(world, labels={"pyswarm.backup-every": "0"})
    write(world, 1)
    output = up(world, image="web:2", labels={"pyswarm.backup-every": "0"})
    assert (backups(world), "Backing up" in output) == ([], False)


def test_the_backup_has_no_write_of_the_new_release(world: World) -> None:
    up(world)
    write(world, 1)
    with failing_once_with_a_write(world):
        up(world, image="web:2")
    assert {stored(world, each) for each in backups(world)} == {(1,)}


def failing_once_with_a_write(world: World) -> Any:
    original, calls = jobs.Job.backup_create_set, []

    def method(self: jobs.Job, order: jobs.BackupSetOrder) -> Any:
        calls.append(order)
        if len(calls) == 1:
            for name in order.grants:
                host_of(world, name).volumes[name].data = (2,)
            raise Unavailable("the store does not answer")
        return original(self, order)

    return mock.patch.object(jobs.Job, "backup_create_set", method)


def test_up_goes_on_without_a_capture_and_names_the_newest_backup(world: World) -> None:
    up(world)
    write(world, 1)
    world.wait(120)
    write(world, 2)
    with failing("backup_capture", "app_"):
        output = up(world, image="web:2")
    assert all(each.original_id[:12] in output for each in backups(world, for_deployment=False))
    assert (backups(world), world.store.view.services.find("app_web").spec.image) == ([], "web:2")
    assert "'rollback --data' will not work" in "\n".join(output.splitlines()[-5:])
    # The failure is not the schedule's.
    assert "app_data" not in world.pyswarm("status").output


@contextmanager
def slow(action: str, *, total_bytes: int) -> Iterator[None]:
    """Makes a kind of job take a minute, which is three times as long as a command waits without progress."""
    with (
        mock.patch("support.simulated.world.COMMAND_TIMEOUT_S", 600),
        mock.patch.object(stalls, "STALL_TIMEOUT_S", 20),
        mock.patch.object(jobs.Job, "duration_s", lambda job: 60 if job._order.action == action else 0),
        mock.patch.object(jobs.Job, "total_bytes", return_value=total_bytes),
    ):
        yield


@pytest.mark.parametrize("makes_progress", [True, False])
def test_up_waits_for_its_backup_while_that_makes_progress(world: World, makes_progress: bool) -> None:
    up(world)
    write(world, 1)
    with slow(CAPTURE_VOLUMES.name, total_bytes=10**9 if makes_progress else 0):
        output = up(world, image="web:2")
    world.wait(60)
    assert "--no-backup" in output
    assert ("has reported no progress" in "\n".join(output.splitlines()[-5:])) != makes_progress
    assert (len(backups(world)), image_of_web(world)) == (len(NAMES) if makes_progress else 0, "web:2")


def test_up_waits_for_an_earlier_backup_that_makes_progress(world: World) -> None:
    up(world)
    write(world, 1)
    with slow(CREATE_BACKUP_SET.name, total_bytes=10**9):
        assert "still being stored" in up(world, image="web:2")
        output = up(world, image="web:3")
    assert re.search("Waiting for the backup of .*--no-backup", output)
    assert "will not work" not in output


def test_up_reports_a_backup_that_fails_after_its_capture(world: World) -> None:
    up(world)
    write(world, 1)
    with (
        slow(CREATE_BACKUP_SET.name, total_bytes=0),
        failing("backup_create_set", "app_"),
        mock.patch.object(Recorder, "begin", side_effect=lambda *_args, **_options: world.wait(70)),
    ):
        output = up(world, image="web:2")
    assert re.search("will not work.*the disk is full", "\n".join(output.splitlines()[-5:]))


@pytest.mark.parametrize("job", ["backup_capture", "backup_create_set"])
def test_nothing_is_deployed_without_a_required_backup(world: World, job: str) -> None:
    up(world, "--require-backup")
    write(world, 1)
    command = ("compose", "up", "-d", "--force-recreate", "--require-backup")
    spec = world.store.view.services.find("app_web").spec
    with slow(CREATE_BACKUP_SET.name, total_bytes=10**9), failing(job, "app_"):
        outcome = world.pyswarm(*command)
    assert (outcome.is_ok, "the disk is full" in outcome.output) == (False, True)
    assert outcome.output.endswith("use --no-backup instead of --require-backup")
    assert world.store.view.services.find("app_web").spec == spec
    write(world, 2)
    ok(world, *command)
    assert {backup.spec.name for backup in backups(world)} == set(NAMES)


JOB = {"deploy": {"mode": "replicated-job"}}


def require_stop(world: World, reason: str) -> None:
    """Adds a job to the project, and checks that ``up`` fails for the ``reason`` and changes nothing."""
    specs = [service.spec for service in world.store.view.services.values()]
    with pytest.raises(AssertionError, match=rf"nothing was deployed.*{reason}.*use --no-backup"):
        up(world, **JOB)
    assert [service.spec for service in world.store.view.services.values()] == specs
    assert len(history_of(world.store.view, "app")) == 1


@pytest.mark.parametrize("job", ["backup_capture", "backup_create_set"])
def test_no_job_runs_if_the_backup_of_one_volume_fails(world: World, job: str) -> None:
    up(world)
    write(world, 1)
    with slow(CREATE_BACKUP_SET.name, total_bytes=10**9), failing(job, "app_files"):
        require_stop(world, "the disk is full")
        up(world, "--no-backup", **JOB)
    assert world.store.view.services.find("app_web").spec.mode.is_job


@pytest.mark.parametrize("action", [CAPTURE_VOLUMES.name, CREATE_BACKUP_SET.name])
def test_no_job_runs_if_the_backup_stalls(world: World, action: str) -> None:
    up(world)
    write(world, 1)
    with slow(action, total_bytes=0):
        require_stop(world, "has reported no progress")


def test_no_job_runs_while_a_host_with_data_is_down(world: World) -> None:
    up(world)
    write(world, 1)
    world.run(world.lose(host_of(world, "app_files")))
    world.wait(30)
    require_stop(world, "app_files: its host is down")


def test_no_job_runs_if_an_election_has_lost_the_list_of_the_volumes(world: World) -> None:
    up(world)
    write(world, 1)
    ask = capture.ask
    with mock.patch.object(
        capture, "ask", lambda *args, **options: {"Operations": ask(*args, **options)["Operations"]}
    ):
        require_stop(world, "lost in an election")


def test_ctrl_c_while_the_backup_is_stored_deploys_nothing_and_cancels_it(world: World) -> None:
    def interrupt_once_captured(_timer: stalls.StallTimer, operations: list[Any]) -> bool:
        if all(operation["Result"] for operation in operations):
            raise KeyboardInterrupt
        return False

    up(world)
    write(world, 1)
    with (
        slow(CREATE_BACKUP_SET.name, total_bytes=10**9),
        mock.patch.object(stalls.StallTimer, "has_stalled", interrupt_once_captured),
        pytest.raises(AssertionError, match="Aborted"),
    ):
        up(world, **JOB)
    world.wait(90)
    assert (world.store.view.services.find("app_web").spec.mode.is_job, backups(world)) == (False, [])


@pytest.mark.parametrize("labels", [{"pyswarm.backup-every": "0"}, {"pyswarm.cache": "true"}])
def test_data_without_a_schedule_stops_no_job(world: World, labels: dict[str, str]) -> None:
    ok(world, "swarm", "update", "--volume-backup-every", "1h")
    up(world, labels=labels)
    write(world, 1)
    with failing("backup_capture", "app_"):
        up(world, labels=labels, **JOB)
    assert world.store.view.services.find("app_web").spec.mode.is_job


@pytest.mark.parametrize("is_down", [False, True])
def test_a_failed_backup_stops_a_new_database_image_but_no_rollback(world: World, is_down: bool) -> None:
    def deploy(image: str) -> Any:
        service = {"image": image, "pull_policy": "never", "volumes": ["data:/var/lib/mysql"]}
        world.write_project({"db": service}, {"data": {"labels": HOURLY}})
        outcome = world.pyswarm("compose", "up")
        world.wait(5)
        return outcome

    assert deploy("db:1").is_ok
    assert deploy("db:2").is_ok
    host_of(world, "app_data").volumes["app_data"].data = (1,)
    if is_down:
        ok(world, "compose", "down")
    with failing("backup_capture", "app_"):
        outcome = deploy("db:3")
        assert (outcome.is_ok, "nothing was deployed" in outcome.output) == (False, True)
        ok(world, "compose", "rollback", "1")
    assert world.store.view.services.find("app_db").spec.image == "db:1"


def test_a_required_backup_needs_a_schedule(world: World) -> None:
    up(world, labels={})
    write(world, 1)
    outcome = world.pyswarm("compose", "up", "-d", "--force-recreate", "--require-backup")
    assert (outcome.is_ok, "has a backup schedule" in outcome.output) == (False, True)


def test_a_required_backup_names_the_data_without_a_schedule(world: World) -> None:
    up(world, volumes=["/uploads"])
    write(world, 1)
    output = ok(world, "compose", "up", "-d", "--force-recreate", "--require-backup")
    assert re.search(r"without a schedule: [^,\n]*uploads[^,\n]*\nProject app is deployed", output), output


def test_a_restore_waits_for_the_stores_and_names_a_silent_one(tmp_path: Path) -> None:
    async def never_answer(*_request: object) -> None:
        await asyncio.Event().wait()

    with mock.patch.object(Network, "use_store", never_answer), simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        up(world, labels={})
        output = world.pyswarm("compose", "restore", "-f").output
        assert "Waiting for the search for backups" in output
        assert "could not look for newer backups on h" in output


def test_a_restore_ends_with_the_stores_that_it_could_not_search(tmp_path: Path) -> None:
    unread = mock.patch.object(BackupCatalog, "wait_until_read", return_value=("offsite",))
    with unread, simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        backed_up(world)
        assert "newer backups on offsite" in ok(world, "compose", "restore", "-f").rpartition("1/1 running")[2]


def test_a_backup_does_not_expire_while_its_deployment_still_waits(world: World) -> None:
    up(world)
    write(world, 1)
    with mock.patch.object(Recorder, "begin"):
        up(world, image="web:2")
    ok(world, "compose", "backup")
    later = timestamp(world.loop.now()) + timedelta(hours=1)
    assert past_deployments(world.store.view, later)
    world.run(world.store.update(lambda tx: tx.create(ProjectLock(id="app", expires_at=later)), reason="lock"))
    assert not past_deployments(world.store.view, later)


def test_backups_outside_the_history_expire(world: World) -> None:
    up(world)
    for number in range(2, 12):
        write(world, number)
        up(world, image=f"web:{number}")
    world.wait(400)
    # The history has the deployments 7 to 11, and the last one was not left yet.
    assert sorted(stored(world, each) for each in backups(world)) == sorted(
        [(8,), (9,), (10,), (11,)] * len(NAMES)
    )
    assert [len(each.backups) for each in history(world)] == [3, 3, 3, 3, 0]


def history(world: World) -> list[Deployment]:
    return history_of(world.store.view, "app")


def image_of_web(world: World) -> str:
    return world.store.view.services.find("app_web").spec.image


def released(world: World) -> None:
    """web:1 was left with 1 in the volumes, and web:2 is healthy with 2."""
    up(world)
    world.wait(20)
    write(world, 1)
    up(world, image="web:2")
    world.wait(20)
    write(world, 2)


def interrupted(world: World, function: str, *argv: str) -> None:
    """The client ends where it would call the function."""
    with mock.patch(f"pyswarm.cli.{function}", side_effect=SystemExit(137)):
        assert not world.pyswarm(*argv).is_ok


@pytest.mark.parametrize("pause_s", [0, 60])
@pytest.mark.parametrize(
    "function",
    [
        "deploy.project_data.rollback.ask",
        "deploy.project_data.restore.follow",
        "deploy.project_data.rollback.follow",
        "deploy.waiting.watch.wait_until_up",
    ],
)
def test_an_interrupted_rollback_of_the_data_goes_on_when_it_is_repeated(
    world: World, function: str, pause_s: int
) -> None:
    released(world)
    argv = ("compose", "rollback", "--data", "--force")
    for _ in range(1 if function.endswith("restore.follow") else 2):
        interrupted(world, function, *argv)
        world.wait(pause_s)
    output = ok(world, *argv)
    assert (image_of_web(world), found(world), len(running(world))) == ("web:1", {(1,)}, 3)
    assert history(world)[-1].state is DeploymentState.HEALTHY
    ok(world, *re.findall(r"Bring it back: pyswarm (.*)", output)[-1].split(), "--force")
    assert found(world) == {(2,)}


def test_a_rollback_that_was_interrupted_in_its_wait_is_not_undone_by_the_next(world: World) -> None:
    released(world)
    interrupted(world, "deploy.waiting.watch.wait_until_up", "compose", "rollback")
    world.wait(60)
    assert "interrupted" in ok(world, "compose", "history")
    for expected in ("web:1", "web:2"):
        ok(world, "compose", "rollback")
        assert image_of_web(world) == expected


@pytest.mark.parametrize("plain_rollbacks", [1, 3])
def test_the_data_follows_a_plain_rollback(world: World, plain_rollbacks: int) -> None:
    released(world)
    for _ in range(plain_rollbacks):
        ok(world, "compose", "rollback")
        world.wait(20)
    assert (image_of_web(world), found(world)) == ("web:1", {(2,)})
    assert "to deployment 1" in ok(world, "compose", "rollback", "--data", "--dry-run")
    interrupted(world, "deploy.project_data.rollback.announce", "compose", "rollback", "--data", "--force")
    ok(world, "compose", "rollback", "--data", "--force")
    assert (image_of_web(world), found(world), len(running(world))) == ("web:1", {(1,)}, 3)

    again = world.pyswarm("compose", "rollback", "--data", "--force")
    assert (again.is_ok, "without --data" in again.output, image_of_web(world)) == (False, False, "web:1")


def test_the_data_follows_a_rollback_to_the_oldest_deployment(world: World) -> None:
    released(world)
    for number in (3, 4, 5):
        up(world, image=f"web:{number}")
        world.wait(20)
    ok(world, "compose", "rollback", "1")
    world.wait(400)
    ok(world, "compose", "rollback", "--data", "--force")
    assert (image_of_web(world), found(world)) == ("web:1", {(1,)})


def test_a_plain_rollback_that_fails_names_the_way_to_the_data(world: World) -> None:
    released(world)
    with mock.patch("pyswarm.cli.deploy.waiting.watch.wait_until_up", side_effect=ReportedError):
        output = world.pyswarm("compose", "rollback").output
    (command,) = re.findall(r"To also undo all writes since then: pyswarm (.*)", output)
    ok(world, *command.split(), "--force")
    assert (image_of_web(world), found(world)) == ("web:1", {(1,)})


def test_no_deployment_begins_while_the_managers_restore(world: World) -> None:
    released(world)
    interrupted(world, "deploy.project_data.restore.follow", "compose", "restore", "--force")
    outcome = world.pyswarm("compose", "rollback")
    assert (outcome.is_ok, image_of_web(world)) == (False, "web:2")
    ok(world, *re.findall(r"after 'pyswarm ([^']*)'", outcome.output)[0].split())
    ok(world, "compose", "rollback")


def test_a_backup_from_before_a_restart_is_not_taken_for_that_of_a_later_deployment(world: World) -> None:
    up(world)
    world.wait(20)
    write(world, 1)
    ok(world, "compose", "down")
    up(world)
    assert [each.backups for each in history(world)] == [()]
    write(world, 2)
    up(world, "--no-backup", image="web:2")
    assert "no backup was taken" in world.pyswarm("compose", "rollback", "--data", "--force").output


def test_a_service_that_was_started_after_its_deployment_runs_after_a_rollback(world: World) -> None:
    up(world)
    ok(world, "compose", "stop", "files")
    up(world, "web", environment={"A": "1"})
    ok(world, "compose", "start")
    world.wait(20)
    write(world, 1)
    up(world, image="web:2")
    ok(world, "compose", "rollback", "--data", "--force")
    assert len(running(world)) == 3


def test_an_up_with_nothing_left_to_do_records_the_interrupted_one(world: World) -> None:
    released(world)
    with mock.patch.object(Recorder, "_finish"):
        up(world, image="web:3")
    for image in ("web:3", "web:3", "web:4"):
        up(world, image=image)
        world.wait(20)
    assert history(world)[-1].number == 5
    ok(world, "compose", "rollback")
    assert image_of_web(world) == "web:3"


def test_the_history_names_a_backup_only_if_all_its_parts_exist(world: World) -> None:
    released(world)
    first, second, _ = history(world)[0].backups
    assert second in ok(world, "compose", "history", "--no-trunc")
    ok(world, "backup", "rm", first)
    assert second not in ok(world, "compose", "history", "--no-trunc")


@pytest.mark.parametrize(("db_mounts", "limit_s"), [(["data:/data"], 5), (["data:/data", "files:/files"], 60)])
def test_a_task_with_only_btrfs_volumes_is_paused_briefly_before_a_deployment(
    world: World, db_mounts: list[str], limit_s: int
) -> None:
    volumes = {
        "data": {"labels": {"pyswarm.backup-every": "1h", "pyswarm.size": "300M"}},
        "files": {"labels": {**HOURLY, "pyswarm.backup-max-pause": "60s"}},
    }
    capture_volumes, orders = jobs.Job.backup_capture, []

    @wraps(capture_volumes)
    def watched(job: jobs.Job, order: jobs.BackupSetOrder) -> Any:
        orders.append(order)
        return capture_volumes(job, order)

    with mock.patch.object(jobs.Job, "backup_capture", watched):
        for image in ("web:1", "web:2"):
            db = {"image": "db", "pull_policy": "never", "volumes": db_mounts}
            web = {**db, "image": image, "network_mode": "service:db", "volumes": ["files:/files"]}
            world.write_project({"db": db, "web": web}, volumes)
            ok(world, "compose", "up", "-d")
            world.wait(60)
    (order,) = orders
    assert order.grants.keys() == {"app_data", "app_files"}
    assert limit_s - 1 < order.max_pause_s <= limit_s
