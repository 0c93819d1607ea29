"""Plans for replicated services: they converge, then change nothing, and never run too many tasks."""

import math
from datetime import timedelta

import msgspec
from support.plans import ran

from pyswarm.common.causes import caused
from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    Endpoint,
    Mount,
    Node,
    NodeAvailability,
    NodeSpec,
    NodeState,
    NodeStatus,
    PortConfig,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskEvent,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateConfig,
    UpdateStatus,
    timestamp,
)
from pyswarm.manager.tasks.orchestrator.actions import (
    ChangeTask,
    CreateTask,
    Plan,
    SetUpdateStatus,
)
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan import plan_removed, plan_touched

NOW_S = 1_700_000_000.0
replace = msgspec.structs.replace


def make_service(
    replicas: int = 3, image: str = "a", config: UpdateConfig | None = None, **policy: object
) -> Service:
    template = TaskSpec(
        container_spec=ContainerSpec(image=image),
        restart_policy=RestartPolicy(**policy),  # type: ignore[arg-type]
    )
    spec = ServiceSpec(
        name="web",
        task_template=template,
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        update_config=config,
    )
    return Service(id="s", spec=spec)


def make_node(name: str, state: NodeState = NodeState.READY, availability: str = "active") -> Node:
    spec = NodeSpec(availability=NodeAvailability(availability))
    return Node(id=name, spec=spec, status=NodeStatus(state=state))


NODES = {name: make_node(name) for name in ("n1", "n2", "n3")}


def make_task(service: Service, slot: int, state: str = "running", node: str = "n1", **fields: object) -> Task:
    base = Task(
        id=f"t{slot}{fields.pop('suffix', '')}",
        service_id=service.id,
        service_name="web",
        slot=slot,
        node_id=node,
        spec=service.spec.task_template,
        status=TaskStatus(state=TaskState(state)),
        created_at=timestamp(NOW_S - 100),
        updated_at=timestamp(NOW_S - 90),
        reason="scale",
    )
    return replace(base, **fields)


def plan(service: Service, tasks: list[Task], nodes: dict[str, Node] = NODES, now_s: float = NOW_S) -> Plan:
    return plan_service(service, tasks, nodes, now_s)


def at_rest_until(result: Plan) -> float | None:
    assert result.steps == ()
    return result.wake_at_s


def summary(result: Plan) -> list[tuple[object, ...]]:
    found: list[tuple[object, ...]] = []
    for step in result.steps:
        for action in step.actions:
            if isinstance(action, CreateTask):
                found.append(("create", action.slot, action.desired.value, caused(action.reason).text))
            elif isinstance(action, ChangeTask):
                found.append(("change", action.task.id, action.desired.value, caused(action.stop_reason).text))
            elif isinstance(action, SetUpdateStatus):
                found.append(("status", action.status.state))
    return found


def test_missing_tasks_fill_the_lowest_free_slots() -> None:
    service = make_service(4)
    assert summary(plan(service, [make_task(service, 2), make_task(service, 5)])) == [
        ("create", 1, "running", "scale"),
        ("create", 3, "running", "scale"),
    ]
    assert plan(service, [make_task(service, n) for n in (1, 2, 3, 7)]).steps == ()


def test_scaling_down_evens_out_the_nodes() -> None:
    service = make_service(3)
    tasks = [
        make_task(service, 1, node="n1"),
        make_task(service, 2, node="n1"),
        make_task(service, 3, node="n1"),
        make_task(service, 4, node="n2"),
        make_task(service, 5, node="n2", state="starting"),
        make_task(service, 6, node="n3"),
        make_task(service, 7, node="", state="pending"),
    ]
    removed = [entry[1] for entry in summary(plan(service, tasks))]
    assert removed == ["t2", "t3", "t5", "t7"]
    assert {entry[2:] for entry in summary(plan(service, tasks))} == {("remove", "scaled down")}


def test_removing_a_slot_removes_its_history() -> None:
    service = make_service(0)
    old = make_task(service, 1, "failed", suffix="old", created_at=timestamp(NOW_S - 200))
    old = replace(old, desired_state=TaskState.SHUTDOWN, stop_reason="ended")
    assert summary(plan(service, [old, make_task(service, 1)])) == [
        ("change", "t1old", "remove", "ended"),
        ("change", "t1", "remove", "scaled down"),
    ]


def test_an_ended_task_is_replaced_with_a_delay() -> None:
    service = make_service(1)
    result = plan(service, [make_task(service, 1, "failed")])
    assert summary(result) == [("change", "t1", "shutdown", "ended"), ("create", 1, "ready", "restart")]
    assert len(result.steps) == 1, "both or none"
    assert result.wake_at_s == NOW_S + 5
    without = make_service(1, delay_ns=0)
    assert summary(plan(without, [make_task(without, 1, "failed")]))[1] == ("create", 1, "running", "restart")


