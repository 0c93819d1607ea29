"""Makes a service's new tasks wait for the new tasks of a dependency that is being changed too. Pure.

- A service is *changing* from when it gets a new spec until its update or rollback has completed, or its
  canaries await promotion. That wait has no deadline, and must not hold up starts and rotated secrets.
- A changing dependency meets its condition once it has no outdated task, and its new tasks meet the condition.
- Updates, first starts and jobs wait for that. The runs of a scheduled job do not, nor does the replacement of a
  task that has failed or was lost.
- A service's rollback waits only for dependencies that are going back too. That wait, and the wait in a rollback
  of a whole project, ends after the service's progress deadline.
- If the dependency's update fails and is rolled back, an update that waits is rolled back too, and a job goes on
  waiting.
- A service does not wait for a dependency that needs its fixed address or its host port.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pyswarm.common.causes import Caused, UpdateCause
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import SECOND_NS, Dependency, NodeAvailability, Service, Task
from pyswarm.common.types.deployment import DeploymentState
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.actions import is_given_up
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.drain import START_TIMEOUT_S
from pyswarm.manager.tasks.orchestrator.features.dependencies import describe_unmet, extra_wait_end
from pyswarm.manager.tasks.orchestrator.features.exchanges import hands_over
from pyswarm.manager.tasks.orchestrator.gates import is_gated


def waits_for_changes(view: View, service: Service, now: datetime) -> str | Caused[UpdateCause]:
    """Returns a text such as ``waiting for db to be updated``, or an empty string if the service waits for no
    changing dependency.
    """
    run = service.job_status if service.schedule is None and is_gated(service) else None
    if run is not None and (name := _failed_dependency(view, service, run.last_execution)):
        return f"waiting for {name}, whose update was rolled back"
    missing = []
    for dependency, needed in _changing_dependencies(view, service, now):
        if rollback.is_halted(needed):
            return Caused(
                f"waiting for {dependency.service}, whose update is paused", UpdateCause.AWAITS_PAUSED_UPDATE
            )
        if _has_outdated_task(view, needed):
            missing.append(f"{dependency.service} to be updated")
        elif text := describe_unmet(dependency, needed, _new_tasks(view, needed), now):
            missing.append(text)
    return f"waiting for {', '.join(missing)}" if missing else ""


def awaited_in_vain(view: View, service: Service) -> str:
    """Returns the name of a dependency whose update was rolled back while the service's update waited, or an empty
    string.
    """
    begun = rollback.started_at(service)
    return _failed_dependency(view, service, begun) if begun is not None and rollback.waited_for(service) else ""


def _failed_dependency(view: View, service: Service, since: datetime) -> str:
    """Returns the name of a dependency that has been rolled back automatically since then, or an empty string."""
    for dependency in service.spec.pyswarm.depends_on:
        needed = find_dependency(view, service.spec, dependency.service)
        # Of all changes, only an automatic rollback leaves no previous spec.
        if needed is None or needed.previous_spec is not None or not rollback.has_gone_back(needed):
            continue
        if (begun := rollback.started_at(needed)) is not None and begun >= since:
            return dependency.service
    return ""


def wait_ends(view: View, service: Service, now: datetime) -> Iterator[datetime]:
    """Yields the future times at which a wait for a changing dependency ends although nothing changes."""
    for dependency, needed in _changing_dependencies(view, service, now):
        ends = extra_wait_end(dependency, needed, _new_tasks(view, needed)), _rollback_wait_end(view, service)
        yield from (end for end in ends if end is not None and end > now)


def _changing_dependencies(view: View, service: Service, now: datetime) -> Iterator[tuple[Dependency, Service]]:
    """Yields the changing dependencies for which the service has to wait, each with the service that it names."""
    if not service.spec.pyswarm.depends_on or service.schedule is not None or rollback.is_halted(service):
        return
    # The agent holds a sidecar for its owner, whose task may not run before the sidecar listens on its port.
    owner = versions_of(service).newest.template.pyswarm.network_service
    for dependency in service.spec.pyswarm.depends_on:
        needed = find_dependency(view, service.spec, dependency.service)
        if needed is None or dependency.service == owner or not _is_changing(view, needed):
            continue
        if rollback.is_going_back(service) and not rollback.is_going_back(needed):
            continue
        if hands_over(view, service, needed):
            continue
        if (end := _rollback_wait_end(view, service)) is None or now < end:
            yield dependency, needed


def _is_changing(view: View, service: Service) -> bool:
    if service.spec.mode.is_job or service.stopped is not None or service.awaits_promotion:
        return False
    if service.update_status is not None:
        return rollback.is_unfinished(service)
    # An update has no status until it was planned once.
    return _has_outdated_task(view, service) or _has_outdated_run(view, service)


def _has_outdated_run(view: View, service: Service) -> bool:
    """Returns whether a replica has ended with an earlier spec, and was not restarted."""
    tasks = sorted(view.tasks.by_service(service.id), key=lambda task: task.created_at)
    newest = {task.slot: task for task in tasks if task.slot}.values()
    version = versions_of(service).newest
    return any(is_given_up(task) and not is_clean(version, task, view.nodes.get(task.node_id)) for task in newest)


def _has_outdated_task(view: View, service: Service) -> bool:
    """Returns whether the service has a task that is to run, and that its update has yet to replace."""
    newest = versions_of(service).newest
    for task in view.tasks.by_service(service.id):
        node = view.nodes.get(task.node_id)
        is_paused = node is not None and node.spec.availability is NodeAvailability.PAUSE
        # The update of a global service leaves out paused nodes.
        if task.is_wanted and not (is_paused and service.spec.mode.is_global) and not is_clean(newest, task, node):
            return True
    return False


def _new_tasks(view: View, service: Service) -> list[Task]:
    tasks, newest = view.tasks.by_service(service.id), versions_of(service).newest
    return [task for task in tasks if is_clean(newest, task, view.nodes.get(task.node_id))]


def _rollback_wait_end(view: View, service: Service) -> datetime | None:
    """Returns when the service stops waiting because it or its project is being rolled back, or None if neither
    is.
    """
    begun = rollback.started_at(service) if rollback.is_going_back(service) else _project_rollback(view, service)
    timeout_s = service.spec.pyswarm.progress_deadline_ns / SECOND_NS or START_TIMEOUT_S
    return None if begun is None else begun + timedelta(seconds=timeout_s)


def _project_rollback(view: View, service: Service) -> datetime | None:
    """Returns when the unfinished rollback of the service's project began, or None if there is none."""
    project = service.spec.labels.get(STACK_LABEL)
    history = [deployment for deployment in view.deployments.values() if deployment.spec.name == project]
    newest = max(history, key=lambda deployment: deployment.number, default=None)
    if newest is None or not newest.note.rollback_to or newest.state is DeploymentState.HEALTHY:
        return None
    return newest.created_at
