"""Entries of the kernel's connection tracking table (conntrack) as data. Pure."""

from collections.abc import Callable, Collection
from socket import IPPROTO_UDP

import msgspec

from pyswarm.overlay.types.names import ENTRY_MARK, ORIGIN_MARK
from pyswarm.overlay.types.network import RESOLVER_ADDR

#: How long a flow is kept idle after one end has closed it, as kube-proxy does. The kernel's default is a minute,
#: after which the other end's reply would no longer be translated, and never arrive.
HALF_CLOSED_TIMEOUT_S = 3600


class Flow(msgspec.Struct, frozen=True):
    """One IPv4 conntrack entry, such as a TCP connection.

    ``protocol`` is the IP protocol's number. ``sent_to`` is the destination of the first packet, and ``routed_to``
    its destination after NAT. The ports are 0 for protocols that have none. ``closed`` is true for a TCP
    connection that has ended.
    """

    protocol: int
    sent_to: str
    routed_to: str
    answered: bool = False
    sent_to_port: int = 0
    routed_to_port: int = 0
    closed: bool = False


class FlowSearch(msgspec.Struct, frozen=True):
    """Selects the conntrack entries to delete: the flows for which ``stale`` returns true.

    The other fields narrow the search in the kernel: to flows with ``mark`` in the bits of ``mask``, and to one
    ``protocol`` and one ``routed_to`` address if these are given.
    """

    stale: Callable[[Flow], bool]
    protocol: int | None = None
    routed_to: str | None = None
    mark: int = 0
    mask: int = 0


def was_not_forwarded(flow: Flow, ports: Collection[int], here: Collection[str]) -> bool:
    """Returns whether ``flow`` is a UDP flow to one of ``ports``, on a loopback address or one of this host's
    addresses ``here``, but not on the address of pyswarm's DNS resolver.

    Callers ask only about flows without the routing mesh's conntrack marks, for which this means that the flow
    began before the port was forwarded.
    """
    to_here = flow.sent_to in here or flow.sent_to.startswith("127.")
    return (
        flow.protocol == IPPROTO_UDP and flow.sent_to_port in ports and to_here and flow.sent_to != RESOLVER_ADDR
    )


def engine_search(ports: Collection[int], here: Collection[str]) -> FlowSearch:
    """Returns the conntrack search for flows that came to these UDP ports before the engine forwarded the ports to
    containers. Engines before version 23 do not delete such flows.
    """

    def stale(flow: Flow) -> bool:
        return flow.routed_to == flow.sent_to and was_not_forwarded(flow, ports, here)

    return FlowSearch(stale, IPPROTO_UDP, mark=0, mask=ENTRY_MARK | ORIGIN_MARK)