def test_a_held_task_runs_once_its_delay_is_over() -> None:
    service = make_service(1)
    created = timestamp(NOW_S)
    held = make_task(service, 1, "ready", desired_state=TaskState.READY, reason="restart", created_at=created)
    before = plan(service, [held], now_s=NOW_S + 4.9)
    assert (before.steps, before.wake_at_s) == ((), NOW_S + 5)
    assert summary(plan(service, [held], now_s=NOW_S + 5)) == [("change", "t1", "running", "")]
    assert summary(plan(service, [held], now_s=NOW_S - 3600)) == [("change", "t1", "running", "")]


def test_a_new_task_is_held_even_if_its_time_was_rounded_up() -> None:
    service = make_service(1)
    now_s = math.nextafter(NOW_S + 0.15, 0.0)
    created = timestamp(now_s)
    assert created.timestamp() > now_s
    held = make_task(service, 1, "ready", desired_state=TaskState.READY, reason="restart", created_at=created)
    assert at_rest_until(plan(service, [held], now_s=now_s)) == created.timestamp() + 5


def test_a_held_task_that_fails_is_not_replaced_before_its_delay_is_over() -> None:
    service = make_service(1)
    created = timestamp(NOW_S)
    held = make_task(service, 1, "rejected", desired_state=TaskState.READY, reason="restart", created_at=created)
    assert at_rest_until(plan(service, [held], now_s=NOW_S + 1)) == NOW_S + 5
    later = plan(service, [held], now_s=NOW_S + 5)
    assert summary(later) == [("change", "t1", "shutdown", "ended"), ("create", 1, "ready", "restart")]


def test_a_held_task_waits_for_the_former_one_unless_its_node_is_down() -> None:
    service = make_service(1)
    held = make_task(service, 1, "ready", desired_state=TaskState.READY, reason="update", node="n2")
    told = timestamp(NOW_S - 9)
    old = make_task(service, 1, desired_state=TaskState.SHUTDOWN, suffix="old", updated_at=told)
    assert plan(service, [old, held]).steps == ()
    nodes = {**NODES, "n1": make_node("n1", NodeState.DOWN)}
    assert summary(plan(service, [old, held], nodes)) == [("change", "t1", "running", "")]
    ended = replace(old, status=TaskStatus(state=TaskState.SHUTDOWN))
    assert summary(plan(service, [ended, held])) == [("change", "t1", "running", "")]
    never_placed = replace(old, node_id="", status=TaskStatus(state=TaskState.PENDING))
    assert summary(plan(service, [never_placed, held])) == [("change", "t1", "running", "")]


def test_a_task_that_hangs_is_not_waited_for_for_ever() -> None:
    service = make_service(1)
    template = replace(
        service.spec.task_template, container_spec=ContainerSpec(stop_grace_period_ns=30 * SECOND_NS)
    )
    stopped = TaskEvent(at=timestamp(NOW_S), event="stopped")
    held = make_task(service, 1, "ready", desired_state=TaskState.READY, reason="update", node="n2")
    old = make_task(service, 1, desired_state=TaskState.SHUTDOWN, suffix="old", spec=template, history=(stopped,))
    tasks, goes_on = [old, held], [("change", "t1", "running", "")]
    assert at_rest_until(plan(service, tasks, now_s=NOW_S + 89)) == NOW_S + 90
    assert summary(plan(service, tasks, now_s=NOW_S + 90)) == goes_on
    began_s = NOW_S - 3600  # the earlier leader's clock was ahead, so its times are in the future
    returned = replace(make_node("n1"), status=NodeStatus(state=NodeState.READY, since=timestamp(NOW_S)))
    for nodes in (NODES, {**NODES, "n1": returned}):
        early = plan_service(service, tasks, nodes, began_s + 89, leading_since_s=began_s)
        assert at_rest_until(early) == began_s + 90
        assert plan_touched(service, [1], tasks, nodes, began_s + 89, leading_since_s=began_s) == early
        late = plan_service(service, tasks, nodes, began_s + 90, leading_since_s=began_s)
        assert summary(late) == goes_on


