"""Reads the states of a service's replicas, which ``common/services/replicas.py`` decides. Pure.

The leader's verdict comes with a service that was requested with ``replicas=1``. Docker Swarm and a daemon of the
previous release send none, so the same function is then given what the API shows of the tasks.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.causes import task_causes
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks import states
from pyswarm.common import types as stored
from pyswarm.common.causes import DecisionCause
from pyswarm.common.docker.labels import DOMAIN_LABEL
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.services import replicas as rules
from pyswarm.common.types.domain import Domain
from pyswarm.common.types.service import ReplicatedJob, ServiceMode
from pyswarm.common.types.status import ReplicaHealth

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service, Task
    from pyswarm.cli.api.types.specs import ServiceSpec, TaskSpec


class SeenReplica(NamedTuple):
    """A replica's number or node's ID, its state, and the task that decides the state."""

    slot: str
    state: ReplicaHealth
    task: Task


def replicas_in(
    service: Service, tasks: list[Task], nodes: Iterable[Node], up_to_date: Container[str]
) -> list[SeenReplica]:
    """Returns the service's replicas. ``tasks`` are its tasks, the oldest first, and ``up_to_date`` has the IDs of
    those that count. They were read at another moment than the service.
    """
    if (served := service.get("Pyswarm", {}).get("Replicas")) is None:
        verdicts = _verdicts(service, tasks, nodes, up_to_date)
    else:
        verdicts = [(replica["Slot"], ReplicaHealth(replica["State"]), replica["TaskID"]) for replica in served]
    by_id, seen = {task["ID"]: task for task in tasks}, []
    for slot, state, task_id in verdicts:
        task = by_id.get(task_id) or {"ID": task_id, "DesiredState": "running", "Status": {"State": "new"}}
        seen.append(SeenReplica(slot, _as_shown_by(task, state), task))
    return seen


def is_meant_to_end(spec: ServiceSpec, template: TaskSpec) -> bool:
    """Returns whether a task of the service with this ``template`` has done its work when it exits with 0."""
    return rules.is_meant_to_end(_stored_service(spec), _stored_template(template))


def _as_shown_by(task: Task, state: ReplicaHealth) -> ReplicaHealth:
    """Returns a replica's state, or the state before it if the task does not show the success or failure yet."""
    if state is ReplicaHealth.FAILED and not states.reason_to_stay_ended(task):
        return ReplicaHealth.FAILING
    if state is ReplicaHealth.SERVING and not states.is_running(task):
        return ReplicaHealth.STARTING
    return ReplicaHealth.STARTING if state is ReplicaHealth.FINISHED and not states.has_ended(task) else state


def _verdicts(
    service: Service, tasks: list[Task], nodes: Iterable[Node], up_to_date: Container[str]
) -> list[tuple[str, ReplicaHealth, str]]:
    """Returns the slot, the state and the task's ID of each replica. Times are left out, as no wait uses them."""
    run = service["JobStatus"].get("JobIteration", {}).get("Index", 0) if "JobStatus" in service else None
    mode = mode_of(service["Spec"])
    statuses = {node["ID"]: stored.NodeStatus(state=stored.NodeState(node["Status"]["State"])) for node in nodes}
    known = {node_id: stored.Node(id=node_id, status=status) for node_id, status in statuses.items()}
    replicas = rules.replicas_of(
        _stored_service(service["Spec"], run),
        (_stored_task(task, mode) for task in tasks),
        known.get,
        stored.EPOCH,
        lambda task: task.id in up_to_date,
    )
    return [(replica.task.slot_name, replica.state, replica.task.id) for replica in replicas]


def _stored_task(task: Task, mode: str) -> stored.Task:
    error, causes = task["Status"].get("Err", ""), tuple(task_causes(task))
    return stored.Task(
        id=task["ID"],
        slot=task.get("Slot", 0) + (mode == "replicated-job"),
        node_id=task.get("NodeID", ""),
        spec=_stored_template(task.get("Spec", {})),
        status=stored.TaskStatus(state=stored.TaskState(states.state_of(task)), err=error, causes=causes),
        desired_state=stored.TaskState(task["DesiredState"]),
        reason=states.extras_of(task).get("Reason", ""),
        stop_cause=DecisionCause.NOT_RESTARTED if states.reason_to_stay_ended(task) else None,
        job_iteration=task.get("JobIteration", {}).get("Index", 0) if is_job(mode) else None,
        waiting_for=states.waits_for(task),
        may_lack_node=states.is_stranded(task),
    )


def _stored_service(spec: ServiceSpec, run: int | None = None) -> stored.Service:
    """Returns a service with what the rules read of ``spec``. ``run`` is the number of a job's present run."""
    own = stored.ServiceSpec(
        labels=spec.get("Labels") or {},
        mode=ServiceMode(replicated_job=ReplicatedJob()) if is_job(mode_of(spec)) else ServiceMode(),
        task_template=_stored_template(spec.get("TaskTemplate", {})),
    )
    ports = tuple(stored.PortConfig() for _ in (spec.get("EndpointSpec") or {}).get("Ports") or ())
    job = None if run is None else stored.JobStatus(job_iteration=stored.Version(run))
    domains = (Domain(name=named),) if (named := labels_of(own).get(DOMAIN_LABEL, "").strip()) else ()
    endpoint = stored.Endpoint(ports=ports, domains=domains)
    return stored.Service(id="", spec=own, endpoint=endpoint, job_status=job)


def _stored_template(template: TaskSpec) -> stored.TaskSpec:
    return stored.TaskSpec(
        container_spec=stored.ContainerSpec(labels=template.get("ContainerSpec", {}).get("Labels") or {}),
        restart_policy=stored.RestartPolicy((template.get("RestartPolicy") or {}).get("Condition") or "any"),
    )
