"""On a simulated swarm: a backup counts only for the data that it was made of, and a restore expires none."""

import pytest
from support.simulated.host import Data, Directory, Host
from support.simulated.world import World

from pyswarm.manager.volume_data.backups import records

NAME = "app_data"
PAUSE = {"pyswarm.backup-max-pause": "5s"}


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(20)
    return outcome.output


def deployed(world: World, labels: dict[str, str]) -> Host:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
    world.write_project({"db": service}, {"data": {"labels": labels}})
    run(world, "compose up -d")
    return next(host for host in world.hosts if NAME in host.volumes)


def backup_ids(world: World) -> list[str]:
    return list(records.by_original(records.listed(world.store.view)))


def running_data(world: World) -> list[Data]:
    up = (host for host in world.hosts if host.is_up)
    return [host.volumes[NAME].data for host in up if any(each.is_running for each in host.users(NAME))]


@pytest.mark.parametrize("labels", [{}, {"pyswarm.backup-every": "6h", **PAUSE}], ids=["unscheduled", "scheduled"])
def test_adopted_data_is_backed_up_at_once_and_survives_its_host(world: World, labels: dict[str, str]) -> None:
    first = deployed(world, labels)
    world.wait(90)
    run(world, f"volume backup {NAME}")
    earlier = backup_ids(world)
    other = next(host for host in world.hosts if host not in (first, world.manager))
    other.volumes[NAME] = Directory((7,), {})
    run(world, f"volume adopt {other.name}/{NAME} app_db.1")
    assert backup_ids(world)[:-1] == earlier
    run(world, f"volume rm {first.name}/{NAME}")
    world.run(world.lose(other))
    run(world, f"node failover -f {other.name}")
    assert running_data(world) == [(7,)]


@pytest.mark.parametrize(("keep", "of_first_hour"), [("3", 0), ("7d,4w", 1)])
def test_a_restore_expires_nothing(world: World, keep: str, of_first_hour: int) -> None:
    host = deployed(world, {"pyswarm.backup-every": "10m", "pyswarm.backup-keep": keep, **PAUSE})
    for number in range(4):
        host.volumes[NAME].data = (number,)
        world.wait(600)
    earlier = backup_ids(world)
    assert len(earlier) == 3 + of_first_hour
    run(world, f"volume restore --replace {earlier[0]} {NAME}")
    assert backup_ids(world)[:-1] == earlier
    world.wait(1800)
    assert len(backup_ids(world)) == 3 + of_first_hour
    assert set(earlier) & set(backup_ids(world)) == set(earlier[:of_first_hour])
