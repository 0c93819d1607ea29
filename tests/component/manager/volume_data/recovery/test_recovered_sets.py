"""On a simulated swarm: a database in two volumes comes back from one backup set."""

from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.manager.volume_data.backups import records

NAMES = ("app_data", "app_wal")
SCHEDULED = {"pyswarm.size": "1G", "pyswarm.backup-every": "10m"}
COMMANDS = [("node", "failover", "--force"), ("backup", "recover", "--force")]


def backed_up(world: World, **data_labels: str) -> Host:
    """The set has the first write, and the volumes have the second."""
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "wal:/wal"]}
    labels = {f"pyswarm.{key}": value for key, value in data_labels.items()}
    world.write_project(
        {"db": service}, {"data": {"labels": SCHEDULED | labels}, "wal": {"labels": {**SCHEDULED}}}
    )
    assert world.pyswarm("compose", "up", "-d").is_ok
    world.wait(5)
    host = next(host for host in world.hosts if NAMES[0] in host.volumes)
    for number in (1, 2):
        for name in NAMES:
            host.volumes[name].data = (number,)
        world.wait(150)
    return host


def recovered(world: World, host: Host, *command: str) -> tuple[str, list[Data]]:
    world.run(world.lose(host, for_good=True))
    world.wait(30)
    outcome = world.pyswarm(*command, host.name)
    assert outcome.is_ok, outcome.output
    return outcome.output, [
        each.volumes[name].data for each in world.hosts for name in NAMES if name in each.volumes
    ]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_restored_swarm_finds_the_set_in_the_records(world: World, command: tuple[str, ...]) -> None:
    host = backed_up(world)
    before = world.back_up_swarm()
    world.wait(600)
    host.volumes["app_wal"].data = (3,)
    assert world.pyswarm("volume", "backup", "app_wal").is_ok
    world.run(world.lose(host, for_good=True))
    world.run(world.restore_swarm(before))
    assert recovered(world, host, *command)[1] == [(2,), (2,)]


@pytest.mark.parametrize("command", COMMANDS)
def test_the_set_replaces_a_newer_standby_on_request(world: World, command: tuple[str, ...]) -> None:
    output, data = recovered(world, backed_up(world, standby="1"), *command, "--consistent")
    assert (data, "different moments" in output) == ([(1,), (1,)], False)


def test_a_newer_standby_is_used_by_default(world: World) -> None:
    host = backed_up(world, standby="1")
    assert "different moments" in world.pyswarm("node", "failover", "--dry-run", host.name).output
    output, data = recovered(world, host, *COMMANDS[0])
    assert (data, "with --consistent" in output) == ([(2,), (1,)], True)


def test_a_set_outlives_its_first_store_and_the_removal_of_a_newer_member(tmp_path: Path) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=4) as world:
        world.fill_manager()
        host = backed_up(world)
        world.wait(1200)
        newest = world.pyswarm("backup", "ls", "-q", "app_wal").output.split()[0]
        assert world.pyswarm("backup", "rm", newest).is_ok
        first = records.listed(world.store.view)[0]
        store_id = world.store.view.backups.find(first.original_id).repository.node_id
        world.run(world.lose(next(each for each in world.hosts if each.node_id == store_id), for_good=True))
        output, (data, wal) = recovered(world, host, *COMMANDS[0])
    assert (data, "different moments" in output) == (wal, False)
