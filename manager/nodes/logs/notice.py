"""Formats the warning at the end of an incomplete log. Pure."""

from collections.abc import Iterable, Mapping

from pyswarm.manager.consensus.state import View

MAX_REASONS = 20


def incomplete(view: View, absent: Iterable[str], failures: Mapping[str, str], unplaced: Iterable[str]) -> str:
    """Returns Docker's one-line warning about an incomplete log, or an empty string if nothing is missing.

    ``absent`` are the IDs of unavailable nodes, ``failures`` has error texts by task ID, and ``unplaced`` are the
    IDs of unscheduled tasks.
    """
    reasons = [f"node {view.nodes.display_name(node_id)} is not available" for node_id in sorted(absent)]
    reasons += [f"task {_name(view, task_id)}: {text}" for task_id, text in sorted(failures.items())]
    reasons += [f"task {task_id} has not been scheduled" for task_id in sorted(unplaced)]
    if not reasons:
        return ""
    shown = reasons[:MAX_REASONS]
    if len(reasons) > MAX_REASONS:
        shown.append(f"and {len(reasons) - MAX_REASONS} more")
    return (
        "warning: incomplete log stream. some logs could not be retrieved for the following reasons: "
        + ", ".join(shown)
    )


def _name(view: View, task_id: str) -> str:
    task = view.tasks.get(task_id)
    return task.container_name if task is not None else task_id
