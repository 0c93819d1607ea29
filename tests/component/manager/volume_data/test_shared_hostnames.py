"""On a simulated swarm: two hosts have one hostname, as clones do, and nothing takes one for the other."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Host
from support.simulated.world import World, simulated_swarm

from pyswarm.manager.volume_data.backups.scheduling.metrics import backup_metrics
from pyswarm.manager.volume_data.projects import data


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A swarm with two workers called ``twin``. Each has a replica of ``db``, and a volume ``data`` for it."""
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=0) as world:
        twins = [world.add_host(name="twin") for _ in range(2)]
        spread = "--replicas 2 --replicas-max-per-node 1 --constraint node.hostname==twin"
        run(world, f"service create -d --no-resolve-image --name db {spread} --mount src=data,dst=/data app")
        for number, twin in enumerate(twins):
            twin.volumes["data"].data = (number,)
        yield world


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(20)
    return outcome.output


def refusal(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert not outcome.is_ok, outcome.output
    return outcome.output


def twins_of(world: World) -> list[Host]:
    return [host for host in world.hosts if host.name == "twin"]


def test_each_listed_volume_has_a_name_that_commands_accept_and_metrics_of_its_own(world: World) -> None:
    ids = {twin.node_id for twin in twins_of(world)}
    refs = run(world, "volume ls -q").split()
    assert set(refs) == {f"{node_id}/data" for node_id in ids}
    for ref in refs:
        backup_id = run(world, f"volume backup {ref}").split()[-1]
        assert run(world, f"backup ls -q {ref}").split() == [backup_id]
    assert f"name one as {min(ids)}/data" in refusal(world, "volume backup twin/data")
    view = world.store.view
    # A drill's mounts find their data by these names.
    assert {data.shown(view, volume) for volume in view.volumes.values()} == set(refs)
    age, *_ = backup_metrics(view, world.loop.now())
    assert sorted(sample.labels["host"] for sample in age.samples) == sorted(ids)


def test_a_recovery_by_hostname_does_not_remove_both_nodes(world: World) -> None:
    for twin in twins_of(world):
        run(world, f"volume backup {twin.node_id}/data")
    for twin in twins_of(world):
        world.run(world.lose(twin))
    world.wait(30)
    for command in ("backup recover --force twin", "node failover --force twin"):
        refused = refusal(world, command)
        assert "ambiguous" in refused or all(twin.node_id in refused for twin in twins_of(world))
    assert all(map(world.is_member, twins_of(world)))
