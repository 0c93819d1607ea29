"""Lets a task remember the failures before it, so that they can be explained after the failed tasks have been
deleted, as with a short task history. Pure.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.types import Task, TaskState
from pyswarm.common.types.task import PastFailure
from pyswarm.manager.tasks.orchestrator.actions import ENDED
from pyswarm.manager.tasks.orchestrator.details import ended_unasked

#: Two failures in a row tell a crash loop from a single crash.
_REMEMBERED = 2


def failures_up_to(last: Task) -> tuple[PastFailure, ...]:
    """Returns the failures that the task after ``last`` has to remember, the newest first."""
    if not ended_unasked(last):
        return ()
    failure = PastFailure(task_id=last.id, node_id=last.node_id, created_at=last.created_at, status=last.status)
    return (failure, *last.past_failures)[:_REMEMBERED]


def deleted_failures(task: Task, stored: Iterable[Task], *, limit: int) -> list[Task]:
    """Returns stand-ins for those of the last ``limit`` failed tasks before ``task`` that are no longer among the
    ``stored`` tasks. The stand-ins have the spec of ``task``.
    """
    stored_ids = {other.id for other in stored}
    ended = replace(task.with_stop_reason(ENDED), desired_state=TaskState.SHUTDOWN)
    return [
        replace(ended, id=past.task_id, node_id=past.node_id, created_at=past.created_at, status=past.status)
        for past in task.past_failures[:limit]
        if past.task_id not in stored_ids
    ]
