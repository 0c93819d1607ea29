"""On a simulated swarm: the exit code of ``node failover``, and the advice for a host that is down."""

import asyncio
import re
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated import agents
from support.simulated.agents import Network
from support.simulated.host import Data, Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types.backup import Mismatch

pytestmark = pytest.mark.slow

STANDBY = {"pyswarm.size": "1G", "pyswarm.standby": "1"}
NO_BACKUPS, CACHE = {"pyswarm.backup-every": "0"}, {"pyswarm.cache": "true"}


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


def test_the_plans_name_a_file_that_has_differed_from_a_backup(world: World) -> None:
    host = backed_up(world, STANDBY)
    world.wait(70)
    held = replace(next(iter(world.store.view.backups.values())), mismatch=Mismatch(paths=("db/1",), count=1))
    world.run(world.store.update(lambda tx: tx.update(held)))
    lose(world, host)
    for command in (f"node failover --dry-run {host.name}", "volume failover -f -d app_data"):
        assert (
            f'Afterwards, check "db/1" in app_data: backup {held.original_id[:12]}'
            in world.pyswarm(*command.split()).output
        )


def test_a_service_that_is_short_of_tasks_is_an_error(world: World) -> None:
    up(world, {"deploy": {"replicas": 3, "placement": {"max_replicas_per_node": 1}}})
    run(world, "node failover --dry-run h1", is_ok=False)
    lose(world, world.host("h1"))
    assert "2/3 running" in run(world, "node failover h1", is_ok=False)


@pytest.mark.parametrize("first", ["node failover -f -d {}", "volume failover -f -d app_data"])
def test_a_backup_is_used_after_the_standby_was_lost_during_a_failover(world: World, first: str) -> None:
    host = backed_up(world, STANDBY)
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
    host = backed_up(world, STANDBY)
    world.wait(70)
    lose(world, host)
    restore_with_slow_stores(world, world.store.snapshot()(), 3600)
    began_s = world.loop.time()
    assert "from a standby" in world.pyswarm("node", "failover", "--dry-run", host.name).output
    assert world.loop.time() - began_s < 5


def running_data(world: World) -> dict[str, Data]:
    """By the volume's name."""
    up = (host for host in world.hosts if host.is_up)
    running = [(host, each) for host in up for each in host.containers.values() if each.is_running]
    return {name: host.volumes[name].data for host, each in running for name in each.volumes.values()}


@pytest.mark.parametrize("change", ["compose up -d", "service update -d --constraint-rm node.hostname==h2 app_db"])
def test_a_service_continues_once_its_constraint_is_removed(world: World, change: str) -> None:
    up(world, {"volumes": ["data:/data"], "deploy": {"placement": {"constraints": ["node.hostname==h2"]}}})
    world.host("h2").volumes["app_data"].data = (1,)
    run(world, "volume backup app_data")
    lose(world, world.host("h2"))
    assert "constraint" in run(world, "node failover -f h2", is_ok=False)
    world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}}, {"data": {}})
    run(world, change)
    assert "app_db: 1/1 running" in run(world, "node failover -f h2")
    assert running_data(world) == {"app_data": (1,)}


def test_an_incomplete_failover_of_a_removed_node_waits_and_says_what_is_left(world: World) -> None:
    host = backed_up(world)
    run(world, f"service create -d --name tied --constraint node.hostname=={host.name} db")
    lose(world, host)
    run(world, f"node rm --force {host.node_id}")
    output = run(world, f"node failover -f {host.node_id}", is_ok=False)
    assert "app_db: 1/1 running" in output
    assert "is incomplete: tied cannot continue" in output


def test_an_update_that_has_waited_too_long_for_the_host_goes_on(world: World) -> None:
    lose(world, host := backed_up(world))
    up(world, {"volumes": ["data:/data"], "environment": {"CHANGED": "1"}})
    world.wait(700)
    assert "update paused" in run(world, "service inspect app_db")
    run(world, f"node failover -f {host.name}")
    assert "update completed" in run(world, "service inspect app_db")


def suggested(output: str) -> list[str]:
    return re.findall(r"'pyswarm ([^']*)'", output)


def others(world: World, host: Host) -> list[Host]:
    return [each for each in world.hosts if each not in (host, world.manager)]


@pytest.mark.parametrize("command", ["node failover -f", "backup recover -f"])
def test_a_host_with_an_unused_volume_of_that_name_is_passed_over(world: World, command: str) -> None:
    host = backed_up(world)
    first, second = others(world, host)
    first.volumes["app_data"] = Directory((7,), is_foreign=True)
    lose(world, host)
    run(world, f"{command} {host.name}")
    assert (running_data(world), first.volumes["app_data"].data) == ({"app_data": ()}, (7,))
    assert second.containers


@pytest.mark.parametrize("labels", [{}, STANDBY], ids=["backup", "standby"])
def test_the_plan_says_how_to_free_the_name_and_keep_the_data(world: World, labels: Any) -> None:
    host = backed_up(world, labels)
    world.wait(70)
    world.run(world.lose(host))
    for other in others(world, host):
        other.volumes["app_data"] = Directory((7,), is_foreign=True)
    world.wait(15)
    run(world, "node update --availability active m1")
    world.manager.volumes["app_data"] = Directory((7,), is_foreign=True)
    output = run(world, f"node failover --dry-run {host.name}", is_ok=False)
    assert "has an unused volume app_data" in output
    for command in suggested(output.splitlines()[1]):
        run(world, command)
    run(world, f"node failover -f {host.name}")
    assert running_data(world) == {"app_data": ()}
    assert (7,) in [data for each in world.hosts if each.is_up for data in each.backups().values()]


