"""Finds the flows that the kernel has to forget after published ports have changed, so that their next packets are
routed by the new rules. Pure.

The kernel forwards every packet of a flow like the first. TCP connections end by themselves, or with their task. A
UDP client that keeps its source port has one flow for ever, even if its task is gone, or if the flow began before
the port was forwarded at all. A search takes the kernel 10 ms and more, and each flow that it returns takes us
20 microseconds. So flows are searched only when a port has lost a target, and only those to that target.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from socket import IPPROTO_TCP, IPPROTO_UDP
from typing import NamedTuple

from pyswarm.overlay.mesh import names
from pyswarm.overlay.types.flows import Flow, FlowSearch
from pyswarm.overlay.types.mesh import Mesh
from pyswarm.overlay.types.network import RESOLVER_ADDR

_PROTOCOLS = {"tcp": IPPROTO_TCP, "udp": IPPROTO_UDP}
_BOTH_MARKS = names.ENTRY_MARK | names.ORIGIN_MARK
#: The kernel walks its whole table for each search, so one search replaces those for more addresses than this.
MAX_ADDRS = 8

#: Protocol, the port that the client used, and the task's address and port.
_Target = tuple[int, int, str, int]


class FlowTargets(NamedTuple):
    """Where flows may go. ``egress_addrs`` has the address of each local task on the egress bridge by that on its
    network, ``udp_ports`` the UDP ports that have a ready task, and ``here`` the addresses of this host."""

    published: frozenset[_Target] = frozenset()
    proxied: frozenset[_Target] = frozenset()
    egress_addrs: Mapping[str, str] = {}
    udp_ports: frozenset[int] = frozenset()
    here: Collection[str] = ()


class FlowScope(NamedTuple):
    """The flows that one search looks at: those with one of the mesh's marks, or with none if ``mark`` is 0."""

    mark: int
    protocol: int | None = None
    routed_to: str | None = None


def targets_of(mesh: Mesh, here: Collection[str] = ()) -> FlowTargets:
    """Returns where flows may go with this mesh.

    TCP connections to a task that still runs may finish. UDP flows have no end, so a client that keeps its source
    port is forwarded to another task as soon as its own is not ready any more.
    """
    return FlowTargets(
        published=frozenset(
            (_PROTOCOLS[p.protocol], p.published, addr, backend.port)
            for p in mesh.publications
            for backend in (p.backends if p.protocol == "tcp" else p.ready)
            for addr in (backend.addr, backend.egress_addr)
            if addr
        ),
        proxied=frozenset((IPPROTO_TCP, s.port, s.addr, s.port) for r in mesh.proxy_routes for s in r.servers),
        egress_addrs=mesh.table.sets["ways_in"].elements if mesh.table is not None else {},
        udp_ports=frozenset(p.published for p in mesh.publications if p.protocol == "udp" and p.ready),
        here=here,
    )


def scopes(before: FlowTargets, after: FlowTargets, *, in_doubt: bool = False) -> set[FlowScope]:
    """Returns where to search once ``after`` has replaced ``before``. ``in_doubt``: the table was not known, or
    was changed from outside, so that ports were not forwarded for a while; packets in transit at that moment may
    have got no further than to their mark."""
    found = {FlowScope(names.ENTRY_MARK)} if in_doubt else set()
    lost = before.published - after.published
    found |= {FlowScope(names.ENTRY_MARK, protocol, addr) for protocol, _, addr, _ in lost}
    if after.udp_ports if in_doubt else after.udp_ports - before.udp_ports:
        found.add(FlowScope(0, IPPROTO_UDP))
    gone = (way for addr, way in before.egress_addrs.items() if after.egress_addrs.get(addr) != way)
    return found | {FlowScope(names.ORIGIN_MARK, None, way) for way in gone}


def merged(wanted: Collection[FlowScope]) -> list[FlowScope]:
    """Returns few scopes that cover all of these. Those of UDP come first, as its clients still send to a task
    that is about to stop."""
    addrs: dict[FlowScope, list[FlowScope]] = {}
    for scope in wanted:
        wide = FlowScope(scope.mark) if FlowScope(scope.mark) in wanted else FlowScope(scope.mark, scope.protocol)
        addrs.setdefault(wide, []).append(scope)
    found = [
        scope
        for wide, narrow in addrs.items()
        for scope in ([wide] if wide in narrow or len(narrow) > MAX_ADDRS else narrow)
    ]
    return sorted(found, key=lambda scope: scope.protocol != IPPROTO_UDP)


def search_of(scope: FlowScope, current: Callable[[], FlowTargets]) -> FlowSearch:
    """Returns the search in a scope. Each flow is judged by the ``current`` targets, as tasks come and go while
    the search runs, and a new one may have the address of one that is gone."""
    mask = names.ENTRY_MARK if scope.mark == names.ENTRY_MARK else _BOTH_MARKS
    judge = {names.ENTRY_MARK: is_stale, names.ORIGIN_MARK: _was_forwarded_on, 0: _was_missed}[scope.mark]
    return FlowSearch(lambda flow: judge(flow, current()), scope.protocol, scope.routed_to, scope.mark, mask)


def is_stale(flow: Flow, targets: FlowTargets) -> bool:
    """Whether a flow that this host forwarded to a task has lost its target."""
    target = flow.protocol, flow.sent_to_port, flow.routed_to, flow.routed_to_port
    is_kept = target in targets.published or target in targets.proxied
    return flow.protocol in _PROTOCOLS.values() and not is_kept


def _was_forwarded_on(flow: Flow, targets: FlowTargets) -> bool:
    """Whether a flow came from another host to a local task that is gone. The next task may get its address."""
    is_kept = flow.routed_to in (flow.sent_to, targets.egress_addrs.get(flow.sent_to))
    return flow.protocol in _PROTOCOLS.values() and not is_kept


def _was_missed(flow: Flow, targets: FlowTargets) -> bool:
    return was_not_forwarded(flow, targets.udp_ports, targets.here)


def was_not_forwarded(flow: Flow, ports: Collection[int], here: Collection[str]) -> bool:
    """Whether a UDP flow came to one of these published ports before the port was forwarded."""
    to_here = flow.sent_to in here or flow.sent_to.startswith("127.")
    return (
        flow.protocol == IPPROTO_UDP and flow.sent_to_port in ports and to_here and flow.sent_to != RESOLVER_ADDR
    )


def engine_search(ports: Collection[int], here: Collection[str]) -> FlowSearch:
    """Returns the search for flows that came to UDP ports before the engine forwarded these to containers. Engines
    before 23 do not forget them."""

    def stale(flow: Flow) -> bool:
        return flow.routed_to == flow.sent_to and was_not_forwarded(flow, ports, here)

    return FlowSearch(stale, IPPROTO_UDP, mark=0, mask=_BOTH_MARKS)


def ended_searches(addrs: Iterable[str]) -> list[FlowSearch]:
    """Returns the searches for connections to these addresses that have ended. The kernel remembers them for two
    minutes more."""
    return [FlowSearch(partial(has_ended, addr=addr), IPPROTO_TCP, addr) for addr in addrs]


def has_ended(flow: Flow, addr: str) -> bool:
    """Whether this is a connection to that address that both ends have closed."""
    return flow.closed and flow.routed_to == addr
