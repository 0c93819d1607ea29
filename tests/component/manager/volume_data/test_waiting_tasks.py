"""On a simulated swarm: what happens to a volume while a new service's task waits for it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Host
from support.simulated.model import DATABASE_PATH, Model
from support.simulated.world import World, simulated_swarm

CREATE = f"service create -d --no-resolve-image --mount source=data,target={DATABASE_PATH}"


@pytest.fixture
def model() -> Model:
    return Model()


@pytest.fixture
def world(tmp_path: Path, model: Model) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, model) as made:
        model.hosts = made.hosts
        yield made


@pytest.fixture
def host(world: World, model: Model) -> Host:
    """The host on which the service ``old`` runs, and has written to its volume."""
    run(world, f"{CREATE} --name old db")
    (found,) = (host for host in world.hosts if host.containers)
    model.write(found, *found.containers.values())
    return found


def run(world: World, command: str) -> None:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(10)


def running_on(host: Host) -> list[str]:
    return [container.task.service_name for container in host.containers.values() if container.is_running]


@pytest.mark.parametrize("replicas", [0, 1])
def test_a_prune_spares_the_volume_that_a_service_has_yet_to_get(
    world: World, model: Model, host: Host, replicas: int
) -> None:
    run(world, "service rm old")
    run(world, f"node update --availability pause {host.name}")
    run(world, f"{CREATE} --name new --replicas {replicas} db")
    run(world, "volume prune --all --force")
    run(world, f"node update --availability active {host.name}")
    run(world, "service scale -d new=1")
    assert running_on(host) == ["new"]
    assert host.volumes["data"].data == (1, 2)
    assert not model.violations


@pytest.mark.parametrize("is_hidden", [False, True])
def test_a_prune_spares_the_image_volumes_that_replicas_would_get_again(
    world: World, model: Model, is_hidden: bool
) -> None:
    service = {"image": IMAGE_WITH_VOLUME, "pull_policy": "never"}
    world.write_project({"web": {**service, "deploy": {"replicas": 2}}}, {})
    run(world, "compose up -d")
    for host in world.hosts:
        for container in host.containers.values():
            model.write(host, container)
    world.wait(65)
    run(world, "compose down")
    hiding = {"tmpfs": [IMAGE_PATH]} if is_hidden else {}
    world.write_project({"web": {**service, **hiding, "deploy": {"replicas": 0}}}, {})
    run(world, "compose up -d")
    run(world, "volume prune --all --force")
    left = sorted(each.data for host in world.hosts for each in host.volumes.values())
    assert left == ([] if is_hidden else [(1, 3), (2, 4)])


@pytest.mark.parametrize("source", ["data-{{.Task.Slot}}", "data"])
@pytest.mark.parametrize(("replicas", "is_mounted"), [(0, True), (1, True), (1, False)])
def test_a_prune_spares_the_named_volumes_that_replicas_would_get_again(
    world: World, source: str, replicas: int, is_mounted: bool
) -> None:
    create = "service create -d --no-resolve-image --name db --replicas-max-per-node 1"
    mount = f"--mount source={source},target=/data"
    run(world, f"{create} {mount} --replicas 2 db")
    for number, volume in enumerate(each for host in world.hosts for each in host.volumes.values()):
        volume.data = (number,)
    run(world, "service rm db")
    run(world, f"{create} {mount if is_mounted else ''} --replicas {replicas} db")
    run(world, "volume prune --all --force")
    run(world, "service scale -d db=2")
    left = sorted(each.data for host in world.hosts for each in host.volumes.values())
    assert left == ([(0,), (1,)] if is_mounted else [])


def test_a_database_waits_until_that_of_a_removed_service_has_ended(
    world: World, model: Model, host: Host
) -> None:
    host.stop_s = 30
    world.run(world.lose(host))
    world.wait(10)
    run(world, "service rm old")
    run(world, f"{CREATE} --name new db")
    world.bring_back(host)
    world.wait(10)
    assert running_on(host) == ["old"]
    world.wait(host.stop_s)
    assert running_on(host) == ["new"]
    assert not model.violations
