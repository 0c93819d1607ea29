"""Decides what a new task has to prove before it is ready, and how much time it gets. Pure.

Both rules apply only to Compose projects:

- The task of a new release must listen if the task that it follows has listened. The demand passes from attempt to
  attempt until one has met it. A restart of a release that has already run has nothing to prove.
- A task may start slowly, unless it belongs to an update that rolls back by itself when a task fails.
"""

from collections.abc import Sequence

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.update_order import has_watched_ports
from pyswarm.common.types import Service, Task
from pyswarm.common.types.task import MADE_BY_UPDATE
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.dirty import is_clean


def must_listen(view: View, service: Service, task: Task, earlier: Sequence[Task]) -> bool:
    """Returns whether a new task is ready only once it listens on one of its ports. ``earlier`` are the other
    tasks of its slot, the newest first.
    """
    if not has_watched_ports(task) or not service.spec_version:
        return False
    for other in earlier:
        if other.must_listen or other.status.running_since is not None:
            return _demands_listening(view, service, other)
    # A replica that is added together with a release would otherwise get requests at once.
    return any(
        _demands_listening(view, service, other) for other in view.tasks.by_service(service.id) if other.is_wanted
    )


def _demands_listening(view: View, service: Service, task: Task) -> bool:
    """Returns whether a task has listened with an earlier release, or has yet to meet the demand to listen."""
    if task.status.running_since is None:
        return task.must_listen
    return task.status.has_listened and not is_clean(service, task, view.nodes.get(task.node_id))


def may_start_slowly(service: Service, task: Task) -> bool:
    """Returns whether a new task gets ``SLOW_START_S`` to become healthy, whatever its health check allows."""
    if PROJECT_LABEL not in service.spec.labels:
        return False
    is_in_update = task.reason == MADE_BY_UPDATE or rollback.is_active(service)
    return not (is_in_update and rollback.goes_back_on_failure(service))
