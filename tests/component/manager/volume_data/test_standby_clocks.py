"""On a simulated swarm: standbys go on after the leader's clock was set back, or the swarm was restored."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.synchronous_user import NAME, SIZED, User, synchronous_user

from pyswarm.common.types.sync_status import Condition

AHEAD_S = 7200
ASYNCHRONOUS = {**SIZED, "pyswarm.standby": "1"}


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with synchronous_user(tmp_path) as user:
        yield user


def generation(user: User) -> int:
    state = user.volume().replication.synchronous
    assert state is not None
    return state.roles.generation


def back_up(user: User) -> str:
    user.run(f"volume backup {NAME}")
    return user.run("backup ls -q").split()[0]


def assert_copied(user: User, *data: int, within_s: float = 30) -> None:
    user.write(*data)
    user.world.wait(within_s)
    assert [copy.data for host in user.world.hosts for copy in host.standbys.values()] == [data]


def test_copies_go_on_under_a_leader_with_an_earlier_clock(user: User) -> None:
    world = user.world
    user.up(data=ASYNCHRONOUS)
    world.loop.offset_s = AHEAD_S
    world.wait(60)
    world.loop.offset_s = 0
    world.run(world.elect())
    assert_copied(user, 1, 2)


def test_copies_go_on_after_each_restore_from_one_backup(user: User) -> None:
    user.up(data=ASYNCHRONOUS)
    backup = user.world.back_up_swarm()
    user.world.run(user.world.elect())
    user.world.wait(30)
    user.world.run(user.world.restore_swarm(backup))
    assert_copied(user, 1, 2)
    user.world.run(user.world.elect())
    user.world.wait(30)
    user.world.run(user.world.restore_swarm(backup))
    assert_copied(user, 1, 2, 3, within_s=60)


@pytest.mark.parametrize("earlier_leader", ["before an election", "before a restore"])
def test_a_recovered_volume_outranks_the_roles_on_hosts_that_are_down(user: User, earlier_leader: str) -> None:
    world = user.world
    user.up(data=SIZED)
    backup_id, swarm_backup = back_up(user), world.back_up_swarm()
    world.loop.offset_s = AHEAD_S
    user.run(f"volume update --standby sync {NAME}")
    primary, standby, saved = user.primary, user.standby, generation(user)
    for host in (primary, standby):
        world.run(world.lose(host))
    world.loop.offset_s = 0
    if earlier_leader == "before a restore":
        world.run(world.restore_swarm(swarm_backup))
    else:
        world.run(world.elect())
    world.add_host()
    world.wait(30)

    user.run(f"volume restore --replace {backup_id} {NAME}")
    user.run(f"volume update --detach --standby sync {user.primary.name}/{NAME}")
    world.wait(30)

    assert generation(user) > saved
    user.bring_back(standby, rebooted=True)
    world.wait(60)
    assert user.condition is Condition.CURRENT
    assert user.copies() == {primary.name, user.primary.name, user.standby.name}