def test_a_task_is_always_waited_for_if_the_next_one_uses_its_data() -> None:
    def template(source: str) -> TaskSpec:
        data = Mount(type="volume", source=source, target="/data")
        return TaskSpec(container_spec=ContainerSpec(image="a", mounts=(data,)))

    service = make_service(1)
    service = replace(service, spec=replace(service.spec, task_template=template("data")))
    held = make_task(service, 1, "ready", desired_state=TaskState.READY, reason="update", node="n2")
    old = make_task(service, 1, desired_state=TaskState.SHUTDOWN, suffix="old", spec=template("data"))
    down = {**NODES, "n1": make_node("n1", NodeState.DOWN)}
    for nodes in (NODES, down):
        assert at_rest_until(plan(service, [old, held], nodes, now_s=NOW_S + 3600)) is None
        elsewhere = replace(old, spec=template("other"))
        assert summary(plan(service, [elsewhere, held], nodes, now_s=NOW_S + 3600)) == [
            ("change", "t1", "running", "")
        ]
    free = replace(service, spec=replace(service.spec, pyswarm=ServiceExtras(volume_placement="free")))
    assert summary(plan(free, [old, held], down)) == [("change", "t1", "running", "")]


def test_tasks_of_lost_nodes_are_replaced_without_delay() -> None:
    service = make_service(3)
    tasks = [make_task(service, 1, node="n1"), make_task(service, 2, node="n2"), make_task(service, 3, node="n4")]
    nodes = {"n1": make_node("n1", NodeState.DOWN), "n2": make_node("n2", availability="drain"), "n3": NODES["n3"]}
    assert summary(plan(service, tasks, nodes)) == [
        ("change", "t1", "shutdown", "node down"),
        ("create", 1, "running", "node down"),
        ("change", "t2", "shutdown", "node drained"),
        ("create", 2, "ready", "node drained"),
        ("change", "t3", "shutdown", "node removed"),
        ("create", 3, "running", "node removed"),
    ]
    paused = {"n1": make_node("n1", availability="pause")}
    one = make_service(1)
    assert plan(one, [make_task(one, 1)], paused).steps == ()


def test_the_restart_policy_decides() -> None:
    for condition, state, replaced in (
        ("none", "failed", False),
        ("on-failure", "complete", False),
        ("on-failure", "failed", True),
        ("on-failure", "rejected", True),
        ("any", "complete", True),
    ):
        service = make_service(1, condition=condition)
        ended = make_task(service, 1, state)
        result = summary(plan(service, [ended]))
        assert (len(result) == 2) is replaced, (condition, state)
        if not replaced:
            reason = plan(service, [ended]).steps[0].actions[0].stop_reason
            settled = replace(ended.with_stop_reason(reason), desired_state=TaskState.SHUTDOWN)
            assert plan(service, [settled]).steps == (), "it stands for its slot"
    on_failure = make_service(1, condition="on-failure")
    orphan = make_task(on_failure, 1, "orphaned")
    assert ("create", 1, "running", "node removed") in summary(plan(on_failure, [orphan]))


def test_attempts_count_within_the_window() -> None:
    service = make_service(1, max_attempts=2, window_ns=60 * SECOND_NS)
    history = [
        make_task(
            service, 1, "failed", suffix=str(n), reason="restart", desired_state=TaskState.SHUTDOWN,
            created_at=timestamp(NOW_S - age),
        )
        for n, age in enumerate((200, 50))
    ]  # fmt: skip
    last = make_task(service, 1, "failed", reason="restart", created_at=timestamp(NOW_S - 10))
    assert len(summary(plan(service, [*history, last]))) == 1
    last = replace(last, created_at=timestamp(NOW_S - 61))
    history = [replace(t, created_at=t.created_at - timedelta(seconds=100)) for t in history]
    assert len(summary(plan(service, [*history, last]))) == 2


def test_an_update_begins_with_slots_that_do_not_run() -> None:
    old, new = make_service(3, "a"), make_service(3, "b")
    tasks = [make_task(old, 1), make_task(old, 2, "pending", node=""), make_task(old, 3)]
    assert summary(plan(new, tasks)) == [
        ("status", "updating"),
        ("change", "t2", "shutdown", "update"),
        ("create", 2, "running", "update"),
    ]
    everything = make_service(3, "b", UpdateConfig(parallelism=0))
    assert sum(1 for entry in summary(plan(everything, tasks)) if entry[0] == "create") == 3


def test_a_paused_update_stays_paused() -> None:
    old, new = make_service(2, "a"), make_service(2, "b")
    paused = replace(new, update_status=UpdateStatus(state="paused"))
    assert plan(paused, [make_task(old, 1), make_task(old, 2)]).steps == ()


