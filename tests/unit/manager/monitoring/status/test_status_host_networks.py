"""A full connection tracking table and an address that two machines have are named, and no firewall is blamed."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from support.state_objects import network
from support.status_world import NOW, node, status_of, view_of
from support.virtual_clock import VirtualClock

from pyswarm.common.types import HostRoute, Node, Task, TaskNetwork, TaskState, TaskStatus
from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.common.types.paths import HostNetwork, PathKind, ProbedPaths
from pyswarm.manager.monitoring.status.host_networks import host_network_problems
from pyswarm.manager.monitoring.status.observer import NodeObserver
from pyswarm.manager.nodes.queries.broker import Answers
from pyswarm.proto.queries import KEEPER_FAULT


def host(index: int, at: int = 0, *, is_down: bool = False) -> Node:
    return replace(node(f"h{index}", is_down=is_down), mesh_index=index, underlay_addr=f"192.0.2.{at or index}")


H1, H2 = host(1), host(2)
MAC = "02:00:00:00:00:09"


def said(*nodes: Node, **reports: HostNetwork) -> list[tuple[str, str]]:
    by_id = {each.id: reports.get(each.description.hostname, HostNetwork()) for each in nodes}
    return [(each.severity.value, each.title) for each in status_of(*nodes, host_networks=by_id).problems]


@pytest.mark.parametrize(
    ("entries", "limit", "expected"),
    [
        (799, 1000, []),
        (800, 1000, [("warning", "The connection tracking table of h2 is nearly full")]),
        (990, 1000, [("error", "The connection tracking table of h2 is full")]),
        (990, 0, []),
    ],
)
def test_the_table_is_named_from_80_percent_on(entries: int, limit: int, expected: list[tuple[str, str]]) -> None:
    assert said(H1, H2, h2=HostNetwork(ConntrackUsage(entries, limit))) == expected


@pytest.mark.parametrize(
    ("route", "task_host", "state", "is_named"),
    [
        ("10.0.0.0/16", H2, TaskState.RUNNING, True),
        ("10.0.1.128/25", H2, TaskState.RUNNING, True),
        ("10.1.0.0/16", H2, TaskState.RUNNING, False),
        ("10.0.0.0/16", H1, TaskState.RUNNING, True),
        ("10.0.0.0/16", H2, TaskState.SHUTDOWN, False),
    ],
)
def test_a_route_that_covers_a_network_is_named_while_its_tasks_run(
    route: str, task_host: Node, state: TaskState, is_named: bool
) -> None:
    routed = replace(H2, description=replace(H2.description, routes=(HostRoute(route, "vpn0"),)))
    task = Task(
        id="t", node_id=task_host.id, status=TaskStatus(state=state), networks=(TaskNetwork("n", "10.0.1.3/24"),)
    )
    problems = status_of(H1, routed, network("n", "shop", "10.0.1.0/24", 4097), task).problems
    expected = [("warning", "A route of h2 overlaps with the network shop")] if is_named else []
    assert [(problem.severity.value, problem.title) for problem in problems] == expected
    assert all(f"{route}, to which h2 has a route (vpn0)" in problem.cause for problem in problems)
    assert all(("h2 gets no tasks" in problem.cause) == (task_host is H1) for problem in problems)


def test_ports_without_a_relay_are_a_warning() -> None:
    report = HostNetwork(ipv6_faults=("8080/tcp: another program listens there",))
    assert report.has_fault
    assert said(H1, H2, h2=report) == [("warning", "Published ports do not answer over IPv6 on h2")]


def test_a_route_that_takes_the_tunnels_packets_explains_the_failing_probes() -> None:
    report = HostNetwork(diverting_device="tailscale0")
    assert report.has_fault
    ((explained, problem),) = host_network_problems(view_of(H1, H2), {H2.id: report})
    assert explained == {H2.id}
    assert problem.title == "A route of h2 takes the packets for the swarm's tunnel"
    assert "through tailscale0" in problem.cause
    assert "'ip rule add priority 5000 from 192.0.2.2 lookup main' on h2" in problem.remedy


def test_a_shared_address_is_one_problem_whoever_reports_it() -> None:
    same = [("error", "Nodes h1 and h2 have the same address")]
    assert said(H1, H2, h1=HostNetwork(has_addrs_of=(H2.id,)), h2=HostNetwork(rival_mac=MAC)) == same
    assert (
        said(H1, host(2, 1), h1=HostNetwork(has_addrs_of=(H2.id,)), h2=HostNetwork(has_addrs_of=(H1.id,))) == same
    )
    assert said(H1, H2, h2=HostNetwork(rival_mac=MAC)) == [("error", "Another machine has the address of node h2")]


def test_a_host_that_has_joined_again_may_have_the_address_of_its_old_node() -> None:
    assert said(H1, host(2, 1, is_down=True), h1=HostNetwork(has_addrs_of=(H2.id,))) == [
        ("error", "Node h2 is down")
    ]


@pytest.mark.parametrize(
    ("fault", "explains"),
    [
        (HostNetwork(ConntrackUsage(1000, 1000)), True),
        (HostNetwork(rival_mac=MAC), True),
        (HostNetwork(has_addrs_of=(H1.id,)), True),
        (HostNetwork(ConntrackUsage(850, 1000)), False),
    ],
)
async def test_no_firewall_is_blamed_until_hosts_have_probed_again(fault: HostNetwork, explains: bool) -> None:
    probed = {
        H1.id: ProbedPaths((PathKind(("vxlan",), "no answer"),), bytes((0, 0, 1))),
        H2.id: ProbedPaths(host=fault),
    }

    async def ask_all(query: object, requests: Mapping[str, None], **_limits: float) -> Answers[ProbedPaths]:
        if query is KEEPER_FAULT:
            return Answers({}, {})
        return Answers({each: probed.get(each, ProbedPaths()) for each in requests}, {})

    store: Any = SimpleNamespace(view=view_of(H1, H2))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    clock = VirtualClock(NOW.timestamp())
    observer = NodeObserver(store, queries, clock)
    await observer.observe()
    assert observer.host_networks == {H2.id: fault}
    assert bool(observer.failed_paths) is not explains
    probed[H2.id] = ProbedPaths()
    await clock.advance(30)
    await observer.observe()
    assert not observer.host_networks
    assert bool(observer.failed_paths) is not explains
    await clock.advance(30)
    await observer.observe()
    assert observer.failed_paths


def test_a_saved_ruleset_that_will_not_load_is_a_warning() -> None:
    report = HostNetwork(unloadable_ruleset="/etc/nftables.conf")
    assert report.has_fault
    assert said(H1, H2, h2=report) == [("warning", "Node h2 will boot without its firewall")]
