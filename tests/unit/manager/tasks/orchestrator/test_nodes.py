"""What happens to tasks when their nodes change: draining, labels, resources, long absence."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.plans import NOW_S, mode_of, node_of, nodes_of, replace, service_of, summary, task_of

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import (
    ContainerSpec,
    DiscreteGenericResource,
    Driver,
    Endpoint,
    EngineDescription,
    GenericResource,
    Mount,
    NamedGenericResource,
    NetworkAttachmentSpec,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    PortConfig,
    ResourceRequirements,
    Resources,
    Service,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateConfig,
    VolumeOptions,
    timestamp,
)
from pyswarm.manager.tasks.orchestrator import drain
from pyswarm.manager.tasks.orchestrator.actions import OrphanTask
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.fitness import overbooked
from pyswarm.manager.tasks.orchestrator.plan import plan_touched
from pyswarm.manager.tasks.orchestrator.plan_reaper import plan_reap

DRAINED = node_of("n1", availability="drain", drain_order="start-first")
NODES = nodes_of(DRAINED, node_of("n2"))
THREE = mode_of("replicated", 3)


def test_tasks_leave_a_drained_node_one_by_one_once_replacements_run() -> None:
    service = service_of(THREE)
    tasks = [task_of(service, f"t{n}", n) for n in (1, 2, 3)]
    assert summary(plan_service(service, tasks, NODES, NOW_S)) == [("create", 1, "running", "node drained")]
    new = task_of(service, "new", 1, "preparing", "n2", reason="node drained", created_at=timestamp(NOW_S))
    assert summary(plan_service(service, [*tasks, new], NODES, NOW_S)) == [], "it waits for that one to run"
    new = replace(new, status=replace(new.status, state=TaskState.RUNNING))
    assert summary(plan_service(service, [*tasks, new], NODES, NOW_S)) == [
        ("change", "t1", "shutdown", "node drained"),
        ("create", 2, "running", "node drained"),
    ]
    faster = service_of(THREE, config=UpdateConfig(parallelism=2))
    moved = summary(plan_service(faster, [task_of(faster, f"t{n}", n) for n in (1, 2, 3)], NODES, NOW_S))
    assert [entry[1] for entry in moved] == [1, 2]


def test_the_old_task_goes_on_while_its_replacement_fails() -> None:
    service = service_of(mode_of("replicated", 1))
    old, new = task_of(service, "old", 1), task_of(service, "new", 1, "failed", "n2", created_at=timestamp(NOW_S))
    assert summary(plan_service(service, [old, new], NODES, NOW_S)) == [
        ("change", "new", "shutdown", "ended"),
        ("create", 1, "ready", "restart"),
    ]
    never = service_of(mode_of("replicated", 1), condition="none")
    old, new = task_of(never, "old", 1), task_of(never, "new", 1, "failed", "n2", created_at=timestamp(NOW_S))
    assert summary(plan_service(never, [old, new], NODES, NOW_S)) == [
        ("change", "new", "shutdown", "not restarted: the restart condition is none"),
        ("change", "old", "shutdown", "node drained"),
    ]


def test_a_node_that_is_active_again_keeps_its_task() -> None:
    service = service_of(mode_of("replicated", 1))
    tasks = [
        task_of(service, "old", 1),
        task_of(service, "new", 1, "preparing", "n2", created_at=timestamp(NOW_S)),
    ]
    back = nodes_of(node_of("n1"), node_of("n2"))
    assert summary(plan_service(service, tasks, back, NOW_S)) == [
        ("change", "new", "shutdown", "another task has this slot")
    ]


NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs", "device": ":/x"}))


def with_mount(mount: Mount, follow: str = "follow") -> Service:
    service = service_of(mode_of("replicated", 1))
    spec = service.spec
    template = TaskSpec(container_spec=ContainerSpec(image="a", mounts=(mount,)))
    extras = replace(spec.pyswarm, volume_placement=follow)
    return replace(service, spec=replace(spec, task_template=template, pyswarm=extras))


@pytest.mark.parametrize(
    ("service", "detail"),
    [
        (with_mount(Mount(type="volume", source="data", target="/d")), " (its volume is on that node)"),
        (with_mount(Mount(type="volume", source="data", target="/d"), "free"), None),
        (with_mount(Mount(type="volume", target="/d")), None),
        (with_mount(Mount(type="volume", source="data", target="/d", volume_options=NFS)), None),
        (with_mount(Mount(type="volume", source="data-{{.Node.Hostname}}", target="/d")), None),
        (
            replace(
                service_of(mode_of("replicated", 1)),
                endpoint=Endpoint(ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),)),
            ),
            " (its host port must be let go first)",
        ),
    ],
)
def test_a_task_that_cannot_run_twice_is_stopped_first(service: Service, detail: str | None) -> None:
    task = task_of(service, "t", 1, ports=service.endpoint.ports)
    result = summary(plan_service(service, [task], NODES, NOW_S))
    if detail is None:
        assert result == [("create", 1, "running", "node drained")]
    else:
        reason = f"node drained{detail}"
        assert result == [("change", "t", "shutdown", reason), ("create", 1, "ready", reason)]


def test_a_removed_label_moves_the_tasks_that_need_it() -> None:
    ssd = ("node.labels.disk == ssd",)
    service = service_of(mode_of("replicated", 1), constraints=ssd)
    task = task_of(service, "t", 1)
    for node, moves in (
        (node_of("n1", disk="ssd"), False),
        (node_of("n1"), True),
        (node_of("n1", availability="pause"), False),
    ):
        result = summary(plan_service(service, [task], nodes_of(node), NOW_S))
        reason = "node no longer meets the constraints"
        assert result == ([("change", "t", "shutdown", reason), ("create", 1, "ready", reason)] if moves else [])
    relaxed = service_of(mode_of("replicated", 1))
    assert summary(plan_service(relaxed, [task], nodes_of(node_of("n1")), NOW_S)) == []


@pytest.mark.parametrize("kind", ["replicated", "global"])
def test_constraints_of_a_newer_release_move_no_task(kind: str) -> None:
    service = service_of(mode_of(kind, 1), constraints=("node.zone == 1",))
    task = task_of(service, "t", 1 if kind == "replicated" else 0)
    assert summary(plan_service(service, [task], nodes_of(node_of("n1"), node_of("n2")), NOW_S)) == []


def test_new_constraints_are_rolled_out_rather_than_enforced_at_once() -> None:
    old = service_of(THREE)
    new = service_of(THREE, constraints=("node.labels.disk == ssd",))
    tasks = [task_of(old, f"t{n}", n) for n in (1, 2, 3)]
    result = summary(plan_service(new, tasks, nodes_of(node_of("n1")), NOW_S))
    assert result == [("status", "updating"), ("create", 1, "ready", "update")]


def test_a_node_that_became_too_small_gives_up_its_youngest_tasks() -> None:
    service = service_of(THREE)
    template = TaskSpec(resources=ResourceRequirements(reservations=Resources(memory_bytes=100)))
    service = replace(service, spec=replace(service.spec, task_template=template))
    tasks = [task_of(service, f"t{n}", n, created_at=timestamp(NOW_S - 50 + n)) for n in (1, 2, 3)]
    node = replace(node_of("n1"), description=NodeDescription(resources=Resources(memory_bytes=250)))
    evicted = overbooked(node, tasks)
    assert evicted == {"t3"}
    result = summary(plan_service(service, tasks, nodes_of(node), NOW_S, overbooked=evicted))
    reason = "node no longer has the resources"
    assert result == [("change", "t3", "shutdown", reason), ("create", 3, "ready", reason)]


def counted(number: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu", value=number))


def called(name: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value=name))


@pytest.mark.parametrize(
    ("given", "there", "evicted"),
    [
        ([(counted(1),), (counted(1),), (counted(1),)], (counted(3),), ()),
        ([(counted(1),), (counted(1),), (counted(1),)], (counted(2),), ("t3",)),
        ([(counted(1),), (counted(1),), (counted(1),)], (), ("t1", "t2", "t3")),
        ([(called("A"),), (called("B"),), (called("C"),)], (called("B"), called("C"), called("D")), ("t1",)),
        ([(called("A"),), (called("B"),), (called("C"),)], (counted(3),), ("t1", "t2", "t3")),
    ],
)
def test_a_node_that_lost_generic_resources_gives_up_the_tasks_that_had_them(
    given: list[tuple[GenericResource, ...]], there: tuple[GenericResource, ...], evicted: tuple[str, ...]
) -> None:
    service = service_of(THREE)
    template = TaskSpec(resources=ResourceRequirements(reservations=Resources(generic_resources=(counted(1),))))
    service = replace(service, spec=replace(service.spec, task_template=template))
    tasks = [
        task_of(service, f"t{n}", n, created_at=timestamp(NOW_S - 50 + n), generic_resources=claimed)
        for n, claimed in enumerate(given, start=1)
    ]
    node = replace(node_of("n1"), description=NodeDescription(resources=Resources(generic_resources=there)))
    assert overbooked(node, tasks) == set(evicted)


def test_tasks_of_a_node_that_is_down_for_a_day_are_given_up() -> None:
    service = service_of(THREE)
    task = task_of(service, "t", 1, desired_state=TaskState.SHUTDOWN)
    status = NodeStatus(state=NodeState.DOWN, since=timestamp(NOW_S - 24 * 3600))
    down = replace(node_of("n1"), status=status)
    for each in (task, task_of(service, "t", 1)):
        assert plan_reap([each], service, {"n1": down}, 5, NOW_S - 1) == ()
        [step] = plan_reap([each], service, {"n1": down}, 5, NOW_S)
        assert step.actions == (OrphanTask(each, "the task's node was down for 24 hours"),)
    engineless = replace(down_as(ENGINELESS), status=replace(status, engineless=True))
    assert plan_reap([task_of(service, "t", 1)], service, {"n1": engineless}, 5, NOW_S) == (), "it runs"
    ended = task_of(service, "t", 1, "failed")
    assert plan_reap([ended], service, {"n1": down}, 5, NOW_S) == ()


def test_tasks_without_replacement_are_not_given_up_while_their_node_exists() -> None:
    down = replace(node_of("n1"), status=NodeStatus(state=NodeState.DOWN, since=timestamp(NOW_S - 25 * 3600)))
    attachment = Task(
        id="a", node_id="n1", spec=TaskSpec(runtime="attachment", network_attachment_spec=NetworkAttachmentSpec()),
        status=TaskStatus(state=TaskState.RUNNING),
    )  # fmt: skip
    service = with_volume(service_of(THREE))
    database = task_of(service, "t", 1, desired_state=TaskState.SHUTDOWN)
    for task, owner in ((attachment, None), (database, service)):
        assert plan_reap([task], owner, {"n1": down}, 5, NOW_S) == ()
        assert len(plan_reap([task], owner, {}, 5, NOW_S)) == 1


def with_volume(service: Service) -> Service:
    container = ContainerSpec(mounts=(Mount(type="volume", source="data", target="/data"),))
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


ENGINELESS = NodeStatus(state=NodeState.DOWN, engineless=True)
AWAY = NodeStatus(state=NodeState.DOWN)
HOST_PORT = Endpoint(ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),))
RESERVES = TaskSpec(resources=ResourceRequirements(reservations=Resources(memory_bytes=100)))


def down_as(status: NodeStatus, *, live_restore: bool = True, **more: object) -> Node:
    about = NodeDescription(engine=EngineDescription(live_restore=live_restore))
    return replace(node_of("n1", **more), status=status, description=about)  # type: ignore[arg-type]


def choosy() -> list[Service]:
    """Services whose tasks may fit on one node only."""
    one = service_of(mode_of("replicated"))
    return [
        with_volume(one),
        service_of(mode_of("replicated"), constraints=("node.labels.disk != ssd",)),
        replace(one, endpoint=HOST_PORT),
        replace(one, spec=replace(one.spec, task_template=RESERVES)),
    ]


@pytest.mark.parametrize("status", [AWAY, ENGINELESS])
def test_a_task_that_may_fit_one_node_only_goes_on_until_its_replacement_is_placed(status: NodeStatus) -> None:
    nodes = nodes_of(down_as(status), node_of("n2"))
    back = nodes_of(node_of("n1"), node_of("n2"))
    for service in choosy():
        task = task_of(service, "t", 1, ports=service.endpoint.ports)
        assert summary(plan_service(service, [task], nodes, NOW_S)) == [("create", 1, "ready", "node down")]
        later = {"created_at": timestamp(NOW_S), "desired_state": TaskState.READY, "reason": "node down"}
        waiting = task_of(service, "u", 1, "pending", "", ports=service.endpoint.ports, **later)
        for planned in (
            plan_service(service, [task, waiting], nodes, NOW_S),
            plan_touched(service, [1], [task, waiting], nodes, NOW_S),
        ):
            assert planned is not None
            assert summary(planned) == [], "it waits for a node"
        surplus = [("change", "u", "shutdown", "another task has this slot")]
        taken = replace(waiting, node_id="n2", status=TaskStatus(state=TaskState.ASSIGNED))
        for other in (waiting, taken):
            assert summary(plan_service(service, [task, other], back, NOW_S)) == surplus, "the node was faster"
        placed = summary(plan_service(service, [task, taken], nodes, NOW_S))
        assert placed[0] == ("change", "t", "shutdown", "node down")
        # The former task uses the same data, so it has to end first.
        keeps = bool(service.spec.task_template.container_spec.mounts)
        assert placed[1:] == ([] if keeps else [("change", "u", "running", "")])


def test_a_task_that_cannot_go_on_ends_at_once() -> None:
    n2 = node_of("n2")
    told = ("change", "t", "shutdown", "node down")
    for service in [*choosy(), service_of(mode_of("global"))]:
        slot = 0 if service.spec.mode.is_global else 1
        task = task_of(service, "t", slot, ports=service.endpoint.ports)
        here = down_as(AWAY)
        for node, what, why in (
            (down_as(ENGINELESS, live_restore=False), task, "its container ended with the engine"),
            (down_as(AWAY, availability="drain"), task, "it is to leave the node"),
            (here, replace(task, status=TaskStatus(state=TaskState.STARTING)), "it never ran"),
            (here, replace(task, spec=TaskSpec(container_spec=ContainerSpec(image="old"))), "it is out of date"),
        ):
            assert summary(plan_service(service, [what], nodes_of(node, n2), NOW_S))[0] == told, why
    anywhere = service_of(mode_of("replicated"))
    assert summary(plan_service(anywhere, [task_of(anywhere, "t", 1)], nodes_of(down_as(AWAY), n2), NOW_S)) == [
        told,
        ("create", 1, "running", "node down"),
    ]


@pytest.mark.parametrize("status", [AWAY, ENGINELESS])
def test_a_global_service_keeps_its_task_on_a_node_that_is_down(status: NodeStatus) -> None:
    service = service_of(mode_of("global"))
    tasks = [task_of(service, "t", 0), task_of(service, "u", 0, node="n2")]
    for nodes in (nodes_of(down_as(status), node_of("n2")), nodes_of(node_of("n1"), node_of("n2"))):
        assert summary(plan_service(service, tasks, nodes, NOW_S)) == []


STATES = ["new", "pending", "preparing", "running", "failed", "complete", "shutdown"]
_NODES = nodes_of(
    node_of("n1"),
    node_of("n2", "down"),
    replace(DRAINED, id="n3"),
    node_of("n4", availability="drain"),
    node_of("n5"),
)


@st.composite
def slots(draw: st.DrawFn, service: Service) -> list[Task]:
    """A slot's tasks after something happened in it: a wanted one, and perhaps older ones."""
    slot, node = draw(st.integers(1, 3)), draw(st.sampled_from(sorted(_NODES)))
    found = []
    for number in range(draw(st.integers(1, 3))):
        state = draw(st.sampled_from(STATES))
        found.append(
            task_of(
                service, f"t{number}", slot, state, "" if state in ("new", "pending") else node,
                created_at=timestamp(NOW_S - 50 + number),
                desired_state=draw(st.sampled_from([TaskState.READY, TaskState.RUNNING, TaskState.SHUTDOWN])),
                stop_reason=draw(st.sampled_from(["", "ended", "not restarted: it completed"])),
            )
        )  # fmt: skip
    return found


