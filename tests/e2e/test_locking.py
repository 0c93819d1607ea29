"""Managers that are locked after a start, through both clients."""

from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import wait_until

from pyswarm.common.security.unlock_key import parse_unlock_key
from pyswarm.manager.consensus.raft import Keyring
from pyswarm.manager.consensus.raft.disk import Disk

pytestmark = pytest.mark.e2e

SERVER = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/etc")


@pytest.fixture
def swarm(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster, whose managers start by themselves afterwards."""
    yield cluster
    cluster.lab.sh(cluster.leader() or "h1", "pyswarm", "swarm", "update", "--autolock=false")


def state(swarm: Cluster, host: str) -> str:
    """Docker's word for what a host is in the swarm."""
    return str(swarm.get("/info", host)["Swarm"]["LocalNodeState"])


def restart(swarm: Cluster, host: str) -> None:
    swarm.lab.kill(host, "daemon", "KILL")
    swarm.lab.start(host, "daemon")


def unlock(swarm: Cluster, client: str, host: str, key: str) -> tuple[int, str]:
    done = swarm.lab.sh(host, "sh", "-c", f"echo {key} | {client} swarm unlock", check=False)
    return done.returncode, done.stderr


def reachable(swarm: Cluster, host: str) -> bool:
    found = next(n for n in swarm.nodes() if n["Description"]["Hostname"] == host)
    return str(found["ManagerStatus"]["Reachability"]) == "reachable"


def test_a_restarted_manager_waits_for_the_unlock_key_while_its_host_goes_on(swarm: Cluster) -> None:
    lab = swarm.lab
    told = lab.sh("h1", "pyswarm", "swarm", "update", "--autolock").stdout
    first = lab.sh("h2", "docker", "swarm", "unlock-key", "-q").stdout.strip()
    assert first.startswith("SWMKEY-1-")
    assert first in told
    lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "lock")
    create = ("pyswarm", "service", "create", "-d", "--name", "web", "--mode", "global", "--network", "lock")
    lab.sh("h1", *create, "-p", "8085:80", "--stop-grace-period", "1s", *SERVER)
    before = {task.node: task for task in swarm.wait_running("web", 4)}
    data = lab.datadir / "h2" / "pyswarm"
    wait_until(lambda: (data / "manager" / "identity").exists(), 20, "h2 has locked its disk")

    restart(swarm, "h2")
    assert state(swarm, "h2") == "locked"
    for client, advice in (
        ("docker", "needs to be unlocked before it"),
        ("pyswarm", "run 'pyswarm swarm unlock'"),
    ):
        refused = lab.sh("h2", client, "node", "ls", check=False)
        assert (refused.returncode, advice in refused.stderr) == (1, True)
    assert "swarm is not locked" in unlock(swarm, "docker", "h1", first)[1]

    # The host is a worker like h4: it keeps its task, learns of new ones, and publishes ports.
    wait_until(lambda: swarm.node_state("h2") == "ready", 30, "h2 is ready")
    wait_until(lambda: "(locked)" in lab.sh("h1", "pyswarm", "node", "ls").stdout, 30, "h2 is shown as locked")
    advice = lab.sh("h4", "pyswarm", "doctor", lab.ip("h2"), check=False).stdout
    assert ("pyswarm swarm unlock" in advice, "firewall" in advice) == (True, False), advice
    assert lab.sh("h4", "curl", "-sf", "-m", "5", f"http://{lab.ip('h2')}:8085/hostname").stdout
    lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "new", "--network", "lock", *SERVER)
    swarm.wait_running("new", 1)
    wait_until(lambda: swarm.lookup(before["h2"], "new"), 30, "h2 learns the new service's name")
    assert {t.id for t in swarm.running("web")} == {t.id for t in before.values()}

    # The key changes while h2 is away, so h2 still needs the one that it had.
    second = lab.sh("h1", "docker", "swarm", "unlock-key", "--rotate", "-q").stdout.strip()
    assert second not in ("", first)
    for client in ("docker", "pyswarm"):
        assert unlock(swarm, client, "h2", second)[0] == 1
    assert unlock(swarm, "docker", "h2", first) == (0, "")
    wait_until(lambda: reachable(swarm, "h2"), 30, "h2 is a manager again")
    wait_until(lambda: "(locked)" not in lab.sh("h1", "pyswarm", "node", "ls").stdout, 30, "h2 is not locked")
    keys = Keyring(data / "manager" / "raft", Disk())
    wait_until(lambda: keys.opens(parse_unlock_key(second)), 20, "h2 takes the new key")

    # With two locked managers there is no quorum, so h2 has only the names that it has saved.
    for host in ("h3", "h2"):
        restart(swarm, host)
    try:
        assert state(swarm, "h2") == "locked"
        wait_until(lambda: swarm.lookup(before["h2"], "new"), 15, "h2 still knows the name")
        assert "invalid key provided" in unlock(swarm, "pyswarm", "h2", first)[1]
    finally:
        results = [unlock(swarm, "pyswarm", host, second) for host in ("h2", "h3")]
    assert results == [(0, ""), (0, "")]
    wait_until(lambda: reachable(swarm, "h2") and reachable(swarm, "h3"), 30, "both are managers again")
    assert {t.id for t in swarm.running("web")} == {t.id for t in before.values()}

    lab.sh("h1", "docker", "swarm", "update", "--autolock=false")
    wait_until(lambda: not (data / "manager" / "identity").exists(), 20, "h2 is open")
    restart(swarm, "h2")
    wait_until(lambda: state(swarm, "h2") == "active" and reachable(swarm, "h2"), 30, "h2 starts by itself")
