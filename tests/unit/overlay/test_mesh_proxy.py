"""How the proxy of a host reaches tasks through the mesh."""

from socket import IPPROTO_TCP
from typing import Any

import pytest
from msgspec.structs import replace
from support.mesh_plans import UNDERLAY, desired, endpoint, state

from pyswarm.common.types import Domain, DomainOptions, DomainTarget, NetworkTransport
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState
from pyswarm.overlay.mesh.operations import only_tasks_differ
from pyswarm.overlay.mesh.plan import MeshHost, desired_mesh
from pyswarm.overlay.mesh.proxy import PROXY_RULES
from pyswarm.overlay.mesh.stale import is_stale, scopes, targets_of
from pyswarm.overlay.proxy.words import is_plain_route
from pyswarm.overlay.state.readiness import lists_task, same_paths
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types import names
from pyswarm.overlay.types.flows import Flow
from pyswarm.overlay.types.mesh import Mesh
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

SHOP = (Domain("shop.test"),)


def task(host: int, node: int, *, port: int = 8000, ready: bool = True) -> EndpointEntry:
    return replace(endpoint(host, node, ready=ready), http_port=port)


def with_domain(*endpoints: EndpointEntry, prefer_local: bool = False) -> OverlayState:
    plain = state(*endpoints, web=())
    return replace(
        plain, services={"web": replace(plain.services["web"], domains=SHOP, prefer_local=prefer_local)}
    )


def encrypted(what: OverlayState, *, has_tunnel: bool = True) -> Mesh:
    nodes = {key: replace(node, wireguard_key=f"key-{key}") for key, node in what.nodes.items()}
    networks = {key: replace(net, transport=NetworkTransport.ENCRYPTED) for key, net in what.networks.items()}
    here = MeshHost("n1", UNDERLAY, Vxlan(), encrypted=Encrypted() if has_tunnel else None)
    return desired_mesh(replace(what, nodes=nodes, networks=networks), here)


def test_local_tasks_are_reached_on_the_egress_bridge_and_others_through_the_mesh() -> None:
    mesh = desired(with_domain(task(5, 1), task(6, 2, port=9000, ready=False)))

    local, remote = (
        ProxyServer("t5", "172.18.0.5", 8000),
        ProxyServer("t6", "10.0.0.6", 9000, "169.254.224.1", False),
    )
    assert mesh.proxy_routes == (ProxyRoute("web", "web", SHOP, (local, remote)),)
    assert {route.dst for route in mesh.routes if route.table == names.TASKS_TABLE} == {"10.0.0.6"}
    assert mesh.table is not None
    assert list(mesh.table.sets["targets"].elements) == ["10.0.0.5 . tcp . 8000"]
    assert mesh.publications == ()


def test_the_tasks_of_a_removed_service_stay_reachable_for_their_requests() -> None:
    before = with_domain(task(5, 1), task(6, 2))
    served, left = desired(before), desired(replace(before, services={}))
    assert (left.rules, left.routes, left.table) == (served.rules, served.routes, served.table)
    (route,) = left.proxy_routes
    assert (route.domains, [(each.task_id, each.ready) for each in route.servers]) == (
        (),
        [("t5", False), ("t6", False)],
    )
    assert is_plain_route(route)


def test_a_task_whose_container_has_ended_or_whose_port_is_unknown_is_no_server() -> None:
    mesh = desired(with_domain(task(5, 1), endpoint(6, 2)), t5="")
    assert mesh.proxy_routes == (ProxyRoute("web", "web", SHOP),)


@pytest.mark.parametrize(("is_local_ready", "ready"), [(True, [True, False]), (False, [False, True])])
def test_local_tasks_are_preferred_while_one_is_ready(*, is_local_ready: bool, ready: list[bool]) -> None:
    (route,) = desired(with_domain(task(5, 1, ready=is_local_ready), task(6, 2), prefer_local=True)).proxy_routes
    assert [server.ready for server in route.servers] == ready


def with_options(what: OverlayState, *domains: str, **fields: Any) -> OverlayState:
    service = replace(what.services["web"], domains=tuple(map(Domain, domains)) or SHOP, **fields)
    return replace(what, services={"web": service})


def test_a_sticky_client_reaches_its_task_although_the_host_prefers_its_own() -> None:
    local_first = with_domain(task(5, 1), task(6, 2), prefer_local=True)
    (route,) = desired(with_options(local_first, domain_options=DomainOptions(sticky=True))).proxy_routes
    assert [server.ready for server in route.servers] == [True, True]


def test_each_domain_leads_to_the_port_that_each_task_has_for_it() -> None:
    target, options = DomainTarget(ports={"b.test": 9001}), DomainOptions(redirects=("www.test",), auth="secret")
    tasks = with_domain(replace(task(5, 1), domain_target=replace(target, is_h2c=True)), task(6, 2))
    mesh = desired(
        with_options(tasks, "a.test", "b.test", "www.test", domain_options=options, domain_target=target)
    )
    assert [
        (
            *map(str, each.domains),
            [(one.port, one.is_h2c) for one in each.servers],
            each.options.auth,
            each.redirect,
        )
        for each in mesh.proxy_routes
    ] == [
        ("a.test", [(8000, True), (8000, False)], "secret", ""),
        ("b.test", [(9001, True), (8000, False)], "secret", ""),
        ("www.test", [], "", "a.test"),
    ]
    assert len({each.service_id for each in mesh.proxy_routes}) == 3
    assert mesh.table is not None
    assert list(mesh.table.sets["targets"].elements) == ["10.0.0.5 . tcp . 8000", "10.0.0.5 . tcp . 9001"]


def test_an_encrypted_task_is_reached_through_the_tunnel_or_not_at_all() -> None:
    (route,) = encrypted(with_domain(task(6, 2))).proxy_routes
    assert [server.source_addr for server in route.servers] == ["169.254.240.1"]
    (route,) = encrypted(with_domain(task(6, 2)), has_tunnel=False).proxy_routes
    assert route.servers == ()


def test_the_rules_outlast_the_last_domain_only_with_encryption() -> None:
    assert not desired(state(endpoint(6, 2))).rules & PROXY_RULES
    assert desired(with_domain()).rules >= PROXY_RULES
    assert encrypted(state(web=())).rules == PROXY_RULES


def test_a_withdrawn_task_keeps_its_connections() -> None:
    ready, withdrawn = with_domain(task(6, 2)), with_domain(task(6, 2, ready=False))
    flow = Flow(IPPROTO_TCP, "10.0.0.6", "10.0.0.6", sent_to_port=8000, routed_to_port=8000)

    assert not same_paths(withdrawn, ready)
    assert only_tasks_differ(desired(ready), desired(withdrawn))
    assert not is_stale(flow, targets_of(desired(withdrawn)))
    assert is_stale(flow, targets_of(desired(with_domain())))


def test_connections_from_other_hosts_are_forgotten_with_a_local_task() -> None:
    (scope,) = scopes(targets_of(desired(with_domain(task(5, 1)))), targets_of(desired(with_domain())))
    assert scope.mark == names.ORIGIN_MARK


def test_a_starting_task_waits_until_its_port_is_known() -> None:
    assert not lists_task(with_domain(endpoint(5, 1)), "t5")
    assert lists_task(with_domain(task(5, 1)), "t5")
    assert lists_task(state(endpoint(5, 1)), "t5")
    assert not lists_task(state(), "t5")
