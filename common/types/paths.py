"""How hosts reach each other, as their regular probes have found. Made on request, never stored.

A swarm of 1,000 hosts has a million pairs but only a few kinds of path. So each kind is listed once, and a pair is
one byte: the kind's position in that list, counted from 1, or 0 if there is no result.
"""

from pyswarm.common.types.base import Object
from pyswarm.common.types.conntrack import ConntrackUsage

MAX_KINDS = 255


class PathKind(Object, frozen=True, omit_defaults=False):
    """The transports from one host to another, as `TransportProbe` names them, and why one of them fails."""

    transports: tuple[str, ...] = ()
    error: str = ""


class HostNetwork(Object, frozen=True):
    """The faults of a host's network, other than a firewall. ``has_addrs_of`` are the ids of the nodes whose
    data-path address it has itself, and ``rival_mac`` is that of another machine that answers for its own."""

    conntrack: ConntrackUsage = ConntrackUsage()
    has_addrs_of: tuple[str, ...] = ()
    rival_mac: str = ""
    #: A text for each reason why published ports do not answer over IPv6.
    ipv6_faults: tuple[str, ...] = ()
    #: The device, such as a VPN's, that gets the packets for the hosts that do not answer.
    diverting_device: str = ""

    @property
    def has_fault(self) -> bool:
        """Whether anything needs attention."""
        faults = (self.has_addrs_of, self.rival_mac, self.ipv6_faults, self.diverting_device)
        return self.conntrack.is_nearly_full or any(faults)


class ProbedPaths(Object, frozen=True):
    """A host's answer to the leader. ``to`` has a byte for each mesh index."""

    kinds: tuple[PathKind, ...] = ()
    to: bytes = b""
    #: What the host's own firewall drops although containers need it.
    firewall_faults: tuple[str, ...] = ()
    host: HostNetwork = HostNetwork()


class NodePaths(Object, frozen=True, omit_defaults=False):
    """The paths from one host. ``to`` has a byte for each node of the `SwarmPaths`, in their order. It is empty if
    the host did not answer, and ``error`` says why, or if its release is too old to report them."""

    node_id: str = ""
    hostname: str = ""
    error: str = ""
    to: bytes = b""
    is_too_old: bool = False


class SwarmPaths(Object, frozen=True, omit_defaults=False):
    """The paths between all hosts, which are sorted by name."""

    kinds: tuple[PathKind, ...] = ()
    nodes: tuple[NodePaths, ...] = ()


def kind_number(kinds: dict[PathKind, int], kind: PathKind) -> int:
    """The byte for a kind, which is added to ``kinds`` if it is new and there is room."""
    if kind not in kinds and len(kinds) < MAX_KINDS:
        kinds[kind] = len(kinds) + 1
    return kinds.get(kind, 0)
