"""Plans for jobs: a limited number runs at once, each slot completes once, and a new run ends the one
before."""

from hypothesis import given, settings
from hypothesis import strategies as st
from support.plans import NOW_S, mode_of, node_of, nodes_of, replace, service_of, summary, task_of

from pyswarm.common.causes import DecisionCause
from pyswarm.common.types import Service, Task, TaskState, TaskStatus, timestamp
from pyswarm.manager.tasks.orchestrator.actions import ChangeTask, CreateTask
from pyswarm.manager.tasks.orchestrator.features.order import plan_service

ALL = nodes_of(node_of("n1"), node_of("n2"))
FOUR = mode_of("replicated-job", 4, at_once=2)


def test_a_job_runs_as_many_tasks_at_once_as_allowed() -> None:
    service = service_of(FOUR)
    assert summary(plan_service(service, [], ALL, NOW_S)) == [
        ("create", 1, "complete", "scale"),
        ("create", 2, "complete", "scale"),
    ]
    tasks = [task_of(service, "t1", 1, "complete"), task_of(service, "t2", 2)]
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == [("create", 3, "complete", "scale")]
    tasks = [task_of(service, f"t{n}", n, "complete") for n in (1, 2, 3)]
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == [("create", 4, "complete", "scale")]
    tasks.append(task_of(service, "t4", 4, "complete"))
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == []


def test_failed_tasks_are_tried_again_in_their_slot_as_the_policy_says() -> None:
    for policy, entry in (
        ({}, ("create", 1, "ready", "restart")),
        ({"condition": "on-failure", "delay_ns": 0}, ("create", 1, "complete", "restart")),
    ):
        service = service_of(FOUR, **policy)
        tasks = [task_of(service, "t1", 1, "failed"), task_of(service, "t2", 2)]
        assert summary(plan_service(service, tasks, ALL, NOW_S)) == [("change", "t1", "shutdown", "ended"), entry]
    service = service_of(FOUR, condition="none")
    tasks = [task_of(service, "t1", 1, "failed"), task_of(service, "t2", 2)]
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == [
        ("change", "t1", "shutdown", "not restarted: the restart condition is none"),
        ("create", 3, "complete", "scale"),
    ]


def test_a_new_run_keeps_the_tasks_of_the_former_one_and_waits_for_their_end() -> None:
    former, service = service_of(FOUR), service_of(FOUR, run=1)
    tasks = [task_of(former, "t1", 1, "complete"), task_of(former, "t2", 2, "running")]
    tasks.append(task_of(former, "t5", 5, "complete"))  # No later task would push it out of the history.
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == [
        ("change", "t1", "shutdown", "the job runs again"),
        ("change", "t2", "shutdown", "the job runs again"),
        ("change", "t5", "remove", "the job runs again"),
        ("create", 1, "complete", "scale"),
        ("create", 2, "ready", "scale"),
    ]


def test_a_task_on_a_lost_node_is_replaced_unless_it_completed() -> None:
    service = service_of(FOUR)
    down = nodes_of(node_of("n1", "down"), node_of("n2"))
    tasks = [task_of(service, "t1", 1), task_of(service, "t2", 2, "complete")]
    assert summary(plan_service(service, tasks, down, NOW_S)) == [
        ("change", "t1", "shutdown", "node down"),
        ("create", 1, "complete", "node down"),
        ("create", 3, "complete", "scale"),
    ]
    late = task_of(service, "t1", 1, "complete", desired_state=TaskState.SHUTDOWN, stop_reason="node down")
    second = task_of(service, "t1b", 1, node="n2")
    assert summary(plan_service(service, [late, second, tasks[1]], ALL, NOW_S)) == [
        ("change", "t1b", "shutdown", "another task of this slot completed"),
        ("create", 3, "complete", "scale"),
        ("create", 4, "complete", "scale"),
    ]


def test_a_global_job_runs_once_on_each_node_even_on_new_ones() -> None:
    service = service_of(mode_of("global-job"))
    tasks = [task_of(service, "t1", 0, "complete"), task_of(service, "t2", 0, node="n2")]
    assert summary(plan_service(service, tasks, ALL, NOW_S)) == []
    nodes = {**ALL, "n3": node_of("n3"), "n4": node_of("n4", availability="pause")}
    assert summary(plan_service(service, tasks, nodes, NOW_S)) == [("create", "n3", "complete", "node fits")]
    drained = nodes_of(node_of("n1", availability="drain"), node_of("n2", availability="drain"))
    assert summary(plan_service(service, tasks, drained, NOW_S)) == [("change", "t2", "shutdown", "node drained")]
    left = replace(tasks[1], desired_state=TaskState.SHUTDOWN, status=TaskStatus(state=TaskState.SHUTDOWN))
    assert summary(plan_service(service, [tasks[0], left], ALL, NOW_S)) == [
        ("create", "n2", "complete", "node fits")
    ]
    again = service_of(mode_of("global-job"), run=1)
    assert [entry[:3] for entry in summary(plan_service(again, tasks, ALL, NOW_S))] == [
        ("change", "t1", "shutdown"),
        ("change", "t2", "shutdown"),
        ("create", "n1", "complete"),
        ("create", "n2", "ready"),
    ]


@settings(max_examples=150, deadline=None)
@given(
    total=st.integers(0, 6),
    at_once=st.integers(0, 4),
    fates=st.lists(st.sampled_from(["complete", "complete", "failed", "lost"]), max_size=30),
    choices=st.lists(st.integers(0, 100), min_size=40, max_size=40),
)
def test_a_job_keeps_its_limits_and_completes(
    total: int, at_once: int, fates: list[str], choices: list[int]
) -> None:
    service = service_of(mode_of("replicated-job", total, at_once), max_attempts=2, delay_ns=0)
    tasks: dict[str, Task] = {}
    now_s = NOW_S
    for step in range(200):
        now_s += 1
        _carry_out(service, tasks, now_s, step)
        active = [t for t in tasks.values() if t.is_wanted and not t.status.state.ended]
        done = {t.slot for t in tasks.values() if t.status.state is TaskState.COMPLETE}
        assert len(active) <= at_once
        assert len({t.slot for t in active} | done) <= total
        assert not plan_service(service, list(tasks.values()), ALL, now_s).steps
        if not active:
            break
        chosen = active[choices[step % len(choices)] % len(active)]
        fate = fates[step] if step < len(fates) else "complete"
        state = TaskState.ORPHANED if fate == "lost" else TaskState(fate)
        tasks[chosen.id] = replace(chosen, status=TaskStatus(state=state))
    settled = {t.slot for t in tasks.values() if t.stop_cause is DecisionCause.NOT_RESTARTED}
    assert not at_once or done | settled == set(range(1, total + 1))


def _carry_out(service: Service, tasks: dict[str, Task], now_s: float, step: int) -> None:
    for planned in plan_service(service, list(tasks.values()), ALL, now_s).steps:
        for action in planned.actions:
            if isinstance(action, CreateTask):
                task_id = f"{step:03}-{action.slot}"
                assert task_id not in tasks
                tasks[task_id] = task_of(
                    service, task_id, action.slot, reason=action.reason, created_at=timestamp(now_s)
                )
            else:
                assert isinstance(action, ChangeTask)
                tasks[action.task.id] = replace(
                    action.task.with_stop_reason(action.stop_reason), desired_state=action.desired
                )
