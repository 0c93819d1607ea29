"""Reports the progress of a service's latest update or rollback to the dashboard's page, with the old and the new
task of each slot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Set
from datetime import datetime
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.dashboard.downtime import order_of
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.tasks.canaries import has_canaries
from pyswarm.cli.tasks.states import (
    has_failed,
    is_being_removed,
    is_running,
    is_wanted_running,
    state_of,
    waits_for,
)
from pyswarm.common.services.spec_changes import spec_changes
from pyswarm.common.types import ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task


def rolling_update(request: PageRequest) -> Any:
    """Returns the progress of a service's latest update: its ``UpdateStatus`` as ``Status``, the old and new task
    of each replica as ``Slots``, a description of what has changed as ``Change``, and the update's ``Order``.
    Returns None if the service does not exist or has no update status.
    """
    service_id = request.params["id"]
    query = {"stale": "1"} if request.query.get("stale") else {}
    with request.swarm.client() as client:
        # Unlike a single service, the list of services can be read without a quorum.
        services = client.listed("services", {"id": [service_id]}, **query)
        status = services[0].get("UpdateStatus") if services else None
        if not status:
            return None
        # In this order, a task that is created in between is not taken for an old one.
        tasks = client.listed("tasks", {"service": [service_id]}, **query)
        new = client.listed("tasks", {"service": [service_id], "_up-to-date": ["true"]}, **query)
    # The API leaves out the facts of a message that has none.
    shown = {"Pyswarm": {}, **status}
    found = progress(tasks, {task["ID"] for task in new}, status.get("StartedAt"))
    spec = msgspec.convert(services[0]["Spec"], ServiceSpec)
    if has_canaries(services[0]):
        # The newest task may come from a restart during the wait, and then does not tell what awaits promotion.
        stable = msgspec.convert(services[0]["PreviousSpec"], ServiceSpec)
        found["Change"] = ", ".join(map(str, spec_changes(stable, spec)))
    order = order_of(spec, new, is_rollback=status["State"].startswith("rollback"))
    return {"Status": shown, "Order": order, **found}


def progress(tasks: list[Task], up_to_date: Set[str], started_at: str | None) -> dict[str, Any]:
    """Returns the progress of a service's rolling update: ``Slots`` has the ``Old`` and the ``New`` task of each
    slot. ``Change`` says in words what has changed for the newest task that an update has created, and is empty if
    there is no such task. ``up_to_date`` has the ids of the tasks with the service's current spec, and
    ``started_at`` is when the update began.

    A global service has a slot on each node that has a task of the service. In a rollback, the new tasks are those
    of the restored spec.
    """
    ordered = sorted((task for task in tasks if not is_being_removed(task)), key=_created_at)
    by_slot = defaultdict(list)
    for task in ordered:
        by_slot[task.get("Slot") or task.get("NodeID")].append(task)
    left = max((_version(task) for task in ordered if task["ID"] not in up_to_date), default=0)
    slots = (_slot(of_slot, up_to_date, started_at, left) for of_slot in by_slot.values())
    made = [task for task in ordered if task["Pyswarm"].get("Reason") == "update"]
    history = made[-1]["Pyswarm"].get("History") if made else None
    return {"Slots": list(filter(None, slots)), "Change": history[0].get("Detail", "") if history else ""}


def _slot(tasks: list[Task], up_to_date: Set[str], started_at: str | None, left: int) -> dict[str, Any] | None:
    """Returns the ``Old`` and the ``New`` task of one slot in a rolling update, given the slot's tasks from the
    oldest to the newest. ``up_to_date`` has the ids of the tasks with the service's current spec, and
    ``started_at`` is when the update began. ``left`` is the newest ``SpecVersion`` of the other tasks.

    Returns None if no task of the slot is meant to run and the new task has not failed, as on a drained node.
    """
    outdated = [task for task in tasks if task["ID"] not in up_to_date]
    # An update that was rolled back may have left a task that is younger than the task which has run last.
    old = _current(sorted(outdated, key=lambda task: datetime.fromisoformat(task["Status"]["Timestamp"])))
    # An earlier update may have had the same spec, and left its tasks in the history.
    since = tasks.index(outdated[-1]) if outdated else 0
    attempts = []
    for index, task in enumerate(tasks):
        if task["ID"] in up_to_date and (index >= since or is_wanted_running(task)):
            attempts.append(task)
    new = _current(attempts)
    if not (any(map(is_wanted_running, tasks)) or (new and has_failed(new))):
        return None
    if old and new and started_at and not is_wanted_running(old):
        is_history = _created_at(old) < _created_at(new) < datetime.fromisoformat(started_at)
        has_failed_earlier = has_failed(old) and _version(old) < left and _created_at(new) < _created_at(old)
        if is_history or has_failed_earlier:
            old = None
    return {
        "Slot": tasks[0].get("Slot"),
        "Old": _shown(old, [task for task in outdated[-2:] if _version(task) == _version(old)]) if old else None,
        "New": _shown(new, attempts) if new else None,
    }


def _current(tasks: list[Task]) -> Task | None:
    """Returns the last of the tasks that is meant to run, or else the last task; None if there are no tasks."""
    candidates = [task for task in tasks if is_wanted_running(task)] or tasks
    return candidates[-1] if candidates else None


def _shown(task: Task, attempts: list[Task]) -> dict[str, Any]:
    """Returns the fields of a task that the dashboard's page shows. Unless the task is running, its ``Error`` is
    its own or else the last error among ``attempts``, tasks of the same replica, so that a restarted task shows
    why its predecessor has failed.
    """
    errors = [attempt["Status"]["Err"] for attempt in (*attempts, task) if attempt["Status"].get("Err")]
    return {
        "ID": task["ID"],
        "Name": task["Pyswarm"]["Name"],
        "NodeID": task.get("NodeID"),
        "State": state_of(task),
        "DesiredState": task["DesiredState"],
        "Since": task["Status"]["Timestamp"],
        "Error": errors[-1] if errors and not is_running(task) else "",
        "WaitingFor": waits_for(task),
    }


def _version(task: Task) -> int:
    return task["Pyswarm"].get("SpecVersion", 0)


def _created_at(task: Task) -> datetime:
    return datetime.fromisoformat(task["CreatedAt"])


ROUTES = (PageRoute("GET", "/services/{id}/progress", rolling_update),)
