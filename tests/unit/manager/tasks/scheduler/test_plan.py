"""Placement: spread, reservations, reasons."""

from collections import Counter

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from support.plans import planned

from pyswarm.common.types import (
    NetworkAttachmentConfig,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    PlacementPreference,
    PortConfig,
    ResourceRequirements,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    timestamp,
)
from pyswarm.common.types.service import SpreadOver
from pyswarm.manager.resources.volume_records.index import VolumeIndex
from pyswarm.manager.tasks.scheduler.choose import Chooser, SpreadChooser
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.plan import is_waiting, plan_placements
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

NOW_S = 1_700_000_000.0
PLAIN = TaskSpec()


def node(
    name: str, *, memory_bytes: int = 0, state: str = "ready", availability: str = "active", engine_error: str = ""
) -> Node:
    return Node(
        id=name,
        spec=NodeSpec(availability=NodeAvailability(availability)),
        description=NodeDescription(resources=Resources(memory_bytes=memory_bytes), engine_error=engine_error),
        status=NodeStatus(state=NodeState(state)),
    )


def waiting(task_id: str, service: str = "s", spec: TaskSpec = PLAIN) -> Task:
    return Task(id=task_id, service_id=service, spec=spec, status=TaskStatus(state=TaskState.PENDING))


def on_node(
    task_id: str, node_id: str, service: str = "s", state: str = "running", spec: TaskSpec = PLAIN
) -> Task:
    status = TaskStatus(state=TaskState(state))
    return Task(
        id=task_id, service_id=service, node_id=node_id, spec=spec, status=status, updated_at=timestamp(NOW_S)
    )


def needing(memory_bytes: int) -> TaskSpec:
    return TaskSpec(resources=ResourceRequirements(reservations=Resources(memory_bytes=memory_bytes)))


def place(tasks: list[Task], cluster: ClusterLoad) -> list[str]:
    return [p.node_id or p.err for p in planned(tasks, SchedulerSnapshot(cluster))]


def test_the_node_with_the_fewest_tasks_is_chosen() -> None:
    existing = [
        on_node("a", "n1"),
        on_node("b", "n2", "other"),
        on_node("c", "n2", "other"),
        on_node("d", "n3", "x"),
    ]
    cluster = ClusterLoad([node("n1"), node("n2"), node("n3")], existing)
    assert place([waiting("1"), waiting("2"), waiting("3")], cluster) == ["n3", "n2", "n1"]


def test_tasks_that_ended_or_are_to_end_do_not_count() -> None:
    stopping = msgspec.structs.replace(on_node("a", "n1"), desired_state=TaskState.SHUTDOWN)
    cluster = ClusterLoad(
        [node("n1"), node("n2")], [stopping, on_node("b", "n1", state="failed"), on_node("c", "n2")]
    )
    assert place([waiting("1")], cluster) == ["n1"]


@pytest.mark.parametrize(
    ("state", "desired", "is_placed"),
    [("running", "running", True), ("running", "shutdown", False), ("failed", "running", False)],
)
def test_a_full_node_takes_a_successor_only_in_exchange_for_a_task_that_counts(
    state: str, desired: str, is_placed: bool
) -> None:
    spec = TaskSpec(placement=Placement(max_replicas=1))
    old = msgspec.structs.replace(on_node("a", "n1", state=state, spec=spec), desired_state=TaskState(desired))
    new = msgspec.structs.replace(waiting("1", spec=spec), replaces=old.id)
    cluster = ClusterLoad([node("n1")], [old, on_node("b", "n1")])
    cluster.observe_successor(new, old)
    assert (place([new], cluster) == ["n1"]) is is_placed


def test_reservations_hold_until_a_task_has_ended() -> None:
    spec = needing(100)
    stopping = msgspec.structs.replace(on_node("a", "n1", spec=spec), desired_state=TaskState.SHUTDOWN)
    cluster = ClusterLoad([node("n1", memory_bytes=250)], [stopping])
    assert place([waiting("1", spec=spec), waiting("2", spec=spec)], cluster) == [
        "n1",
        "no suitable node (insufficient resources on 1 node)",
    ]
    cluster.observe_task(stopping, msgspec.structs.replace(stopping, status=TaskStatus(state=TaskState.SHUTDOWN)))
    assert place([waiting("2", spec=spec)], cluster) == ["n1"]


