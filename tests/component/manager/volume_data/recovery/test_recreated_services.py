"""On a simulated swarm: services that are created again after their host was lost come back with all their data,
although none of their tasks has used it yet.
"""

from pathlib import Path
from unittest import mock

import pytest
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Data, Host
from support.simulated.world import World, simulated_swarm

COMMANDS = ["node failover --force", "backup recover --force"]


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(15)
    return outcome.output


def deploy_and_back_up(world: World, named_volumes: list[str]) -> Host:
    """Deploys a service with a volume of its image and the named volumes, writes to all of them and backs them up.
    Returns the service's host.
    """
    mounts = [f"{name}:/{name}" for name in named_volumes]
    service = {"image": IMAGE_WITH_VOLUME, "pull_policy": "never", "volumes": mounts}
    world.write_project({"db": service}, {name: {} for name in named_volumes})
    run(world, "compose up -d")
    (host,) = (host for host in world.hosts if host.containers)
    (container,) = host.containers.values()
    for name in container.volumes.values():
        host.volumes[name].data = (1,)
        if name.startswith("app_db-"):
            container.written[IMAGE_PATH] = name
    world.wait(15)
    for name in container.volumes.values():
        run(world, f"volume backup {name}")
    return host


def destroy_and_create_again(world: World, host: Host) -> None:
    world.run(world.lose(host, for_good=True))
    world.wait(15)
    run(world, "compose down")
    run(world, f"node rm --force {host.name}")
    run(world, "compose up -d")


def data_in_use(world: World) -> list[Data]:
    data = []
    for host in world.hosts:
        for container in host.containers.values():
            if container.is_running:
                data += [host.volumes[name].data for name in container.volumes.values()]
    return data


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("named_volumes", [[], ["files"]])
@pytest.mark.parametrize("workers", [2, 3])
def test_the_volume_of_an_image_is_restored_once_for_its_service(
    tmp_path: Path, command: str, named_volumes: list[str], workers: int
) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=workers) as world:
        host = deploy_and_back_up(world, named_volumes)
        destroy_and_create_again(world, host)
        output = run(world, f"{command} {host.node_id}")
        assert "no service mounts" not in output
        assert data_in_use(world) == [(1,)] * (1 + len(named_volumes))


def test_the_plan_of_a_recovery_shows_the_age_of_the_backup(tmp_path: Path) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        host = deploy_and_back_up(world, [])
        destroy_and_create_again(world, host)
        world.wait(120)
        assert " minutes ago " in run(world, f"backup recover --force {host.node_id}")
