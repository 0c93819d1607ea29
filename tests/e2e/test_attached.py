"""Users' own containers on networks of the cluster, made with the stock client on any host; and that networks are
kept apart."""

from collections.abc import Iterator
from itertools import product
from typing import Any

import docker
import pytest
from lab import api
from support.cluster import Cluster
from support.env import wait_until
from support.own_containers import SLEEPS, addr_of, reaches, remove_own, require_networks_apart, run, within

pytestmark = pytest.mark.e2e

NETWORKS = ("open", "apart")


@pytest.fixture
def own(cluster: Cluster) -> Iterator[Cluster]:
    """Two attachable networks, without containers afterwards."""
    for name in NETWORKS:
        cluster.lab.sh("h1", "docker", "network", "create", "-d", "overlay", "--attachable", name)
    yield cluster
    for host in cluster.hosts:
        remove_own(cluster, host)
    for service in cluster.get("/services"):
        cluster.request("DELETE", f"/services/{service['ID']}")
    for name in NETWORKS:
        cluster.lab.sh("h1", "docker", "network", "rm", name)


def places(cluster: Cluster) -> list[dict[str, str]]:
    """Returns the users' own containers on the network, as the stock client shows them."""
    return list(cluster.get("/networks/open?verbose=true")["Services"].get("", {"Tasks": []})["Tasks"])


def test_a_users_own_container_belongs_to_a_network_until_it_is_removed(own: Cluster) -> None:
    lab = own.lab
    create = ("pyswarm", "service", "create", "-d", "--name", "web", "--mode", "global", "--network", "open")
    create = (*create, "--stop-grace-period", "1s")
    lab.sh("h1", *create, "busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")
    tasks = own.wait_running("web", len(own.hosts))
    addr = run(own, "h4", "mine", "open")
    other = run(own, "h2", "other", "open", "--network-alias", "second")
    assert len({addr, other, *(task.addr for task in tasks)}) == len(tasks) + 2
    for target in (*(task.addr for task in tasks), "other", "second"):
        wait_until(lambda target=target: reaches(own, "h4", "mine", target), 5, f"{target} is reached")  # type: ignore[misc]
    for task in tasks:
        # Its host's entries follow a moment later, and ARP repeats a lost question after 1 s.
        wait_until(lambda t=task: reaches(own, t.node, t.container, addr), 5, f"{task.node} reaches it")  # type: ignore[misc]
    assert own.fetch("h4", "mine", "web"), "by the virtual IP"

    verbose = own.get("/networks/open?verbose=true")
    assert len(verbose["Peers"]) == len(own.hosts)
    assert {t["Name"]: t["EndpointIP"] for t in verbose["Services"][""]["Tasks"]} == {"mine": addr, "other": other}
    assert len(verbose["Services"]["web"]["Tasks"]) == len(tasks)
    assert all(task["ServiceID"] for task in own.get("/tasks")), "to users it is no task"

    # It keeps its place while it is stopped, and while the engine and the daemon of its host were away.
    lab.sh("h4", "docker", "stop", "-t", "0", "mine")
    lab.kill("h4", "daemon")
    lab.kill("h4", "engine")
    lab.start("h4", "engine")
    lab.start("h4", "daemon")
    lab.sh("h4", "docker", "start", "mine")
    assert addr_of(own, "h4", "mine", "open") == addr
    wait_until(lambda: own.fetch("h4", "mine", "web"), 10, "the restarted container reaches the service")
    wait_until(lambda: reaches(own, "h2", "other", addr), 5, "it is reached")

    taken = lab.sh("h1", "docker", "run", "--rm", "--network", "open", "--ip", addr, *SLEEPS, check=False)
    assert f"Address already in use: {addr} is that of mine" in taken.stderr
    outside = lab.sh("h4", "docker", "run", "--rm", "--network", "open", "--ip", "192.0.2.1", *SLEEPS, check=False)
    assert "it does not belong to the subnet" in outside.stderr
    lab.sh("h1", "docker", "service", "rm", "web")
    in_use = lab.sh("h1", "docker", "network", "rm", "open", check=False)
    assert "network open is in use by containers mine on h4, other on h2" in in_use.stderr
    lab.sh("h4", "docker", "rm", "-f", "mine")
    again = ("--name", "again", "--network", "open", "--ip", addr)
    lab.sh("h1", "docker", "run", "-d", "--label", "own", *again, *SLEEPS)