def test_the_reason_names_every_cause_once() -> None:
    cluster = ClusterLoad(
        [
            node("n1", state="down"),
            node("n2", availability="drain"),
            node("n3", availability="pause"),
            node("n4", engine_error="cannot connect"),
            node("n5", memory_bytes=5),
            node("n6", memory_bytes=6),
        ]
    )
    (err,) = place([waiting("1", spec=needing(7))], cluster)
    assert err == (
        "no suitable node (3 nodes not available for new tasks; insufficient resources on 2 nodes; "
        "Docker Engine not available on 1 node)"
    )
    assert place([waiting("1")], ClusterLoad()) == ["no suitable node"]


def test_an_unchanged_error_is_not_stored_again() -> None:
    task = waiting("1")
    told = msgspec.structs.replace(task, status=msgspec.structs.replace(task.status, err="no suitable node"))
    assert place([told], ClusterLoad()) == []


def test_planning_can_be_interrupted_after_each_waiting_task(monkeypatch: pytest.MonkeyPatch) -> None:
    class Counting(VolumeIndex):
        looked_at = 0

        def nodes_for(self, task: Task) -> frozenset[str] | None:
            self.looked_at += 1
            return frozenset() if task.id == "19" else None

        def reason(self, task: Task, find: object, fitting: object = ()) -> str:
            return "the data is on n9"

    explained: list[Chooser] = []
    explain = Chooser.explain
    monkeypatch.setattr(Chooser, "explain", lambda chooser: explained.append(chooser) or explain(chooser))
    spec, volumes = needing(7), Counting()
    err = "no suitable node (insufficient resources on 1 node)"
    status = TaskStatus(state=TaskState.PENDING, err=err)
    tasks = [replace(waiting(str(n), spec=spec), status=status) for n in range(20)]
    tasks.append(replace(waiting("g", spec=spec), node_id="n1", status=status))
    tasks.append(replace(tasks[0], id="new", status=TaskStatus(state=TaskState.PENDING)))
    snapshot = SchedulerSnapshot(ClusterLoad([node("n1", memory_bytes=6)]), volumes=volumes)
    found = []
    before = 0
    for placement in plan_placements(tasks, snapshot, NOW_S):
        assert volumes.looked_at <= before + 1
        before = volumes.looked_at
        found += [placement] if placement is not None else []
    # Only changed errors are returned: for a task that has to follow its data, and for a task without an error.
    assert [(p.task.id, p.err) for p in found] == [
        ("19", "no suitable node (the data is on n9)"),
        ("new", err),
    ]
    assert len(explained) == 1, "one reason holds for all of a group"


def test_a_node_where_the_service_keeps_failing_comes_last() -> None:
    failures = [on_node(f"f{n}", "n1", state="failed") for n in range(5)]
    busy = [on_node(f"b{n}", "n2") for n in range(3)]
    nodes = [node("n1"), node("n2")]
    assert place([waiting("1")], ClusterLoad(nodes, failures + busy)) == ["n2"]
    assert place([waiting("1", "other")], ClusterLoad(nodes, failures + busy)) == ["n1"]
    assert place([waiting("1")], ClusterLoad(nodes, failures[:4] + busy)) == ["n1"]
    long_ago = [msgspec.structs.replace(t, updated_at=timestamp(NOW_S - 301)) for t in failures]
    assert place([waiting("1")], ClusterLoad(nodes, long_ago + busy)) == ["n1"]


def test_a_node_that_comes_back_still_carries_its_tasks() -> None:
    cluster = ClusterLoad([node("n1"), node("n2")], [on_node("a", "n1")])
    cluster.observe_node("n1", None)
    assert place([waiting("1")], cluster) == ["n2"]
    cluster.observe_node("n1", node("n1"))
    assert place([waiting("2"), waiting("3")], cluster) == ["n1", "n2"], "one each, then as many on both"


def test_nodes_are_looked_at_once_for_all_tasks_with_equal_specs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    zones = PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))

    def spread() -> TaskSpec:
        return TaskSpec(placement=Placement(preferences=(zones,)))

    trees: list[SpreadChooser] = []
    monkeypatch.setattr(
        "pyswarm.manager.tasks.scheduler.plan.SpreadChooser",
        lambda *args: trees.append(SpreadChooser(*args)) or trees[-1],
    )
    cluster = ClusterLoad([node("n1"), node("n2")])
    tasks = [waiting(f"t{n}", spec=spread()) for n in range(4)]
    assert sorted(place(tasks, cluster)) == ["n1", "n1", "n2", "n2"]
    assert len(trees) == 1
    place([waiting("u1", spec=spread()), waiting("u2", spec=replace(spread(), runtime="other"))], cluster)
    assert len(trees) == 3, "specs that differ are not put together"


