"""On a simulated swarm: what users' commands do with a volume that has a synchronous standby."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simulated.host import Host
from support.synchronous_user import NAME, SIZED, SYNC, User, synchronous_user

from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.sync_status import Condition
from pyswarm.manager.volume_data.operations.jobs import UNREACHABLE_S

pytestmark = pytest.mark.slow


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with synchronous_user(tmp_path) as user:
        yield user


def third(user: User) -> Host:
    return next(host for host in user.world.hosts[1:] if host not in (user.primary, user.standby))


def is_current_between(user: User, primary: Host, standby: Host) -> bool:
    user.world.wait(20)
    return (user.primary, user.standby, user.condition) == (primary, standby, Condition.CURRENT)


def lose_both(user: User) -> tuple[Host, Host]:
    """The standby is back, and lacks the write 2."""
    first, second = user.primary, user.standby
    user.cut_off(second, 20)
    user.write(1, 2)
    user.cut_off(first, 20)
    user.bring_back(second, rebooted=True)
    return first, second


@pytest.mark.parametrize("command", ["volume move {name} {to}", "volume failover --force {name}"])
def test_a_move_to_the_standby_exchanges_the_roles(user: User, command: str) -> None:
    user.up(data=SYNC, logs=SYNC)
    first, second = user.primary, user.standby
    images = [each.image for each in user.world.drbd.resources.values()]

    assert f"{second.name}/{NAME}" in user.run(command.format(name=NAME, to=second.name))

    assert user.starts[1:] == [(second.name, (1,))]
    assert user.volume("app_logs").node_id == second.node_id
    assert is_current_between(user, second, first)
    assert all(r.image is image for r, image in zip(user.world.drbd.resources.values(), images, strict=True))


def test_any_other_target_becomes_the_standby_first(user: User) -> None:
    user.up()
    first, target = user.primary, third(user)
    user.run(f"volume move {NAME} {target.name}")
    assert user.starts[1:] == [(target.name, (1,))]
    assert is_current_between(user, target, first)
    assert user.copies() == {target.name, first.name}


def test_other_volumes_of_the_group_are_copied(user: User) -> None:
    user.up(data=SYNC, logs=SIZED, cache={})
    first, second = user.primary, user.standby
    user.run(f"volume move {NAME} {second.name}")
    assert user.starts[1:] == [(second.name, (1,))]
    assert {"app_logs", "app_cache"} <= second.volumes.keys() - first.volumes.keys()


def test_a_drain_uses_the_standby_and_leaves_no_copy(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    user.run(f"node update --availability drain --move-data {first.name}")
    user.world.wait(30)
    assert user.starts[1:] == [(second.name, (1,))]
    assert user.condition is Condition.CURRENT
    assert first.name not in user.copies()


def test_a_move_whose_source_does_not_unmount_can_be_cancelled(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    resource = user.world.drbd.resource(first, NAME)
    assert resource is not None
    resource.error = "target is busy"
    operation = user.run(f"volume move --detach {NAME} {second.name}").strip()
    user.world.wait(10)
    user.run(f"operation cancel {operation}")
    user.world.wait(3)
    resource.error = ""
    assert is_current_between(user, first, second)
    assert user.starts[1:] == [(first.name, (1,))]


def test_a_move_fails_if_its_target_is_lost_and_the_tasks_start_again(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    operation = user.run(f"volume move --detach {NAME} {second.name}").strip()
    while not user.world.store.view.operations.find(operation).stops:
        user.world.wait(0.001)
    user.cut_off(second, 40)
    assert user.world.store.view.operations.find(operation).state is OperationState.FAILED
    assert user.starts[1:] == [(first.name, (1,))]


def test_a_move_stops_no_task_if_its_target_is_lost_before_it_has_the_images(user: User) -> None:
    user.up()
    operation = user.run(f"volume move --detach {NAME} {user.standby.name}").strip()
    user.cut_off(user.standby, 2 * UNREACHABLE_S)
    assert user.world.store.view.operations.find(operation).state is OperationState.FAILED
    assert user.starts[1:] == []


def test_the_plan_for_a_lost_host_promises_every_write_only_while_that_is_true(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    assert f"continues on {second.name} by itself, and loses no flushed writes" in user.run(
        f"node failover --dry-run {first.name}"
    )
    user.cut_off(second, 20)
    assert "cannot continue" in user.world.pyswarm("node", "failover", "--dry-run", first.name).output


@pytest.mark.parametrize("command", ["volume failover --force {name}", "node failover --force {host}"])
def test_a_user_promotes_a_standby_that_is_in_doubt(user: User, command: str) -> None:
    user.up()
    first, second = lose_both(user)
    assert (user.condition, len(user.starts)) == (Condition.STANDBY_OUTDATED, 1)

    output = user.run(command.format(name=NAME, host=first.name))

    assert re.search(r"more if its (standby's )?disk had failed", output)
    user.bring_back(first, rebooted=True)
    assert user.starts[1:] == [(second.name, (1,))]
    assert first.volumes[f"{NAME}-unsent"].data == (1, 2)
    assert is_current_between(user, second, first)


def test_a_standby_that_is_behind_does_not_replace_a_working_volume(user: User) -> None:
    user.up()
    second = user.standby
    user.cut_off(second, 20)
    user.world.bring_back(second)
    user.world.wait(1)
    assert f"'pyswarm volume move {user.primary.name}/{NAME} {second.name}'" in user.refused(
        f"volume failover --force {NAME}"
    )


def test_a_user_lets_a_rebooted_primary_continue_without_its_standby(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    user.world.run(user.world.lose(first))
    user.cut_off(second, 20)
    user.bring_back(first, rebooted=True)
    assert (user.condition, len(user.starts)) == (Condition.PRIMARY_RESTARTED, 1)

    assert f"without waiting for {second.name}" in user.run(f"volume failover --force {NAME}")

    user.bring_back(second, rebooted=True)
    assert user.starts[1:] == [(first.name, (1,))]
    assert f"{NAME}-unsent" in second.volumes
    assert is_current_between(user, first, second)


def test_node_failover_restores_a_backup_beside_a_current_standby(user: User) -> None:
    user.up(data=SYNC, logs=SIZED)
    first, second = user.primary, user.standby
    user.run("volume backup app_logs")
    user.cut_off(first, 20)
    assert user.condition is Condition.BLOCKED
    user.run(f"node failover --force {first.name}")
    assert user.starts[1:] == [(second.name, (1,))]


def test_growth_ends_when_both_hosts_have_grown(user: User) -> None:
    user.up()
    user.run(f"volume update --size 2G {NAME}")
    assert user.primary.volumes[NAME].size_bytes == 2 * 2**30
    assert {each.copy.size_bytes for each in user.world.drbd.resources.values()} == {2 * 2**30}


def test_replaced_data_reaches_the_standby_before_that_counts_again(user: User) -> None:
    user.up()
    first, second = user.primary, user.standby
    user.run(f"volume backup {NAME}")
    backup = max(user.world.store.view.backups.values(), key=lambda each: each.fresh_at).id
    user.write(1, 2)
    user.run(f"volume restore --replace {backup} {NAME}")
    assert is_current_between(user, first, second)
    user.cut_off(first, 10)
    assert user.starts[1:] == [(first.name, (1,)), (second.name, (1,))]
