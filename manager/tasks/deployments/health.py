"""Decides whether the newest deployment (a run of ``compose up``, or a rollback) of a Compose project has become
healthy. Pure.

- Only a deployment that is starting or has failed can change its state here. A healthy deployment stays healthy.
- The services that the deployment records as stopped do not count. A deployment without any other service does not
  become healthy.
- A deployment has failed if the update of one of its services is paused, or has been rolled back automatically
  since the deployment began.
- Otherwise a deployment is healthy once each of its services exists with the recorded task template and image, is
  neither stopped nor being updated, and has enough tasks that have run for a while
  (``common/services/readiness.py``). A job service must have completed instead, unless it has a schedule.
"""

from datetime import datetime

from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.services.readiness import are_filled
from pyswarm.common.services.replicas import ServiceReplica, replicas_of
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Dependency, Service, ServiceSpec, Task
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.common.types.status import ReplicaHealth
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.snapshot import as_recorded
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.features.dependencies import is_met
from pyswarm.manager.tasks.orchestrator.plan_rollback import COMPLETED, PAUSED, UPDATING, is_halted, is_unfinished


def is_open(deployment: Deployment) -> bool:
    """Returns whether a deployment of a Compose project is starting or has failed, and so may still become
    healthy. A failed deployment may do so once the cause of its failure is gone.
    """
    return deployment.state in (DeploymentState.STARTING, DeploymentState.FAILED)


def state_of(view: View, deployment: Deployment, now: datetime, stable_s: float) -> DeploymentState:
    """Returns the state that a deployment of a Compose project has now, according to the rules of this module.
    ``stable_s`` is the time for which its tasks must have run before it counts as healthy.
    """
    if not is_open(deployment):
        return deployment.state
    specs = [spec for spec in deployment.spec.services if spec.name not in deployment.spec.stopped]
    services = [view.services.by_name(spec.name) for spec in specs]
    if any(is_halted(service) or was_undone(service, deployment.created_at) for service in filter(None, services)):
        return DeploymentState.FAILED
    is_up = all(
        service is not None and _has_spec(view, service, spec) and _is_up(view, service, now, stable_s)
        for service, spec in zip(services, specs, strict=True)
    )
    return DeploymentState.HEALTHY if specs and is_up else deployment.state


def current_replicas(view: View, service: Service, now: datetime) -> list[ServiceReplica]:
    """Returns the service's replicas by their up-to-date tasks. While canaries await promotion, the stable version
    is up to date in the other replicas.
    """
    versions = versions_of(service)

    def is_current(task: Task) -> bool:
        wanted = versions.for_slot(task.slot_key) if service.awaits_promotion else versions.newest
        return is_clean(wanted, task, view.nodes.get(task.node_id))

    return replicas_of(service, view.tasks.by_service(service.id), view.nodes.get, now, is_current)


def has_completed(view: View, job: Service) -> bool:
    """Returns whether the job's run has completed, or the job runs only on a schedule, so that nothing has to wait
    for it.
    """
    return job.schedule is not None or is_met(
        Dependency(condition="completed"), job, view.tasks.by_service(job.id)
    )


def was_undone(service: Service, since: datetime) -> bool:
    """Returns whether the service's latest change is an automatic rollback that began at or after ``since``."""
    status = service.update_status
    # Only a rollback that a user has asked for leaves a previous spec.
    if status is None or status.state in (UPDATING, PAUSED, COMPLETED) or service.previous_spec is not None:
        return False
    return status.started_at is not None and status.started_at >= since


def _has_spec(view: View, service: Service, spec: ServiceSpec) -> bool:
    """Returns whether the service has an equivalent task template, and the same image content and ports as
    ``spec``, a service spec from the history of its Compose project.
    """
    present = as_recorded(view, service.spec)
    is_same_build = present.pyswarm.image_key == spec.pyswarm.image_key
    has_same_ports = set(ports_of(present)) == set(ports_of(spec))
    return is_same_build and has_same_ports and means_same(present.task_template, spec.task_template)


def _is_up(view: View, service: Service, now: datetime, stable_s: float) -> bool:
    """Returns whether the service is up: it is neither stopped nor being updated, and each replica has an
    up-to-date task that has been serving for ``stable_s`` seconds or has completed for good.

    A job service is up once its run has completed, or at once if it runs on a schedule.
    """
    if service.stopped is not None or is_unfinished(service):
        return False
    if service.spec.mode.is_job:
        return has_completed(view, service)
    replicas = current_replicas(view, service, now)
    # A task's start lies ahead if an earlier leader's clock was ahead.
    ran_s = (max((now - r.since).total_seconds(), 0) for r in replicas if r.state is ReplicaHealth.SERVING)
    wanted = None if service.spec.mode.is_global else service.spec.replicas
    return are_filled([replica.state for replica in replicas], wanted) and min(ran_s, default=stable_s) >= stable_s
