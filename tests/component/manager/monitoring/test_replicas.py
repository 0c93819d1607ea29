"""On a simulated swarm: the states of replicas in the API, and in a client that meets the previous release."""

from pathlib import Path
from unittest import mock

import pytest
from support.simulated.world import simulated_swarm

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import UnixTransport
from pyswarm.cli.deploy.current.snapshot import snapshot_of

pytestmark = pytest.mark.slow


def test_the_client_comes_to_the_leaders_verdict_if_the_api_serves_none(tmp_path: Path) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:

        def run(*argv: str) -> None:
            assert world.pyswarm("service", argv[0], "-d", "--no-resolve-image", *argv[1:]).is_ok
            world.wait(60)

        def states(name: str) -> list[str]:
            with mock.patch.object(UnixTransport, "open", world._connect):
                snapshot = snapshot_of(Client(world._rig.host), {})
            served = snapshot.replicas(service := snapshot.services[name])
            del service["Pyswarm"]["Replicas"]
            assert sorted(snapshot.replicas(service)) == sorted(served)
            return sorted(replica.state for replica in served)

        nodes = len(world.hosts) - 1  # The manager takes no tasks.
        run("create", "--name=web", f"--replicas={nodes}", "--replicas-max-per-node=1", "web:1")
        run("create", "--name=agent", "--mode=global", "--update-delay=1h", "web:1")
        run("create", "--name=job", "--mode=replicated-job", "--constraint=node.hostname==nowhere", "web:1")
        run("create", "--name=late", "--depends-on=job:completed", "web:1")
        assert [states(name) for name in ("web", "job", "late")] == [
            ["serving"] * nodes,
            ["unplaced"],
            ["waiting"],
        ]
        world.host("h1").is_up = False
        world.wait(60)
        run("update", "--image=web:2", "agent")
        assert states("web") == [*["serving"] * (nodes - 1), "stranded"]
        assert states("agent") == [*["outdated"] * (nodes - 2), "serving"]


def test_a_replica_serves_only_once_the_listed_tasks_show_that(tmp_path: Path) -> None:
    """The tasks are read before the services, and ``up`` prints the addresses of the tasks that run."""
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        assert world.pyswarm("service", "create", "--no-resolve-image", "--name=web", "web:1").is_ok
        with mock.patch.object(UnixTransport, "open", world._connect):
            snapshot = snapshot_of(Client(world._rig.host), {})
    service = snapshot.services["web"]
    assert [replica.state for replica in snapshot.replicas(service)] == ["serving"]
    snapshot.tasks_of(service)[0]["Status"]["State"] = "starting"
    assert [replica.state for replica in snapshot.replicas(service)] == ["starting"]
    assert [replica.state for replica in snapshot._replace(tasks={}).replicas(service)] == ["starting"]
