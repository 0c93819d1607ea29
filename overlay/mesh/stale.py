"""Finds the flows that the kernel has to forget after published ports have changed, so that their next packets are
routed by the new rules. Pure.

The kernel forwards every packet of a flow like the first. TCP connections end by themselves, or with their task. A
UDP client that keeps its source port has one flow for ever, even if its task is gone, or if the flow began before
the port was forwarded at all. Searching for flows takes the kernel 10 ms, and more where it has many. So they are
searched only when a port's targets have changed, and only those with the mark and protocol in question.
"""

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from socket import IPPROTO_TCP, IPPROTO_UDP

from pyswarm.overlay.mesh import names
from pyswarm.overlay.types.flows import Flow, FlowSearch
from pyswarm.overlay.types.mesh import Mesh, MeshBackend
from pyswarm.overlay.types.network import RESOLVER_ADDR

_PUBLISHED_PROTOCOLS = {IPPROTO_TCP: "tcp", IPPROTO_UDP: "udp"}
_BOTH_MARKS = names.ENTRY_MARK | names.ORIGIN_MARK


def searches(known: Mesh | None, want: Mesh, here: Collection[str], *, damaged: bool = False) -> list[FlowSearch]:
    """Returns the searches after ``want`` has replaced ``known`` (None: unknown). ``here`` has the addresses of
    this host. ``damaged``: the table was changed from outside, so that ports were not forwarded for a while;
    packets in transit at that moment may have got no further than to their mark."""
    found = []
    if known is None or damaged or _targets(known) - _targets(want):
        stale = partial(is_stale, kept=kept_flows(want))
        found.append(FlowSearch(stale, mark=names.ENTRY_MARK, mask=names.ENTRY_MARK))
    before = frozenset[int]() if known is None or damaged else _served_udp_ports(known)
    if begun := _served_udp_ports(want) - before:
        not_forwarded = partial(was_not_forwarded, ports=begun, here=here)
        found.append(FlowSearch(not_forwarded, IPPROTO_UDP, mark=0, mask=_BOTH_MARKS))
    ways = _egress_addrs(want)
    gone = {addr: way for addr, way in _egress_addrs(known or Mesh()).items() if ways.get(addr) != way}
    if gone:
        forwarded_on = partial(was_forwarded_on, gone=gone)
        found.append(FlowSearch(forwarded_on, mark=names.ORIGIN_MARK, mask=_BOTH_MARKS))
    return found


def kept_flows(mesh: Mesh) -> set[tuple[str, int, str, int]]:
    """Returns which flows to tasks may go on: protocol, the port that the client used, and the task's address and
    port.

    TCP connections to a task that still runs may finish. UDP flows have no end, so a client that keeps its source
    port is forwarded to another task as soon as its own is not ready any more.
    """
    proxied = {("tcp", s.port, s.addr, s.port) for route in mesh.proxy_routes for s in route.servers}
    return proxied | {
        (p.protocol, p.published, addr, backend.port)
        for p in mesh.publications
        for backend in (p.backends if p.protocol == "tcp" else p.ready)
        for addr in (backend.addr, backend.egress_addr)
    }


def is_stale(flow: Flow, kept: Collection[tuple[str, int, str, int]]) -> bool:
    """Whether a flow that this host forwarded to a task has lost its target."""
    protocol = _PUBLISHED_PROTOCOLS.get(flow.protocol)
    return protocol is not None and (protocol, flow.sent_to_port, flow.routed_to, flow.routed_to_port) not in kept


def was_not_forwarded(flow: Flow, ports: Collection[int], here: Collection[str]) -> bool:
    """Whether a UDP flow came to one of these published ports before the port was forwarded."""
    to_here = flow.sent_to in here or flow.sent_to.startswith("127.")
    return (
        flow.protocol == IPPROTO_UDP and flow.sent_to_port in ports and to_here and flow.sent_to != RESOLVER_ADDR
    )


_PUBLISHED_PROTOCOLS = {IPPROTO_TCP: "tcp", IPPROTO_UDP: "udp"}
_BOTH_MARKS = names.ENTRY_MARK | names.ORIGIN_MARK


def engine_search(ports: Collection[int], here: Collection[str]) -> FlowSearch:
    """Returns the search for flows that came to UDP ports before the engine forwarded these to containers. Engines
    before 23 do not forget them."""

    def stale(flow: Flow) -> bool:
        return flow.routed_to == flow.sent_to and was_not_forwarded(flow, ports, here)

    return FlowSearch(stale, IPPROTO_UDP, mark=0, mask=_BOTH_MARKS)


def was_forwarded_on(flow: Flow, gone: Mapping[str, str]) -> bool:
    """Whether a flow came from another host to a local task that is ``gone``: its address on the network, which
    the next task may get, and the one on the egress bridge."""
    return flow.protocol in _PUBLISHED_PROTOCOLS and gone.get(flow.sent_to) == flow.routed_to


def ended_searches(addrs: Iterable[str]) -> list[FlowSearch]:
    """Returns the searches for connections to these addresses that have ended. The kernel remembers them for two
    minutes more."""
    return [FlowSearch(partial(has_ended, addr=addr), IPPROTO_TCP, addr) for addr in addrs]


def has_ended(flow: Flow, addr: str) -> bool:
    """Whether this is a connection to that address that both ends have closed."""
    return flow.closed and flow.routed_to == addr


def _targets(mesh: Mesh) -> set[tuple[str, int, MeshBackend]]:
    """Returns each published port with each of its tasks."""
    return {(p.protocol, p.published, backend) for p in mesh.publications for backend in p.backends}


def _served_udp_ports(mesh: Mesh) -> frozenset[int]:
    """Returns the UDP ports that are forwarded to some task."""
    return frozenset(p.published for p in mesh.publications if p.protocol == "udp" and p.ready)


def _egress_addrs(mesh: Mesh) -> Mapping[str, str]:
    return mesh.table.sets["ways_in"].elements if mesh.table is not None else {}