def test_a_container_is_replaced_with_the_settings_that_inspect_shows(own: Cluster) -> None:
    """Watchtower and Portainer create the new container on any one of the old container's networks."""
    client = docker.APIClient(base_url=f"unix://{own.lab.socket('h4')}", version="1.41")

    def post(path: str, body: object = None) -> None:
        status, answer = api.request(own.lab.socket("h4"), "POST", f"/v1.41{path}", body, 120)
        assert status < 300, (path, answer)

    def create(old: dict[str, Any], first: str) -> None:
        networking = {"EndpointsConfig": {first: old["NetworkSettings"]["Networks"][first]}}
        body = {**old["Config"], "HostConfig": old["HostConfig"], "NetworkingConfig": networking}
        post("/containers/create?name=mine", body)

    def as_watchtower(old: dict[str, Any], first: str) -> None:
        client.remove_container("mine", force=True)
        create(old, first)
        post(f"/networks/{first}/disconnect", {"Container": "mine", "Force": True})
        for name, settings in old["NetworkSettings"]["Networks"].items():
            post(f"/networks/{name}/connect", {"Container": "mine", "EndpointConfig": settings})

    def as_portainer(old: dict[str, Any], first: str) -> None:
        networks = old["NetworkSettings"]["Networks"]
        client.stop("mine", timeout=0)
        client.rename("mine", "mine-old")
        for settings in networks.values():
            post(f"/networks/{settings['NetworkID']}/disconnect", {"Container": "mine-old", "Force": True})
        create(old, first)
        for name, settings in networks.items():
            if name != first:
                body = {"Container": "mine", "EndpointConfig": settings}
                post(f"/networks/{settings['NetworkID']}/connect", body)
        client.remove_container("mine-old")

    def addresses() -> dict[str, str]:
        return {name: addr_of(own, "h4", "mine", name) for name in NETWORKS}

    run(own, "h2", "other", "open")
    run(own, "h4", "mine", "open")
    own.lab.sh("h4", "docker", "network", "connect", "apart", "mine")
    before = addresses()
    with client:
        for replace, first in product((as_watchtower, as_portainer), (*NETWORKS, "docker_gwbridge")):
            replace(client.inspect_container("mine"), first)
            client.start("mine")
            assert addresses() == before, (replace, first)
            wait_until(lambda: reaches(own, "h4", "mine", "other"), 10, "it reaches the other container")


@pytest.mark.long
def test_a_running_container_can_be_connected_to_attachable_networks_only(own: Cluster) -> None:
    lab = own.lab
    peer = run(own, "h1", "peer", "open")
    for host in ("h1", "h4"):
        lab.sh(host, "docker", "run", "-d", "--label", "own", "--name", "late", *SLEEPS)
        lab.sh(host, "docker", "network", "connect", "open", "late")
        wait_until(lambda host=host: reaches(own, host, "late", "peer"), 5, f"{host} reaches it")  # type: ignore[misc]
        shown = own.get("/containers/late/json", host)["NetworkSettings"]["Networks"]["open"]
        assert shown["NetworkID"] == own.get("/networks/open")["Id"]
        assert places(own)[-1]["EndpointIP"]
        lab.sh(host, "docker", "network", "disconnect", "open", "late")
        assert not reaches(own, host, "late", peer)
    wait_until(
        lambda: [t["Name"] for t in places(own)] == ["peer"],
        5,
        "the addresses are given back",
    )
    lab.sh("h1", "docker", "network", "create", "-d", "overlay", "shut")
    for host in ("h1", "h4"):
        for command in (("run", "--rm", "--network", "shut", *SLEEPS), ("network", "connect", "shut", "late")):
            done = lab.sh(host, "docker", *command, check=False)
            assert "could not attach to network shut" in done.stderr
            assert "network shut not manually attachable" in done.stderr
    lab.sh("h1", "docker", "network", "rm", "shut")


