"""On a simulated swarm: when a volume has to leave its host, refusals and advice name what the user can mend."""

import re
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm

DRAIN = "node update --availability drain --move-data"
UNMET = "no other host meets the constraint node.labels.keeper==yes of db"
REMEDY = "label a host to match"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A swarm in which a label ties the service ``db`` and its volume to the second of four hosts."""
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=3) as world:
        run(world, f"node update --label-add keeper=yes {world.hosts[1].name}")
        constraints = "--constraint node.labels.keeper==yes --constraint node.role==worker"
        run(world, f"service create -d --no-resolve-image --name db {constraints} --mount src=data,dst=/data db")
        yield world


def run(world: World, command: str) -> None:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(20)


def refusal(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok, outcome.output
    return outcome.output


def test_a_drain_names_the_constraint_or_the_obstacle_on_the_host_that_meets_it(world: World) -> None:
    home, other = world.hosts[1], world.hosts[2]
    assert f"{UNMET}: {REMEDY}" in refusal(world, f"{DRAIN} {home.name}")
    moved = refusal(world, f"volume move data {other.name}")
    assert f"{other.name} does not meet the constraint node.labels.keeper==yes of db: {REMEDY}" in moved

    run(world, f"node update --label-add keeper=yes --availability pause {other.name}")
    assert f"{other.name} takes no new tasks" in refusal(world, f"{DRAIN} {home.name}")


def test_after_a_restore_of_the_swarm_the_advice_is_backup_recover(world: World) -> None:
    home = world.hosts[1]
    home.volumes["data"].data = (1,)
    run(world, "volume backup data")
    backup = world.back_up_swarm()
    world.run(world.lose(home, for_good=True))
    world.run(world.restore_swarm(backup, hosts_lost=True))
    world.wait(30)
    assert "pyswarm backup recover" in world.pyswarm("status").output
    run(world, f"node update --label-add keeper=yes {world.hosts[2].name}")
    for command in ("status", "service why db"):
        advice = world.pyswarm(*command.split()).output
        assert "pyswarm backup recover" in advice
        assert not re.search(f"node failover (--dry-run )?({home.name}|{home.node_id})", advice)
    assert "Restored from a backup, with m1 as its only manager" in world.pyswarm("timeline").output

    run(world, f"backup recover --force {home.name}")
    assert world.hosts[2].volumes["data"].data == (1,)


def test_each_recovery_of_a_lost_host_names_the_constraint(world: World) -> None:
    home = world.hosts[1]
    home.volumes["data"].data = (1,)
    run(world, "volume backup data")
    backup_id = world.pyswarm("backup", "ls", "-q", "data").output.split()[0]
    world.run(world.lose(home, for_good=True))
    world.wait(30)
    for command in (
        f"node failover --force {home.name}",
        "backup recover --force",
        f"volume restore --replace --force {backup_id} data",
    ):
        assert UNMET in refusal(world, command)
