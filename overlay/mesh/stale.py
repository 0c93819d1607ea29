"""Decides which conntrack flows have to be deleted after published ports have changed, so that their next packets
follow the new rules. Pure.

The kernel forwards every packet of a flow like the first. A UDP client that keeps its source port has one flow for
ever, even if its task is gone, or if the flow began before the port was forwarded at all. So:

- A TCP flow is stale once its task is gone or no longer behind the published port. While the task is merely not
  ready, the connection may finish.
- A UDP flow is stale as soon as its task gets no new connections.
- A UDP flow that began before its port was forwarded is stale.
- A TCP or UDP flow from another host to a local task that is gone is stale, as the next task may get the address.

A search takes the kernel 10 ms and more, and each flow that it returns takes us 20 microseconds. So flows are
searched only after such a change, or when the previous content of the mesh's nftables table is in doubt. Where
possible, only the flows to the lost target are searched.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from socket import IPPROTO_TCP, IPPROTO_UDP
from typing import NamedTuple

from pyswarm.overlay.types import names
from pyswarm.overlay.types.flows import Flow, FlowSearch, was_not_forwarded
from pyswarm.overlay.types.mesh import Mesh

_PROTOCOLS = {"tcp": IPPROTO_TCP, "udp": IPPROTO_UDP}
_BOTH_MARKS = names.ENTRY_MARK | names.ORIGIN_MARK
#: The kernel walks its whole table for each search, so one search replaces those for more addresses than this.
MAX_ADDRS = 8

#: Protocol, the port that the client used, and the task's address and port.
_Target = tuple[int, int, str, int]


class FlowTargets(NamedTuple):
    """The destinations to which conntrack flows may validly lead, given one state of the routing mesh.

    ``published`` has the destinations of published ports, and ``proxied`` those of the HTTPS proxy, each as (IP
    protocol, port that the client used, task's address, task's port). ``egress_addrs`` maps each local task's
    overlay address to its address on the egress bridge. ``udp_ports`` are the published UDP ports that have a
    ready task, and ``here`` are the addresses of this host.
    """

    published: frozenset[_Target] = frozenset()
    proxied: frozenset[_Target] = frozenset()
    egress_addrs: Mapping[str, str] = {}
    udp_ports: frozenset[int] = frozenset()
    here: Collection[str] = ()


class FlowScope(NamedTuple):
    """The filter of one search in the conntrack table.

    ``mark`` selects flows by their conntrack mark: ``ENTRY_MARK`` those that entered the routing mesh at this
    host, ``ORIGIN_MARK`` those that another host forwarded here, and 0 those with neither mark. If set,
    ``protocol`` limits the search to one IP protocol, and ``routed_to`` to one destination address after NAT.
    """

    mark: int
    protocol: int | None = None
    routed_to: str | None = None


def targets_of(mesh: Mesh, here: Collection[str] = ()) -> FlowTargets:
    """Returns the destinations to which conntrack flows may validly lead once ``mesh`` is applied. ``here`` are
    the addresses of this host.

    TCP connections to a task that still runs may finish. UDP flows have no end, so a client that keeps its source
    port is forwarded to another task as soon as its own task is no longer ready.
    """
    published: set[_Target] = set()
    for publication in mesh.publications:
        backends = publication.backends if publication.protocol == "tcp" else publication.ready
        for backend in backends:
            for addr in (backend.addr, backend.egress_addr):
                if addr:
                    published.add((_PROTOCOLS[publication.protocol], publication.published, addr, backend.port))
    return FlowTargets(
        published=frozenset(published),
        proxied=frozenset((IPPROTO_TCP, s.port, s.addr, s.port) for r in mesh.proxy_routes for s in r.servers),
        egress_addrs=mesh.table.sets["ways_in"].elements if mesh.table is not None else {},
        udp_ports=frozenset(p.published for p in mesh.publications if p.protocol == "udp" and p.ready),
        here=here,
    )


def scopes(before: FlowTargets, after: FlowTargets, *, in_doubt: bool = False) -> set[FlowScope]:
    """Returns the filters of the conntrack searches that find the stale flows, once the routing mesh forwards to
    the destinations ``after`` instead of ``before``.

    ``in_doubt`` means that the content of the mesh's nftables table was not known, or was changed by another
    program, so that ports may not have been forwarded for a while. Packets in transit at that moment may have got
    the mesh's conntrack mark without being forwarded. All flows that entered the mesh at this host are searched
    then.
    """
    found = {FlowScope(names.ENTRY_MARK)} if in_doubt else set()
    lost = before.published - after.published
    found |= {FlowScope(names.ENTRY_MARK, protocol, addr) for protocol, _, addr, _ in lost}
    newly_forwarded = after.udp_ports if in_doubt else after.udp_ports - before.udp_ports
    if newly_forwarded:
        found.add(FlowScope(0, IPPROTO_UDP))
    gone = (
        egress_addr
        for addr, egress_addr in before.egress_addrs.items()
        if after.egress_addrs.get(addr) != egress_addr
    )
    return found | {FlowScope(names.ORIGIN_MARK, None, egress_addr) for egress_addr in gone}


def merged(wanted: Collection[FlowScope]) -> list[FlowScope]:
    """Returns a short list of conntrack search filters that together select all flows which the ``wanted`` filters
    select. Filters for UDP come first, as UDP clients still send to a task that is about to stop.
    """
    by_wide_scope: dict[FlowScope, list[FlowScope]] = {}
    for scope in wanted:
        wide = FlowScope(scope.mark) if FlowScope(scope.mark) in wanted else FlowScope(scope.mark, scope.protocol)
        by_wide_scope.setdefault(wide, []).append(scope)
    found: list[FlowScope] = []
    for wide, narrow in by_wide_scope.items():
        if wide in narrow or len(narrow) > MAX_ADDRS:
            found.append(wide)
        else:
            found.extend(narrow)
    return sorted(found, key=lambda scope: scope.protocol != IPPROTO_UDP)


def search_of(scope: FlowScope, current: Callable[[], FlowTargets]) -> FlowSearch:
    """Returns the conntrack search that finds, among the flows which the filter ``scope`` selects, those that no
    longer lead where the routing mesh would forward them.

    ``current`` returns the valid destinations. It is called for each flow, as tasks come and go while the search
    runs, and a new task may have the address of a task that is gone.
    """
    mask = names.ENTRY_MARK if scope.mark == names.ENTRY_MARK else _BOTH_MARKS
    judge = {names.ENTRY_MARK: is_stale, names.ORIGIN_MARK: _leads_to_ended_local_task, 0: _predates_forwarding}[
        scope.mark
    ]
    return FlowSearch(lambda flow: judge(flow, current()), scope.protocol, scope.routed_to, scope.mark, mask)


def is_stale(flow: Flow, targets: FlowTargets) -> bool:
    """Returns whether a TCP or UDP flow that this host forwarded to a task leads to a destination that is no
    longer among ``targets``.
    """
    target = flow.protocol, flow.sent_to_port, flow.routed_to, flow.routed_to_port
    is_kept = target in targets.published or target in targets.proxied
    return flow.protocol in _PROTOCOLS.values() and not is_kept


def _leads_to_ended_local_task(flow: Flow, targets: FlowTargets) -> bool:
    """Returns whether a TCP or UDP flow from another host was forwarded (DNAT) to a local task that is gone, which
    shows in that ``targets`` no longer maps the flow's original destination to its translated destination. The
    next task may get that address.
    """
    is_kept = flow.routed_to in (flow.sent_to, targets.egress_addrs.get(flow.sent_to))
    return flow.protocol in _PROTOCOLS.values() and not is_kept


def _predates_forwarding(flow: Flow, targets: FlowTargets) -> bool:
    """Returns whether a conntrack flow went to a published UDP port of this host that now has a ready task. The
    caller passes only flows without the routing mesh's conntrack marks, so such a flow began before the port was
    forwarded.
    """
    return was_not_forwarded(flow, targets.udp_ports, targets.here)


def ended_searches(addrs: Iterable[str]) -> list[FlowSearch]:
    """Returns one conntrack search for each address, which finds the closed TCP connections to that address. By
    default, the kernel would remember them for up to two more minutes.
    """
    return [FlowSearch(partial(has_ended, addr=addr), IPPROTO_TCP, addr) for addr in addrs]


def has_ended(flow: Flow, addr: str) -> bool:
    """Returns whether ``flow`` is a TCP connection to ``addr`` (after NAT) that was reset, or closed by both
    ends.
    """
    return flow.closed and flow.routed_to == addr
