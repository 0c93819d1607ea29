"""On a simulated swarm: two services outside Compose each have a volume of their own, and both mount a restored
volume that no task has used yet. After the loss of their host, they continue together or not at all.
"""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.host import Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import PROJECT_LABEL

COMMANDS = ["node failover --force", "backup recover --force"]
OWN_VOLUMES = {"db": "wal", "cron": "spool"}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=3) as made:
        yield made


def run(world: World, command: str) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok, outcome.output
    world.wait(20)
    return outcome.output


def lose_host_of_services(world: World, shared: str) -> Host:
    """Creates the services, gives them the restored volume ``shared`` while they are scaled to 0, and destroys
    their host. Returns that host.
    """
    host = world.hosts[1]
    constraint = f"node.hostname=={host.name}"
    for name, own in OWN_VOLUMES.items():
        options = f"--name {name} --constraint {constraint} --mount type=volume,src={own},dst=/own"
        run(world, f"service create -d --no-resolve-image {options} db")
        host.volumes[own].data = (1,)
        run(world, f"volume backup {own}")
    backup_id = run(world, "backup ls -q wal").split()[0]
    run(world, "service scale -d db=0 cron=0")
    run(world, f"volume restore {backup_id} {host.name}/{shared}")
    run(world, f"volume backup {shared}")
    for name in OWN_VOLUMES:
        mount = f"type=volume,src={shared},dst=/shared"
        run(world, f"service update -d --constraint-rm {constraint} --mount-add {mount} {name}")
    world.run(world.lose(host, for_good=True))
    world.wait(30)
    return host


def assert_both_run_with_all_data(world: World, shared: str) -> None:
    (host,) = (host for host in world.hosts if host.is_up and host.volumes)
    assert [container.is_running for container in host.containers.values()] == [True, True]
    data = {name: volume.data for name, volume in host.volumes.items()}
    assert data == {"wal": (1,), "spool": (1,), shared: (1,)}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("shared", ["data", "zone"], ids=["first by name", "last by name"])
def test_both_services_continue_on_one_host(world: World, command: str, shared: str) -> None:
    lost = lose_host_of_services(world, shared)
    run(world, "service scale -d db=1 cron=1")
    run(world, f"{command} {lost.node_id}")
    assert_both_run_with_all_data(world, shared)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_recovery_that_constraints_have_prevented_can_be_repeated(world: World, command: str) -> None:
    lost = lose_host_of_services(world, "data")
    run(world, "service update -d --constraint-add node.hostname==h2 db")
    run(world, "service update -d --constraint-add node.hostname==h3 cron")
    run(world, "service scale -d db=1 cron=1")
    volume_ids = {volume.id for volume in world.store.view.volumes.values()}

    refused = world.pyswarm(*command.split(), lost.node_id)
    world.wait(20)
    assert not refused.is_ok
    assert "no other host that suits cron meets the constraint node.hostname==h2 of db" in refused.output
    assert {volume.id for volume in world.store.view.volumes.values()} == volume_ids
    assert not any(host.volumes for host in world.hosts if host.is_up)

    run(world, "service update -d --constraint-rm node.hostname==h3 cron")
    run(world, f"{command} {lost.node_id}")
    assert_both_run_with_all_data(world, "data")


def test_a_compose_service_that_no_host_can_take_does_not_hold_up_other_services(world: World) -> None:
    lost = world.hosts[1]
    constraint = f"node.hostname=={lost.name}"
    create = f"service create -d --no-resolve-image --constraint {constraint}"
    run(world, f"{create} --name other --mount type=volume,src=wal,dst=/own db")
    lost.volumes["wal"].data = (1,)
    run(world, "volume backup wal")
    backup_id = run(world, "backup ls -q wal").split()[0]
    run(world, f"service update -d --constraint-rm {constraint} other")
    run(
        world,
        f"{create} --name p_db --label {PROJECT_LABEL}=p --replicas 0 --mount type=volume,src=data,dst=/d db",
    )
    run(world, f"volume restore {backup_id} {lost.name}/data")
    run(world, "volume backup data")
    world.run(world.lose(lost, for_good=True))
    world.wait(30)

    def data() -> dict[str, object]:
        return {name: each.data for host in world.hosts if host.is_up for name, each in host.volumes.items()}

    assert not world.pyswarm("backup", "recover", "--force", lost.node_id).is_ok
    world.wait(20)
    assert data() == {"wal": (1,)}
    run(world, f"service update -d --constraint-rm {constraint} --replicas 1 p_db")
    run(world, f"backup recover --force {lost.node_id}")
    assert data() == {"wal": (1,), "data": (1,)}
