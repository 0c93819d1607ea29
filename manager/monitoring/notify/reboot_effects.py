"""Decides which problems are caused by ``node reboot``, so that only those go unannounced during the reboot. Pure.

A reboot causes:

- the problems of the rebooted node, of its tunnels, and of the volumes and standby copies on it, but not a full
  disk;
- missing second copies of backups, and services that wait for a drained node;
- the problems of a service that lacks a task which last ran on the rebooted node, unless the service is a job or
  was stopped, or the task had ended for good;
- while such a service has no running task at all, the problems of the services that share a stack or a network
  with it, because they may need it without saying so;
- the failed requests to the domains of all these services, but no problem of a certificate or a DNS zone;
- a loss of the quorum, if the loss of every other missing manager has been announced.

Every other problem is announced as usual, above all the loss of another host.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Set
from datetime import datetime

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.replicas import has_given_up
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.common.types.status import Problem
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.monitoring.status.nodes import INACTIVE_PROBLEM_ID
from pyswarm.manager.resources.domains.tasks import is_stopped


class RebootEffects:
    """Tells which problems of the status are caused by the reboots of some nodes, for one state of the swarm."""

    def __init__(self, view: View, rebooted_ids: Set[str]) -> None:
        self._rebooted_ids = rebooted_ids
        self._service_ids = {service.id for service in _disturbed_services(view, rebooted_ids)}

    def explain(self, problem: Problem, node_ids: Collection[str]) -> bool:
        """Returns whether the nodes' planned reboots cause a problem of the status, so that it need not be
        announced. ``node_ids`` are the nodes that the problem is about.
        """
        if problem.id == INACTIVE_PROBLEM_ID and not node_ids:
            return True
        if problem.kind in ("service", "domain"):
            # The subject of a problem with a domain's requests is the service, unlike that of a certificate.
            return problem.subject_id in self._service_ids
        if problem.kind == "backup" and problem.aspect == "copy":
            return True
        return problem.aspect != "disk" and not self._rebooted_ids.isdisjoint(node_ids)


def reboots_explain_lost_quorum(view: View, is_reachable: Callable[[str], bool], now: datetime) -> bool:
    """Returns whether a lost quorum is expected: an unreachable manager is being rebooted by ``node reboot``, with
    its notifications turned off, and the loss of every other unreachable manager has already been announced.
    """
    if view.cluster is None:
        return False
    stored = view.cluster.notifications
    rebooted_ids = stored.silenced_reboots(now)
    missing_ids = {node.id for node in view.nodes.managers() if not is_reachable(node.id)}
    announced = {alert.id for alert in stored.alerts if alert.resolved_at is None}
    if missing_ids.isdisjoint(rebooted_ids):
        return False
    return all(f"node/{node_id}" in announced for node_id in missing_ids - rebooted_ids)


def _disturbed_services(view: View, rebooted_ids: Set[str]) -> list[Service]:
    """Returns the services that lack a task because of the rebooted nodes, except for jobs and stopped services.
    If such a service has no running task at all, the services that share a stack or a network with it are returned
    too.
    """
    disturbed: list[Service] = []
    stopped_groups: set[str] = set()
    for service in view.services.values():
        if service.spec.mode.is_job or is_stopped(view, service):
            continue
        tasks = view.tasks.by_service(service.id)
        if _lacks_task_of(tasks, rebooted_ids):
            disturbed.append(service)
            if not any(_is_running(task) for task in tasks):
                stopped_groups |= _groups_of(service)
    return disturbed + [service for service in view.services.values() if _groups_of(service) & stopped_groups]


def _lacks_task_of(tasks: Collection[Task], node_ids: Set[str]) -> bool:
    """Returns whether a service with these ``tasks`` has a replica (slot) that lacks a running task, and whose
    last placed task was on one of these nodes. A replica that is to have no task does not count if its last task
    has ended for good, or if the service runs elsewhere.
    """
    by_slot: dict[int | str, list[Task]] = defaultdict(list)
    for task in tasks:
        by_slot[task.slot_key].append(task)
    has_running = any(_is_running(task) for task in tasks)
    for slot_tasks in by_slot.values():
        placed = [task for task in slot_tasks if task.node_id]
        if not placed or any(_is_running(task) for task in slot_tasks):
            continue
        # A global service wants no task on a drained node, and lacks nothing while it runs elsewhere.
        if has_running and not any(task.is_wanted for task in slot_tasks):
            continue
        newest = max(placed, key=lambda task: task.created_at)
        # A task that has ended for good, such as a migration, would not run without the reboot either.
        is_over = has_given_up(newest) and not any(task.is_wanted for task in slot_tasks)
        if newest.node_id in node_ids and not is_over:
            return True
    return False


def _is_running(task: Task) -> bool:
    return task.is_wanted and task.status.state is TaskState.RUNNING


def _groups_of(service: Service) -> set[str]:
    """Returns the texts ``stack/NAME`` for the service's stack and ``network/ID`` for each of its networks.
    Services that have one of these in common may depend on each other.
    """
    groups = {f"network/{attachment.target}" for attachment in service.spec.task_template.networks}
    if stack := service.spec.labels.get(STACK_LABEL):
        groups.add(f"stack/{stack}")
    return groups
