"""How hosts reach each other, as their regular probes have found. Made on request, never stored.

A swarm of 1,000 hosts has a million pairs but only a few kinds of path. So each kind is listed once, and a pair is
one byte: the kind's position in that list, counted from 1, or 0 if there is no result.
"""

import msgspec

from pyswarm.common.types.base import Object
from pyswarm.common.types.conntrack import ConntrackUsage

MAX_KINDS = 255


class PathKind(Object, frozen=True, omit_defaults=False):
    """One result of probing the network path between two hosts, which many pairs of hosts may share: the
    transports in use, such as ``vxlan`` or ``wireguard``, and why one of them fails.
    """

    transports: tuple[str, ...] = ()
    error: str = ""
    #: The transports that fail. Empty if all of them fail.
    failing: tuple[str, ...] = msgspec.field(default=(), name="FailingTransports")
    #: The size of the packets that get no answer although small packets do, or else 0.
    lost_bytes: int = 0


class HostNetwork(Object, frozen=True):
    """The faults of a host's network that the host has found itself, other than those of a firewall."""

    conntrack: ConntrackUsage = ConntrackUsage()
    #: The IDs of the nodes that this host cannot reach, and whose data-path address this host has too.
    has_addrs_of: tuple[str, ...] = ()
    #: The MAC address of another machine that answers for this host's address.
    rival_mac: str = ""
    #: A text for each reason why published ports do not answer over IPv6.
    ipv6_faults: tuple[str, ...] = ()
    #: The device, such as a VPN's, that gets the packets for the hosts that do not answer.
    diverting_device: str = ""
    #: The path of a saved nftables ruleset that the table of a routed network keeps from loading at boot.
    unloadable_ruleset: str = ""

    @property
    def has_fault(self) -> bool:
        """Whether the host has found any fault, or its connection tracking table is nearly full."""
        faults = (self.has_addrs_of, self.rival_mac, self.ipv6_faults, self.diverting_device)
        return self.conntrack.is_nearly_full or any(faults) or bool(self.unloadable_ruleset)


class ProbedPaths(Object, frozen=True):
    """A host's report to the leader of how it reaches the other hosts."""

    kinds: tuple[PathKind, ...] = ()
    #: For each mesh index, one byte: the position of the path's kind in ``kinds``, from 1, or 0 without a result.
    to: bytes = b""
    #: What the host's own firewall drops although containers need it.
    firewall_faults: tuple[str, ...] = ()
    host: HostNetwork = HostNetwork()
    #: The tasks of other hosts that have not answered this host's probes for about a minute.
    silent_task_ids: tuple[str, ...] = ()


class NodePaths(Object, frozen=True, omit_defaults=False):
    """The probed network paths from one host to all others: one row of ``SwarmPaths``."""

    node_id: str = ""
    hostname: str = ""
    #: Why the host did not answer.
    error: str = ""
    #: One byte for each node of the ``SwarmPaths``, in their order. Empty if the host did not answer.
    to: bytes = b""
    #: Always false. The API's reference names the field, so programs may read it.
    is_too_old: bool = False


class SwarmPaths(Object, frozen=True, omit_defaults=False):
    """The probed network paths between all pairs of hosts. The hosts are sorted by name."""

    kinds: tuple[PathKind, ...] = ()
    nodes: tuple[NodePaths, ...] = ()


def kind_number(kinds: dict[PathKind, int], kind: PathKind) -> int:
    """Returns the number, from 1, that stands for one result of probing the network path between two hosts.
    ``kinds`` has the numbers given so far, and a new result is added to it. Returns 0 for a new result if there
    are ``MAX_KINDS`` already.
    """
    if kind not in kinds and len(kinds) < MAX_KINDS:
        kinds[kind] = len(kinds) + 1
    return kinds.get(kind, 0)
