"""The proxy on real hosts: crashes, restarts, drains, encrypted networks, IPv6, a taken port, and its end."""

import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import names
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.https import WEBSOCKET_SERVER, HttpsClient, create_service, proxy_listens, swarm_root
from support.wire import readable, sent_frames, socket_in

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """h1 is the manager, h2 a worker."""
    require_binary("haproxy", "wireguard-go")
    with Cluster.on_a_new_lab("https", 2, 1) as made:
        yield made


@pytest.fixture
def cluster(swarm: Cluster) -> Iterator[Cluster]:
    """The swarm, without domains before and after."""
    yield swarm
    swarm.lab.mend(swarm.hosts)
    for service in swarm.get("/services"):
        swarm.request("DELETE", f"/services/{service['ID']}")
    for host in swarm.hosts:
        wait_ended(swarm, host)


def pyswarm(cluster: Cluster, *argv: str) -> str:
    return cluster.lab.sh("h1", "pyswarm", *argv).stdout


def serve(cluster: Cluster, name: str, *options: str) -> HttpsClient:
    """Creates a service with the domain NAME.test, and returns once each host serves it."""
    create_service(cluster, name, f"--domain={name}.test", *options)
    client = HttpsClient(cluster.lab, f"{name}.test", swarm_root(cluster))
    client.wait_served(cluster.hosts)
    return client


def reported_ports(cluster: Cluster) -> set[str]:
    """Returns the ports on which the managers believe that programs of any host listen."""
    _, hosts = cluster.request("POST", "/pyswarm/stacks/foreign", {})
    return {port for host in hosts for port in host["Listening"]}


def proxy_directory(cluster: Cluster, host: str) -> Path:
    return Path(cluster.lab.socket(host)).parent / "proxy"


def proxy_pids(cluster: Cluster, host: str) -> dict[str, int]:
    def newest_child(pid: int) -> int:
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[-1])

    supervisor = int((proxy_directory(cluster, host) / "supervisor.pid").read_text())
    master = newest_child(supervisor)
    return {"supervisor": supervisor, "master": master, "worker": newest_child(master)}


def wait_gone(*pids: int) -> None:
    wait_until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), 30, f"processes {pids} are gone")


def wait_ended(cluster: Cluster, host: str) -> None:
    wait_until(lambda: not proxy_directory(cluster, host).exists(), 30, f"the keys are gone from {host}")
    assert not proxy_listens(cluster.lab, host)


def test_a_proxy_that_is_killed_under_load_comes_back(cluster: Cluster) -> None:
    client = serve(cluster, "killed", "--mode=global")
    with client.load(["h1"]) as other:
        for process in ("worker", "master", "supervisor"):
            before = proxy_pids(cluster, "h2")
            with client.load(["h2"]) as load:
                os.kill(before[process], signal.SIGKILL)
                wait_gone(before["worker"])
            if process != "supervisor":  # which holds the ports, so that only the open connection is lost
                assert len(load.failures) <= 1
                assert "Refused" not in str(load.failures)
    assert other.failures == []


def test_requests_and_websockets_go_on_while_the_daemons_restart(cluster: Cluster) -> None:
    lab = cluster.lab
    create_service(cluster, "chat", "--domain=restart.test/chat", server=WEBSOCKET_SERVER)
    client = serve(cluster, "restart", "--constraint=node.hostname==h1")
    cluster.wait_running("chat", 1)
    before = [proxy_pids(cluster, host) for host in cluster.hosts]
    with client.load(cluster.hosts) as load, client.websocket("h2", "/chat") as echo:
        for host, how in (("h2", "KILL"), ("h1", "TERM")):
            lab.kill(host, "daemon", how)
            load.wait_for_more()
            lab.start(host, "daemon")
            wait_until(lambda: all(map(cluster.has_session, cluster.hosts)), 60, "both hosts have a leader")
            assert echo(host) == host
        # The new daemons drive the proxies that they found.
        pyswarm(cluster, "service", "update", "--force", "--update-order=start-first", "restart")
    assert load.failures == []
    assert [proxy_pids(cluster, host) for host in cluster.hosts] == before


