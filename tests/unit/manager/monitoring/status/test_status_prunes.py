"""What the status says of volumes and images that a prune would delete."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from support.status_world import NOW, node, running, service, status_of, view_of
from support.virtual_clock import VirtualClock

from pyswarm.manager.monitoring.status.observer import NodeObserver
from pyswarm.manager.nodes.queries.broker import Answers
from pyswarm.manager.tasks.images.saving import SavingNeed
from pyswarm.proto.queries import KEEPER_FAULT


async def test_a_keeper_is_a_warning_until_its_host_says_that_it_runs() -> None:
    h1 = node("h1")
    rounds = [{h1.id: "no\nspace"}, {}, {h1.id: ""}]

    async def ask_all(query: object, _requests: Mapping[str, None], **_limits: float) -> Answers[str]:
        return Answers(rounds.pop(0) if query is KEEPER_FAULT else {}, {})

    store: Any = SimpleNamespace(view=view_of(h1))
    queries: Any = SimpleNamespace(ask_all=ask_all)
    observer = NodeObserver(store, queries, VirtualClock(NOW.timestamp()))
    for count in (1, 1, 0):
        await observer.observe()
        problems = status_of(keeper_faults=observer.keeper_faults).problems
        assert [(problem.id, problem.detail) for problem in problems] == [("node/h1/keeper", "no space")] * count


def test_one_warning_names_the_visible_services_with_unsaved_images_and_their_hosts() -> None:
    web, db = service("web"), service("db")
    unsaved = {SavingNeed("web", "a", "h1"), SavingNeed("db", "b", "h2"), SavingNeed("hidden", "c", "h3")}
    status = status_of(web, db, running(web), running(db), unsaved_images=unsaved)
    (problem,) = status.problems
    assert status.healthy
    assert "of db, web could" in problem.cause
    assert "on h1, h2:" in problem.remedy
    assert not status_of(unsaved_images=unsaved).problems
