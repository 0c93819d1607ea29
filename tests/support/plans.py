"""Services, nodes and tasks for tests of plans, and short descriptions of plans."""

from collections.abc import Iterable, Iterator

import msgspec

from pyswarm.common.causes import caused
from pyswarm.common.types import (
    ContainerSpec,
    GlobalJob,
    GlobalService,
    JobStatus,
    Node,
    NodeAvailability,
    NodeExtras,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    ReplicatedJob,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateConfig,
    Version,
    timestamp,
)
from pyswarm.manager.tasks.orchestrator.actions import ChangeTask, CreateTask, Plan, SetUpdateStatus
from pyswarm.manager.tasks.scheduler.plan import TaskPlacement, plan_placements
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

NOW_S = 1_700_000_000.0
replace = msgspec.structs.replace


def mode_of(kind: str, count: int = 1, at_once: int | None = None) -> ServiceMode:
    """Returns the service mode named ``kind``. ``count`` is the number of replicas or completions."""
    if kind == "global":
        return ServiceMode(everywhere=GlobalService())
    if kind == "global-job":
        return ServiceMode(global_job=GlobalJob())
    if kind == "replicated-job":
        job = ReplicatedJob(max_concurrent=count if at_once is None else at_once, total_completions=count)
        return ServiceMode(replicated_job=job)
    return ServiceMode(replicated=ReplicatedMode(replicas=count))


def service_of(
    mode: ServiceMode,
    image: str = "a",
    constraints: tuple[str, ...] = (),
    config: UpdateConfig | None = None,
    run: int = 0,
    **policy: object,
) -> Service:
    """Returns a service with this mode. ``run`` is a job's iteration, and ``policy`` has the fields of its restart
    policy.
    """
    template = TaskSpec(
        container_spec=ContainerSpec(image=image),
        restart_policy=RestartPolicy(**policy),  # type: ignore[arg-type]
        placement=Placement(constraints=constraints),
    )
    spec = ServiceSpec(name="web", task_template=template, mode=mode, update_config=config)
    status = JobStatus(job_iteration=Version(index=run)) if mode.is_job else None
    return Service(id="s", spec=spec, job_status=status)


def node_of(
    name: str, state: str = "ready", availability: str = "active", drain_order: str = "stop-first", **labels: str
) -> Node:
    spec = NodeSpec(
        availability=NodeAvailability(availability), labels=labels, pyswarm=NodeExtras(drain_order=drain_order)
    )
    return Node(id=name, spec=spec, status=NodeStatus(state=NodeState(state)))


def nodes_of(*nodes: Node) -> dict[str, Node]:
    """Returns the nodes by ID."""
    return {node.id: node for node in nodes}


def task_of(
    service: Service, task_id: str, slot: int, state: str = "running", node: str = "n1", **more: object
) -> Task:
    """Returns a task of the service, with the service's present spec."""
    job = service.job_status
    base = Task(
        id=task_id,
        service_id=service.id,
        service_name="web",
        slot=slot,
        node_id=node,
        spec=service.spec.task_template,
        status=TaskStatus(state=TaskState(state)),
        desired_state=TaskState.COMPLETE if job is not None else TaskState.RUNNING,
        job_iteration=job.job_iteration.index if job is not None else None,
        created_at=timestamp(NOW_S - 100),
        updated_at=timestamp(NOW_S - 90),
        reason="scale",
    )
    return replace(base, **more)


def ran(state: str, since_s: float, ended_s: float | None = None) -> TaskStatus:
    """Returns the status of a task that began to run at ``since_s``."""
    ended = timestamp(ended_s) if ended_s is not None else None
    return TaskStatus(state=TaskState(state), running_since=timestamp(since_s), ended_at=ended)


def summary(result: Plan) -> list[tuple[object, ...]]:
    """Returns a plan's actions as tuples: ("create", slot or node, desired state, reason), ("change", task ID,
    desired state, reason) or ("status", state).
    """
    found: list[tuple[object, ...]] = []
    for step in result.steps:
        for action in step.actions:
            if isinstance(action, CreateTask):
                found.append(
                    ("create", action.slot or action.node_id, action.desired.value, caused(action.reason).text)
                )
            elif isinstance(action, ChangeTask):
                found.append(("change", action.task.id, action.desired.value, caused(action.stop_reason).text))
            elif isinstance(action, SetUpdateStatus):
                found.append(("status", action.status.state))
    return found


def planned(waiting: Iterable[Task], snapshot: SchedulerSnapshot) -> Iterator[TaskPlacement]:
    """Runs the scheduler's planning for the waiting tasks, and yields the placements that change something."""
    return (placement for placement in plan_placements(waiting, snapshot, NOW_S) if placement is not None)
