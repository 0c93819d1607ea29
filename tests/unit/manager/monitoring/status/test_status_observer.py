"""Which failed probes count as a blocked tunnel."""

from collections.abc import Mapping
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from support.status_world import NOW, node, status_of, view_of
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Cluster, ClusterSpec, Node
from pyswarm.common.types.paths import PathKind, ProbedPaths
from pyswarm.manager.monitoring.status.observer import NodeObserver
from pyswarm.manager.monitoring.status.report import firewall_problems
from pyswarm.manager.nodes.queries.broker import Answers, NodeUnreachable
from pyswarm.proto.queries import KEEPER_FAULT, NETWORK_PATHS


@pytest.mark.parametrize("is_alive", [True, False])
async def test_a_host_that_has_just_died_is_no_blocked_tunnel(is_alive: bool) -> None:
    h1, h2 = (replace(node(f"h{index}"), mesh_index=index) for index in (1, 2))
    probed = {h1.id: ProbedPaths((PathKind(("vxlan",), "no answer"),), bytes((0, 0, 1)))}
    if is_alive:
        probed[h2.id] = ProbedPaths((), b"")

    async def ask_all(query: object, requests: Mapping[str, None], **_limits: float) -> Answers[ProbedPaths]:
        if query is KEEPER_FAULT:
            return Answers({}, {})
        return Answers(
            {each: probed[each] for each in requests if each in probed},
            {each: NodeUnreachable("it does not answer") for each in requests if each not in probed},
        )

    store: Any = SimpleNamespace(view=view_of(h1, h2))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    observer = NodeObserver(store, queries, VirtualClock(NOW.timestamp()))
    await observer.observe()
    assert [(path.source, path.target) for path in observer.failed_paths] == [(h1.id, h2.id)] * is_alive


def _node(index: int, ready_s: int, joined_s: int, **description: str) -> Node:
    """Returns a node that has joined, and has become ready, that many seconds ago."""
    made = node(f"h{index}", **description)
    status = replace(made.status, since=NOW - timedelta(seconds=ready_s))
    return replace(made, mesh_index=index, status=status, created_at=NOW - timedelta(seconds=joined_s))


async def _problems_after_failed_probes(h1: Node, h2: Node) -> list[str]:
    """Returns the texts of an encrypted swarm's problems if no host answers the other's probes."""
    report = ProbedPaths((PathKind(("wireguard",), "no answer"),), bytes((0, 1, 1)))

    async def ask_all(query: object, requests: Mapping[str, None], **_limits: float) -> Answers[ProbedPaths]:
        return Answers(dict.fromkeys((h1.id, h2.id), report) if query is NETWORK_PATHS else {}, {})

    objects = (h1, h2, Cluster(id="c", spec=ClusterSpec(encrypted=True)))
    store: Any = SimpleNamespace(view=view_of(*objects))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    observer = NodeObserver(store, queries, VirtualClock(NOW.timestamp()))
    await observer.observe()
    problems = status_of(*objects, failed_paths=observer.failed_paths).problems
    return [f"{problem.title}. {problem.cause} {problem.remedy}" for problem in problems]


@pytest.mark.parametrize(
    ("h1_ready_s", "ready_s", "joined_s", "is_named"),
    [
        pytest.param(600, 16, 17, True, id="joined"),
        pytest.param(20, 16, 17, True, id="joined a new swarm"),
        pytest.param(600, 5, 6, False, id="its tunnel may not be up yet"),
        pytest.param(600, 16, 600, False, id="back, with old results"),
        pytest.param(5, 16, 17, False, id="the other end is just back"),
    ],
)
async def test_a_closed_port_is_named_right_after_a_join(
    h1_ready_s: int, ready_s: int, joined_s: int, is_named: bool
) -> None:
    found = await _problems_after_failed_probes(_node(1, h1_ready_s, 900), _node(2, ready_s, joined_s))
    assert ["Allow 4790/udp" in text for text in found] == [True] * is_named


@pytest.mark.parametrize("ready_s", [1, 600])
async def test_a_host_without_wireguard_is_named_at_once_and_no_firewall_is_blamed(ready_s: int) -> None:
    h2 = _node(2, ready_s, ready_s, wireguard_error="its kernel has no WireGuard")
    [text] = await _problems_after_failed_probes(_node(1, 600, 900), h2)
    assert text.startswith("Node h2 cannot use WireGuard. Its kernel has no WireGuard.")
    assert not status_of(h2).problems


async def test_a_firewall_is_a_problem_until_its_host_reports_it_no_more() -> None:
    h1 = node("h1")
    reports = [ProbedPaths(), ProbedPaths(firewall_faults=("the chain forward\ndrops all",))]

    async def ask_all(query: object, requests: Mapping[str, None], **_limits: float) -> Answers[ProbedPaths]:
        if query is KEEPER_FAULT:
            return Answers({}, {})
        return Answers({each: reports.pop() for each in requests if each == h1.id}, {})

    store: Any = SimpleNamespace(view=view_of(h1))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    observer = NodeObserver(store, queries, VirtualClock(NOW.timestamp()))
    await observer.observe()
    (problem,) = firewall_problems(store.view, observer.firewall_faults)
    assert problem.title == "The firewall of h1 blocks its containers"
    assert problem.cause == "The chain forward drops all."
    await observer.observe()
    assert not observer.firewall_faults


async def test_a_task_is_silent_until_no_host_reports_it() -> None:
    reports = {"h1": ProbedPaths(silent_task_ids=("t",)), "h2": ProbedPaths(silent_task_ids=("t",))}

    async def ask_all(query: object, requests: Mapping[str, None], **_limits: float) -> Answers[ProbedPaths]:
        return Answers(dict(reports) if query is NETWORK_PATHS and requests else {}, {})

    store: Any = SimpleNamespace(view=view_of(_node(1, 600, 900), _node(2, 600, 900), _node(3, 600, 900)))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    observer = NodeObserver(store, queries, VirtualClock(NOW.timestamp()))
    await observer.observe()
    assert observer.silent_tasks() == {"t": ["h1", "h2"]}
    reports = {"h1": ProbedPaths()}
    await observer.observe()
    assert observer.silent_tasks() == {"t": ["h2"]}, "h2 has not answered"
    store.view = view_of(node("h2", is_down=True))
    await observer.observe()
    assert not observer.silent_tasks()
