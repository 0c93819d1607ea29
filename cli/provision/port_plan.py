"""Says which ports must be open from which host to which, and writes the messages about closed ports. Pure."""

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
    """The addresses and port that a host has or will have in the swarm.

    ``addr`` is its advertised address, and ``data_path_addr`` its address for overlay traffic. ``manager_port`` is
    the port on which it listens as a manager, and 0 for a worker.
    """

    name: str
    addr: str
    data_path_addr: str
    manager_port: int = 0
    #: Whether it is a manager already, and so holds its ports itself.
    is_serving: bool = False


class PortProbe(NamedTuple):
    """One test of the network: a port that the host ``source`` has to reach on the host ``target``."""

    source: PlannedHost
    target: PlannedHost
    protocol: str
    port: int
    purpose: str

    @property
    def addr(self) -> str:
        """The address that the probe is sent to: the target's data path address for UDP, and its advertised
        address for TCP.
        """
        return self.target.data_path_addr if self.protocol == "udp" else self.target.addr

    @property
    def is_futile(self) -> bool:
        """Whether the probe would only reach its sender, which has the target's address too.

        That can happen with hosts in different private networks.
        """
        return self.addr in (self.source.addr, self.source.data_path_addr)

    def __str__(self) -> str:
        return f"{self.port}/{self.protocol} ({self.purpose})"


def new_peer(host: ServerFacts, advertise_addr: str, *, is_manager: bool) -> PlannedHost:
    """Returns the address and port that a host will have once it has joined with ``advertise_addr``.

    That is an address or an interface, and may have a port. Raises ValueError if it gives no IPv4 address.
    """
    name = advertise_addr.partition(":")[0]
    interface_addrs = (address.addr for address in host.addresses if address.interface == name)
    addr = str(IPv4Address(next(interface_addrs, name)))
    return PlannedHost(host.name, addr, addr, _manager_port(host, advertise_addr) if is_manager else 0)


def member_peer(name: str, node: Node, promoted: ServerFacts | None = None) -> PlannedHost:
    """Returns the addresses and the manager's port of a host that is a node of the swarm already.

    ``promoted`` describes the host, including its configuration, if it is to be a manager, and is None otherwise.
    It gives the port of a node that is still a worker.
    """
    addr, _, port = (node.get("ManagerStatus") or {}).get("Addr", "").rpartition(":")
    addr = addr or node["Status"]["Addr"]
    if port:
        manager_port = int(port)
    elif promoted:
        manager_port = _manager_port(promoted, "")
    else:
        manager_port = 0
    return PlannedHost(name, addr, node["Status"].get("DataPathAddr") or addr, manager_port, is_serving=bool(port))


def _manager_port(host: ServerFacts, advertise_addr: str) -> int:
    """Returns the port on which the host will listen as a manager, chosen as the daemon chooses it.

    That is the first port other than 2377 in its ``listen-addr`` or in ``advertise_addr``, or else 2377.
    """
    given = (text.partition(":")[2] for text in (str(host.settings().get("listen-addr", "")), advertise_addr))
    ports = (int(port) for port in given if is_number(port))
    return next((port for port in ports if port != _DEFAULT_MANAGER_PORT), _DEFAULT_MANAGER_PORT)


def needed_probes(
    peers: Sequence[PlannedHost], data_path_port: int, *, encrypted: bool, replicates: bool = False
) -> Iterator[PortProbe]:
    """Yields a port test for each port that one of the hosts must reach on another, assuming that no host is
    behind NAT.

    An encrypted swarm needs WireGuard's port in place of VXLAN's. ``replicates`` says that the swarm mirrors
    volumes synchronously between hosts, which uses WireGuard in any case.
    """
    overlay_port, transport = (data_path_port + 1, "WireGuard") if encrypted else (data_path_port, "VXLAN")
    for target in peers:
        for source in peers:
            if source == target:
                continue
            if target.manager_port:
                yield PortProbe(source, target, "tcp", target.manager_port, "cluster management")
                yield PortProbe(source, target, "tcp", target.manager_port + 1, "joining nodes")
            if target.manager_port and source.manager_port:
                yield PortProbe(source, target, "tcp", 2379, "etcd clients")
                yield PortProbe(source, target, "tcp", 2380, "etcd peers")
            yield PortProbe(source, target, "udp", overlay_port, f"overlay traffic, {transport}")
            if replicates and not encrypted:
                yield PortProbe(source, target, "udp", data_path_port + 1, "synchronous standbys, WireGuard")


def is_needed(probe: PortProbe, behind_nat: Collection[PlannedHost]) -> bool:
    """Returns whether the probe's port must be open, given the hosts that are behind NAT.

    A worker behind NAT only has to reach the managers, which relay its traffic in an encrypted swarm.
    """
    is_relayed = any(end in behind_nat and not end.manager_port for end in (probe.source, probe.target))
    return bool(probe.target.manager_port) or not is_relayed


def closed_ports(
    closed: Sequence[PortProbe], opened: Iterable[PortProbe], behind_nat: Collection[PlannedHost]
) -> Iterator[tuple[PlannedHost, str]]:
    """Yields a target host and an error message for each port that could not be reached there. ``closed`` and
    ``opened`` are the port tests that have failed and succeeded.

    If some hosts reach no port at all of a manager's private address, those ports get one message together.
    """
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
    for (target, port), source_names in sources.items():
        text = f"port {port} cannot be reached from {abridged(source_names)}"
        if target in behind_nat:
            text += ": the host is behind NAT, so it can only be a worker of an encrypted swarm"
        yield target, text