@settings(max_examples=300, deadline=None)
@given(st.data(), st.sampled_from(["any", "on-failure", "none"]))
def test_planning_slots_of_a_calm_service_gives_the_same_plan(data: st.DataObject, condition: str) -> None:
    service = service_of(THREE, condition=condition)
    touched = data.draw(slots(service))
    key = touched[0].slot
    others = [task_of(service, f"o{n}", n, node="n1" if n == 1 else "n5") for n in (1, 2, 3) if n != key]
    part = plan_touched(service, [key], touched, _NODES, NOW_S)
    whole = plan_service(service, [*others, *touched], _NODES, NOW_S)
    if part is not None:
        assert (part.steps, part.wake_at_s) == (whole.steps, whole.wake_at_s)
    else:
        assert not whole.calm


def test_a_task_with_data_stops_after_those_without() -> None:
    database, web = with_mount(Mount(type="volume", source="data", target="/d")), service_of(THREE)
    data = task_of(database, "db", 1)
    held = plan_service(database, [data], NODES, NOW_S, emptying={"n1"})
    assert (summary(held), held.wake_at_s) == ([], NOW_S + drain.POLL_S)

    assert not drain.is_leaving([data], lambda _id: database, NOW_S)
    serving = task_of(web, "web", 1)
    stopping = replace(serving, desired_state=TaskState.SHUTDOWN, updated_at=timestamp(NOW_S))
    assert drain.is_leaving([serving], lambda _id: web, NOW_S + 3600)
    assert drain.is_leaving([stopping], lambda _id: web, NOW_S + 5)
    assert not drain.is_leaving([stopping], lambda _id: web, NOW_S + 3600), "it hangs"
    assert not drain.is_leaving([task_of(web, "web", 1, "shutdown")], lambda _id: web, NOW_S)


@pytest.mark.parametrize(
    ("node_id", "status", "restarts", "timeout_s"),
    [
        (
            "",
            TaskStatus(state=TaskState.PENDING).with_error("no suitable node", TaskCause.NO_SUITABLE_NODE),
            0,
            10,
        ),
        ("n2", TaskStatus(state=TaskState.STARTING), 9, 600),
        ("n2", TaskStatus(state=TaskState.STARTING), 10, 0),
    ],
)
def test_a_drain_stops_a_task_whose_replacement_does_not_start(
    node_id: str, status: TaskStatus, restarts: int, timeout_s: int
) -> None:
    service = service_of(mode_of("replicated", 1))
    new = task_of(service, "new", 1, created_at=timestamp(NOW_S))
    tasks = [task_of(service, "old", 1), replace(new, node_id=node_id, status=status, restarts=restarts)]
    if timeout_s:
        early = plan_service(service, tasks, NODES, NOW_S + timeout_s - 1)
        assert (summary(early), early.wake_at_s) == ([], NOW_S + timeout_s)
    assert summary(plan_service(service, tasks, NODES, NOW_S + timeout_s)) == [
        ("change", "old", "shutdown", "node drained (its replacement does not start)")
    ]
