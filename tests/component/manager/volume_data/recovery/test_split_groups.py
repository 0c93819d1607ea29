"""On a simulated swarm: the suggested commands bring back a service that has one volume on a host that is up, the
standby of a second volume on another host, and only a backup of a third volume.
"""

import pytest
from support.simulated.admin import suggested_in
from support.simulated.host import Host
from support.simulated.world import World

VOLUMES = {"data": {"labels": {"pyswarm.size": "1G", "pyswarm.standby": "1"}}, "files": {}, "logs": {}}


def run(world: World, *argv: str) -> str:
    outcome = world.pyswarm(*argv)
    assert outcome.is_ok, outcome.output
    world.wait(15)
    return outcome.output


@pytest.fixture
def lost(world: World) -> Host:
    """The service's host, after it was destroyed and a user has restored ``logs`` away from the standby."""
    mounts = [f"{name}:/{name}" for name in VOLUMES]
    world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": mounts}}, VOLUMES)
    run(world, "compose", "up", "-d")
    (host,) = (host for host in world.hosts if host.containers)
    for name in VOLUMES:
        host.volumes[f"app_{name}"].data = (1,)
        run(world, "volume", "backup", f"app_{name}")
    backup_id = run(world, "backup", "ls", "-q", "app_logs").split()[0]
    world.wait(60)
    world.run(world.lose(host, for_good=True))
    world.wait(15)
    (other,) = (other for other in world.hosts[1:] if other.is_up and not other.standbys)
    run(world, "compose", "down")
    run(world, "node", "rm", "--force", host.name)
    run(world, "volume", "rm", "--force", f"{host.node_id}/app_logs")
    run(world, "volume", "restore", backup_id, f"{other.name}/app_logs")
    run(world, "compose", "up", "-d")
    return host


def assert_runs_with_all_data(world: World) -> None:
    (host,) = (host for host in world.hosts if host.containers)
    assert [container.is_running for container in host.containers.values()] == [True]
    assert [host.volumes[f"app_{name}"].data for name in VOLUMES] == [(1,)] * len(VOLUMES)


def test_the_waiting_task_names_the_move_and_then_the_failover(world: World, lost: Host) -> None:
    (task,) = (task for task in world.store.view.tasks.values() if task.is_wanted)
    move, failover, *_ = suggested_in(task.status.err)
    assert (move[:2], failover) == (["volume", "move"], ["node", "failover", lost.node_id]), task.status.err
    run(world, *move)
    assert suggested_in(world.store.view.tasks.find(task.id).status.err)[0] == failover
    run(world, *failover, "--force")
    assert_runs_with_all_data(world)


@pytest.mark.parametrize("command", [("node", "failover"), ("backup", "recover")])
def test_a_refused_recovery_names_the_move(world: World, lost: Host, command: tuple[str, str]) -> None:
    refused = world.pyswarm(*command, "--force", lost.node_id)
    assert not refused.is_ok
    move = next(argv for argv in suggested_in(refused.output) if argv[:2] == ["volume", "move"])
    run(world, *move)
    run(world, "node", "failover", "--force", lost.node_id)
    assert_runs_with_all_data(world)
