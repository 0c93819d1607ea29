"""Hosts with a second link between them, for the traffic of containers. Its addresses count as public."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = ("sh", "-c", "hostname > /www/index.html; trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!")
DATA_PATH = {"h1": "198.51.100.1", "h2": "198.51.100.2"}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Two hosts that are in no swarm yet. The second link, eth1, has the smaller MTU."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "tcpdump", "wireguard-go")
    with Lab("path") as lab:
        lab.down()
        lab.up(2)
        other_end = ("peer", "name", "eth1", "netns", Path(lab.netns("h2")).name)
        lab.sh("h1", "ip", "link", "add", "eth1", "type", "veth", *other_end)
        for host, addr in DATA_PATH.items():
            lab.sh(host, "sh", "-ec", f"ip addr add {addr}/24 dev eth1; ip link set eth1 mtu 1400 up")
        yield Cluster(lab, 2, 1)


@contextmanager
def capture(lab: Lab, device: str, senders: set[str]) -> Iterator[None]:
    """Adds the senders of VXLAN's and WireGuard's packets on a device of h1 to ``senders``, each with the port."""
    process = lab.popen("h1", "tcpdump", "-lnq", "--immediate-mode", "-i", device, "udp portrange 4789-4790")
    try:
        assert process.stdout is not None
        assert any("listening on" in line for line in process.stdout)
        yield
    finally:
        process.send_signal(signal.SIGINT)
        output = process.communicate(timeout=30)[0]
    senders.update(map(":".join, re.findall(r"IP (\S+)\.\d+ > \S+\.(\d+):", output)))


def test_containers_traffic_uses_only_the_data_path_and_is_encrypted_there(cluster: Cluster) -> None:
    lab = cluster.lab

    def pyswarm(host: str, *argv: str) -> subprocess.CompletedProcess[str]:
        return lab.sh(host, "pyswarm", *argv, check=False)

    def published_port_answers(client: str) -> bool:
        return lab.sh(client, "curl", "-sf", "-m", "3", f"{lab.ip('h1')}:8099", check=False).returncode == 0

    lab.sh("h1", "docker", "swarm", "init", "--advertise-addr", "eth0", "--data-path-addr", DATA_PATH["h1"])
    token = cluster.get("/swarm")["JoinTokens"]["Worker"]
    join = ("swarm", "join", "--token", token, "--advertise-addr", "eth0", lab.ip("h1"), "--data-path-addr")
    refused = lab.sh("h2", "docker", *join, "198.51.100.9", check=False)
    assert '--data-path-addr "198.51.100.9": it is not an address of this host' in refused.stderr
    chain = "add chain inet fault in { type filter hook input priority -10; }"
    for host in DATA_PATH:
        lab.sh(host, "nft", f"add table inet fault; {chain}; add rule inet fault in udp dport 4790 drop")
    lab.sh("h2", "pyswarm", *join, "eth1")
    wait_until(lambda: "Allow 4790/udp" in pyswarm("h1", "status").stdout, 35, "the status names the closed port")
    for host in DATA_PATH:
        lab.sh(host, "nft", "delete table inet fault")
    lab.sh("h1", "docker", "network", "create", "-d", "overlay", "app")
    create = ("docker", "service", "create", "-d", "--no-resolve-image", "--network", "app", "--name")
    lab.sh("h1", *create, "client", "--constraint", "node.hostname==h1", "busybox:latest", *SERVER)
    lab.sh("h1", *create, "web", "--constraint", "node.hostname==h2", "-p", "8099:80", "busybox:latest", *SERVER)
    (client,), (web,) = cluster.wait_running("client", 1), cluster.wait_running("web", 1)
    assert {peer["IP"] for peer in cluster.get("/networks/app")["Peers"]} == set(DATA_PATH.values())
    assert "mtu 1270" in cluster.inside("h2", web.container, "ip", "link").stdout
    assert "mtu 1270" in lab.sh("h2", "ip", "link", "show", "pswenc").stdout

    lab.kill("h2", "daemon", "TERM")
    lab.start("h2", "daemon")
    wait_until(lambda: cluster.has_session("h2"), 30, "h2 has a session again")
    statuses = {(node["Status"]["Addr"], node["Status"]["DataPathAddr"]) for node in cluster.nodes()}
    assert statuses == {(lab.ip(host), addr) for host, addr in DATA_PATH.items()}

    senders: dict[str, set[str]] = {"eth0": set(), "eth1": set()}
    with ExitStack() as stack:
        for device, found in senders.items():
            stack.enter_context(capture(lab, device, found))
        wait_until(lambda: cluster.fetch("h1", client.container, "web"), 30, "a task reaches the other")
        wait_until(lambda: published_port_answers("h1"), 30, "the mesh forwards to h2")
        # This connection comes from h2's advertised address, and the mesh sends it back to h2.
        wait_until(lambda: published_port_answers("h2"), 30, "the mesh forwards h2's own connection")
        wait_until(lambda: pyswarm("h1", "network", "check").returncode == 0, 30, "the data plane is in order")
    assert senders == {"eth0": set(), "eth1": {f"{addr}:4790" for addr in DATA_PATH.values()}}

    assert "broken" not in pyswarm("h2", "doctor").stdout
    lab.sh("h2", "ip", "addr", "flush", "dev", "eth1")
    assert f"has its data-path address, {DATA_PATH['h2']}" in pyswarm("h2", "doctor").stdout
    lab.sh("h2", "ip", "addr", "add", f"{DATA_PATH['h2']}/24", "dev", "eth1")
    wait_until(lambda: cluster.fetch("h1", client.container, "web"), 30, "the data path works again")
