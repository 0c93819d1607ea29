"""Which failed probes count as a blocked tunnel."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from support.status_world import NOW, node, view_of
from support.virtual_clock import VirtualClock

from pyswarm.common.types.paths import PathKind, ProbedPaths
from pyswarm.manager.monitoring.status.observer import NodeObserver
from pyswarm.manager.monitoring.status.report import firewall_problems
from pyswarm.manager.nodes.queries.broker import Answers, NodeUnreachable
from pyswarm.proto.queries import KEEPER_FAULT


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
