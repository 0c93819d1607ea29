"""Lets a pure function decide about many objects, each apart from the others. ``retries.py`` handles the errors.
Pure.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from pyswarm.common.types import Task
from pyswarm.common.types.failures import FailedObject

#: The type of ``ObjectRetries.contain``.
Contain = Callable[[FailedObject], AbstractContextManager[bool]]


def no_containment(_object: FailedObject) -> AbstractContextManager[bool]:
    """Stands in for ``ObjectRetries.contain`` where every error has to reach the caller."""
    return nullcontext(False)


def owner_of(task: Task) -> FailedObject:
    """Returns the object that fails if the work for a task raises: its service, or the task if it has none."""
    return FailedObject("service", task.service_id) if task.service_id else FailedObject("task", task.id)
