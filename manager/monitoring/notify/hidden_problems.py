"""Decides whether a problem that has left the status may only be hidden, and so must not be resolved yet. Pure.

A problem may be hidden:

- while the status omits problems because there are too many;
- while a check that could have listed the problem fails;
- while one of the nodes that the problem is about is in the swarm but not ready;
- if it is about unsent data: while its node has other unsent data, whose problem may now include that data;
- if it is about a service or the requests to its domains: while that service fails for another cause, or is no job
  and has a recently created task that is still starting, because a new task has not yet shown whether it works.
"""

from datetime import datetime, timedelta

from pyswarm.common.services.start_times import START_GRACE
from pyswarm.common.types import NodeState, Service, TaskState
from pyswarm.common.types.notify import Alert
from pyswarm.common.types.status import Severity, SwarmStatus
from pyswarm.common.volumes.names import split_ref
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.monitoring.status.checks import is_unchecked

#: For how long a starting task may hide a problem. After this time, the status lists the slow start as a problem.
_LONGEST_START = START_GRACE + timedelta(minutes=1)


def may_be_hidden(alert: Alert, status: SwarmStatus, view: View) -> bool:
    """Returns whether a problem that was announced to people may still exist, although the swarm's status does not
    list it. ``alert`` is the record of the announcement. That is so, for example, while the problem's node is
    down, or while its service fails for another cause.
    """
    if status.omitted or is_unchecked(alert.key, status.problems):
        return True
    for node_id in alert.node_ids:
        node = view.nodes.get(node_id)
        if node is not None and node.status.state is not NodeState.READY:
            return True
        if node is not None and alert.key.aspect == "unsent" and _has_unsent_data(node.display_name, status):
            return True
    service = view.services.get(alert.key.subject_id)
    if service is None:
        return _has_other_problem(alert.service, alert, status)
    return _has_other_problem(service.spec.name, alert, status) or _is_starting(service, view, status.time)


def _has_unsent_data(hostname: str, status: SwarmStatus) -> bool:
    return any(p.aspect == "unsent" and split_ref(p.name)[0] == hostname for p in status.problems)


def _has_other_problem(service_name: str, alert: Alert, status: SwarmStatus) -> bool:
    """Returns whether the swarm's status lists another problem of the service, or one that affects the service,
    which would be shown instead of the announced problem that ``alert`` records.
    """
    for problem in status.problems:
        if service_name in problem.affected:
            return True
        # The status lists one problem for each service, and a missing image is the last that it chooses.
        takes_precedence = problem.severity is Severity.ERROR or alert.key.aspect == "image"
        if problem.kind == "service" and problem.name == service_name and takes_precedence:
            return True
    return False


def _is_starting(service: Service, view: View, now: datetime) -> bool:
    if service.spec.mode.is_job:
        return False
    for task in view.tasks.by_service(service.id):
        is_on_its_way = task.desired_state is TaskState.RUNNING and task.status.state.rank < TaskState.RUNNING.rank
        if is_on_its_way and now - task.created_at < _LONGEST_START:
            return True
    return False
