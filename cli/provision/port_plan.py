"""Which ports must be open from which host to which, and what is said about closed ones. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.common.network.host_addresses import is_public
from pyswarm.common.text import abridged, is_number

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

DEFAULT_DATA_PATH_PORT = 4789
NO_COMMON_NETWORK = (
    "the hosts have no common network, which managers need: put them into one private network or VPN, or give the "
    "managers public addresses on their own interfaces"
)
_DEFAULT_MANAGER_PORT = 2377


class PlannedHost(NamedTuple):
    """A host as it will be in the swarm. ``manager_port`` is 0 for a worker."""

    name: str
    addr: str
    data_path_addr: str
    manager_port: int = 0
    #: Whether it is a manager already, and so holds its ports itself.
    is_serving: bool = False


class PortProbe(NamedTuple):
    """A port that ``source`` has to reach on ``target``."""

    source: PlannedHost
    target: PlannedHost
    protocol: str
    port: int
    purpose: str

    @property
    def addr(self) -> str:
        """The target's address."""
        return self.target.data_path_addr if self.protocol == "udp" else self.target.addr

    @property
    def is_futile(self) -> bool:
        """Whether the source has the target's address too, as hosts in different private networks may."""
        return self.addr in (self.source.addr, self.source.data_path_addr)

    def __str__(self) -> str:
        return f"{self.port}/{self.protocol} ({self.purpose})"


def new_peer(host: ServerFacts, advertise_addr: str, *, is_manager: bool) -> PlannedHost:
    """A host that is to join with an address or an interface, which may have a port. Raises ValueError."""
    name = advertise_addr.partition(":")[0]
    addr = str(IPv4Address(next((each.addr for each in host.addresses if each.interface == name), name)))
    return PlannedHost(host.name, addr, addr, _manager_port(host, advertise_addr) if is_manager else 0)


def member_peer(name: str, node: Node, promoted: ServerFacts | None = None) -> PlannedHost:
    """A node of the swarm. ``promoted`` is its host, if that is to be a manager."""
    addr, _, port = (node.get("ManagerStatus") or {}).get("Addr", "").rpartition(":")
    addr = addr or node["Status"]["Addr"]
    manager_port = int(port) if port else _manager_port(promoted, "") if promoted else 0
    return PlannedHost(name, addr, node["Status"].get("DataPathAddr") or addr, manager_port, is_serving=bool(port))


def _manager_port(host: ServerFacts, advertise_addr: str) -> int:
    """As the daemon chooses it."""
    given = (text.partition(":")[2] for text in (str(host.settings().get("listen-addr", "")), advertise_addr))
    ports = (int(port) for port in given if is_number(port))
    return next((port for port in ports if port != _DEFAULT_MANAGER_PORT), _DEFAULT_MANAGER_PORT)


def needed_probes(
    peers: Sequence[PlannedHost], data_path_port: int, *, encrypted: bool, replicates: bool = False
) -> Iterator[PortProbe]:
    """All that is needed while no host is behind NAT. An encrypted swarm sends nothing to VXLAN's port.
    ``replicates``: the swarm has synchronous volumes, which use WireGuard in any case."""
    data_path = (data_path_port + 1, "WireGuard") if encrypted else (data_path_port, "VXLAN")
    for target in peers:
        for source in (peer for peer in peers if peer != target):
            if target.manager_port:
                yield PortProbe(source, target, "tcp", target.manager_port, "cluster management")
                yield PortProbe(source, target, "tcp", target.manager_port + 1, "joining nodes")
            if target.manager_port and source.manager_port:
                yield PortProbe(source, target, "tcp", 2379, "etcd clients")
                yield PortProbe(source, target, "tcp", 2380, "etcd peers")
            yield PortProbe(source, target, "udp", data_path[0], f"overlay traffic, {data_path[1]}")
            if replicates and not encrypted:
                yield PortProbe(source, target, "udp", data_path_port + 1, "synchronous standbys, WireGuard")


def is_needed(probe: PortProbe, behind_nat: Collection[PlannedHost]) -> bool:
    """A worker behind NAT only has to reach the managers, which relay its traffic in an encrypted swarm."""
    is_relayed = any(end in behind_nat and not end.manager_port for end in (probe.source, probe.target))
    return bool(probe.target.manager_port) or not is_relayed


def closed_ports(
    closed: Sequence[PortProbe], opened: Iterable[PortProbe], behind_nat: Collection[PlannedHost]
) -> Iterator[tuple[PlannedHost, str]]:
    """One sentence for each closed port of each target, or for all ports of a private address that some hosts do
    not reach at all."""
    connected = {(probe.source, probe.target) for probe in opened}
    sources: dict[tuple[PlannedHost, str], list[str]] = {}
    unreached: dict[PlannedHost, list[PortProbe]] = {}
    for probe in closed:
        target = probe.target
        if target.manager_port and not is_public(target.addr) and (probe.source, target) not in connected:
            unreached.setdefault(target, []).append(probe)
        else:
            sources.setdefault((target, f"{probe} at {probe.addr}"), []).append(probe.source.name)
    for target, probes in unreached.items():
        names = abridged(list(dict.fromkeys(probe.source.name for probe in probes)))
        ports = ", ".join(dict.fromkeys(map(str, probes)))
        text = f"private address {target.addr} cannot be reached at all from {names}"
        yield target, f"{text}. Either a firewall closes all of {ports}, or {NO_COMMON_NETWORK}"
    for (target, port), some in sources.items():
        text = f"port {port} cannot be reached from {abridged(some)}"
        if target in behind_nat:
            text += ": the host is behind NAT, so it can only be a worker of an encrypted swarm"
        yield target, text
