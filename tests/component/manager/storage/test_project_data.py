"""On a simulated swarm: ``compose backup``, ``compose restore``, and the backup before ``up``."""

import re
from collections.abc import Iterator
from functools import wraps
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated import jobs
from support.simulated.host import Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.deploy.project_data import capture
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types.backup import Backup
from pyswarm.manager.storage.backups import records
from pyswarm.manager.storage.operations.steps import unfinished

NAMES = ("app_data", "app_wal", "app_files")
HOURLY = {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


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
    ok(world, "compose", "restore", "--force")
    ok(world, "compose", "start")
    assert (found(world), len(running(world))) == ({(1,)}, 3)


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
    (command,) = re.findall(r"'pyswarm (volume restore [^']*)'", output)
    ok(world, *command.split())
    assert found(world) == {(1,)}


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
    with mock.patch.object(capture, "MAX_WAIT_S", 0), failing("backup_capture", "app_"):
        output = up(world, image="web:2")
    assert all(each.original_id[:12] in output for each in backups(world, for_deployment=False))
    assert (backups(world), world.store.view.services.find("app_web").spec.image) == ([], "web:2")
    # The failure is not the schedule's.
    assert "app_data" not in world.pyswarm("status").output


def test_backups_outside_the_history_expire(world: World) -> None:
    up(world)
    for number in range(2, 12):
        write(world, number)
        up(world, image=f"web:{number}")
    world.wait(400)
    assert {stored(world, each) for each in backups(world)} <= {(number,) for number in range(7, 12)}
