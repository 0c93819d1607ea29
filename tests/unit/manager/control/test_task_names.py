"""Tasks are found by id and by name."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import (
    GlobalService,
    Node,
    NodeDescription,
    ReplicatedJob,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
)
from pyswarm.manager.consensus.state.tables import LiveTaskTable
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.control.task_names import find_task

THEN = datetime(2026, 1, 1, tzinfo=UTC)
GLOBAL = ServiceMode(everywhere=GlobalService())


def view_of(*tasks: Task, table: LiveTaskTable | None = None) -> LiveView:
    view = LiveView()
    if table is not None:
        view.tasks = table
    for number, hostname in enumerate(("h1", "h2.example.org", "twin", "twin"), start=1):
        view.nodes.put(Node(id=f"n{number}", description=NodeDescription(hostname=hostname)))
    view.services.put(Service(id="s1", spec=ServiceSpec(name="web")))
    job = ServiceMode(replicated_job=ReplicatedJob())
    view.services.put(Service(id="s3", spec=ServiceSpec(name="fill", mode=job)))
    view.services.put(Service(id="s2", spec=ServiceSpec(name="agent", mode=GLOBAL)))
    for task in tasks:
        view.tasks.put(task)
    return view


def task(task_id: str, age: int = 0, **fields: Any) -> Task:
    return Task(id=task_id, created_at=THEN - timedelta(seconds=age), **{"service_id": "s1", **fields})


TASKS = (
    task("aa1", age=9, slot=3, desired_state=TaskState.SHUTDOWN),
    task("aa2", slot=3, node_id="n1"),
    task("ab3", age=20, slot=3),
    task("b4", slot=2),
    task("c5", service_id="s2", node_id="n1"),
    task("d7", service_id="s3", slot=1, job_iteration=0),
    task("d8", service_id="s3", slot=2, job_iteration=0),
    task("c6", service_id="s2", node_id="n2"),
)


@pytest.mark.parametrize(
    ("ref", "found"),
    [
        *(
            ("b4", "b4"),
            ("b", "b4"),
            ("ab", "ab3"),
            ("web.3", "aa2"),
            ("web.2", "b4"),
            ("fill.0", "d7"),
            ("fill.1", "d8"),
            ("web.03", "aa2"),
        ),
        *(("agent.h1", "c5"), ("agent.h2.example.org", "c6"), ("agent.n2", "c6")),
    ],
)
def test_a_task_is_found_by_its_id_or_by_its_slot(ref: str, found: str) -> None:
    assert find_task(view_of(*TASKS), ref).id == found


@pytest.mark.parametrize(
    ("ref", "error", "text"),
    [
        ("web.9", NotFound, "service web has no task in slot 9"),
        ("web.", NotFound, "service web has no task in slot "),
        ("web.h1", NotFound, "service web has no task in slot h1"),
        ("web." + "9" * 10_000, NotFound, "service web has no task in slot 999"),
        ("fill.2", NotFound, "service fill has no task in slot 2"),
        ("web.0", NotFound, "service web has no task in slot 0"),
        ("agent.3", NotFound, "node 3 not found"),
        ("agent.twin", InvalidArgument, "node twin is ambiguous"),
        ("agent.n3", NotFound, "service agent has no task on node n3"),
        ("db.1", NotFound, "task db.1 not found"),
        ("aa", InvalidArgument, "task aa is ambiguous (2 matches found)"),
    ],
)
def test_unknown_and_ambiguous_names_are_refused(ref: str, error: type[Exception], text: str) -> None:
    with pytest.raises(error) as caught:
        find_task(view_of(*TASKS), ref)
    assert str(caught.value).startswith(text)


def test_a_task_is_found_by_name_through_the_indexes() -> None:
    class NotToBeScanned(LiveTaskTable):
        def values(self) -> Iterable[Task]:
            raise AssertionError("every task was looked at")

    assert find_task(view_of(*TASKS, table=NotToBeScanned()), "web.3").id == "aa2"
