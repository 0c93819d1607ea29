"""On a simulated swarm: the exit code of ``node failover``, and the advice for a host that is down."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated import agents
from support.simulated.host import Data, Host
from support.simulated.world import World, simulated_swarm


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(10)
    return outcome.output


def up(world: World, service: Any, labels: Any = None) -> None:
    volumes = {"data": {"labels": labels or {}}} if "volumes" in service else {}
    world.write_project({"db": {"image": "db", "pull_policy": "never", **service}}, volumes)
    run(world, "compose up -d")


def backed_up(world: World, labels: Any = None) -> Host:
    up(world, {"volumes": ["data:/data"]}, labels)
    run(world, "volume backup app_data")
    return next(host for host in world.hosts if "app_data" in host.volumes)


def lose(world: World, host: Host) -> None:
    world.run(world.lose(host))
    world.wait(15)


def test_a_repetition_fails_until_the_service_runs(world: World) -> None:
    lose(world, host := backed_up(world))
    assert f"run 'pyswarm node failover {host.name}'" in run(world, "compose up -d")
    with mock.patch.object(agents, "_refusal", return_value="No such image"):
        for _ in range(2):
            assert "service app_db" in run(world, f"node failover -f {host.name}", is_ok=False)
    world.wait(120)
    assert "app_db: 1/1 running" in run(world, f"node failover -f {host.name}")


def test_a_service_that_is_short_of_tasks_is_an_error(world: World) -> None:
    up(world, {"deploy": {"replicas": 3, "placement": {"max_replicas_per_node": 1}}})
    run(world, "node failover --dry-run h1", is_ok=False)
    lose(world, world.host("h1"))
    assert "2/3 running" in run(world, "node failover h1", is_ok=False)


@pytest.mark.parametrize("first", ["node failover -f -d {}", "volume failover -f -d app_data"])
def test_a_backup_is_used_after_the_standby_was_lost_during_a_failover(world: World, first: str) -> None:
    host = backed_up(world, {"pyswarm.size": "1G", "pyswarm.standby": "1"})
    world.wait(70)
    standby = next(each for each in world.hosts if each.standbys)
    lose(world, host)
    assert world.pyswarm(*first.format(host.name).split()).is_ok
    lose(world, standby)
    output = run(world, f"node failover -f {host.name}")
    assert "from a backup" in output
    assert "app_db: 1/1 running" in output


def test_the_same_command_is_advised_for_a_node_that_was_removed(world: World) -> None:
    lose(world, host := backed_up(world))
    command = f"node failover {host.node_id}"
    assert f"'pyswarm {command}'" in run(world, f"node rm --force {host.name}")
    assert f"'pyswarm {command}'" in run(world, "service ps --no-trunc app_db")
    assert "app_db: 1/1 running" in run(world, f"{command} --force")


def restore_with_slow_stores(world: World, backup: bytes, delay_s: float) -> None:
    """Restores the swarm, whose stores then take so long for their first answer."""
    use_store, ready_s = agents.Network.use_store, world.loop.time() + delay_s

    async def slow(*arguments: Any) -> bytes:
        await asyncio.sleep(max(ready_s - world.loop.time(), 0))
        return await use_store(*arguments)

    with mock.patch.object(agents.Network, "use_store", slow):
        world.run(world.restore_swarm(backup))


@pytest.mark.parametrize(("delay_s", "restored"), [(15, (1, 2)), (3600, (1,))], ids=["slow", "dead"])
def test_a_failover_waits_for_a_store_that_answers(world: World, delay_s: int, restored: Data) -> None:
    up(world, {"volumes": ["data:/data"]})
    host = next(host for host in world.hosts if "app_data" in host.volumes)
    host.volumes["app_data"].data = (1,)
    run(world, "volume backup app_data")
    with_one_backup = world.store.snapshot()()
    host.volumes["app_data"].data = (1, 2)
    run(world, "volume backup app_data")
    lose(world, host)
    restore_with_slow_stores(world, with_one_backup, delay_s)
    run(world, f"node failover -f {host.name}")
    (found,) = (each.volumes["app_data"] for each in world.hosts if each.is_up and "app_data" in each.volumes)
    assert found.data == restored


def test_a_failover_to_standbys_waits_for_no_store(world: World) -> None:
    host = backed_up(world, {"pyswarm.size": "1G", "pyswarm.standby": "1"})
    world.wait(70)
    lose(world, host)
    restore_with_slow_stores(world, world.store.snapshot()(), 3600)
    began_s = world.loop.time()
    assert "from a standby" in world.pyswarm("node", "failover", "--dry-run", host.name).output
    assert world.loop.time() - began_s < 5