def test_a_drained_host_loses_no_request_and_still_serves(cluster: Cluster) -> None:
    client = serve(cluster, "drain", "--replicas=2")
    assert {task.node for task in cluster.wait_running("drain", 2)} == {"h1", "h2"}
    try:
        with client.load(cluster.hosts) as load:
            pyswarm(cluster, "node", "update", "--availability=drain", "h2")
            wait_until(lambda: not cluster.started_at("h2"), 60, "no task runs on h2")
            assert {task.node for task in cluster.wait_running("drain", 2)} == {"h1"}
    finally:
        pyswarm(cluster, "node", "update", "--availability=active", "h2")
    assert load.failures == []


@pytest.mark.parametrize("network", ["clear", "encrypted"])
def test_requests_stay_encrypted_on_their_way_to_an_encrypted_network(cluster: Cluster, network: str) -> None:
    """The clear network is the control."""
    options = ["--opt=encrypted"] if network == "encrypted" else []
    pyswarm(cluster, "network", "create", "--driver=overlay", *options, network)
    client = serve(cluster, f"on-{network}", f"--network={network}", "--constraint=node.hostname==h2")
    with sent_frames(map(cluster.lab.netns, cluster.hosts)) as frames:
        assert "HTTP_COOKIE=basket=teapot" in client.get("h1", "/cgi-bin/env", {"Cookie": "basket=teapot"}).text
    request_and_response = {"GET /cgi-bin/env", "HTTP_COOKIE=basket=teapot"}
    assert readable(frames, request_and_response) == (request_and_response if network == "clear" else set())


def test_the_task_gets_the_address_of_an_ipv6_client(cluster: Cluster) -> None:
    lab = cluster.lab
    client = serve(cluster, "six", "--constraint=node.hostname==h2")
    for host, device, addr in (("sw", names.lab_of(lab.prefix).bridge, "fd00:6::fe"), ("h1", "eth0", "fd00:6::1")):
        lab.sh("h1", "ip", "-n", lab.netns(host), "addr", "replace", f"{addr}/64", "dev", device, "nodad")
    assert "HTTP_X_FORWARDED_FOR=fd00:6::fe" in client.get("fd00:6::1", "/cgi-bin/env").text.splitlines()


def test_a_host_says_why_its_proxy_cannot_run(cluster: Cluster) -> None:
    def reports() -> list[str]:
        doctor = cluster.lab.sh("h2", "pyswarm", "doctor", check=False).stdout
        return [pyswarm(cluster, "node", "inspect", "--pretty", "h2"), doctor]

    with socket_in(cluster.lab.netns("h2"), socket.SOCK_STREAM) as squatter:
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        squatter.bind(("", 80))
        squatter.listen()
        assert not any("proxy" in text.lower() for text in reports()), "without a domain the port is not needed"

        pyswarm(cluster, "node", "update", "--label-add=pyswarm.proxy=false", "h2")
        create_service(cluster, "taken", "--domain=taken.test")
        client = HttpsClient(cluster.lab, "taken.test", swarm_root(cluster))
        client.wait_served(["h1"])
        assert not proxy_directory(cluster, "h2").exists()
        pyswarm(cluster, "node", "update", "--label-rm=pyswarm.proxy", "h2")
        wait_until(lambda: "ProxyError" in cluster.get("/nodes/h2")["Status"], 30, "h2 reports an error")
        for text in reports():
            assert "port 80 is in use by " in text
            assert f"(pid {os.getpid()})" in text

    client.wait_served(cluster.hosts)
    wait_until(lambda: "ProxyError" not in cluster.get("/nodes/h2")["Status"], 30, "the error ends")
    # A host reports its ports every few seconds, and until then the next first domain would be refused.
    wait_until(lambda: "tcp/80" not in reported_ports(cluster), 30, "h2 reports that the port is free")


def test_the_proxy_ends_with_the_last_domain_and_when_its_host_leaves(cluster: Cluster) -> None:
    """Takes h2 out of the swarm, so it comes last."""
    client = serve(cluster, "last", "--constraint=node.hostname==h1")
    pyswarm(cluster, "service", "update", "--detach", "--domain-rm=last.test", "last")
    for host in cluster.hosts:
        wait_ended(cluster, host)

    pyswarm(cluster, "service", "update", "--detach", "--domain-add=last.test", "last")
    client.wait_served(cluster.hosts)
    pids = proxy_pids(cluster, "h2").values()
    cluster.lab.sh("h2", "pyswarm", "swarm", "leave")
    assert not proxy_directory(cluster, "h2").exists()
    assert not proxy_listens(cluster.lab, "h2")
    wait_gone(*pids)
    assert client.get("h1").status == 200
