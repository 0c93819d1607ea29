"""Which records of tasks are deleted, and which are kept."""

from msgspec.structs import replace
from support.plans import NOW_S, mode_of, node_of, nodes_of, service_of, task_of

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.types import SECOND_NS, Service, Task, TaskState, timestamp
from pyswarm.manager.tasks.orchestrator.actions import CreateTask, DeleteTask, OrphanTask, Step
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan_reaper import MAX_COUNTED, plan_reap

NODES = nodes_of(node_of("n1"))
ONE = mode_of("replicated")


def reaped(steps: tuple[Step, ...]) -> list[tuple[str, str]]:
    return [
        ("delete" if isinstance(a, DeleteTask) else "orphan", a.task.id)
        for step in steps
        for a in step.actions
        if isinstance(a, (DeleteTask, OrphanTask))
    ]


def test_the_reaper_deletes_only_what_has_ended() -> None:
    service = service_of(ONE)
    removed = task_of(service, "t1", 1, desired_state=TaskState.REMOVE)
    assert reaped(plan_reap([removed], service, NODES, 5, NOW_S)) == []
    assert reaped(plan_reap([removed], None, NODES, 5, NOW_S)) == []
    ended = task_of(service, "t1", 1, "shutdown", desired_state=TaskState.REMOVE)
    assert reaped(plan_reap([ended], service, NODES, -1, NOW_S)) == [("delete", "t1")]
    failed = task_of(service, "t1", 1, "failed")
    assert reaped(plan_reap([failed], None, NODES, 5, NOW_S)) == [("delete", "t1")]
    never_placed = task_of(service, "t1", 1, "pending", "", desired_state=TaskState.SHUTDOWN)
    assert reaped(plan_reap([never_placed], service, NODES, 5, NOW_S)) == [("delete", "t1")]
    lost = task_of(service, "t1", 1, node="gone")
    assert reaped(plan_reap([lost], service, NODES, 5, NOW_S)) == [("orphan", "t1")]


def test_a_global_service_keeps_no_history_of_a_removed_node() -> None:
    service = service_of(mode_of("global"))
    here, gone = (
        task_of(service, "t1", 0, "shutdown", node, desired_state=TaskState.SHUTDOWN) for node in ("n1", "n9")
    )
    assert reaped(plan_reap([gone], service, NODES, 5, NOW_S)) == [("delete", "t1")]
    assert reaped(plan_reap([gone], service, NODES, -1, NOW_S)) == []
    assert reaped(plan_reap([here], service, NODES, 5, NOW_S)) == []
    job = service_of(mode_of("global-job"))
    assert reaped(plan_reap([task_of(job, "t1", 0, "complete", "n9")], job, NODES, 5, NOW_S)) == []


def failing(count: int, window_s: float | None = None, attempts: int | None = None) -> tuple[Service, list[Task]]:
    """A service with one slot, and the records of its tasks, of which one was made each second."""
    window_ns = None if window_s is None else int(window_s * SECOND_NS)
    service = service_of(ONE, max_attempts=attempts, window_ns=window_ns)
    return service, [
        task_of(
            service, f"t{n:04}", 1, "failed", desired_state=TaskState.SHUTDOWN, reason="restart", restarts=n + 1,
            created_at=timestamp(NOW_S - count + n),
        )
        for n in range(count)
    ]  # fmt: skip


def test_the_history_keeps_what_the_restart_policy_counts() -> None:
    for limit, window_s, attempts, kept in (
        (5, None, None, 5), (0, None, None, 1), (-1, None, None, 9),
        (5, None, 1_000_000, 5),
        (1, 6.0, 6, 7), (1, 6.0, 3, 4), (1, 3.0, 6, 4), (5, 3.0, None, 5),
    ):  # fmt: skip
        service, tasks = failing(9, window_s, attempts)
        deleted = reaped(plan_reap(tasks, service, NODES, limit, NOW_S))
        assert deleted == [("delete", f"t{n:04}") for n in range(9 - kept)], (limit, window_s, attempts)


def test_the_history_is_limited_under_any_policy() -> None:
    for window_s in (None, 3600.0):
        service, tasks = failing(2000, window_s, 1_000_000)
        kept = 2000 - len(plan_reap(tasks, service, NODES, 5, NOW_S))
        assert kept == (5 if window_s is None else MAX_COUNTED + 1)


def test_restarts_are_counted_beyond_the_history() -> None:
    for attempts, ends in ((300, True), (301, False)):
        service, tasks = failing(300, attempts=attempts)
        last = replace(tasks[-1], desired_state=TaskState.RUNNING)
        made = [a for step in plan_service(service, [last], NODES, NOW_S).steps for a in step.actions]
        assert [a.restarts for a in made if isinstance(a, CreateTask)] == ([] if ends else [301])


def test_a_completed_task_is_kept_during_the_jobs_present_run() -> None:
    """It was replaced while its node was down, and reported its completion later."""
    for mode in ("replicated-job", "global-job"):
        job = service_of(mode_of(mode), run=2)
        stopped = {"desired_state": TaskState.SHUTDOWN}
        done = task_of(job, "done", 1, "complete", created_at=timestamp(NOW_S - 100), **stopped)
        second = task_of(job, "second", 1, "shutdown", created_at=timestamp(NOW_S - 50), **stopped)
        nodes = nodes_of(node_of("n1"))
        for limit in (0, 1):
            assert reaped(plan_reap([done, second], job, nodes, limit, NOW_S)) == []
        assert plan_service(job, [done, second], nodes, NOW_S).steps == ()
        earlier = task_of(
            job, "done", 1, "complete", created_at=timestamp(NOW_S - 100), job_iteration=1, **stopped
        )
        assert reaped(plan_reap([earlier, second], job, nodes, 1, NOW_S)) == [("delete", "done")]
        again = task_of(job, "third", 1, "shutdown", created_at=timestamp(NOW_S - 20), **stopped)
        assert reaped(plan_reap([done, second, again], job, nodes, 1, NOW_S)) == [("delete", "second")]


def test_the_history_of_a_compose_service_goes_back_three_images() -> None:
    service, tasks = failing(5)
    builds = [replace(task, image_key=key) for task, key in zip(tasks, "abccd", strict=True)]
    in_project = replace(service, spec=replace(service.spec, labels={PROJECT_LABEL: "shop"}))
    assert reaped(plan_reap(builds, in_project, NODES, 5, NOW_S)) == [("delete", "t0000")]
    assert reaped(plan_reap(tasks, in_project, NODES, 5, NOW_S)) == []
    assert reaped(plan_reap(builds, service, NODES, 5, NOW_S)) == []
