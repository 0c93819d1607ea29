"""Builds the nftables table that keeps the projects of one isolated network apart on this host. Pure.

- The rules are stateless, and match ports and MACs. Rules for IP addresses would pass multicast, IPv6, and frames
  for a neighbour's address on another network.
- The sender's host and the receiver's host both check a frame, each for the container that it has.
- The agent says whose a local port is, as etcd may lag behind an address that is used again. etcd has only the
  MACs of other hosts' containers.
- A port that nobody owns reaches only shared services, and nobody reaches it.
- ARP passes, for the hosts' probes. But no port may use another's MAC or announce another's address, not even with
  NET_ADMIN, as it would get the requests of a shared service.
- Many kernels cannot match a port's bridge, so a frame between two ports that are both unknown is recognized by
  the subnet, or by the MAC of a container that has used the network before.
- Mode ``report`` records what mode ``on`` would refuse, and drops nothing.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

import msgspec

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.overlay.antispoof.plan import BridgePort
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState
from pyswarm.overlay.state.isolation import Standing, standing_of
from pyswarm.overlay.types.network import LocalNetwork, bridge_name, vxlan_name
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

FAMILY: Final = "bridge"
TABLE_PREFIX: Final = "pyswarm_isolate_"
#: The sets in which the kernel counts refused packets: with the target's port, and without a port.
BY_PORT, BY_PAIR = "refused_ports", "refused_pairs"
#: How many elements each of these sets can hold between two readings.
MAX_COUNTED: Final = 4096
#: The group of the shared services. Every other group is a project.
SHARED: Final = "shared"

_MAC = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}")
#: Linux gives clients the ports from this number on, so a packet from a lower port to such a port is a reply.
_FIRST_CLIENT_PORT: Final = 32768
_PORT_AND_MAC: Final = "type ifname . ether_addr"
_COUNTING: Final = f"flags dynamic,timeout ; timeout 1d ; size {MAX_COUNTED}"


class LocalMember(msgspec.Struct, frozen=True, kw_only=True):
    """What the agent knows of one of this host's containers on a network. ``name`` is that of the task's service,
    or of the standalone container. ``pid`` is 0 until the container has run.
    """

    task_id: str
    addr: str
    mac: str
    name: str
    service_id: str = ""
    stack: str = ""
    pid: int = 0


class LocalIsolation(msgspec.Struct, frozen=True):
    """A network that the agent knows, with its settings and, if it is isolated, this host's containers on it."""

    network: LocalNetwork
    settings: NetworkIsolation
    members: tuple[LocalMember, ...] = ()


class PortOwner(NamedTuple):
    """The task whose container is behind a port. Until the container's process confirms that, ``first_mac`` is the
    MAC that the port had when it appeared. It is empty afterwards.
    """

    task_id: str
    first_mac: str = ""


class ProjectGroups(NamedTuple):
    """The group of each local task by its ID, and the MACs that each group has on other hosts."""

    local: Mapping[str, str]
    remote: Mapping[str, Collection[str]]


def table_name(vni: int) -> str:
    """Returns the name of the table for the network with this VNI."""
    return f"{TABLE_PREFIX}{vni}"


def endpoint_of(member: LocalMember, network_id: str, state: OverlayState) -> EndpointEntry:
    """Returns a local container's entry in ``state``, or an entry made from the agent's facts if it has none."""
    return state.endpoints.get((network_id, member.task_id)) or EndpointEntry(
        member.task_id,
        network_id,
        member.addr,
        member.mac,
        node_id="",
        service_id=member.service_id,
        service_name=member.name if member.service_id else "",
        names=(member.name,),
        stack=member.stack,
    )


def groups_of(wanted: LocalIsolation, state: OverlayState, node_id: str) -> ProjectGroups:
    """Sorts the containers of a network into groups, for the host ``node_id``."""
    network_id, settings = wanted.network.network_id, wanted.settings
    local = {
        member.task_id: standing_of(state, endpoint_of(member, network_id, state), settings)
        for member in wanted.members
    }
    macs = defaultdict[Standing, list[str]](list)
    for endpoint in state.endpoints.values():
        if endpoint.network_id == network_id and endpoint.node_id != node_id and _MAC.fullmatch(endpoint.mac):
            macs[standing_of(state, endpoint, settings)].append(endpoint.mac)
    remote = defaultdict[str, list[str]](list)
    for standing, of_standing in macs.items():
        remote[_group(standing)] += of_standing
    return ProjectGroups({task_id: _group(standing) for task_id, standing in local.items()}, dict(remote))