def test_early_failures_pause_unless_the_ratio_allows_them() -> None:
    old = make_service(4, "a")
    status = UpdateStatus(state="updating", started_at=timestamp(NOW_S - 50))
    for ratio, ran_s, pauses in ((0.0, 1.0, True), (0.25, 1.0, False), (0.2, 1.0, True), (0.0, 6.0, False)):
        new = replace(make_service(4, "b", UpdateConfig(max_failure_ratio=ratio)), update_status=status)
        lasted = ran("failed", NOW_S - 30, NOW_S - 30 + ran_s)
        failed = make_task(new, 1, reason="update", created_at=timestamp(NOW_S - 40), status=lasted)
        tasks = [failed, *(make_task(old, n) for n in (2, 3, 4))]
        result = summary(plan_service(new, tasks, NODES, NOW_S))
        assert (("status", "paused") in result) is pauses, (ratio, ran_s)


def test_an_update_is_complete_once_its_last_task_has_run_for_the_monitor_period() -> None:
    status = UpdateStatus(state="updating", started_at=timestamp(NOW_S - 50))
    service = replace(make_service(2, "b"), update_status=status)
    since = {1: NOW_S - 30, 2: NOW_S - 4}
    tasks = [
        make_task(service, n, reason="update", created_at=timestamp(NOW_S - 40), status=ran("running", since[n]))
        for n in (1, 2)
    ]
    before = plan_service(service, tasks, NODES, NOW_S)
    assert (before.steps, before.wake_at_s) == ((), NOW_S + 1)
    assert summary(plan_service(service, tasks, NODES, NOW_S + 1)) == [("status", "completed")]


def test_a_surplus_task_in_a_slot_ends() -> None:
    service = make_service(1)
    tasks = [make_task(service, 1, "starting", suffix="a"), make_task(service, 1, suffix="b", node="n2")]
    assert summary(plan(service, tasks)) == [("change", "t1a", "shutdown", "another task has this slot")]


def test_the_tasks_of_a_removed_service_end() -> None:
    service = make_service(3)
    tasks = [make_task(service, 1), make_task(service, 2, "failed"), make_task(service, 3, "new", node="")]
    assert [entry[1:] for entry in summary(plan_removed(tasks))] == [
        ("t1", "remove", "service removed"),
        ("t3", "remove", "service removed"),
    ]


def test_a_task_with_other_published_ports_is_replaced() -> None:
    port = PortConfig(target_port=80, published_port=8080)
    endpoint = Endpoint(ports=(port,), mesh_network_id="ing")
    service = replace(make_service(2), endpoint=endpoint)
    fields = {"ports": endpoint.ports, "mesh_network_id": "ing"}
    clean = [make_task(service, n, **fields) for n in (1, 2)]
    assert plan(service, clean).steps == ()
    for other in ({**fields, "ports": ()}, {**fields, "mesh_network_id": "app"}):
        dirty = [clean[0], make_task(service, 2, **other)]
        assert ("create", 2, "ready", "update") in summary(plan(service, dirty))


def test_a_host_port_is_free_before_the_next_task_starts() -> None:
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host")
    first = make_service(1, "a", UpdateConfig(order="start-first"))
    service = make_service(1, "b", UpdateConfig(order="start-first"))
    for published, desired in ((port, "ready"), (replace(port, published_port=0), "running")):
        endpoint = Endpoint(ports=(published,))
        task = make_task(first, 1, ports=(published,))
        done = summary(plan(replace(service, endpoint=endpoint), [task]))
        assert done == [("status", "updating"), ("create", 1, desired, "update")]


def test_restarts_of_another_spec_do_not_count() -> None:
    service = make_service(1, "b", max_attempts=2)
    earlier = make_service(1, "a", max_attempts=2)
    stopped = {"reason": "restart", "desired_state": TaskState.SHUTDOWN, "restarts": 2}
    old = [make_task(earlier, 1, "failed", suffix=f"old{n}", **stopped) for n in (1, 2)]
    failed = make_task(service, 1, "failed", reason="update", created_at=timestamp(NOW_S - 50))
    made = [a for step in plan(service, [*old, failed]).steps for a in step.actions if isinstance(a, CreateTask)]
    assert [(a.reason, a.restarts) for a in made] == [("restart", 1)]
    before = [
        a
        for step in plan(earlier, [*old, replace(old[1], desired_state=TaskState.RUNNING)]).steps
        for a in step.actions
    ]
    assert not any(isinstance(a, CreateTask) for a in before)


def test_scaling_down_removes_slots_that_do_not_run_first() -> None:
    service = make_service(2)
    tasks = [make_task(service, n, "starting" if n == 2 else "running", node=f"n{n}") for n in (1, 2, 3)]
    assert summary(plan(service, tasks)) == [("change", "t2", "remove", "scaled down")]
