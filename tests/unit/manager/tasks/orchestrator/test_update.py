"""Updates and rollbacks: their states, failures, and the deadline for progress."""

import msgspec
import pytest
from support.causes import stopped_for
from support.plans import node_of, nodes_of, ran, summary

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.update_messages import message_of
from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    ContainerStatus,
    Dependency,
    Node,
    NodeState,
    NodeStatus,
    Placement,
    ReplicatedMode,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateConfig,
    UpdateStatus,
    timestamp,
)
from pyswarm.manager.tasks.orchestrator.actions import (
    ENDED,
    ChangeTask,
    CreateTask,
    Plan,
    RollBack,
    SetUpdateStatus,
)
from pyswarm.manager.tasks.orchestrator.details import changes_of
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan_rollback import started

NOW_S = 1_700_000_000.0
WAITS = "waiting for db to be completed (0 of 2 tasks)"
NODES = {name: Node(id=name, status=NodeStatus(state=NodeState.READY)) for name in ("n1", "n2")}
replace = msgspec.structs.replace
OLD = TaskSpec(container_spec=ContainerSpec(image="a"))
NEW = TaskSpec(container_spec=ContainerSpec(image="b"))


def updating(
    replicas: int = 2, *, state: str = "updating", previous: bool = True, deadline_s: int = 0, **config: object
) -> Service:
    """A service whose update began 50 seconds ago; ``config`` is for the update and for a rollback."""
    rule = UpdateConfig(**config)  # type: ignore[arg-type]
    spec = ServiceSpec(
        name="web",
        task_template=NEW,
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        update_config=rule if not state.startswith("rollback") else UpdateConfig(failure_action="continue"),
        rollback_config=rule if state.startswith("rollback") else None,
        pyswarm=ServiceExtras(progress_deadline_ns=deadline_s * SECOND_NS),
    )
    status = UpdateStatus(state=state, started_at=timestamp(NOW_S - 50)) if state else None
    return Service(
        id="s",
        spec=spec,
        previous_spec=replace(spec, task_template=OLD) if previous else None,
        update_status=status,
        spec_version=7,
    )


def old(slot: int, state: str = "running", **fields: object) -> Task:
    task = Task(
        id=f"old{slot}", service_id="s", service_name="web", slot=slot, node_id="n1", spec=OLD, spec_version=3,
        status=TaskStatus(state=TaskState(state)), created_at=timestamp(NOW_S - 500),
        updated_at=timestamp(NOW_S - 490), reason="scale",
    )  # fmt: skip
    return replace(task, **fields)


def new(slot: int, state: str = "running", **fields: object) -> Task:
    task = old(slot, state, id=f"new{slot}", spec=NEW, spec_version=7, reason="update")
    return replace(task, **{"created_at": timestamp(NOW_S - 40), "updated_at": timestamp(NOW_S - 30), **fields})


def plan(service: Service, tasks: list[Task], now_s: float = NOW_S, waits: str = "") -> Plan:
    """The service's plan, without the slots' states, which only say what the next plan has to cover."""
    return replace(plan_service(service, tasks, NODES, now_s, waits), slot_states=None)


def told(service: Service) -> Service:
    """A service whose update's status says already what it waits for."""
    status = started(timestamp(NOW_S - 50), WAITS)
    return replace(service, update_status=status)


def statuses(result: Plan) -> list[str]:
    """The new states and messages of the service's update."""
    found = []
    for step in result.steps:
        for action in step.actions:
            if isinstance(action, SetUpdateStatus):
                found.append(f"{action.status.state}: {action.status.message}")
            elif isinstance(action, RollBack):
                found.append(f"back: {message_of('rollback_started', action.facts)}")
    return found


def created(result: Plan) -> list[int]:
    return [a.slot for step in result.steps for a in step.actions if isinstance(a, CreateTask)]


FAILED = "due to failure or early termination of task new1"


@pytest.mark.parametrize(
    ("service", "said"),
    [
        (updating(), [f"paused: update paused {FAILED}"]),
        (updating(failure_action="continue"), []),
        (updating(failure_action="rollback"), [f"back: update rolled back {FAILED}"]),
        (updating(failure_action="rollback", previous=False), [f"paused: update paused {FAILED}"]),
        (updating(failure_action="rollback", max_failure_ratio=0.5), []),
        (updating(state="rollback_started"), [f"rollback_paused: rollback paused {FAILED}"]),
        (updating(state="rollback_started", failure_action="continue"), []),
        (updating(state="completed"), ["updating: update in progress"]),
    ],
)
def test_the_failure_action_decides_about_a_failed_task(service: Service, said: list[str]) -> None:
    for state in ("failed", "rejected", "complete"):
        assert statuses(plan(service, [new(1, state), old(2)])) == said


