"""Clones of managers and workers, and new managers behind a firewall."""

import shutil
import subprocess
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SPARE = "h3"


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """A manager and a worker with a task each, and a host in no swarm."""
    with Cluster.on_a_new_lab("clone", 3, 1) as cluster:
        pyswarm(cluster, SPARE, "swarm", "leave")
        pyswarm(cluster, "h1", "node", "rm", "--force", SPARE)
        cluster.hosts.remove(SPARE)
        create = ("service", "create", "-q", "--name", "web", "--mode", "global", "--init", "--no-resolve-image")
        pyswarm(cluster, "h1", *create, "-p", "8080:80", "busybox", "httpd", "-f")
        yield cluster


def pyswarm(cluster: Cluster, host: str, *argv: str) -> str:
    return cluster.lab.sh(host, "pyswarm", *argv).stdout


def status(cluster: Cluster) -> str:
    return cluster.lab.sh("h1", "pyswarm", "status", check=False).stdout


def is_refused(cluster: Cluster, host: str) -> bool:
    return "another host is node" in cluster.get("/info", host=host)["Swarm"]["Error"]


def tasks_on(cluster: Cluster, host: str, *options: str) -> list[str]:
    return cluster.lab.docker(host, "ps", "-q", "-f", "name=web", *options).stdout.split()


def copy_disk(cluster: Cluster, original: str) -> None:
    cluster.lab.kill(SPARE, "daemon", "TERM")
    source, target = (cluster.lab.datadir / host / "pyswarm" for host in (original, SPARE))
    shutil.rmtree(target)
    subprocess.run(["cp", "-a", source, target], check=True)


def refuse_and_reset(cluster: Cluster, original: str) -> None:
    lab, started, nodes = cluster.lab, cluster.starts_of("web"), cluster.nodes()
    copy_disk(cluster, original)
    lab.start(SPARE, "daemon")
    wait_until(lambda: is_refused(cluster, SPARE), 20, "the clone is refused")
    wait_until(lambda: f"claims to be node {original}" in status(cluster), 20, "status names the conflict")
    assert f"{SPARE} at {lab.ip(SPARE)}" in " ".join(status(cluster).split())
    lab.kill(SPARE, "daemon", "TERM")
    lab.start(SPARE, "daemon")
    assert is_refused(cluster, SPARE)
    assert not {"manager", "etcd"} & cluster.processes(SPARE).keys()
    assert not tasks_on(cluster, SPARE)

    pyswarm(cluster, SPARE, "swarm", "leave")
    assert cluster.get("/info", host=SPARE)["Swarm"]["LocalNodeState"] == "inactive"
    assert not (lab.datadir / SPARE / "pyswarm" / "former-nodes.msgpack").exists()
    wait_until(lambda: "claims to be" not in status(cluster), 60, "status forgets the conflict")
    assert cluster.starts_of("web") == started
    assert [(n["Spec"], n["Status"]) for n in cluster.nodes()] == [(n["Spec"], n["Status"]) for n in nodes]


@pytest.mark.parametrize("original", ["h1", "h2"], ids=["the only manager", "a worker"])
def test_a_clone_is_refused_and_its_reset_leaves_the_original_alone(swarm: Cluster, original: str) -> None:
    refuse_and_reset(swarm, original)


def test_an_original_that_lost_its_node_stops_its_tasks_and_can_take_it_back(swarm: Cluster) -> None:
    lab = swarm.lab
    copy_disk(swarm, "h2")
    lab.kill("h2", "daemon", "TERM")
    lab.start(SPARE, "daemon")
    wait_until(lambda: swarm.has_session(SPARE), 20, "the clone is the node")
    lab.start("h2", "daemon")
    wait_until(lambda: is_refused(swarm, "h2") and not tasks_on(swarm, "h2"), 30, "the original stands down")
    assert tasks_on(swarm, "h2", "--all")

    for host in (SPARE, "h2"):
        lab.kill(host, "daemon", "TERM")
    (lab.datadir / "h2" / "pyswarm" / "refused").unlink()
    lab.start("h2", "daemon")
    wait_until(lambda: swarm.has_session("h2") and tasks_on(swarm, "h2"), 60, "the original runs its task")
    lab.start(SPARE, "daemon")
    wait_until(lambda: is_refused(swarm, SPARE) and not tasks_on(swarm, SPARE), 30, "the clone stands down")
    pyswarm(swarm, SPARE, "swarm", "leave")
    assert not tasks_on(swarm, SPARE, "--all")


def test_a_promotion_behind_a_firewall_is_reported_and_the_new_manager_cannot_be_cloned(swarm: Cluster) -> None:
    lab, chain = swarm.lab, "{ type filter hook input priority filter; }"
    lab.sh("h2", "nft", f"add table inet host; add chain inet host input {chain}")
    lab.sh("h2", "nft", "add rule inet host input tcp dport 2380 drop")
    lab.sh("h1", "docker", "node", "promote", "h2")
    closed = f"cannot connect to {lab.ip('h2')}:2380"
    wait_until(lambda: closed in " ".join(status(swarm).split()), 60, "status names the port")
    lab.sh("h2", "nft", "delete table inet host")
    pyswarm(swarm, "h1", "node", "promote", "h2")
    swarm.managers.append("h2")
    swarm.wait_etcd()
    assert "does not work as a manager" not in status(swarm)
    refuse_and_reset(swarm, "h2")


def test_a_manager_that_joins_behind_a_firewall_says_which_port_is_closed(swarm: Cluster) -> None:
    lab, chain = swarm.lab, "{ type filter hook input priority filter; }"
    lab.sh(SPARE, "nft", f"add table inet host; add chain inet host input {chain}")
    lab.sh(SPARE, "nft", "add rule inet host input tcp dport 2380 drop")
    token = pyswarm(swarm, "h1", "swarm", "join-token", "-q", "manager").strip()
    joined = lab.sh(SPARE, "pyswarm", "swarm", "join", "--token", token, lab.ip("h1"), check=False)
    closed = f"cannot connect to {lab.ip(SPARE)}:2380"
    assert (joined.returncode, closed in joined.stderr) == (1, True), joined.stderr
    assert closed in swarm.get("/info", host=SPARE)["Swarm"]["Error"]
    assert closed in " ".join(status(swarm).split())
    lab.sh(SPARE, "nft", "delete table inet host")
    wait_until(lambda: not swarm.get("/info", host=SPARE)["Swarm"]["Error"], 60, "it is a manager")
    wait_until(lambda: "does not work as a manager" not in status(swarm), 20, "status forgets the error")
