"""What the wire shows of services on encrypted networks and in an encrypted swarm. Clear ones are the control."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from functools import partial

import pytest
from support.cluster import Cluster, RunningTask
from support.env import require_binary, wait_until
from support.lookups import records
from support.outside import Outside
from support.wire import readable, sent_frames, without_replies

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PAGE = "a page for customers"
SERVER = ("sh", "-c", f"echo {PAGE} > /www/index.html; trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait")
PORTS = {"clear": 8081, "encrypted": 8082, "both": 8083}


def create(cluster: Cluster, name: str, host: str, *options: str, client: str = "docker") -> None:
    command = (client, "service", "create", "-d", "--no-resolve-image", f"--name={name}")
    cluster.lab.sh("h1", *command, f"--constraint=node.hostname=={host}", *options, "busybox:latest", *SERVER)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Yields a swarm with clients on h1 and web servers on h2."""
    require_binary("wireguard-go")
    with Cluster.on_a_new_lab("enc", 2, 1) as made:
        for network, options in (("clear", ()), ("encrypted", ("--opt=encrypted",))):
            made.lab.sh("h1", "docker", "network", "create", "-d", "overlay", *options, network)
            attached = f"--network={network}"
            create(made, f"{network}-client", "h1", attached, f"--dns={Outside(made.lab).addr}")
            create(made, f"{network}-web", "h2", attached, f"--publish={PORTS[network]}:80")
        # Published ports lead to a task's address on its first network.
        create(made, "both-web", "h2", "--network=clear", "--network=encrypted", f"--publish={PORTS['both']}:80")
        yield made


def wire(cluster: Cluster) -> AbstractContextManager[list[bytes]]:
    return sent_frames(cluster.lab.netns(host) for host in cluster.hosts)


def task_of(cluster: Cluster, service: str) -> RunningTask:
    return cluster.wait_running(service, 1)[0]


def shown_by_port(cluster: Cluster, service: str, port: int) -> set[str]:
    """Asks h1 for a published port of h2's task. Returns which of ``page`` and ``address`` the wire shows."""
    addr, entry = task_of(cluster, service).addr, cluster.lab.ip("h1")
    with wire(cluster) as frames:
        wait_until(lambda: PAGE in Outside(cluster.lab).get(entry, port), 30, "the port answers")
    found = readable(without_replies(frames, entry, port), [PAGE], [addr])
    return {"page" if each == PAGE else "address" for each in found}


@pytest.mark.parametrize("network", ["clear", "encrypted"])
def test_containers_virtual_ips_and_names(cluster: Cluster, network: str) -> None:
    client, server = task_of(cluster, f"{network}-client"), task_of(cluster, f"{network}-web")
    pid, name = cluster.containers("h1")[client.container]["State"]["Pid"], f"{network}-web"
    with wire(cluster) as frames:
        (vip,) = wait_until(lambda: records(pid, name), 30, "the service has its name")
        wait_until(lambda: records(pid, f"tasks.{name}") == [server.addr], 30, "the task has its name")
        with suppress(TimeoutError):  # nothing answers at the name server's address
            assert records(pid, "not-deployed", timeout_s=1) == []
    assert readable(frames, [name, "not-deployed"]) == ({"not-deployed"} if network == "clear" else set())

    assert vip != server.addr
    for addr in (server.addr, vip):
        with wire(cluster) as frames:
            assert (
                wait_until(partial(cluster.fetch, "h1", client.container, addr), 30, "it answers") == f"{PAGE}\n"
            )
        found = readable(frames, [PAGE], [client.addr, server.addr, vip])
        assert (found >= {PAGE, client.addr, server.addr}) if network == "clear" else not found, found


def test_published_ports(cluster: Cluster) -> None:
    assert shown_by_port(cluster, "clear-web", PORTS["clear"]) == {"page", "address"}
    assert shown_by_port(cluster, "encrypted-web", PORTS["encrypted"]) == set()
    # Hosts probe its address on the clear network.
    assert "page" not in shown_by_port(cluster, "both-web", PORTS["both"])


def test_a_swarm_that_is_encrypted_from_the_start(cluster: Cluster) -> None:
    """Replaces the swarm, so it comes last."""
    lab = cluster.lab
    for host in reversed(cluster.hosts):
        lab.sh(host, "docker", "swarm", "leave", "--force")
    lab.sh("h1", "pyswarm", "swarm", "init", "--advertise-addr", lab.ip("h1"), "--encrypted")
    token = lab.sh("h1", "docker", "swarm", "join-token", "-q", "worker").stdout.strip()
    lab.sh("h2", "docker", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
    ports = {"docker": 8084, "pyswarm": 8085}
    for client, port in ports.items():
        create(cluster, client, "h2", f"--publish={port}:80", client=client)
    for client, port in ports.items():
        assert shown_by_port(cluster, client, port) == set()