def test_a_failed_task_of_a_slot_that_was_scaled_away_does_not_pause_the_update() -> None:
    removed = new(3, "failed", desired_state=TaskState.REMOVE, **stopped_for(ENDED))
    assert statuses(plan(updating(max_failure_ratio=0.25), [new(1), old(2), removed])) == []


def test_a_slot_that_is_filled_again_does_not_count_as_failing() -> None:
    removed = new(2, "failed", desired_state=TaskState.REMOVE, **stopped_for(ENDED))
    tasks = [new(1), removed, new(2, "preparing", id="again2", reason="scale")]
    assert statuses(plan(updating(failure_action="continue"), tasks)) == ["completed: update completed"]


def test_a_rollback_drops_all_other_steps() -> None:
    result = plan(updating(3, failure_action="rollback"), [new(1, "failed"), old(2)])
    assert [type(a) for step in result.steps for a in step.actions] == [RollBack]


def test_an_update_that_stopped_does_not_go_on() -> None:
    for state in ("paused", "rollback_paused"):
        assert plan(updating(state=state), [old(1), old(2)]) == Plan(())


def test_tasks_of_an_update_are_recognised_by_the_specs_version() -> None:
    before = timestamp(NOW_S - 3600)
    behind = new(1, "failed", created_at=before)
    assert statuses(plan(updating(), [behind, old(2)])), "made by a leader whose clock is behind"
    others = new(1, "failed", spec_version=5)
    assert not statuses(plan(updating(), [others, old(2)])), "of an update before, with the same template"
    scaled = new(1, "failed", reason="scale")
    assert not statuses(plan(updating(), [scaled, old(2)]))


def test_a_rollback_uses_its_own_configuration() -> None:
    rollback = updating(4, state="rollback_started", parallelism=3)
    assert created(plan(rollback, [old(n) for n in (1, 2, 3, 4)])) == [1, 2, 3]
    default = replace(rollback, spec=replace(rollback.spec, rollback_config=None))
    assert created(plan(default, [old(n) for n in (1, 2, 3, 4)])) == [1]


def test_updates_and_rollbacks_have_their_own_final_states() -> None:
    tasks = [new(1), new(2)]
    assert statuses(plan(updating(), tasks)) == ["completed: update completed"]
    assert statuses(plan(updating(state="rollback_started"), tasks)) == ["rollback_completed: rollback completed"]
    only_replicas = [old(1, spec=NEW), old(2, spec=NEW)]
    assert statuses(plan(updating(state="rollback_started"), only_replicas)) == [
        "rollback_completed: rollback completed"
    ]


@pytest.mark.parametrize("rule", [{"failure_action": "continue"}, {"max_failure_ratio": 1.0}])
def test_an_update_that_tolerates_failures_does_not_wait_for_failed_slots(rule: dict[str, object]) -> None:
    goes_on = updating(**rule)  # type: ignore[arg-type]
    again = new(1, "ready", id="again1", reason="restart", desired_state=TaskState.READY)
    failed = new(1, "failed", desired_state=TaskState.SHUTDOWN, **stopped_for(ENDED))
    for tried in (
        [failed, again],
        [again],
        [failed, replace(again, status=TaskStatus(state=TaskState.PREPARING))],
    ):
        assert statuses(plan(goes_on, [*tried, new(2)])) == ["completed: update completed; 1 task fails"]
        assert not statuses(plan(goes_on, [*tried, new(2, "preparing")])), "the other is still on its way"
        back = updating(state="rollback_started", **rule)  # type: ignore[arg-type]
        assert statuses(plan(back, [*tried, new(2)])) == ["rollback_completed: rollback completed; 1 task fails"]
    up = replace(again, status=TaskStatus(state=TaskState.RUNNING), desired_state=TaskState.RUNNING)
    assert statuses(plan(goes_on, [failed, up, new(2)])) == ["completed: update completed"]
    assert plan(goes_on, [failed, up, new(2, status=ran("running", NOW_S - 2))]).wake_at_s == NOW_S + 3


