"""Which flows are searched for after published ports have changed, and how long routes wait for that."""

from socket import IPPROTO_TCP, IPPROTO_UDP

import pytest

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.mesh.flows import StaleFlows
from pyswarm.overlay.mesh.stale import MAX_ADDRS, FlowScope, FlowTargets, merged, scopes, targets_of
from pyswarm.overlay.types import names
from pyswarm.overlay.types.flows import Flow, FlowSearch
from pyswarm.overlay.types.mesh import Mesh, MeshBackend, MeshRoute, Publication

A, B, C = "10.0.0.2", "10.0.0.3", "10.0.0.4"
ENTRY = names.ENTRY_MARK


def port(*ready: str, withdrawn: str = "", protocol: str = "tcp") -> FlowTargets:
    backends = [MeshBackend(addr, 80, ready=addr in ready) for addr in (*ready, withdrawn) if addr]
    return targets_of(Mesh(publications=(Publication(protocol, 8080, tuple(backends)),)))


def route(addr: str) -> MeshRoute:
    return MeshRoute(names.TASKS_TABLE, addr, via="169.254.224.2")


def change(flows: StaleFlows, targets: FlowTargets) -> None:
    flows.expect(targets)
    flows.changed()


def test_only_the_flows_to_a_lost_task_are_read() -> None:
    assert scopes(port(A, B), port(B)) == {FlowScope(ENTRY, IPPROTO_TCP, A)}


def test_a_change_of_readiness_needs_a_search_only_for_udp() -> None:
    assert not scopes(port(A, B), port(B, withdrawn=A))
    assert not scopes(port(B, withdrawn=A), port(A, B))
    udp = scopes(port(A, B, protocol="udp"), port(B, withdrawn=A, protocol="udp"))
    assert udp == {FlowScope(ENTRY, IPPROTO_UDP, A)}


def test_many_searches_become_one_and_udp_comes_first() -> None:
    many = {FlowScope(ENTRY, IPPROTO_TCP, f"10.0.1.{n}") for n in range(MAX_ADDRS + 1)}
    udp = FlowScope(ENTRY, IPPROTO_UDP, A)
    assert merged({*many, udp}) == [udp, FlowScope(ENTRY, IPPROTO_TCP)]
    assert merged({*many, udp, FlowScope(ENTRY)}) == [FlowScope(ENTRY)]


def test_a_route_stays_until_a_search_that_began_after_its_task_was_gone() -> None:
    def lose_another(*searches: FlowSearch) -> None:
        if searches[0].routed_to == A:
            change(flows, port(C))
            assert flows.hold([route(A), route(B)]) == {route(A), route(B)}

    flows = StaleFlows(lose_another)
    change(flows, port(A, B, C))
    change(flows, port(B, C))
    assert flows.hold([route(A)]) == {route(A)}
    flows.forget()
    assert flows.hold([route(A), route(B)]) == {route(B)}
    flows.forget()
    assert not flows.hold([route(B)])
    assert not flows.is_pending


def test_a_failed_search_is_repeated_before_the_route_goes() -> None:
    searched: list[str | None] = []

    def fail_once(*searches: FlowSearch) -> None:
        searched.extend(search.routed_to for search in searches)
        if len(searched) == 1:
            raise OverlayError("no buffer space")

    flows = StaleFlows(fail_once)
    change(flows, port(A, B))
    change(flows, port(B))
    with pytest.raises(OverlayError):
        flows.forget()
    assert flows.hold([route(A)])
    flows.forget()
    assert searched == [A, A]
    assert not flows.hold([route(A)])


def test_a_running_search_spares_a_new_task_at_the_address_of_a_lost_one() -> None:
    searches: list[FlowSearch] = []
    flows = StaleFlows(lambda *queued: searches.extend(queued))
    change(flows, port(A, B))
    change(flows, port(B))
    flows.forget()
    flow = Flow(IPPROTO_TCP, "192.0.2.1", A, sent_to_port=8080, routed_to_port=80)
    assert searches[0].stale(flow)
    flows.expect(port(A, B))
    assert not searches[0].stale(flow)