@pytest.mark.long
def test_a_container_on_two_networks_finds_the_services_of_both(own: Cluster) -> None:
    lab = own.lab
    create = ("pyswarm", "service", "create", "-d", "--stop-grace-period", "1s")
    server = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")
    for name, network in (("web", "open"), ("shop", "apart")):
        lab.sh("h1", *create, "--name", name, "--network", network, *server)
    run(own, "h2", "other", "open")
    run(own, "h4", "both", "open")
    subnet = own.get("/networks/apart")["IPAM"]["Config"][0]["Subnet"]
    addr = subnet.rpartition(".")[0] + ".77"
    lab.sh("h4", "docker", "network", "connect", "--ip", addr, "--alias", "second", "apart", "both")
    assert addr_of(own, "h4", "both", "apart") == addr
    for name in ("web", "shop"):
        own.wait_running(name, 1)
        wait_until(lambda name=name: own.fetch("h4", "both", name), 10, f"{name} is reached")  # type: ignore[misc]

    # A name is either a service's or a container's.
    for name in ("second", "both"):
        refused = lab.sh("h1", *create, "--name", name, "--network", "apart", *server, check=False)
        assert f"the name {name} is that of container both on h4, on network apart" in refused.stderr

    lab.sh("h4", "docker", "rename", "both", "renamed")
    wait_until(lambda: reaches(own, "h2", "other", "renamed"), 5, "it has its new name")
    assert not reaches(own, "h2", "other", "both")

    lab.sh("h4", "docker", "network", "disconnect", "open", "renamed")
    wait_until(lambda: not own.fetch("h4", "renamed", "web"), 5, "the first network's names are gone")
    assert own.fetch("h4", "renamed", "shop")


def test_networks_are_kept_apart(own: Cluster) -> None:
    require_networks_apart(own, "h4", "h1", NETWORKS)


@pytest.mark.long
def test_services_can_use_engine_networks_and_publish_on_one_host_address(cluster: Cluster) -> None:
    lab = cluster.lab
    create = ("pyswarm", "service", "create", "-d", "--stop-grace-period", "1s")
    bound = ("--publish", "mode=host,published=8091,target=80,host_ip=127.0.0.1")
    server = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")
    lab.sh("h1", *create, "--name", "bound", *bound, *server)
    for name in ("host", "none", "bridge"):
        lab.sh("h1", *create, "--name", f"on-{name}", "--network", name, *SLEEPS)
    (task,) = cluster.wait_running("bound", 1)
    curl = ("curl", "-sf", "-m", "3")
    wait_until(lambda: lab.sh(task.node, *curl, "http://127.0.0.1:8091", check=False).stdout, 5, "it answers")
    assert lab.sh(task.node, *curl, f"http://{lab.ip(task.node)}:8091", check=False).returncode != 0
    assert "127.0.0.1:8091->80/tcp" in lab.sh("h1", "pyswarm", "service", "ps", "bound").stdout
    addrs = {}
    for name in ("host", "none", "bridge"):
        (task,) = cluster.wait_running(f"on-{name}", 1)
        addrs[name] = within(cluster, task.node, task.container, "ip -4 -o addr")[1]
        assert (lab.ip(task.node) in addrs[name]) is (name == "host")
    assert "eth0" not in addrs["none"]
    assert "eth0" in addrs["bridge"]
