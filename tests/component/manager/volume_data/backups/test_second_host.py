"""On a simulated swarm: the backups of a volume outlive any one host, and users see each of them once."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.host import Data, Host
from support.simulated.jobs import Job
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import NodeAvailability
from pyswarm.common.types.backup import CheckOrder, CopyResult
from pyswarm.common.types.node import VolumeSpace
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.volume_data.backups import records

pytestmark = pytest.mark.slow

NAME = "app_data"
DRAIN = "node update --availability drain --move-data --wait"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """Only the workers have room for backups."""
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=4) as made:
        made.fill_manager()
        yield made


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    return outcome.output


def refused(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok, outcome.output
    return outcome.output


def deployed(world: World, labels: dict[str, str] | None = None) -> Host:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    world.write_project({"db": service}, {"data": {"labels": labels or {}}})
    run(world, "compose up -d")
    world.wait(5)
    return next(host for host in world.hosts if NAME in host.volumes)


def backed_up(world: World, home: Host, data: Data) -> str:
    home.volumes[NAME].data = data
    run(world, f"volume backup {NAME}")
    return listed(world)[-1]


def listed(world: World, column: str = "ID") -> list[str]:
    """Oldest first."""
    return run(world, f"backup ls --format {{{{.{column}}}}}").splitlines()[::-1]


def holders(world: World, data: Data) -> list[Host]:
    return [host for host in world.hosts if host.is_up and data in host.backups().values()]


def restored(world: World, backup_id: str) -> Data:
    run(world, f"volume restore {backup_id[:12]} restored")
    return next(host.volumes["restored"].data for host in world.hosts if "restored" in host.volumes)


def set_free(world: World, host: Host, free_bytes: int) -> None:
    node = world.store.view.nodes.find(host.node_id)
    description = replace(node.description, volume_space=VolumeSpace(free_bytes=free_bytes))
    world.run(world.store.update(lambda tx: tx.update(replace(node, description=description))))


def lose(world: World, host: Host, *, for_good: bool = True) -> None:
    world.run(world.lose(host, for_good=for_good))
    world.wait(20)


def copy_count(world: World) -> int:
    return sum(op.spec.kind == records.COPY for op in world.store.view.operations.values())


def test_backups_get_a_second_host_in_one_batch_and_are_listed_once(world: World) -> None:
    home = deployed(world)
    ids = [backed_up(world, home, (number,)) for number in range(3)]
    world.wait(90)
    first, second = hosts = holders(world, (0,))
    assert home not in hosts
    assert holders(world, (2,)) == hosts
    assert copy_count(world) == 1
    assert listed(world) == ids
    assert set(listed(world, "Stores")) < {f"node {a.name}, {b.name}" for a in hosts for b in hosts}
    run(world, f"backup rm {ids[0][:12]}")
    world.wait(20)
    assert listed(world) == ids[1:]
    assert sorted(first.backups().values()) == sorted(second.backups().values()) == [(1,), (2,)]


def test_a_backup_survives_the_loss_of_one_host_after_another(world: World) -> None:
    home = deployed(world)
    backup_id = backed_up(world, home, (1,))
    for _ in range(3):
        world.wait(200)
        assert len(holders(world, (1,))) == 2
        lose(world, next(host for host in holders(world, (1,)) if host is not home))
    assert holders(world, (1,)) == [home]
    assert backup_id in listed(world)
    assert restored(world, backup_id) == (1,)


def test_a_host_that_returns_leaves_two_copies(world: World) -> None:
    backed_up(world, deployed(world), (1,))
    world.wait(90)
    lose(world, away := holders(world, (1,))[0], for_good=False)
    assert len(holders(world, (1,))) == 1
    world.wait(200)
    world.bring_back(away)
    world.wait(90)
    assert len(holders(world, (1,))) == 2
    assert len(listed(world)) == 1


def test_a_failover_uses_the_second_copy_of_the_backup_that_was_restored(world: World) -> None:
    home = deployed(world, {"pyswarm.backup-every": "0"})
    backup_id = backed_up(world, home, (1,))
    (first,) = holders(world, (1,))
    backed_up(world, home, (1, 2))
    world.wait(90)
    run(world, f"volume restore --replace {backup_id} {NAME}")
    lose(world, first)
    lose(world, home)
    run(world, f"node failover -f {home.name}")
    assert [host.volumes[NAME].data for host in world.hosts if NAME in host.volumes] == [(1,)]


def test_retention_counts_each_backup_once_and_deletes_both_copies(world: World) -> None:
    labels = {"pyswarm.backup-every": "20m", "pyswarm.backup-keep": "3", "pyswarm.backup-max-pause": "5s"}
    home = deployed(world, labels)
    for number in range(5):
        home.volumes[NAME].data = (number,)
        world.wait(1200)
    assert len(listed(world)) == 3
    assert [len(holders(world, (number,))) for number in range(5)] == [0, 0, 2, 2, 2]


def test_both_copies_of_an_unchanged_volume_stay_fresh(world: World) -> None:
    run(world, "swarm update --volume-backup-every 60s")
    deployed(world)
    world.wait(400)
    first, second = records.listed(world.store.view)
    assert first.fresh_at == second.fresh_at > first.made_at


@pytest.mark.parametrize("position", [0, 1])
def test_a_damaged_copy_is_found_and_replaced(world: World, position: int) -> None:
    backup_id = backed_up(world, deployed(world), (1,))
    world.wait(90)
    (damaged,) = holders(world, (1,))[position].backups()

    def check(_job: Job, order: CheckOrder) -> str | None:
        return "corrupt" if order.snapshot is not None and order.snapshot.id == damaged else None

    with mock.patch.object(Job, "backup_check", check):
        assert "one copy of the backup is damaged" in refused(world, f"backup verify {backup_id}")
        assert "backup rm" not in world.pyswarm("status").output
        assert restored(world, backup_id) == (1,)
        world.wait(90)
        run(world, f"backup verify {backup_id}")
    assert len(holders(world, (1,))) == 2
    assert not any(damaged in host.backups() for host in world.hosts)


def test_a_restored_swarm_finds_both_copies_as_one_backup(world: World) -> None:
    home = deployed(world)
    swarm = world.back_up_swarm()
    backup_id = backed_up(world, home, (1,))
    world.wait(90)
    world.run(world.restore_swarm(swarm))
    world.wait(200)
    assert listed(world) == [backup_id]
    assert len(holders(world, (1,))) == len(records.listed(world.store.view)) == 2


def test_a_copy_that_fails_is_reported_and_goes_elsewhere(world: World) -> None:
    backed_up(world, deployed(world), (1,))
    failure = CopyResult(error="the store is full")
    with mock.patch.object(Job, "backup_copy", lambda _job: failure):  # noqa: PT008  a mock has no type hints
        world.wait(300)
    assert copy_count(world) == 1
    assert "are on one host only" in world.pyswarm("status").output
    world.wait(600)
    assert len(holders(world, (1,))) == 2
    assert len({op.spec.name for op in world.store.view.operations.values() if op.spec.kind == records.COPY}) == 2
    assert "are on one host only" not in world.pyswarm("status").output


def test_a_manual_backup_ends_the_pause_after_a_failed_copy(world: World) -> None:
    home = deployed(world)
    backed_up(world, home, (1,))
    failure = CopyResult(error="the store is full")
    with mock.patch.object(Job, "backup_copy", lambda _job: failure):  # noqa: PT008  a mock has no type hints
        world.wait(90)
    assert "are on one host only" in world.pyswarm("status").output
    backed_up(world, home, (1, 2))
    world.wait(90)
    assert len(holders(world, (1,))) == len(holders(world, (1, 2))) == 2


def test_hosts_that_are_drained_together_can_all_be_removed(world: World) -> None:
    home = deployed(world)
    backup_id = backed_up(world, home, (1,))
    retired = []
    for _ in range(2):
        retired.append(host := next(each for each in holders(world, (1,)) if each not in retired))
        run(world, f"{DRAIN} {host.name}")
    for host in retired:
        lose(world, host)
        run(world, f"node rm {host.name}")
    assert restored(world, backup_id) == (1,)


def test_a_drain_without_room_for_the_backups_changes_nothing(world: World) -> None:
    backed_up(world, deployed(world), (1,))
    (store,) = holders(world, (1,))
    for host in (each for each in world.hosts if each is not store):
        set_free(world, host, 0)
    assert "no other host has room for them" in refused(world, f"{DRAIN} {store.name}")
    assert world.store.view.nodes.find(store.node_id).spec.availability is NodeAvailability.ACTIVE


def test_the_only_copy_keeps_a_node_from_being_removed_until_the_advice_is_followed(world: World) -> None:
    backup_id = backed_up(world, deployed(world), (1,))
    (store,) = holders(world, (1,))
    assert f"'pyswarm {DRAIN} {store.node_id}'" in refused(world, f"node rm {store.name}")
    lose(world, store, for_good=False)
    assert f"the only copy of 1 backup of {NAME}: start its host" in refused(world, f"node rm {store.name}")
    world.bring_back(store)
    world.wait(60)
    lose(world, store)
    run(world, f"node rm {store.name}")
    assert restored(world, backup_id) == (1,)


def test_a_forced_removal_names_the_backups_that_go_with_the_node(world: World) -> None:
    backed_up(world, deployed(world), (1,))
    (store,) = holders(world, (1,))
    lose(world, store)
    assert f"pyswarm node rm --force {store.name}" in world.pyswarm("status").output
    assert f"the only copy of 1 backup of {NAME}" in run(world, f"node rm --force {store.name}")


def test_full_hosts_drop_second_copies_first_and_report_the_backups_that_are_lost(world: World) -> None:
    run(world, "swarm update --volume-backup-every 15m")
    home = deployed(world)
    home.volumes[NAME].used_bytes = 2**24
    for number in range(3):
        home.volumes[NAME].data = (number,)
        world.wait(900)
    ids, (first, second) = listed(world), holders(world, (0,))
    for host in (each for each in world.hosts if each not in (home, second)):
        set_free(world, host, 0)
    set_free(world, home, 1)
    world.wait(400)
    assert (first.backups(), listed(world)) == ({}, ids)
    assert "lack of space" not in world.pyswarm("status").output
    set_free(world, second, 0)
    world.wait(400)
    assert listed(world) == ids, "they share all their data"

    def overwrite(tx: Transaction) -> None:
        for backup in records.listed(tx.view):
            tx.update(replace(backup, snapshot=replace(backup.snapshot, added_bytes=2**30)))

    world.run(world.store.update(overwrite))
    world.wait(400)
    assert listed(world) == ids[-1:]
    title = f"Backups on {second.name} were deleted for lack of space: 1 backup of {NAME}"
    assert title in world.pyswarm("status").output


def test_the_removal_of_a_last_copy_is_announced(world: World) -> None:
    home = deployed(world)
    ids = [backed_up(world, home, (number,)) for number in range(5)]
    assert "WARNING" not in run(world, f"backup rm {ids.pop()}")
    run(world, "compose down -v")
    assert "now only in the trash" in run(world, f"backup rm {ids.pop()}")
    run(world, f"volume rm --deleted {NAME}")
    assert "WARNING" not in run(world, f"backup rm {ids.pop(0)}")
    assert "the last copy of the latest data" in run(world, f"backup rm {ids.pop()}")
    assert f"the last copy of {home.name}/{NAME}" in run(world, f"backup rm {ids.pop()}")