def _group(standing: Standing) -> str:
    """Returns the name of the nftables set for a standing. A stack's name could be too long, or not be a word."""
    return SHARED if standing.is_shared else f"p_{hashlib.sha256(standing.project.encode()).hexdigest()[:24]}"


def unconfirmed(
    ports: Iterable[BridgePort], owners: Mapping[str, PortOwner], members: Iterable[LocalMember]
) -> list[LocalMember]:
    """Returns the members whose processes could confirm the owner of a port that has no confirmed owner yet."""
    addrs = {addr for port in ports if not _is_confirmed(owners.get(port.name)) for addr in port.addrs}
    return [member for member in members if member.pid and member.addr in addrs]


def _is_confirmed(owner: PortOwner | None) -> bool:
    return owner is not None and not owner.first_mac


def port_owners(
    ports: Collection[BridgePort],
    before: Mapping[str, PortOwner],
    members: Collection[LocalMember],
    *,
    namespaces: Mapping[str, int],
    appeared: Collection[str],
) -> dict[str, PortOwner]:
    """Returns the owner of each port of a network's bridge that has one, by the port's name.

    A container with NET_ADMIN can take any address. So an address alone tells the owner only of the ports that
    have just ``appeared``, and a port keeps its owner. Any other port belongs to the task whose process is behind
    it: ``namespaces`` has the ID of the network namespace of each `unconfirmed` member, by task ID.
    """
    task_ids, names = {member.task_id for member in members}, {port.name for port in ports}
    owners = {name: owner for name, owner in before.items() if name in names and owner.task_id in task_ids}
    for port in ports:
        if _is_confirmed(owners.get(port.name)):
            continue
        claimants = [member.task_id for member in members if member.addr in port.addrs]
        behind = [task_id for task_id in claimants if task_id in namespaces and namespaces[task_id] == port.nsid]
        if len(behind) == 1:
            owners[port.name] = PortOwner(behind[0])
        elif port.name in appeared:
            free = set(claimants) - {owner.task_id for owner in owners.values()}
            if len(free) == 1:
                owners[port.name] = PortOwner(free.pop(), port.mac)
    return owners


def table(
    wanted: LocalIsolation, groups: ProjectGroups, ports: Iterable[BridgePort], owners: Mapping[str, PortOwner]
) -> NftTable:
    """Returns the table of an isolated network. ``ports`` are those of all bridges that tasks use.

    A project has its chains as soon as the agent names one of its containers. So a new port changes only elements,
    which is fast enough to precede the container's first packet.
    """
    projects = sorted(set(groups.local.values()) - {SHARED})
    chains = _common_chains(wanted)
    for project in projects:
        chains[f"to_{project}"] = _project_chain("iifname . ether saddr", project)
        chains[f"from_{project}"] = _project_chain("oifname . ether daddr", project)
    elements = _elements(wanted, groups, ports, owners)
    sets = {
        BY_PORT: NftSet("set", f"type ipv4_addr . ipv4_addr . inet_proto . inet_service ; {_COUNTING}"),
        BY_PAIR: NftSet("set", f"type ipv4_addr . ipv4_addr . inet_proto ; {_COUNTING}"),
        **{name: NftSet("set", "type ifname", elements[name]) for name in ("ports", "owned", "elsewhere")},
        **{name: NftSet("set", _PORT_AND_MAC, elements[name]) for name in ("own_mac", SHARED, *projects)},
        "macs": NftSet("set", "type ether_addr", {m.mac: "" for m in wanted.members if _MAC.fullmatch(m.mac)}),
        "own_addr": NftSet("set", "type ifname . ipv4_addr", elements["own_addr"]),
        **{name: NftSet("map", "type ifname : verdict", elements[name]) for name in ("receivers", "senders")},
    }
    return NftTable(table_name(wanted.network.vni), chains, sets, FAMILY)


