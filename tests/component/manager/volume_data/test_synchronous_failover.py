"""On a simulated swarm: when a volume with a synchronous standby fails over, and when it waits."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.synchronous_user import NAME, SIZED, SYNC, User, synchronous_user

from pyswarm.common.types.node import Resources
from pyswarm.common.types.sync_status import Condition
from pyswarm.common.types.synchronous import FenceRequest, FenceVerdict

pytestmark = pytest.mark.slow


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with synchronous_user(tmp_path) as user:
        yield user


def test_a_group_fails_over_at_once_and_its_former_host_becomes_the_standby(user: User) -> None:
    user.up(data=SYNC, logs=SYNC)
    first, second = user.primary, user.standby
    assert (user.condition, user.problem(), user.starts) == (Condition.CURRENT, {}, [(first.name, ())])

    user.cut_off(first, 7)  # 5 s until it counts as down

    assert user.starts[1:] == [(second.name, (1,))]
    assert user.volume("app_logs").node_id == second.node_id
    assert f"Node {first.name} is down" in user.problem()["Cause"]
    fence = user.world.drbd.leader.fence(first.node_id, FenceRequest(uid=user.volume().uid))
    assert user.world.run(fence) is FenceVerdict.REFUSED

    user.write(1, 2)
    user.bring_back(first)
    assert (user.primary, user.standby, user.condition) == (second, first, Condition.CURRENT)
    user.cut_off(second, 7)
    assert user.starts[2:] == [(first.name, (1, 2))]


def test_a_new_leader_fails_over_too(user: User) -> None:
    user.up()
    standby = user.standby
    user.cut_off(user.primary, 5.15)
    user.world.run(user.world.elect())
    user.world.wait(5)
    assert user.starts[1:] == [(standby.name, (1,))]


def test_nothing_fails_over_while_only_the_daemon_is_away(user: User) -> None:
    user.up()
    primary = user.primary
    user.world.drbd.without_daemon.add(primary.name)
    user.cut_off(primary, 60)
    assert f"Start pyswarmd on {primary.name}" in user.problem()["Remedy"]
    user.bring_back(primary)
    assert (user.primary, user.condition, len(user.starts)) == (primary, Condition.CURRENT, 1)


def test_a_standby_that_reboots_stays_and_one_that_is_lost_is_replaced(user: User) -> None:
    user.up()
    first = user.standby
    user.cut_off(first, 120)
    assert user.condition is Condition.DEGRADED
    user.bring_back(first, rebooted=True)
    assert (user.standby, user.condition) == (first, Condition.CURRENT)

    user.cut_off(first, 330)
    assert user.standby is not first
    assert user.condition is Condition.CURRENT
    user.bring_back(first)
    assert user.copies() == {user.primary.name, user.standby.name}
    assert len(user.starts) == 1


def test_a_standby_whose_copy_fails_is_replaced(user: User) -> None:
    user.up()
    first = user.standby
    resource = user.world.drbd.resource(first, NAME)
    assert resource is not None
    resource.error = "Input/output error"
    user.world.drbd.reboot(first)
    user.world.wait(40)
    assert f"Node {first.name} says: Input/output error" in user.problem()["Cause"]
    user.world.wait(300)
    assert user.standby is not first
    assert user.condition is Condition.CURRENT


def test_a_node_that_is_drained_for_a_reboot_keeps_its_standby(user: User) -> None:
    user.up()
    first = user.standby
    user.run(f"node update --label-add pyswarm.reboot=active --availability drain {first.name}")
    user.world.wait(20)
    assert (user.standby, user.condition) == (first, Condition.CURRENT)


def test_the_standby_of_a_removed_or_drained_node_is_replaced_at_once(user: User) -> None:
    user.up()
    first = user.standby
    user.cut_off(first, 10)
    user.run(f"node rm {first.name}")
    user.world.wait(20)
    second = user.standby
    assert second is not first
    assert user.condition is Condition.CURRENT

    third = user.world.add_host()
    user.run(f"node update --availability drain {second.name}")
    user.world.wait(20)
    assert (user.standby, user.condition) == (third, Condition.CURRENT)


def test_an_outdated_standby_is_not_promoted(user: User) -> None:
    user.up()
    primary, standby = user.primary, user.standby
    user.cut_off(standby, 10)
    user.write(1, 2)
    user.cut_off(primary, 1)
    user.bring_back(standby)

    problem = user.problem()
    assert "may lack acknowledged writes" in problem["Cause"]
    assert problem["Severity"] == "error"
    assert "may lack acknowledged writes" in user.world.pyswarm("service", "why", "app_db").output
    assert "app_db" in user.world.pyswarm(*problem["Commands"][0].split()[1:]).output
    assert len(user.starts) == 1

    user.bring_back(primary, rebooted=True)
    assert user.starts[1:] == [(primary.name, (1, 2))]


def test_a_group_with_another_volume_does_not_fail_over(user: User) -> None:
    user.up(data=SYNC, logs=SIZED)
    problem, primary = user.problem(), user.primary
    assert "volume app_logs is used together with it" in problem["Cause"]
    user.cut_off(primary, 30)
    assert (user.primary, user.condition) == (primary, Condition.BLOCKED)

    user.bring_back(primary)
    user.run(problem["Commands"][0].removeprefix("pyswarm "))
    assert user.problem() == {}


def test_a_group_fails_over_only_once_its_tasks_fit_on_the_standby(user: User) -> None:
    for host in user.world.hosts[1:]:
        user.describe(host, resources=Resources(memory_bytes=2**31))
    user.up({"deploy": {"resources": {"reservations": {"memory": "1G"}}}})
    primary, standby = user.primary, user.standby
    user.describe(standby, resources=Resources(memory_bytes=2**29))
    user.cut_off(primary, 30)
    assert user.primary is primary
    assert f"app_db could not run on {standby.name}" in user.problem()["Cause"]

    user.describe(standby, resources=Resources(memory_bytes=2**31))
    user.world.wait(3)
    assert user.starts[1:] == [(standby.name, (1,))]


@pytest.mark.parametrize("labels", [SYNC, SIZED], ids=["from after the adoption", "from before it"])
def test_a_restored_swarm_finds_a_later_failover(user: User, labels: dict[str, str]) -> None:
    user.up(data=labels)
    backup = user.world.back_up_swarm()
    user.run(f"volume update --standby sync {NAME}")
    first, second = user.primary, user.standby
    user.cut_off(first, 10)
    user.write(1, 2)
    user.bring_back(first)
    user.write(1, 2, 3)
    del user.starts[:]

    user.world.run(user.world.restore_swarm(backup))
    user.world.wait(40)

    assert (user.primary, user.condition) == (second, Condition.CURRENT)
    assert user.starts == [(second.name, (1, 2, 3))]


def test_a_restored_swarm_does_not_fail_over_before_the_hosts_have_confirmed(user: User) -> None:
    user.up()
    backup, primary, standby = user.world.back_up_swarm(), user.primary, user.standby
    user.cut_off(standby, 10)
    user.write(1, 2)
    user.cut_off(primary, 1)
    user.world.bring_back(standby)
    user.world.run(user.world.restore_swarm(backup))
    user.world.wait(40)
    assert (user.primary, user.condition, len(user.starts)) == (primary, Condition.RESTORED, 1)

    user.bring_back(primary)
    assert (user.primary, user.condition) == (primary, Condition.CURRENT)