def with_scratch(world: World, data: Any, scratch: Any, **service: Any) -> Host:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "scratch:/scratch"], **service}
    world.write_project({"db": service}, {"data": {"labels": data}, "scratch": {"labels": scratch}})
    run(world, "compose up -d")
    return next(host for host in world.hosts if "app_scratch" in host.volumes)


@pytest.mark.parametrize("labels", [{}, STANDBY], ids=["backup", "standby"])
@pytest.mark.parametrize("when", ["before", "by command", "by label"])
def test_a_cache_starts_empty_beside_the_other_data(world: World, labels: Any, when: str) -> None:
    run(world, "swarm update --volume-backup-every 60s")
    host = with_scratch(world, labels, CACHE if when == "before" else NO_BACKUPS)
    host.volumes["app_data"].data, host.volumes["app_scratch"].data = (1,), (2,)
    world.wait(200)
    assert {backup.spec.name for backup in world.store.view.backups.values()} == {"app_data"}
    lose(world, host)
    if when != "before":
        output = run(world, f"node failover --dry-run {host.name}", is_ok=False)
        assert "discard the volume's data with" in output
        run(world, suggested(output)[0]) if when == "by command" else with_scratch(world, labels, CACHE)
    assert running_data(world) == {}
    assert "starts with an empty app_scratch" in run(world, f"node failover -f {host.name}")
    assert running_data(world) == {"app_data": (1,), "app_scratch": ()}
    world.bring_back(host)
    world.wait(30)
    assert {name: each.data for name, each in host.volumes.items()} == {
        "app_data-unsent": (1,),
        "app_scratch-unsent": (2,),
    }


def test_a_volume_is_no_cache_without_its_label(world: World) -> None:
    with_scratch(world, CACHE, CACHE)
    with_scratch(world, CACHE, {})
    assert [volume.settings.is_cache for volume in world.store.view.volumes.values()] == [True, False]


def test_a_cache_keeps_its_data_in_a_move(world: World) -> None:
    host = with_scratch(world, CACHE, CACHE)
    host.volumes["app_scratch"].data = (2,)
    assert "To back it up" not in run(world, "status")
    run(world, f"node update --availability drain --move-data {host.name}")
    assert running_data(world) == {"app_data": (), "app_scratch": (2,)}


@pytest.mark.parametrize(
    ("labels", "service"),
    [
        ({}, {}),
        (NO_BACKUPS, {"volumes": ["data:/data", "scratch:/var/lib/mysql"]}),
        (NO_BACKUPS, {"environment": {"POSTGRES_INITDB_WALDIR": "/scratch/wal"}}),
        (NO_BACKUPS | STANDBY, {}),
    ],
    ids=["backups on", "database", "write-ahead log", "standby"],
)
def test_no_plan_offers_to_make_a_cache_of_data_that_matters(world: World, labels: Any, service: Any) -> None:
    host = with_scratch(world, CACHE, labels, **service)
    for each in [each for each in world.hosts if each.standbys or each is host]:
        lose(world, each)
    output = run(world, f"node failover --dry-run {host.name}", is_ok=False)
    assert "volume app_scratch has no standby or backup" in output
    assert "cache" not in output


def test_a_global_service_that_fails_without_its_database_continues(world: World) -> None:
    db = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    web = {"image": "web", "pull_policy": "never", "deploy": {"mode": "global", "restart_policy": {"delay": "9s"}}}
    world.write_project({"db": db, "web": web}, {"data": {}})
    run(world, "compose up -d")
    run(world, "volume backup app_data")
    lose(world, host := next(host for host in world.hosts if "app_data" in host.volumes))
    for other in others(world, host):
        other.containers.clear()
    world.wait(1)
    assert "app_web: 2/2 running" in run(world, f"node failover -f {host.name}")


def test_status_names_unsent_data_and_the_way_back_to_it(world: World) -> None:
    host = backed_up(world)
    host.volumes["app_data"].data = (1,)
    lose(world, host)
    run(world, f"node failover -f {host.name}")
    world.later(0, world.status.run)
    world.bring_back(host)
    world.wait(30)
    output = " ".join(run(world, "status").split())
    assert f"Project app may lack writes that are only on {host.name}" in output
    restore, removal = output.rpartition("$ pyswarm ")[2], suggested(output)[-1]
    assert restore.startswith(f"volume restore-unsent {host.name}/app@")
    run(world, f"{restore} --force")
    assert running_data(world) == {"app_data": (1,)}
    run(world, removal)
    assert "unsent" not in run(world, "status")


@pytest.mark.parametrize("command", ["node failover -f", "node failover --dry-run", "backup recover -f"])
def test_a_silent_store_is_named_in_the_last_line(tmp_path: Path, command: str) -> None:
    async def never_answer(*_request: object) -> None:
        await asyncio.Event().wait()

    silence = mock.patch.object(Network, "use_store", never_answer)
    with silence, simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        up(
            world,
            {"volumes": ["data:/data"], "deploy": {"placement": {"constraints": ["node.role==worker"]}}},
            CACHE,
        )
        lose(world, host := next(host for host in world.hosts if "app_data" in host.volumes))
        world.wait(30)
        others = ", ".join(sorted(other.name for other in world.hosts if other is not host))
        lines = world.pyswarm(*command.split(), host.name).output.splitlines()
        assert any(line.endswith(f"could not look for newer backups on {others}") for line in lines[-3:]), lines
