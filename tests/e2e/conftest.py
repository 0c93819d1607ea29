"""Clusters that the tests of several files share, since making one takes longer than most tests."""

import subprocess
from collections.abc import Iterator

import pytest
from support.bystanders import bystanders
from support.cluster import NO_DEFAULT_BACKUPS, Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab, available_engine
from support.parity_host import ParityHost

from pyswarm.common.values.new_swarm import BACKUP_EVERY_S


@pytest.fixture(scope="session")
def formed() -> Iterator[Cluster]:
    """h1, h2, h3 are managers, h4 is a worker. h2 has engine 26 with Docker's default settings, so its
    containers end with its engine. h3 has engine 28 with containerd's image store. Each host has bystanders, which
    must be unchanged at the end.
    """
    require_root()
    require_binary("tcpdump")
    engines = ",".join(map(available_engine, ("own", "26", "28", "own")))
    options = (f"--engine={engines}", "--stock=h2", "--containerd-store=h3")
    with Cluster.on_a_new_lab("e2e", hosts=4, managers=3, options=options) as cluster, bystanders(cluster):
        yield cluster


@pytest.fixture
def cluster(formed: Cluster) -> Iterator[Cluster]:
    """The cluster, whole and without services before and after."""
    yield formed
    formed.lab.mend(formed.hosts)
    formed.ask = "h1"
    settle(formed)
    for service in formed.get("/services"):
        formed.request("DELETE", f"/services/{service['ID']}")


@pytest.fixture(scope="module")
def without_default_backups(formed: Cluster) -> Iterator[None]:
    """Turns the shared cluster's default schedule of backups off for the tests of one file."""
    formed.lab.sh("h1", "pyswarm", "swarm", "update", NO_DEFAULT_BACKUPS)
    yield
    formed.lab.sh("h1", "pyswarm", "swarm", "update", f"--volume-backup-every={BACKUP_EVERY_S}s")


@pytest.fixture(scope="session")
def managers() -> Iterator[Cluster]:
    """Three managers for tests that damage them. The disk with h1's log is small."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "mount")
    with Lab("e2em") as lab:
        lab.down()
        lab.up(3)
        small = lab.datadir / "h1" / "pyswarm" / "manager"
        small.mkdir(mode=0o700)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", str(small)], check=True, timeout=20)
        cluster = Cluster(lab, hosts=3, managers=3)
        cluster.form()
        yield cluster


@pytest.fixture
def three(managers: Cluster) -> Cluster:
    """The managers, as the test before left them."""
    return managers


@pytest.fixture(scope="session")
def parity_host() -> Iterator[ParityHost]:
    """One host that runs both pyswarm and Docker Compose 5. Each test removes its own projects."""
    with ParityHost.on_a_new_lab() as host:
        yield host


def settle(cluster: Cluster) -> None:
    """Waits until there is a leader and every node is ready and has found it."""

    def whole() -> bool:
        try:
            states = [n["Status"]["State"] for n in cluster.nodes()]
            if not all(map(cluster.has_session, cluster.hosts)):
                return False
        except (AssertionError, OSError):
            return False
        return states == ["ready"] * len(cluster.hosts) and bool(cluster.leader())

    wait_until(whole, 60, "a leader and four ready nodes")
