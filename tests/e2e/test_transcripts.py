"""What the commands print for a project of 13 services, from its first ``up`` to ``down -v``."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.library import HOME, Library

pytestmark = [pytest.mark.e2e, pytest.mark.long]

UP = "pyswarm compose up --pull never"


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "script")
    with Lab("lib") as lab:
        lab.down()
        lab.up(3)
        cluster = Cluster(lab, hosts=3, managers=1)
        cluster.create()
        yield cluster


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("output", ["pipe", "terminal"])
def test_each_command_ends_with_what_matters(swarm: Cluster, tmp_path: Path, output: str) -> None:
    library = Library(swarm, tmp_path, on_terminal=output == "terminal")
    library.prepare()
    set_other_hosts(library, "pause")
    library.run(UP, saved_as="1-first-up")
    set_other_hosts(library, "active")
    library.run("pyswarm compose backup")

    library.release("2")
    library.run(UP, saved_as="2-update")

    library.release("broken")
    library.run(UP, saved_as="3-failed-update", code=1)
    library.run("pyswarm compose -p library rollback")

    library.run("pyswarm compose drill", saved_as="4-drill")

    swarm.lab.off(HOME)
    wait_until(lambda: swarm.node_state(HOME) == "down", 60, f"{HOME} is down")
    library.run(f"pyswarm node failover --force {HOME}", saved_as="5-failover")

    swarm.lab.up(3)
    wait_until(lambda: has_only_unsent_data(swarm), 120, f"{HOME} has set its data aside", interval_s=2)
    library.run("pyswarm status", saved_as="6-status")

    library.run("pyswarm compose down -v", saved_as="7-down")


def set_other_hosts(library: Library, availability: str) -> None:
    for host in ("h1", "h3"):
        library.run(f"pyswarm node update --availability {availability} {host}")


def has_only_unsent_data(swarm: Cluster) -> bool:
    """Returns whether the swarm is healthy, and the returned host has renamed all four of its volumes."""
    names = [volume["Name"] for volume in swarm.get("/pyswarm/volumes")["Volumes"]]
    if sum(name.endswith("-unsent") for name in names) < 4:
        return False
    status = swarm.lab.sh("h1", "pyswarm", "status", check=False)
    return status.returncode == 0 and "restore-unsent" in status.stdout