def test_only_tasks_with_their_addresses_wait() -> None:
    assert is_waiting(waiting("1"))
    attached = TaskSpec(networks=(NetworkAttachmentConfig(target="net"),))
    assert not is_waiting(waiting("1", spec=attached))
    assert not is_waiting(msgspec.structs.replace(waiting("1"), desired_state=TaskState.SHUTDOWN))
    assert not is_waiting(on_node("1", "n1"))


@settings(max_examples=150, deadline=None)
@given(
    sizes=st.lists(st.integers(0, 10), min_size=1, max_size=6),
    batches=st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3), st.integers(1, 8)), max_size=6),
)
def test_nothing_is_overbooked_and_equal_nodes_stay_even(
    sizes: list[int], batches: list[tuple[int, int, int]]
) -> None:
    nodes = [node(f"n{i}", memory_bytes=size) for i, size in enumerate(sizes)]
    cluster = ClusterLoad(nodes)
    specs = [needing(0), needing(1), needing(2), needing(3)]
    used: Counter[str] = Counter()
    spread: dict[str, Counter[str]] = {}
    number = 0
    for service, need, count in batches:
        name = f"s{service}"
        tasks = [waiting(f"t{number + i}", name, specs[need]) for i in range(count)]
        number += count
        placements = list(planned(tasks, SchedulerSnapshot(cluster)))
        assert len(placements) == count
        for placement in placements:
            if placement.node_id:
                used[placement.node_id] += need
                spread.setdefault(name, Counter())[placement.node_id] += 1
            else:
                assert all(size - used[f"n{i}"] < need for i, size in enumerate(sizes))
    assert all(used[f"n{i}"] <= size for i, size in enumerate(sizes))
    if all(need == 0 for _, need, _ in batches):
        for counts in spread.values():
            all_counts = [counts[n.id] for n in nodes]
            assert max(all_counts) - min(all_counts) <= 1


@pytest.mark.parametrize(
    ("held", "wanted", "is_free"),
    [
        ("127.0.0.53", "192.168.1.5", True),
        ("127.0.0.53", "::", True),
        ("0.0.0.0", "2001:db8::1", True),
        ("127.0.0.53", "127.0.0.53", False),
        ("127.0.0.53", "0.0.0.0", False),
        ("127.0.0.53", "", False),
        ("0.0.0.0", "192.168.1.5", False),
        ("2001:db8::1", "2001:DB8:0::1", False),
        ("", "192.168.1.5", False),
    ],
)
def test_a_host_port_is_in_use_only_on_the_addresses_that_have_it(held: str, wanted: str, is_free: bool) -> None:
    port = PortConfig(protocol="udp", target_port=53, published_port=53, publish_mode="host")
    description = NodeDescription(listening=("udp/53",), listening_addrs={"udp/53": (held,)} if held else {})
    of_host, of_task = ClusterLoad([replace(node("n1"), description=description)]), ClusterLoad([node("n1")])
    of_task.observe_task(None, replace(on_node("other", "n1"), ports=(replace(port, host_ip=held),)))
    task = replace(waiting("t"), ports=(replace(port, host_ip=wanted),))
    for cluster in (of_host, of_task):
        (placed,) = planned([task], SchedulerSnapshot(cluster))
        assert bool(placed.node_id) == is_free


def test_a_host_port_is_given_to_one_task_on_each_node() -> None:
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host")
    busy = replace(node("n1"), description=NodeDescription(listening=("tcp/8080",)))
    cluster = ClusterLoad([busy, node("n2"), node("n3"), node("n4")])
    stopping = replace(on_node("old", "n2"), ports=(port,), desired_state=TaskState.SHUTDOWN)
    cluster.observe_task(None, stopping)
    tasks = [replace(waiting(f"t{n}"), ports=(port,)) for n in range(3)]
    free = replace(port, published_port=0)
    placed = list(planned([*tasks, replace(waiting("any"), ports=(free,))], SchedulerSnapshot(cluster)))
    assert [p.node_id for p in placed[:2]] == ["n3", "n4"]
    assert placed[2].err == "no suitable node (host-mode port already in use on 4 nodes)"
    assert placed[3].node_id in ("n1", "n2"), "a port the engine chooses is in nobody's way"
    cluster.observe_task(stopping, replace(stopping, status=TaskStatus(state=TaskState.SHUTDOWN)))
    again = list(planned([tasks[2]], SchedulerSnapshot(cluster)))
    assert [p.node_id for p in again] == ["n2"]
    udp = replace(waiting("udp"), ports=(replace(port, protocol="udp"),))
    assert next(iter(planned([udp], SchedulerSnapshot(cluster)))).node_id