def test_an_unhealthy_task_does_not_count_as_running() -> None:
    """Its agent still has to stop it, and it gets no new connections."""
    sick = new(1, status=replace(ran("running", NOW_S - 30, NOW_S - 1), is_out_of_service=True))
    assert plan(updating(), [sick, old(2)]).steps == (), "the other one is all that serves"
    assert not statuses(plan(updating(), [sick, new(2)])), "the update is not complete"


def test_an_update_does_not_end_while_a_task_is_being_replaced() -> None:
    failed = old(1, "failed", spec=TaskSpec(container_spec=ContainerSpec(image="broken")), spec_version=6)
    result = plan(updating(state="rollback_started"), [failed, old(2, spec=NEW)])
    assert created(result) == [1]
    assert not statuses(result)


def test_a_task_is_watched_for_longer_than_the_delay_between_two() -> None:
    service = updating(delay_ns=8 * SECOND_NS)
    # In the last case, another leader whose clock is behind stored its end.
    for ended_s, fails in ((NOW_S - 20, True), (NOW_S - 12, True), (NOW_S - 11, False), (NOW_S - 600, False)):
        failed = new(1, status=ran("failed", NOW_S - 20, ended_s))
        assert bool(statuses(plan(service, [failed, old(2)]))) is fails
    up = [new(1, status=ran("running", NOW_S - 30)), new(2, status=ran("running", NOW_S - 8))]
    assert plan(service, up) == Plan((), NOW_S + 1)


class TestDeadline:
    def test_the_deadline_counts_from_the_last_progress(self) -> None:
        tasks = [new(1, "pending", created_at=timestamp(NOW_S - 40)), old(2)]
        waiting = updating(deadline_s=60)
        assert plan(waiting, tasks) == Plan((), NOW_S + 20)
        assert statuses(plan(waiting, tasks, NOW_S + 20)) == [
            "paused: update paused: no task came up for 1m0s; web.1: pending"
        ]
        up = [new(1, status=ran("running", NOW_S)), old(2)]
        held_back = updating(deadline_s=60, delay_ns=300 * SECOND_NS)
        assert plan(held_back, up, NOW_S + 100).steps == (), "its delay is still running"

    def test_the_deadline_counts_from_when_dependencies_were_met(self) -> None:
        met = replace(updating(deadline_s=30), dependencies_met=timestamp(NOW_S - 10))
        tasks = [new(1, "pending", created_at=timestamp(NOW_S - 40)), old(2)]
        assert plan(met, tasks) == Plan((), NOW_S + 20)
        assert statuses(plan(met, tasks, NOW_S + 20))

    @pytest.mark.parametrize(
        ("may_start_slowly", "pid", "is_paused"), [(True, 7, False), (True, 0, True), (False, 7, True)]
    )
    def test_the_deadline_spares_a_slow_start(self, may_start_slowly: bool, pid: int, is_paused: bool) -> None:
        starting = TaskStatus(state=TaskState.STARTING, container_status=ContainerStatus(pid=pid))
        tasks = [new(1, status=starting, may_start_slowly=may_start_slowly), old(2)]
        assert bool(statuses(plan(updating(deadline_s=600), tasks, NOW_S + 3600))) is is_paused

    def test_the_message_has_the_tasks_error(self) -> None:
        stuck = TaskStatus(state=TaskState.PENDING, err="no suitable node (insufficient resources on 4 nodes)")
        tasks = [new(1, status=stuck), old(2)]
        expected = ": no task came up for 30s; web.1: no suitable node (insufficient resources on 4 nodes)"
        for action, said in (
            ("pause", f"paused: update paused{expected}"),
            ("continue", f"paused: update paused{expected}"),
            ("rollback", f"back: update rolled back{expected}"),
        ):
            assert statuses(plan(updating(deadline_s=30, failure_action=action), tasks)) == [said]
        back = updating(deadline_s=30, state="rollback_started", failure_action="continue")
        assert statuses(plan(back, tasks)) == [f"rollback_paused: rollback paused{expected}"]

    def test_the_deadline_does_not_apply_when_nothing_is_to_come(self) -> None:
        assert statuses(plan(updating(deadline_s=0), [new(1, "pending"), old(2)], NOW_S + 9999)) == []
        watched = updating(deadline_s=1, monitor_ns=3600 * SECOND_NS)
        assert statuses(plan(watched, [new(1), new(2)])) == []
        waiting = told(updating(deadline_s=30))
        assert plan(waiting, [new(1, "ready"), old(2)], waits=WAITS) == Plan(())


