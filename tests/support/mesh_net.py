"""Hosts made of network namespaces, with the egress bridge and the firewall that the engine makes."""

import json
import re
import subprocess
from typing import Any

from support.outside import PYTHON
from support.overlay_net import Net, OverlayHost, Space, mac_of, run, state

EGRESS_BRIDGE = "pswgw"
_FIREWALL = """\
iptables -P FORWARD DROP
iptables -N DOCKER-USER
iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -j DOCKER-USER
iptables -A FORWARD ! -s 10.50.0.0/16 -o pswb4097 -j DROP
iptables -A FORWARD ! -d 10.50.0.0/16 -i pswb4097 -j DROP
iptables -A FORWARD -o pswgw -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A FORWARD -i pswgw ! -o pswgw -j ACCEPT
iptables -A FORWARD -i pswgw -o pswgw -j DROP
iptables -t nat -A POSTROUTING -s 172.18.0.0/16 ! -o pswgw -j MASQUERADE
echo 1 > /proc/sys/net/ipv4/ip_forward
"""

# Answers each client with one line: the server's name, and the client's address as the server sees it.
_SERVER = """
import socket, sys, threading
name, port = sys.argv[1], int(sys.argv[2])
def tcp():
    s = socket.create_server(("0.0.0.0", port), backlog=512)
    while True:
        c, (addr, _) = s.accept()
        c.sendall(f"{name} {addr}".encode()); c.close()
def udp():
    s = socket.socket(type=socket.SOCK_DGRAM); s.bind(("0.0.0.0", port))
    while True:
        _, (addr, source) = s.recvfrom(2000)
        s.sendto(f"{name} {addr}".encode(), (addr, source))
threading.Thread(target=udp, daemon=True).start()
print("ready", flush=True)
tcp()
"""
_CLIENT = """
import socket, sys
kind, addr, port, source = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
for _ in range(int(sys.argv[6])):
    s = socket.socket(type=socket.SOCK_STREAM if kind == "tcp" else socket.SOCK_DGRAM)
    s.settimeout(float(sys.argv[5]))
    try:
        if source:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.bind(("0.0.0.0", source))
        s.connect((addr, port))
        if kind == "udp":
            s.send(b"x")
        print(s.recv(200).decode() or "empty answer")
    except OSError as exc:
        print("error", type(exc).__name__)
    s.close()
"""


def add_egress(host: OverlayHost) -> None:
    """Makes the engine's egress bridge and its firewall."""
    host.ip("link", "add", EGRESS_BRIDGE, "type", "bridge")
    host.ip("addr", "add", "172.18.0.1/16", "dev", EGRESS_BRIDGE)
    host.ip("link", "set", EGRESS_BRIDGE, "up")
    host.sh("sh", "-ec", _FIREWALL)


def put_egress_bridge(container: Space, host: OverlayHost, addr: str) -> None:
    """Connects a container to the egress bridge, with its default route there."""
    veth = f"g{container.name[-8:]}"
    run(
        *f"ip link add {veth} netns {host.name} type veth".split(),
        *f"peer name eth1 netns {container.name}".split(),
    )
    host.ip("link", "set", veth, "master", EGRESS_BRIDGE, "up")
    container.ip("addr", "add", f"{addr}/16", "dev", "eth1")
    container.ip("link", "set", "eth1", "up")
    container.ip("route", "add", "default", "via", "172.18.0.1")


class Server:
    """A process in a container that answers each TCP or UDP client with its own name and the client's address."""

    def __init__(self, container: Space, name: str, port: int) -> None:
        argv = container.inside(*PYTHON, _SERVER, name, str(port))
        self._process = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"

    def stop(self) -> None:
        """Kills the server's process."""
        self._process.kill()
        self._process.wait()
        assert self._process.stdout is not None
        self._process.stdout.close()


Answer = tuple[str, str]
"""(server, the client as it saw it), or ("error", which)."""


def ask_often(
    space: Space,
    addr: str,
    port: int,
    count: int,
    *,
    kind: str = "tcp",
    source: int = 0,
    timeout_s: float = 2.0,
) -> list[Answer]:
    """Returns the answers to one connection after the other; ``source`` is the port to ask from, 0 for any."""
    options = [kind, addr, str(port), str(source), str(timeout_s), str(count)]
    argv = space.inside(*PYTHON, _CLIENT, *options)
    said = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=True).stdout.splitlines()
    return [(server, seen) for server, seen in (line.split() for line in said)]


def ask(
    space: Space, addr: str, port: int, *, kind: str = "tcp", source: int = 0, timeout_s: float = 2.0
) -> Answer:
    """Connects once from a namespace. Returns the server's name and the client's address as the server saw it, or
    "error" and the exception's name.
    """
    return ask_often(space, addr, port, 1, kind=kind, source=source, timeout_s=timeout_s)[0]


def mesh_state(
    containers: dict[str, tuple[str, bool]], ports: list[tuple[str, int, int]], nodes: tuple[str, ...]
) -> dict[str, Any]:
    """Returns an overlay state with one service that publishes ``ports``, each as (protocol, published, target).
    ``containers`` maps each task's address to (node, is ready).
    """
    what = state({addr: node for addr, (node, _) in containers.items()}, nodes)
    for node in what["nodes"]:
        node["mesh_index"] = int(node["node_id"][1:])
    published = [{"protocol": proto, "published": number, "target": to} for proto, number, to in ports]
    for endpoint in what["endpoints"]:
        endpoint["ports"] = published
        endpoint["service_id"] = endpoint["service_name"] = "web"
        endpoint["ready"] = containers[endpoint["addr"]][1]
    service = {
        "service_id": "web",
        "name": "web",
        "mesh_network_id": "net1",
        "ports": published,
    }
    return {**what, "services": [service]}


def traces(host: OverlayHost) -> str:
    """Returns a host's nftables rules, routing rules, routes, devices and the sysctls that the mesh changes, as
    text without counters.
    """
    kept: list[str] = [
        host.sh("nft", "list", "ruleset"),
        host.ip("rule"),
        host.ip("-4", "route", "show", "table", "all"),
        "\n".join(sorted(link["ifname"] for link in json.loads(host.ip("-j", "link")))),
        host.sh("sh", "-c", "grep . /proc/sys/net/ipv4/conf/*/route_localnet /proc/sys/net/ipv4/conf/*/rp_filter"),
    ]
    return re.sub(r"packets \d+ bytes \d+|expires \w+", "", "\n".join(kept))


__all__ = [
    "Net",
    "Server",
    "add_egress",
    "ask",
    "ask_often",
    "mac_of",
    "mesh_state",
    "put_egress_bridge",
    "traces",
]
