"""Replaces a slot's tasks for reasons that arise outside the orchestrator, such as the move of a volume."""

from collections.abc import Sequence

from pyswarm.common.types import Task, TaskState
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.orchestrator.actions import VOLUME_ADOPTED, ChangeTask, Reason, Step, held_successor
from pyswarm.manager.tasks.orchestrator.commit import carry_out


def replace_tasks(tx: Transaction, service_id: str, slot: int, node_id: str, reason: Reason) -> None:
    """Tells the tasks of a slot on the given node to stop. If there were any, it creates a replacement, unless the
    slot has another task that is to run.

    ``slot`` is 0 for a global service. ``reason`` becomes the stop reason, and the reason for the new task. The
    replacement is created at once, because the orchestrator would fill the lowest free slot, which may be another
    slot.
    """
    service = tx.view.services.get(service_id)
    if service is None:
        return
    tasks = tx.view.tasks.by_slot(service.id, slot or node_id)
    wanted = [task for task in tasks if task.is_wanted and not task.status.state.ended]
    stops = [ChangeTask(t, TaskState.SHUTDOWN, reason) for t in wanted if t.node_id == node_id and t.is_placed]
    if not stops:
        return
    first = stops[0].task
    start = held_successor(first, reason, f"task {first.id}, which stops")
    carry_out(tx, Step(service, (*stops, start) if len(stops) == len(wanted) else tuple(stops)))


def replace_outdated(tx: Transaction, outdated: Sequence[Task]) -> None:
    """Stops the given tasks of one slot, which do not mount the volumes with the slot's data, and creates a
    replacement if no other task is left to run.

    The replacement gets the same reason for its creation as the last stopped task, so that it continues an update,
    for example.
    """
    last = outdated[-1]
    tasks = tx.view.tasks.by_slot(last.service_id, last.slot_key)
    is_empty = all(task in outdated or not task.is_wanted or task.status.state.ended for task in tasks)
    stops = [ChangeTask(task, TaskState.SHUTDOWN, VOLUME_ADOPTED) for task in outdated]
    start = held_successor(last, last.reason, f"task {last.id}, which stops")
    carry_out(tx, Step(tx.view.services.find(last.service_id), (*stops, start) if is_empty else tuple(stops)))
