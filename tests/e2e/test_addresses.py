"""Hosts that change while they are members: another address, another name, other labels of the engine."""

import json
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.lab import LabFailure

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def two() -> Iterator[Cluster]:
    """h1 is the only manager, h2 a worker; each runs a task of the service ``web`` on a network."""
    with Cluster.on_a_new_lab("adr", hosts=2, managers=1) as cluster:
        lab = cluster.lab
        lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "net")
        create = ("pyswarm", "service", "create", "-d", "--name", "web", "--mode", "global", "--network", "net")
        server = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")
        lab.sh("h1", *create, "--stop-grace-period", "1s", *server)
        cluster.wait_running("web", 2)
        wait_until(lambda: talk(cluster), 30, "the tasks reach one another")
        yield cluster


def talk(cluster: Cluster) -> bool:
    """Whether the service's tasks reach each other between the two hosts."""
    tasks = cluster.running("web")
    pairs = [(one, other) for one in tasks for other in tasks if one is not other]
    return bool(pairs) and all(cluster.fetch(one.node, one.container, other.addr) for one, other in pairs)


def move(cluster: Cluster, host: str, before: str, after: str) -> None:
    """Gives a host another address, as DHCP does."""
    cluster.lab.sh(host, "ip", "addr", "del", f"{before}/24", "dev", "eth0")
    cluster.lab.sh(host, "ip", "addr", "add", f"{after}/24", "dev", "eth0")


def beside(addr: str, number: int) -> str:
    return f"{addr.rpartition('.')[0]}.{number}"


def test_a_worker_is_reached_at_its_new_address_and_its_containers_run_on(two: Cluster) -> None:
    before, former = two.starts_of("web"), two.lab.ip("h2")
    now = beside(former, 77)
    move(two, "h2", former, now)
    try:
        addr = "{{.Status.Addr}}"
        told = ("pyswarm", "node", "inspect", "--format", addr, "h2")
        wait_until(lambda: two.lab.sh("h1", *told).stdout.strip() == now, 30, "the leader knows the address")
        wait_until(lambda: talk(two), 30, "the tasks reach one another")
    finally:
        move(two, "h2", now, former)
    wait_until(lambda: talk(two), 30, "the tasks reach one another again")
    assert two.starts_of("web") == before


@pytest.mark.long
def test_a_new_host_name_and_new_engine_labels_are_noticed_without_a_restart(two: Cluster) -> None:
    settings = two.lab.datadir / "h2" / "daemon.json"
    former = settings.read_text()

    def about() -> tuple[str, str]:
        described = next(n["Description"] for n in two.nodes() if n["ID"] == node_id)
        return described["Hostname"], described["Engine"].get("Labels", {}).get("disk", "")

    node_id = next(n["ID"] for n in two.nodes() if n["Description"]["Hostname"] == "h2")
    try:
        settings.write_text(json.dumps({**json.loads(former), "labels": ["disk=ssd"]}))
        two.lab.kill("h2", "engine", "HUP")
        wait_until(lambda: about() == ("h2", "ssd"), 60, "the engine's new label")
        two.lab.sh("h2", "hostname", "renamed")
        wait_until(lambda: about() == ("renamed", "ssd"), 60, "the host's new name")
    finally:
        two.lab.sh("h2", "hostname", "h2")
        settings.write_text(former)
        two.lab.kill("h2", "engine", "HUP")
    wait_until(lambda: about() == ("h2", ""), 60, "the former name and labels")


@pytest.mark.long
def test_workers_find_the_only_manager_again_after_its_address_has_changed(two: Cluster) -> None:
    lab, before, former = two.lab, two.starts_of("web"), two.lab.ip("h1")
    now = beside(former, 78)
    move(two, "h1", former, now)
    remedy = f"run 'pyswarm swarm advertise' here to have them use {now}"
    wait_until(lambda: remedy in two.get("/info", host="h1")["Swarm"]["Error"], 30, "the remedy")
    wait_until(lambda: "address changed" in lab.sh("h1", "pyswarm", "node", "ls", check=False).stdout, 60, "shown")
    said = lab.sh("h1", "pyswarm", "swarm", "advertise").stdout
    assert said == f"The other nodes reach this manager at {now} now.\n"
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    wait_until(lambda: "swarm join" in two.get("/info", host="h2")["Swarm"]["Error"], 30, "what the worker needs")
    lab.sh("h2", "pyswarm", "swarm", "join", "--token", token, f"{now}:2377")
    two.wait_ready()
    assert two.get("/info", host="h2")["Swarm"]["RemoteManagers"] == [{"NodeID": "", "Addr": f"{now}:2377"}]
    wait_until(lambda: talk(two), 60, "the tasks reach one another")
    assert two.starts_of("web") == before


@pytest.mark.long
def test_one_of_three_managers_gets_a_new_address_with_one_command(cluster: Cluster) -> None:
    cluster.wait_etcd()
    former = cluster.lab.ip("h3")
    now = beside(former, 73)

    def reachability() -> tuple[str, str]:
        answered, nodes = cluster.request("GET", "/nodes")
        if answered != 200:
            return "", ""  # a leader is elected
        status = next(n["ManagerStatus"] for n in nodes if n["Description"]["Hostname"] == "h3")
        return status["Addr"], status["Reachability"]

    def listed() -> str:
        return cluster.lab.sh("h1", "pyswarm", "node", "ls", check=False).stdout

    def etcd_voters() -> list[str]:
        try:
            members = json.loads(cluster.etcdctl("member", "list", "-w", "json"))["members"]
        except LabFailure:
            return []
        return sorted(member["peerURLs"][0] for member in members if not member.get("isLearner"))

    for before, after in ((former, now), (now, former)):
        move(cluster, "h3", before, after)
        wait_until(lambda: "address changed" in listed(), 60, "shown")
        cluster.lab.sh("h3", "pyswarm", "swarm", "advertise")
        wait_until(lambda after=after: reachability() == (f"{after}:2377", "reachable"), 60, "h3 is reached")  # type: ignore[misc]
        # This comes last, after a new certificate and a new start of the manager.
        whole = sorted(f"https://{addr}:2380" for addr in (cluster.lab.ip("h1"), cluster.lab.ip("h2"), after))
        wait_until(lambda whole=whole: etcd_voters() == whole, 90, "h3's etcd votes at its address", 0.5)