def test_an_update_does_not_stop_a_running_task_while_its_dependencies_are_missing() -> None:
    service = told(updating())
    held = replace(service, spec=replace(service.spec, pyswarm=ServiceExtras(depends_on=(Dependency("db"),))))
    assert plan(held, [old(1), old(2)], waits=WAITS).steps == ()
    result = plan(held, [old(1), old(2, "pending")], waits=WAITS)
    assert created(result) == [2]
    made = [a for step in result.steps for a in step.actions if isinstance(a, CreateTask)]
    assert (made[0].desired, made[0].held_for, made[0].waiting_for) == (TaskState.READY, WAITS, WAITS)
    assert plan(service, [old(1), old(2, "pending")], waits=WAITS).steps == (), "only its update is held"


def test_an_update_says_what_it_waits_for() -> None:
    tasks, waiting = [old(1), old(2)], told(updating(deadline_s=30))
    for service in (updating(state=""), updating(deadline_s=30)):
        assert statuses(plan(service, tasks, waits=WAITS)) == [f"updating: update in progress: {WAITS}"]
    more = WAITS.replace("0", "1")
    assert statuses(plan(waiting, tasks, waits=more)) == [f"updating: update in progress: {more}"]
    assert plan(waiting, tasks, NOW_S - 49.5, more) == Plan((), NOW_S - 49), "not that often"
    goes_on = plan(waiting, tasks)
    assert statuses(goes_on) == ["updating: update in progress"], "its deadline counts from now on"
    assert created(goes_on) == [1]
    back = updating(state="rollback_started")
    assert not statuses(plan(back, tasks, waits=WAITS))


def test_start_first_keeps_the_old_task_until_the_new_one_runs() -> None:
    service = updating(order="start-first")
    result = plan(service, [old(1), old(2)])
    assert created(result) == [1]
    assert not any(isinstance(a, ChangeTask) for step in result.steps for a in step.actions)


def test_slots_that_an_earlier_update_left_half_way_come_first() -> None:
    half_way = old(2, "starting", id="half", spec=replace(NEW, force_update=9), spec_version=5, reason="update")
    result = plan(updating(order="start-first"), [old(1), old(2), half_way])
    assert created(result) == [2]
    stopped = [a.task.id for step in result.steps for a in step.actions if isinstance(a, ChangeTask)]
    assert stopped == ["half"], "else there were one more than the update may add"


def test_a_new_task_says_what_changed() -> None:
    service = updating()
    made = [a for s in plan(service, [old(1), old(2)]).steps for a in s.actions if isinstance(a, CreateTask)]
    assert made[0].detail == "image a -> b"
    more = replace(NEW, force_update=1, container_spec=replace(NEW.container_spec, env=("A=1",)))
    changed = replace(service, spec=replace(service.spec, task_template=more))
    assert changes_of(old(1), versions_of(changed).newest) == "image a -> b, Env, ForceUpdate"


