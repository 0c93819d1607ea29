"""Notes in the tasks of a service outside Compose projects which anonymous volumes its replicas hold, by the rules
in ``common/docker/unnamed_data.py``, and finds the host on which a replica is to stay. Pure.

Such data gets no record, because a record makes tasks wait for its host. The task that has last used the data
stands for it instead, and stays in the slot's history until another task has taken its place.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.databases import anonymous_database_paths
from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.unnamed_data import (
    has_failed_too_often,
    held_volumes,
    holder_among,
    task_keeps_unnamed_data,
)
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import NodeAvailability, Service, Task, TaskState
from pyswarm.common.types.task import UnnamedVolumes
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.taskhistory import may_have_run
from pyswarm.manager.resources.volume_records.image_volumes import MAX_VOLUMES_OF_SLOT, is_plausible
from pyswarm.manager.resources.volume_records.plain_paths import writes_to_host

#: A task that fails within this time after it has begun to run has failed to start.
_START_S = 60.0


def last_with_data(service: Service, in_slot: Sequence[Task]) -> Task | None:
    """Returns the task whose host has the unnamed data of a replica: the task that holds anonymous volumes, or
    else the last task that has run, if the service writes to a path of the host. Returns None for no such data.
    """
    if (holder := holder_among(in_slot)) is not None:
        return holder
    if not writes_to_host(service.spec):
        return None
    return max(filter(_has_run, in_slot), key=lambda task: task.created_at, default=None)


def _has_run(task: Task) -> bool:
    return task.status.running_since is not None or (task.status.state is TaskState.FAILED and may_have_run(task))


def home_of(view: View, task: Task) -> str:
    """Returns the ID of the node on which a new task finds the unnamed data of its replica, or an empty string."""
    in_slot = view.tasks.by_slot(task.service_id, task.slot) if task.slot else ()
    # A replica's first task has no data to find, and the scheduler asks for many such tasks at once.
    service = view.services.get(task.service_id) if len(in_slot) > 1 else None
    if service is None or not task_keeps_unnamed_data(task) or not follows(service.spec.pyswarm):
        return ""
    last = last_with_data(service, in_slot)
    return last.node_id if last is not None else ""


def gives_up_data(view: View, task: Task) -> bool:
    """Returns whether failed starts cost a new task all unnamed data of its replica, whichever node it gets."""
    service = view.services.get(task.service_id)
    holder = holder_among(view.tasks.by_slot(task.service_id, task.slot))
    if service is None or holder is None or writes_to_host(service.spec):
        return False
    return has_failed_too_often(task, holder)


def has_failed_to_start(task: Task) -> bool:
    """Returns whether the task has failed by itself before it was ready, or soon afterwards."""
    status = task.status
    if status.state is not TaskState.FAILED or status.was_interrupted:
        return False
    if status.running_since is None or status.ended_at is None:
        return True
    return (status.ended_at - status.running_since).total_seconds() < _START_S


def note_unnamed(tx: Transaction, task: Task, written: Mapping[str, str]) -> list[Task]:
    """Notes the anonymous volumes to which a task has written, and marks those of the replica's other tasks that
    are left behind. Call it for each report, with the task's new status. ``written`` is the node's report: volume
    names by the path in the container.

    Returns the tasks that have to be replaced, because they were prepared on another node before the first write.
    """
    if not task.slot or not (written or task.status.has_process):
        return []
    volumes = _with_report(tx.view, task, written)
    if volumes != task.unnamed_volumes and tx.can_store(NEW_FORMAT):
        tx.update(replace(task, unnamed_volumes=volumes))
    _leave_behind(tx, tx.view.tasks.by_slot(task.service_id, task.slot))
    is_first_write = task.unnamed_volumes is None and bool(held_volumes(tx.view.tasks.find(task.id)))
    return _prepared_elsewhere(tx.view, task) if is_first_write else []


def _with_report(view: View, task: Task, written: Mapping[str, str]) -> UnnamedVolumes | None:
    """Returns the task's ``unnamed_volumes`` after a report of its node."""
    known = task.unnamed_volumes
    if not written or not task_keeps_unnamed_data(task) or (known is not None and known.is_left_behind):
        return known
    recorded = added_volumes(task.spec).keys() | anonymous_database_paths(task.spec.container_spec, written)
    reported = [item for item in sorted(written.items()) if item[0] not in recorded and is_plausible(task, *item)]
    if not reported:
        return known
    names = dict(reported[:MAX_VOLUMES_OF_SLOT])
    volumes = replace(known, names=names) if known is not None else _first_noted(view, task, names)
    if not task.status.state.ended:
        return volumes
    is_counted = volumes.is_reused and has_failed_to_start(task)
    return replace(volumes, failed_starts=volumes.failed_starts + 1 if is_counted else 0)


def _first_noted(view: View, task: Task, names: dict[str, str]) -> UnnamedVolumes:
    """Returns the note of a task's volumes, which continues that of the task from which it has taken them over."""
    holder = holder_among(view.tasks.by_slot(task.service_id, task.slot))
    if holder is None or holder.unnamed_volumes is None or not names.items() & held_volumes(holder).items():
        return UnnamedVolumes(names=names)
    failed_starts = holder.unnamed_volumes.failed_starts if holder.spec_version == task.spec_version else 0
    return UnnamedVolumes(names=names, is_reused=True, failed_starts=failed_starts)


def _leave_behind(tx: Transaction, in_slot: Sequence[Task]) -> None:
    """Marks the tasks of a slot that hold a volume without which the replica has gone on. Their nodes then remove
    their containers, and move the volumes that no other container has into the trash.
    """
    if (holder := holder_among(in_slot)) is None:
        return
    # In a start-first update, the task that is left running decides, whether it is the old or the new task.
    current = [task for task in in_slot if task.is_wanted and task.status.has_process] or [holder]
    held = {name for task in current for name in held_volumes(task).values()}
    named = {mount.source for task in current for mount in task.spec.container_spec.mounts}
    for task in in_slot:
        lacking = {path: name for path, name in held_volumes(task).items() if name not in held}
        if lacking and task.unnamed_volumes is not None and (task.status.state.ended or not task.is_wanted):
            names = {path: name for path, name in lacking.items() if name not in named}
            volumes = replace(task.unnamed_volumes, names=names, is_left_behind=True)
            tx.update(replace(task, unnamed_volumes=volumes))


def _prepared_elsewhere(view: View, task: Task) -> list[Task]:
    """Returns the held tasks of the same slot that are placed on another node than ``task``, although that task's
    node has their data and takes tasks. Redis, for example, may first write when it is stopped.
    """
    node = view.nodes.get(task.node_id)
    if node is None or node.spec.availability is not NodeAvailability.ACTIVE:
        return []
    held = (t for t in view.tasks.by_slot(task.service_id, task.slot) if t.desired_state is TaskState.READY)
    placed = (other for other in held if other.is_placed and not other.status.state.ended)
    return [other for other in placed if other.node_id != node.id and home_of(view, other) == node.id]
