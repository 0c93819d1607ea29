"""Decides what a new task has to prove before it is ready, and how much time it gets. Pure.

These rules apply only to Compose projects:

- The task of a new release must listen if the task that it follows has listened. The demand passes from attempt to
  attempt until one has met it. A restart of a release that has already run has nothing to prove, and neither has
  a task that keeps the old settings during a paused update.
- While that earlier task still serves, the new task must open each TCP port on which the earlier task listens.
  That does not hold for a rollback, or if both tasks have the same release.
- A task may start slowly, unless it belongs to an update that rolls back by itself when a task fails.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.update_order import has_watched_ports
from pyswarm.common.services.service_versions import ServiceVersion, is_canary
from pyswarm.common.types import Service, Task
from pyswarm.common.types.deployment import DeploymentState
from pyswarm.common.types.task import MADE_BY_UPDATE
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.dirty import is_clean, is_same_release


def must_listen(view: View, version: ServiceVersion, task: Task, earlier: Sequence[Task]) -> bool:
    """Returns whether a new task is ready only once it listens on one of its ports. ``earlier`` are the other
    tasks of its slot, the newest first.
    """
    if not has_watched_ports(task) or not version.number or task.spec_version < version.number:
        return False
    for other in earlier:
        if other.must_listen or other.status.running_since is not None:
            return _demands_listening(view, version, other)
    # A replica that is added together with a release would otherwise get requests at once.
    return any(
        _demands_listening(view, version, other)
        for other in view.tasks.by_service(task.service_id)
        if other.is_wanted
    )


def _demands_listening(view: View, version: ServiceVersion, task: Task) -> bool:
    """Returns whether a task has listened with an earlier release, or has yet to meet the demand to listen."""
    if task.status.running_since is None:
        return task.must_listen
    return task.status.has_listened and not is_clean(version, task, view.nodes.get(task.node_id))


def inherited_ports(view: View, service: Service, task: Task, earlier: Sequence[Task]) -> tuple[int, ...]:
    """Returns the TCP ports on which the task that a new release is to take over from listens. ``earlier`` are the
    other tasks of the slot. Only a task that must listen at all inherits ports.
    """
    serving = (other for other in earlier if other.is_serving and task.must_listen)
    ports = {port for other in serving if not _is_restart_of(task, other) for port in other.status.open_ports}
    # The release to which a rollback returns may never have had a port that a later release has opened.
    return () if not ports or _is_rolled_back(view, service) else tuple(sorted(ports))


def _is_restart_of(task: Task, other: Task) -> bool:
    """Returns whether a task has the same release as ``other``, even if an update was forced."""
    forced = replace(other.spec, force_update=task.spec.force_update)
    return is_same_release(task, replace(other, spec=forced))


def _is_rolled_back(view: View, service: Service) -> bool:
    """Returns whether a rollback of the service, or of its Compose project, has yet to succeed."""
    if rollback.is_in_rollback(service):
        return True
    project = service.spec.labels.get(PROJECT_LABEL, "")
    deployments = (each for each in view.deployments.named(project) if each.spec.name == project)
    newest = max(deployments, key=lambda each: each.number, default=None)
    return newest is not None and bool(newest.note.rollback_to) and newest.state is not DeploymentState.HEALTHY


def released_from_ports(in_slot: Sequence[Task]) -> list[Task]:
    """Returns the starting tasks of a slot without their inherited ports, if no task of the slot serves any more.
    A release that opens some of its ports is then better than none.
    """
    if any(task.is_serving for task in in_slot):
        return []
    return [replace(task, inherited_ports=()) for task in in_slot if task.inherited_ports and task.is_wanted]


def may_start_slowly(service: Service, task: Task) -> bool:
    """Returns whether a new task gets ``SLOW_START_S`` to become healthy, whatever its health check allows."""
    if PROJECT_LABEL not in service.spec.labels:
        return False
    is_stable = service.canaries is not None and not is_canary(service, task.slot_key)
    is_in_update = task.reason == MADE_BY_UPDATE or (rollback.is_active(service) and not is_stable)
    return not (is_in_update and rollback.goes_back_on_failure(service))
