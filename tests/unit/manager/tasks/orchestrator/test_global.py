"""Plans for global services: one task on each node that fits, and its end when the node no longer fits."""

import pytest
from support.plans import NOW_S, mode_of, node_of, nodes_of, replace, service_of, summary, task_of

from pyswarm.common.types import Node, Service, TaskState, TaskStatus, UpdateConfig, UpdateStatus, timestamp
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan import plan_touched

GLOBAL = mode_of("global")
ALL = nodes_of(node_of("n1"), node_of("n2"), node_of("n3"))


def test_each_node_that_fits_gets_one_task() -> None:
    nodes = nodes_of(
        node_of("n1", disk="ssd"), node_of("n2"), node_of("n3", "down", disk="ssd"),
        node_of("n4", "disconnected", disk="ssd"), node_of("n5", availability="pause", disk="ssd"),
        node_of("n6", availability="drain", disk="ssd"), node_of("n7", disk="SSD"),
    )  # fmt: skip
    service = service_of(GLOBAL, constraints=("node.labels.disk == ssd",))
    assert summary(plan_service(service, [], nodes, NOW_S)) == [
        ("create", "n1", "running", "node fits"),
        ("create", "n7", "running", "node fits"),
    ]


@pytest.mark.parametrize(
    ("node", "reason"),
    [
        (node_of("n1", "down"), "node down"),
        (node_of("n1", availability="drain"), "node drained"),
        (node_of("n1", disk="hdd"), "node no longer meets the constraints"),
        (None, "node removed"),
        (node_of("n1", "disconnected", disk="ssd"), ""),
        (node_of("n1", availability="pause", disk="ssd"), ""),
    ],
)
@pytest.mark.parametrize("state", ["running", "pending"])
def test_a_task_on_a_node_that_no_longer_fits_ends_without_replacement(
    node: Node | None, reason: str, state: str
) -> None:
    service = service_of(GLOBAL, constraints=("node.labels.disk == ssd",))
    result = summary(
        plan_service(service, [task_of(service, "t", 0, state)], nodes_of(node) if node else {}, NOW_S)
    )
    assert result == ([("change", "t", "shutdown", reason)] if reason else [])


def test_a_node_that_comes_back_gets_a_task_again() -> None:
    service = service_of(GLOBAL)
    left = task_of(service, "t", 0, "shutdown", desired_state=TaskState.SHUTDOWN, stop_reason="node drained")
    created = [("create", "n1", "running", "node fits")]
    assert summary(plan_service(service, [left], nodes_of(node_of("n1")), NOW_S)) == created
    stopping = replace(left, status=TaskStatus(state=TaskState.RUNNING), updated_at=timestamp(NOW_S - 3600))
    back = node_of("n1")
    back = replace(back, status=replace(back.status, since=timestamp(NOW_S)))
    result = plan_service(service, [stopping], nodes_of(back), NOW_S)
    assert summary(result) == [("create", "n1", "ready", "node fits")], "it waits for the former one's end"


def test_an_update_does_not_wait_for_the_first_task_of_another_node() -> None:
    service = replace(
        service_of(GLOBAL), update_status=UpdateStatus(state="updating", started_at=timestamp(NOW_S - 60))
    )
    updated = task_of(service, "t", 0, reason="update")
    result = summary(plan_service(service, [updated], nodes_of(node_of("n1"), node_of("n2")), NOW_S))
    assert result == [("status", "completed"), ("create", "n2", "running", "node fits")]


def test_a_paused_node_gets_no_new_task() -> None:
    paused = nodes_of(node_of("n1", availability="pause"))
    service = service_of(GLOBAL)
    failed = task_of(service, "t", 0, "failed")
    assert summary(plan_service(service, [failed], paused, NOW_S)) == [("change", "t", "shutdown", "ended")]
    old = task_of(service_of(GLOBAL, "old"), "t", 0)
    assert summary(plan_service(service, [old], paused, NOW_S)) == [], "nor is it updated"
    done = summary(plan_service(service, [old], nodes_of(node_of("n1")), NOW_S))
    assert ("create", "n1", "ready", "update") in done


