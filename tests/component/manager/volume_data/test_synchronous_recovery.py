"""On a simulated swarm: the copies of a synchronous volume when hosts join again, or the swarm forgets it."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.synchronous_user import NAME, SIZED, User, synchronous_user

from pyswarm.common.types.sync_status import Condition
from pyswarm.common.types.synchronous import Stage


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with synchronous_user(tmp_path) as user:
        yield user


def remove(user: User) -> None:
    user.run("compose down")
    user.world.wait(5)
    user.run(f"volume rm {NAME}")
    user.world.wait(5)


def test_a_standby_whose_host_joins_again_is_kept_while_it_is_the_last_copy(user: User) -> None:
    user.up()
    primary, standby = user.primary, user.standby
    for host in (primary, standby):
        user.world.run(user.world.lose(host))
    user.world.wait(10)
    user.run(f"node rm --force {standby.name}")

    user.bring_back(standby, rebooted=True)

    user.run("service rm app_db")
    user.run(f"volume rm --force {primary.name}/{NAME}")
    user.world.wait(10)
    assert standby.volumes[f"{NAME}-standby"].data == (1,)


def test_a_former_standby_is_kept_while_the_volume_is_lost(user: User) -> None:
    user.up()
    primary, standby = user.primary, user.standby
    user.cut_off(standby, 20)
    user.run(f"volume update --standby 0 {NAME}")
    user.cut_off(primary, 10)
    user.bring_back(standby, rebooted=True)
    assert standby.name in user.copies()

    user.bring_back(primary)
    assert user.copies() == set()


def test_only_the_primary_of_a_forgotten_volume_keeps_its_name(user: User) -> None:
    backup = user.world.back_up_swarm()
    user.up()
    primary, standby = user.primary, user.standby
    user.cut_off(standby, 10)
    user.write(1, 2)
    user.world.run(user.world.restore_swarm(backup))
    user.bring_back(standby)

    assert {name: each.data for name, each in primary.volumes.items()} == {NAME: (1, 2)}
    assert {name: each.data for name, each in standby.volumes.items()} == {f"{NAME}-standby": (1,)}
    assert user.copies() == set()


def test_half_a_copy_does_not_become_a_volume_and_makes_room_for_a_backup(user: User) -> None:
    user.up(data=SIZED)
    user.run(f"volume backup {NAME}")
    backup = max(user.world.store.view.backups.values(), key=lambda each: each.fresh_at).id
    user.run(f"volume update --detach --standby sync {NAME}")
    while user.condition is not Condition.RESYNCHRONIZING:
        user.world.wait(0.1)
    primary, standby = user.primary, user.standby
    user.cut_off(primary, 10)
    removal = f"volume rm --force {primary.node_id}/{NAME}"
    assert removal in user.refused(f"volume restore --replace {backup} {standby.name}/{NAME}")

    user.run("service rm app_db")
    user.run(removal)
    user.world.wait(10)
    assert (standby.volumes, user.copies()) == ({}, {primary.name})

    user.run(f"volume restore {backup} {standby.name}/{NAME}")
    assert standby.volumes[NAME].data == (1,)


def test_a_restored_swarm_hears_of_a_failover_before_it_adopts_the_volume_again(user: User) -> None:
    user.up(data=SIZED)
    backup = user.world.back_up_swarm()
    user.run(f"volume update --standby sync {NAME}")
    first, second = user.primary, user.standby
    user.cut_off(first, 10)
    user.write(1, 2)
    user.world.run(user.world.restore_swarm(backup))
    with mock.patch.object(user.world.drbd.leader, "report"):
        user.world.bring_back(first)
        user.world.wait(2)
        user.run(f"volume update --detach --standby sync {first.name}/{NAME}")
        user.world.wait(3)
    user.world.wait(40)
    assert (user.primary, user.condition, user.starts[-1]) == (second, Condition.CURRENT, (second.name, (1, 2)))


@pytest.mark.parametrize("moves", [0, 1])
def test_a_restored_swarm_continues_with_the_successor_of_a_removed_volume(user: User, moves: int) -> None:
    user.up()
    backup = user.world.back_up_swarm()
    remove(user)
    assert {each.copy.roles.stage for each in user.world.drbd.resources.values()} == {Stage.OFF}
    user.up()
    for host in [host for host in user.world.hosts[1:] if host is not user.primary][:moves]:
        user.run(f"volume move {NAME} {host.name}")
        user.world.wait(20)
    user.write(7)
    primary, uid = user.primary, user.volume().uid

    user.world.run(user.world.restore_swarm(backup))
    user.world.wait(60)

    assert (user.primary, user.volume().uid, user.condition) == (primary, uid, Condition.CURRENT)
    assert user.starts[-1] == (primary.name, (7,))
    assert [name for host in user.world.hosts for name in host.volumes] == [NAME]


def test_an_adoption_that_fails_can_be_undone(user: User) -> None:
    user.up(data=SIZED)
    user.world.drbd.failing[user.primary.name, "create-metadata"] = "No space left on device"
    assert "No space left" in user.refused(f"volume update --standby sync {NAME}")

    user.run(f"volume update --standby 0 {NAME}")

    user.world.wait(10)
    assert (user.condition, user.starts[1:]) == (None, [(user.primary.name, (1,))])


def test_an_adoption_says_that_it_waits_for_a_container_that_is_no_task(user: User) -> None:
    user.up(data=SIZED)
    host = user.primary
    with mock.patch.object(host, "users", return_value=[mock.Mock(is_running=True)]):
        user.run(f"volume update --detach --standby sync {NAME}")
        user.world.wait(70)
        assert f"'docker ps -f volume={NAME}'" in user.problem()["Cause"]
    user.world.wait(20)
    assert (user.condition, user.starts[1:]) == (Condition.CURRENT, [(host.name, (1,))])


def test_growth_fails_with_the_error_of_a_host(user: User) -> None:
    user.up()
    user.world.drbd.failing[user.primary.name, "grow"] = "No space left on device"
    assert "No space left on device; the size stays set" in user.refused(f"volume update --size 2G {NAME}")