def _elements(
    wanted: LocalIsolation, groups: ProjectGroups, ports: Iterable[BridgePort], owners: Mapping[str, PortOwner]
) -> defaultdict[str, dict[str, str]]:
    """Returns the elements of the table's sets and maps, by their names."""
    elements = defaultdict[str, dict[str, str]](dict)
    members = {member.task_id: member for member in wanted.members}
    bridge, tunnel = bridge_name(wanted.network.vni), vxlan_name(wanted.network.vni)
    for group in {SHARED, *groups.local.values()}:
        elements[group] = {f'"{tunnel}" . {mac}': "" for mac in groups.remote.get(group, ())}
    for port in ports:
        name = f'"{port.name}"'
        if port.bridge != bridge:
            elements["elsewhere"][name], elements["receivers"][name] = "", "accept"
            continue
        elements["ports"][name], elements["receivers"][name] = "", "goto refuse"
        if (owner := owners.get(port.name)) is None:
            continue
        member, group = members[owner.task_id], groups.local[owner.task_id]
        port_and_mac = f"{name} . {owner.first_mac or member.mac}"
        elements["owned"][name] = elements["own_addr"][f"{name} . {member.addr}"] = ""
        elements["own_mac"][port_and_mac] = elements[group][port_and_mac] = ""
        elements["receivers"][name] = "accept" if group == SHARED else f"goto to_{group}"
        elements["senders"][name] = "accept" if group == SHARED else f"goto from_{group}"
    return elements


def _project_chain(other_end: str, project: str) -> NftChain:
    return NftChain((f"{other_end} @{project} accept", f"{other_end} @{SHARED} accept", "goto refuse"))


def _common_chains(wanted: LocalIsolation) -> dict[str, NftChain]:
    network, is_on = wanted.network, wanted.settings.mode is IsolationMode.ON
    tunnel, subnet = f'"{vxlan_name(network.vni)}"', network.subnet
    # The host would route such a frame back into the bridge, and it would never pass the forward hook.
    through_host = (
        f"meta pkttype host ip daddr {subnet} ip daddr != {network.gateway} iifname != @elsewhere goto refuse"
    )
    forged = (
        "iifname . ether saddr != @own_mac drop",
        f"arp saddr ip {subnet} iifname . arp saddr ip != @own_addr drop",
    )
    return {
        # This chain runs before the bridge learns the sender's MAC.
        "arrive": NftChain(
            ('iifname "pswv*" accept', through_host, *(["iifname @owned goto check"] if is_on else [])),
            "filter hook prerouting priority -300",
        ),
        "check": NftChain(forged),
        "pass": NftChain(
            (
                f"oifname {tunnel} goto to_tunnel",
                'oifname "pswv*" accept',
                "oifname vmap @receivers",
                f"iifname {tunnel} goto refuse",
                'iifname "pswv*" accept',
                "iifname @ports goto refuse",
                f"ip daddr {subnet} iifname != @elsewhere goto refuse",
                f"ip saddr {subnet} iifname != @elsewhere goto refuse",
                "ether daddr @macs iifname != @elsewhere goto refuse",
                "ether saddr @macs iifname != @elsewhere goto refuse",
            ),
            "filter hook forward priority -300",
        ),
        "to_tunnel": NftChain(("iifname vmap @senders", "goto refuse")),
        "refuse": NftChain(("ether type arp accept", "jump record", "drop" if is_on else "accept")),
        "record": NftChain(_recording_rules(tunnel, is_on=is_on)),
    }


def _recording_rules(tunnel: str, *, is_on: bool) -> tuple[str, ...]:
    """Returns the rules that count a refused packet under its sender, its target and the target's port."""
    by_port = f"update @{BY_PORT} {{ ip saddr . ip daddr . meta l4proto . th dport counter }} return"
    # What passes in mode ``report`` was counted by the sender's host, and gets replies.
    delivered = (
        f"iifname {tunnel} return",
        f"udp sport < {_FIRST_CLIENT_PORT} udp dport >= {_FIRST_CLIENT_PORT} return",
        "icmp type { echo-reply, destination-unreachable } return",
    )
    return (
        *(() if is_on else delivered),
        f"tcp flags & (syn | ack) == syn {by_port}",
        # Open connections are counted too, or a pool of connections to a database would go unnoticed.
        f"tcp dport < {_FIRST_CLIENT_PORT} {by_port}",
        f"tcp sport < {_FIRST_CLIENT_PORT} tcp dport >= {_FIRST_CLIENT_PORT} return",
        f"meta l4proto udp {by_port}",
        f"update @{BY_PAIR} {{ ip saddr . ip daddr . meta l4proto counter }}",
    )
