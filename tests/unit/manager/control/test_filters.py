"""Which objects a filtered list has to look at."""

import time
from collections.abc import Iterable

import pytest

from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.ids import new_id
from pyswarm.common.types import Node, NodeDescription, Service, ServiceSpec, Task, TaskState
from pyswarm.manager.consensus.state.tables import LiveTaskTable
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.control.filters import select


class _NotToBeScanned(LiveTaskTable):
    """Stands for a large table of tasks: looking at all of them fails the test."""

    def values(self) -> Iterable[Task]:
        raise AssertionError("every task was looked at")


TASKS = [
    Task(id=new_id(), service_id="s1", slot=1, node_id="n1"),
    Task(id=new_id(), service_id="s1", slot=2, node_id="n2", desired_state=TaskState.SHUTDOWN),
    Task(id=new_id(), service_id="s2", slot=1, node_id="n3"),
]


def view_of(tasks: LiveTaskTable) -> LiveView:
    view = LiveView()
    view.tasks = tasks
    for number, hostname in enumerate(("here", "here", "there"), start=1):
        view.nodes.put(Node(id=f"n{number}", description=NodeDescription(hostname=hostname)))
    for number in (1, 2):
        view.services.put(Service(id=f"s{number}", spec=ServiceSpec(name=f"web{number}")))
    for task in TASKS:
        tasks.put(task)
    return view


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"service": ["web1"]}, [0, 1]),
        ({"service": ["web1", "s1", "s2"]}, [0, 1, 2]),
        ({"service": ["web1"], "desired-state": ["shutdown"]}, [1]),
        ({"service": ["web1"], "node": ["there"]}, []),
        ({"node": ["here"]}, [0, 1]),
        ({"node": ["here", "n3"]}, [0, 1, 2]),
        ({"id": [TASKS[1].id, TASKS[1].id]}, [1]),
        ({"id": [TASKS[1].id, new_id()], "service": ["web2"]}, []),
    ],
)
def test_filters_by_service_node_and_id_use_the_indexes(
    filters: dict[str, list[str]], expected: list[int]
) -> None:
    found = select(view_of(_NotToBeScanned()), "task", filters)
    assert sorted(t.id for t in found) == sorted(TASKS[i].id for i in expected)


def test_the_beginning_of_an_id_and_no_filter_at_all_look_at_every_task() -> None:
    view = view_of(LiveTaskTable())
    assert [t.id for t in select(view, "task", {"id": [TASKS[2].id[:20]]})] == [TASKS[2].id]
    assert {t.id for t in select(view, "task", {"service": []})} == {t.id for t in TASKS}


def test_errors_of_filters_are_reported() -> None:
    view = view_of(_NotToBeScanned())
    with pytest.raises(InvalidArgument, match="invalid filter 'colour'"):
        select(view, "task", {"colour": ["red"], "service": ["gone"]})
    with pytest.raises(NotFound, match="service gone not found"):
        select(view, "task", {"service": ["gone"]})


def test_thousands_of_values_take_no_longer_than_a_few() -> None:
    view = LiveView()
    for number in range(5000):
        view.services.put(Service(id=f"s{number}", spec=ServiceSpec(name=f"web{number}")))
    many = [f"web{number}" for number in range(4000, 10_000)] + ["web49"]
    began_s = time.thread_time()
    found = select(view, "service", {"name": many, "id": [f"s{number}" for number in range(5000)]})
    assert {s.spec.name for s in found if isinstance(s, Service)} == {
        f"web{n}" for n in range(5000) if n >= 4000 or str(n).startswith("49")
    } | {f"web{n}" for n in range(5000) if f"web{n}".startswith("web49")}
    assert time.thread_time() - began_s < 0.5
    with pytest.raises(InvalidArgument, match="the filter 'id' has 10001 values, at most 10000 are allowed"):
        select(view, "service", {"id": ["x"] * 10_001})


@pytest.mark.parametrize("prefixes", [["a"], ["ab", "a"], ["b", "ab", "abc"], [""], ["ac", "b"], ["abcd"]])
def test_any_of_several_beginnings_is_enough(prefixes: list[str]) -> None:
    view = LiveView()
    names = ("a", "ab", "abc", "b", "bcd", "c", "ac")
    for name in names:
        view.services.put(Service(id=name, spec=ServiceSpec(name=name)))
    found = {obj.id for obj in select(view, "service", {"name": prefixes})}
    assert found == {name for name in names if name.startswith(tuple(prefixes))}