class TestLosses:
    """A slot whose task was lost or failed counts as one that the update replaces, until it runs again."""

    def test_an_empty_slot_holds_the_update_back(self) -> None:
        others = [old(2), old(3), old(4)]
        ended = {"desired_state": TaskState.SHUTDOWN, "id": "former"}
        late = new(1, status=ran("failed", NOW_S - 30, NOW_S - 5), **stopped_for(ENDED), **ended)
        lost = new(1, stop_reason="node down", node_id="gone", **ended)
        for former, reason in ((late, "restart"), (lost, "node down")):
            on_its_way = [former, new(1, "starting", reason=reason, created_at=timestamp(NOW_S - 5))]
            for action in ("pause", "continue"):
                assert created(plan(updating(4, failure_action=action), [*on_its_way, *others])) == []
            up = [former, new(1, reason=reason, created_at=timestamp(NOW_S - 5))]
            assert created(plan(updating(4), [*up, *others])) == [2]
            assert created(plan(updating(4, parallelism=2), [*on_its_way, *others])) == [2]

    def test_a_slot_that_was_just_lost_holds_the_update_back(self) -> None:
        lost = new(1, node_id="gone")
        assert created(plan(updating(4), [lost, old(2), old(3), old(4)])) == [1]

    def test_a_tolerated_failure_does_not_hold_the_update_back(self) -> None:
        early = new(
            1, status=ran("failed", NOW_S - 12, NOW_S - 11), desired_state=TaskState.SHUTDOWN, **stopped_for(ENDED)
        )
        again = new(1, "starting", id="again", reason="restart", created_at=timestamp(NOW_S - 5))
        others = [old(2), old(3), old(4)]
        for rule in ({"max_failure_ratio": 0.5}, {"failure_action": "continue"}):
            assert created(plan(updating(4, **rule), [early, again, *others])) == [2]
            assert created(plan(updating(4, **rule), [again, *others])) == [2], "what failed is out of the history"

    def test_a_replacement_has_the_whole_deadline_to_start(self) -> None:
        lost = new(1, stop_reason="node down", node_id="gone", desired_state=TaskState.SHUTDOWN, id="former")
        instead = new(1, "pending", reason="node down", created_at=timestamp(NOW_S - 5))
        assert plan(updating(deadline_s=30), [lost, instead, old(2)]) == Plan((), NOW_S + 25)
        assert statuses(plan(updating(deadline_s=30), [lost, instead, old(2)], NOW_S + 25))
        held = new(1, "ready", reason="restart", desired_state=TaskState.READY, created_at=timestamp(NOW_S - 1))
        failed = new(1, id="former", status=ran("failed", NOW_S - 30, NOW_S - 1), desired_state=TaskState.SHUTDOWN)
        assert not statuses(plan(updating(deadline_s=4), [failed, held, old(2)]))
        assert statuses(plan(updating(deadline_s=4), [failed, held, old(2)], NOW_S + 8))


class TestPlaces:
    """Start-first updates of services with a maximum of tasks per node."""

    limited = replace(NEW, placement=Placement(max_replicas=1))

    def service(self, replicas: int) -> Service:
        service = updating(replicas, parallelism=2, order="start-first")
        return replace(service, spec=replace(service.spec, task_template=self.limited))

    def plan(self, tasks: list[Task], nodes: int, replicas: int = 2) -> list[tuple[object, ...]]:
        there = {f"n{n}": Node(id=f"n{n}", status=NodeStatus(state=NodeState.READY)) for n in range(1, nodes + 1)}
        return summary(plan_service(self.service(replicas), tasks, there, NOW_S))

    def test_start_first_uses_as_many_places_as_are_free(self) -> None:
        tasks = [old(1), old(2, node_id="n2")]
        made = [("create", n, "running", "update") for n in (1, 2)]
        assert self.plan(tasks, 4) == made
        held = [("create", n, "ready", "update") for n in (1, 2)]
        assert self.plan(tasks, 3) == [made[0], held[1]]
        assert self.plan(tasks, 2) == held

    def test_a_task_without_a_place_takes_that_of_the_one_it_replaces(self) -> None:
        """A node was lost after the new tasks were made."""
        waiting = [new(n, "pending", node_id="", spec=self.limited) for n in (1, 2)]
        tasks = [old(1), old(2, node_id="n2"), *waiting]
        assert self.plan(tasks, 4) == []
        assert self.plan(tasks, 3) == [("change", "old1", "shutdown", "update")]
        more = [new(n, "pending", node_id="", spec=self.limited, reason="scale") for n in (3, 4)]
        assert self.plan([old(1), *more], 1, replicas=3) == [("create", 1, "ready", "update")]


def test_a_node_is_drained_stop_first_if_no_other_place_is_free() -> None:
    template = replace(OLD, placement=Placement(max_replicas=1))
    service = updating(3, state="", previous=False, parallelism=2)
    service = replace(service, spec=replace(service.spec, task_template=template))
    tasks = [old(n, node_id=f"n{n}", spec=template) for n in (1, 2, 3)]
    nodes = nodes_of(*(node_of(f"n{n}", "ready", "drain", "start-first") for n in (1, 2)), node_of("n3"))
    why = "node drained (no other node may have one more)"
    stopped = [("change", "old2", "shutdown", why), ("create", 2, "ready", "node drained")]
    assert summary(plan_service(service, tasks, {**nodes, "n4": node_of("n4")}, NOW_S)) == [
        ("create", 1, "running", "node drained"), *stopped,
    ]  # fmt: skip
    in_vain = new(1, "pending", node_id="", spec=template, reason="node drained")
    assert summary(plan_service(service, [*tasks, in_vain], nodes, NOW_S)) == [
        ("change", "old1", "shutdown", why), *stopped,
    ]  # fmt: skip
