"""On a simulated swarm: a volume gets a synchronous standby, gives it up, and is removed."""

import re
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Host
from support.synchronous_user import NAME, SIZED, SYNC, User, synchronous_user

from pyswarm.common.types import NodeDescription
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.sync_status import Condition

pytestmark = pytest.mark.slow

UPDATE = f"volume update {NAME} --standby"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with synchronous_user(tmp_path) as user:
        yield user


def _without_drbd(user: User, *hosts: Host) -> None:
    for host in hosts:
        user.describe(host, engine=NodeDescription().engine)


def _others(user: User) -> list[Host]:
    return [host for host in user.world.hosts[1:] if host is not user.primary]


@pytest.mark.parametrize("other", ["0", "1"])
def test_a_volume_is_adopted_and_goes_back_with_one_restart_each(
    user: User, other: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The copy takes 15 seconds, because a log gets the progress of long work only.
    monkeypatch.setattr("support.simulated.drbd.RESYNC_STEPS", 150)
    user.up(data={**SIZED, "pyswarm.standby": other})
    host = user.primary

    output = user.run(f"{UPDATE} sync")
    assert "left to send" in output
    assert "1 of the 3 managers" in output
    assert (user.condition, user.starts[1:]) == (Condition.CURRENT, [(host.name, (1,))])
    assert not any(each.standbys for each in user.world.hosts)

    user.run(f"{UPDATE} {other}")
    assert user.condition is None
    assert host.name not in user.copies()
    user.world.wait(30)
    assert user.starts[1:] == [(host.name, (1,))] * 2
    assert user.copies() == set()
    assert bool(user.volume().replication.standby_node_id) == (other == "1")

    user.run(f"{UPDATE} sync")
    assert (user.condition, len(user.starts)) == (Condition.CURRENT, 4)


def test_a_new_label_is_applied_by_compose_up(user: User) -> None:
    user.up(data=SIZED)
    user.write_project(data=SYNC)
    user.run("compose up -d")
    assert user.condition is Condition.CURRENT
    user.world.wait(30)
    assert user.starts[1:] == [(user.primary.name, (1,))]


def test_a_cancelled_update_leaves_the_former_setting(user: User) -> None:
    user.up(data=SIZED)
    operation_id = re.findall(r"^\w{25}$", user.run(f"{UPDATE} sync --detach"), re.MULTILINE)[0]
    user.world.wait(3)
    user.run(f"operation cancel {operation_id}")
    user.world.wait(30)
    assert (user.volume().settings.standby, user.condition, user.copies()) == (0, None, set())
    assert user.starts[-1] == (user.primary.name, (1,))


def test_an_update_fails_if_the_standby_does_not_become_current(user: User) -> None:
    user.up(data=SIZED)
    for host in _others(user):
        user.world.later(2, lambda host=host: user.world.lose(host))  # type: ignore[misc]
    assert "'pyswarm status' says what to do" in user.refused(f"{UPDATE} sync")
    assert "has no current standby" in user.problem()["Title"]


def test_an_update_is_refused_with_what_to_do(user: User) -> None:
    user.up(data=SIZED, plain={})
    assert "needs a size" in user.refused("volume update app_plain --standby sync")
    small, other = _others(user)
    user.describe(small, volume_space=VolumeSpace(free_bytes=2**20, file_systems=("btrfs",)))
    _without_drbd(user, other)
    output = user.refused(f"{UPDATE} sync")
    assert f"{small.name}: it has 1MiB free beside the reserve that volume-min-free sets, and needs 1GiB" in output
    assert "apt-get install" in output
    _without_drbd(user, user.primary)
    assert f"on {user.primary.name}: its kernel has no module drbd" in user.refused(f"{UPDATE} sync")
    assert not user.volume().settings.standby


def test_a_new_volume_goes_to_the_nodes_with_drbd_and_needs_two(user: User) -> None:
    first, second, third = user.world.hosts[1:]
    capable = user.world.store.view.nodes.find(third.node_id).description.engine
    _without_drbd(user, first, third)
    user.write_project(data=SYNC)
    assert "needs two nodes for a synchronous standby" in user.refused("compose up -d")
    assert not user.world.store.view.services.values()

    user.describe(third, engine=capable)
    user.up()
    assert user.copies() == {second.name, third.name}


def test_a_standby_that_is_down_is_deleted_with_its_volume_under_the_next_leader(user: User) -> None:
    user.up()
    standby = user.standby
    user.cut_off(standby, 10)
    user.run("compose down")
    user.world.wait(5)
    user.run(f"volume rm {NAME}")
    user.world.run(user.world.elect())
    user.bring_back(standby)
    cluster = user.world.store.view.cluster
    assert cluster is not None
    assert not cluster.removed_standbys
    assert (user.copies(), standby.volumes) == (set(), {})


def test_the_standby_of_a_lost_volume_is_kept_when_that_is_given_up(user: User) -> None:
    user.up(data=SYNC, logs=SIZED)
    primary, standby = user.primary, user.standby
    user.cut_off(primary, 10)
    user.run("service rm app_db")
    assert "its standby may be the last copy" in user.refused(f"volume rm {primary.name}/{NAME}")
    user.run(f"volume rm --force {primary.name}/{NAME}")
    user.world.wait(10)
    assert standby.volumes[f"{NAME}-standby"].data == (1,)
    assert standby.name not in user.copies()


def test_a_plain_volume_gets_its_size_and_its_standby_in_one_command(user: User) -> None:
    user.up(data={})
    user.run(f"{UPDATE} sync --size 1G")
    assert (user.condition, user.starts[1:]) == (Condition.CURRENT, [(user.primary.name, (1,))])


def test_the_loop_sleeps_once_no_volume_has_a_synchronous_standby(user: User) -> None:
    user.up()
    user.run(f"{UPDATE} 0")
    user.world.wait(20)
    assert not any(each.order for each in user.world.drbd.resources.values())
    with mock.patch.object(user.world.drbd.leader, "tick") as tick:
        user.world.wait(20)
    tick.assert_not_called()


def test_a_rollback_does_not_end_a_synchronous_standby(user: User) -> None:
    user.up(data={**SIZED, "pyswarm.standby": "1"})
    user.up(data=SYNC)
    output = user.run("service rollback --detach app_db")
    user.world.wait(30)
    assert user.condition is Condition.CURRENT

    user.run(re.findall(r"keeps its synchronous standby.*'pyswarm (.*)'", output)[0])
    assert user.volume().settings.has_asynchronous_standby


def test_a_label_ends_a_synchronous_standby_in_compose_up(user: User) -> None:
    user.up()
    user.write_project(data={**SIZED, "pyswarm.standby": "1"})
    assert "keeps its" not in user.run("compose up -d")
    assert user.volume().settings.has_asynchronous_standby


def test_a_deployment_says_what_keeps_a_volume_from_failing_over(user: User) -> None:
    user.write_project(data=SYNC, logs={})
    output = user.run("compose up -d")
    assert "1 of the 3 managers" in output
    assert "only once volume app_logs" in output
    user.world.wait(20)

    update = "service update --detach app_db"
    assert "fail" not in user.run(f"{update} --env-add A=1")
    assert "no second node" in user.run(f"{update} --constraint-add node.hostname=={user.primary.name}")
    assert "cannot fail over while" in user.run(f"{update} --volume-placement free")


def test_a_label_is_checked_against_the_constraints_that_come_with_it(user: User) -> None:
    user.up(data=SIZED)
    pinned = {"deploy": {"placement": {"constraints": [f"node.hostname=={user.primary.name}"]}}}
    user.write_project(pinned, data=SYNC)
    output = user.refused("compose up -d")
    assert output.count(f"does not meet the constraint node.hostname=={user.primary.name} of app_db") == 1
    assert "Updating" not in output

    user.up(pinned, data=SIZED)
    user.up(data=SYNC)
    assert user.condition is Condition.CURRENT


def test_an_update_that_repeats_the_standby_waits_for_the_growth(user: User) -> None:
    user.up()
    user.run(f"{UPDATE} sync --size 2G")
    status = user.volume().replication.sync_status
    assert status is not None
    assert status.size_bytes == 2 * 2**30


def test_compose_up_warns_once_and_only_of_volumes_that_get_no_standby(user: User) -> None:
    user.up(data=SIZED, logs=SIZED, plain={})
    user.write_project(data=SYNC, logs=SYNC, plain={})
    output = user.run("compose up -d")
    assert re.findall(r"volume app_data fails over by itself only once volume (\w+)", output) == ["app_plain"]


def test_status_names_the_host_of_a_volume_that_waits(user: User) -> None:
    user.up(data=SYNC, plain={})
    user.cut_off(user.primary, 30)
    assert user.problem()["Commands"] == [f"pyswarm node failover --dry-run {user.primary.name}"]
