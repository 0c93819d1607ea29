"""Tells the user which replicas still wait for a node when a command stops waiting."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import task_causes
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.tasks.states import is_live, name_of, obstacle_of, one_line
from pyswarm.common.causes import TaskCause
from pyswarm.common.text import abridged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task


def warn_of_unplaced(tasks: Iterable[Task]) -> None:
    """Has the command end by naming the tasks that still wait for a node, with the scheduler's reason."""
    warn_last(unplaced_lines(tasks))


def unplaced_lines(tasks: Iterable[Task]) -> list[str]:
    """Returns a line for each reason for which some of the tasks still wait for a node."""
    names: dict[str, list[str]] = {}
    for task in tasks:
        if is_live(task) and TaskCause.NO_SUITABLE_NODE in task_causes(task):
            names.setdefault(one_line(obstacle_of(task)), []).append(name_of(task))
    return [
        f"{abridged(sorted(waiting))} still {'waits' if len(waiting) == 1 else 'wait'} for a node: {reason}"
        for reason, waiting in names.items()
    ]