def test_restarts_are_counted_for_each_node() -> None:
    service = service_of(GLOBAL, max_attempts=1)
    tasks = [
        task_of(service, "a1", 0, "failed", desired_state=TaskState.SHUTDOWN, stop_reason="ended"),
        task_of(service, "a2", 0, "failed", reason="restart", restarts=1),
        task_of(service, "b1", 0, "failed", node="n2"),
    ]
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == [
        ("change", "a2", "shutdown", "not restarted: restarted once already"),
        ("change", "b1", "shutdown", "ended"),
        ("create", "n2", "ready", "restart"),
        ("create", "n3", "running", "node fits"),
    ]


@pytest.mark.parametrize(("order", "desired"), [("stop-first", "ready"), ("start-first", "running")])
def test_an_update_goes_from_node_to_node(order: str, desired: str) -> None:
    old, new = service_of(GLOBAL), service_of(GLOBAL, "b", config=UpdateConfig(order=order, parallelism=2))
    tasks = [task_of(old, f"t{n}", 0, node=f"n{n}") for n in (1, 2, 3)]
    result = summary(plan_service(new, tasks, ALL, NOW_S))
    assert result[1:] == [("create", name, desired, "update") for name in ("n1", "n2")]
    assert result[0] == ("status", "updating")


def test_an_update_completes_even_if_a_paused_node_still_has_the_old_spec() -> None:
    status = UpdateStatus(state="updating")
    new = replace(service_of(GLOBAL, "b"), update_status=status)
    tasks = [task_of(service_of(GLOBAL), "t1", 0), task_of(new, "t2", 0, node="n2", reason="update")]
    nodes = nodes_of(node_of("n1", availability="pause"), node_of("n2"))
    assert summary(plan_service(new, tasks, nodes, NOW_S)) == [("status", "completed")]


@pytest.mark.parametrize(
    ("node", "state", "goes_on"),
    [
        (node_of("n1", availability="pause"), "starting", False),
        (node_of("n1", "disconnected"), "starting", False),
        (node_of("n1", availability="pause"), "pending", True),
        (node_of("n1", availability="pause"), "running", True),
        (node_of("n1", "down"), "starting", True),
    ],
)
def test_an_updated_task_on_a_paused_node_counts_as_under_way(node: Node, state: str, goes_on: bool) -> None:
    status = UpdateStatus(state="updating", started_at=timestamp(NOW_S))
    new = replace(service_of(GLOBAL, "b"), update_status=status)
    tasks = [
        task_of(new, "t1", 0, state, reason="update"),
        *(task_of(service_of(GLOBAL), f"t{n}", 0, node=f"n{n}") for n in (2, 3)),
    ]
    result = summary(plan_service(new, tasks, {**ALL, "n1": node}, NOW_S))
    assert [entry[1] for entry in result if entry[0] == "create"] == (["n2"] if goes_on else [])


def calm(service: Service) -> bool:
    tasks = [task_of(service, f"t{n}", 0, node=f"n{n}") for n in (1, 2, 3)]
    return plan_service(service, tasks, ALL, NOW_S).calm


def test_a_calm_service_is_planned_node_by_node() -> None:
    service = service_of(GLOBAL)
    assert calm(service)
    assert not calm(replace(service, update_status=UpdateStatus(state="updating")))
    failed = task_of(service, "t2", 0, "failed", node="n2")
    result = plan_touched(service, ["n2", "n4"], [failed], {**ALL, "n4": node_of("n4")}, NOW_S)
    assert result is not None
    assert summary(result) == [
        ("change", "t2", "shutdown", "ended"),
        ("create", "n2", "ready", "restart"),
        ("create", "n4", "running", "node fits"),
    ]
