"""Entries of the kernel's connection tracking table (conntrack) as data. Pure."""

from collections.abc import Callable

import msgspec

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
