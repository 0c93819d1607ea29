"""Three hosts as namespaces with their overlays, tasks on two bridges, and a client outside the cluster."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from support.env import require_binary, require_root, wait_until
from support.mesh_net import Server, add_egress, ask_often, mesh_state, put_egress_bridge
from support.overlay_net import NETWORK, Net, Space, three_hosts

A, B, C = "10.50.0.11", "10.50.0.12", "10.50.0.13"
NODES = ("n1", "n2", "n3")
CLIENT = "192.168.7.254"
HOSTS = ("192.168.7.1", "192.168.7.2", "192.168.7.3")
PORTS = [("tcp", 8080, 80), ("udp", 5300, 80)]
#: One task on host 1, one on host 2, none on host 3.
PLACED = {A: ("n1", True), B: ("n2", True)}


class World:
    """Three hosts with their overlays, tasks on two of them, and a client outside."""

    def __init__(self, net: Net) -> None:
        self.net = net
        self.one, self.two, self.three = net.hosts
        net.switch.ip("addr", "add", f"{CLIENT}/24", "dev", "br0")
        for host in net.hosts:
            add_egress(host)
        self.a, self.b, self.c = (net.container(h, a) for h, a in zip(net.hosts, (A, B, C), strict=True))
        for space, host in zip((self.a, self.b, self.c), net.hosts, strict=True):
            put_egress_bridge(space, host, "172.18.0.9")
        self.servers = [Server(self.a, "a", 80), Server(self.b, "b", 80), Server(self.a, "private", 81)]

    def introduce(self) -> None:
        """Registers each host's containers, as its agent does, also after each start."""
        for host, addr in zip(self.net.hosts, (A, B, C), strict=True):
            host.tell("introduce", [f"task-{addr}-{host.node_id}", addr, "172.18.0.9"])

    def update(self, placed: dict[str, tuple[str, bool]], ports: list[tuple[str, int, int]] = PORTS) -> None:
        """Brings every host to this state."""
        for host in self.net.hosts:
            host.tell("update", mesh_state(placed, ports, NODES))
        for host in self.net.hosts:
            host.tell("reconcile")

    def settle(self) -> None:
        """Publishes the two default tasks, and waits until every host's port leads to both. It is called before
        every test.
        """
        for host in self.net.hosts:
            host.tell("attach", NETWORK)
        self.update(PLACED)
        for addr in HOSTS:
            wait_until(partial(self._leads_to_both, addr), 10, f"{addr} leads to both tasks")

    def _leads_to_both(self, addr: str) -> bool:
        return reached(self.net.switch, addr, 8080) == {"a", "b"}


#: Tasks are chosen at random. So many connections miss one of two less than once in a billion times.
OFTEN = 32


def reached(space: Space, addr: str, port: int, kind: str = "tcp") -> set[str]:
    """Connects to a port many times, and returns the names of the servers that answered."""
    return {server for server, _ in ask_often(space, addr, port, OFTEN, kind=kind)}


@contextmanager
def mesh_world(transports: tuple[str, str, str] = ("auto", "auto", "auto")) -> Iterator[World]:
    """Yields three hosts with running overlays, each with its transport from ``transports``."""
    require_root()
    require_binary("ip", "bridge", "nsenter", "nft", "iptables", "tcpdump")
    with three_hosts() as net:
        made = World(net)
        try:
            for host, transport in zip(net.hosts, transports, strict=True):
                host.start(transport)
            made.introduce()
            yield made
        finally:
            for server in made.servers:
                server.stop()
