"""Decides how the timeline tells of the anonymous volumes that replicas leave behind. Pure.

- Each volume gets one entry, however many tasks have used it.
- The volumes of a crash loop are counted in the entry before them, which names the data that matters.
- The removal of a whole service gets no such entry.
"""

from collections.abc import Iterator, Mapping
from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.unnamed_data import held_volumes
from pyswarm.common.text import excerpt
from pyswarm.common.types import Task
from pyswarm.common.types.saved_logs import SERIES_GAP_S
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.timeline import Timeline
from pyswarm.manager.monitoring.timeline.entries import recent_entries
from pyswarm.manager.resources.volume_records.unnamed_volumes import has_failed_to_start

#: The longest time for which a crash loop uses one volume. A volume that has lasted longer gets its own entry.
_LOOP_S = 600


def left_data_entries(tx: Transaction, timeline: Timeline) -> Iterator[TimelineEntry]:
    """Yields an entry for each anonymous volume that the transaction leaves behind."""
    holders = [old for old, _ in tx.changed("task") if isinstance(old, Task) and held_volumes(old)]
    told: set[str] = set()
    for task in sorted(holders, key=lambda task: task.created_at):
        for path, name in _left_by(tx.view, task).items():
            if name not in told:
                told.add(name)
                yield _entry(tx, timeline, task, path, name)


def _left_by(view: View, old: Task) -> Mapping[str, str]:
    """Returns the volumes that a task has held, and that its replica no longer has in ``view``."""
    if (task := view.tasks.get(old.id)) is not None:
        volumes = task.unnamed_volumes
        return volumes.names if volumes is not None and volumes.is_left_behind else {}
    if old.service_id not in view.services:
        return {}
    in_slot = view.tasks.by_slot(old.service_id, old.slot)
    held = {name for other in in_slot for name in held_volumes(other).values()}
    return {path: name for path, name in held_volumes(old).items() if name not in held}


def _entry(tx: Transaction, timeline: Timeline, task: Task, path: str, name: str) -> TimelineEntry:
    """Returns the entry for the volume ``name``, of which ``task`` is the oldest user."""
    view, key = tx.view, f"{task.service_id}/{task.slot}/{excerpt(path)}"
    if task.unnamed_volumes is not None and has_failed_to_start(task):
        # A short task history has lost the volume's first user, which may have run for long.
        gap = timedelta(seconds=_LOOP_S if task.unnamed_volumes.is_reused else SERIES_GAP_S)
        for earlier in recent_entries(timeline, task.service_name, tx.now, gap):
            if (earlier.kind, earlier.key) == (TimelineKind.LEFT_DATA, key):
                return replace(earlier, until=tx.now, count=earlier.count + 1)
    what = "has started" if task.id in view.tasks else "was removed, and would start again"
    return TimelineEntry(
        id=f"{name}/left",
        kind=TimelineKind.LEFT_DATA,
        type="service",
        name=task.service_name,
        text=f"Replica {task.slot} {what} without its data in {excerpt(path)}. {_whereabouts(view, task, name)}",
        at=tx.now,
        key=key,
        stacks=(stack_of(task, view),),
        nodes=(view.nodes.display_name(task.node_id),),
    )


def _whereabouts(view: View, task: Task, name: str) -> str:
    if task.node_id not in view.nodes:
        return f"The data is in the volume {name} on a host that was removed from the swarm"
    host = view.nodes.display_name(task.node_id)
    if view.cluster is not None and not view.cluster.spec.pyswarm.volume_trash_s:
        return f"The data is deleted on {host}, as the trash is turned off"
    undelete = quoted_command("pyswarm volume undelete", on_host(view.nodes.ref_of(task.node_id), name))
    return f"The data goes into the trash of {host}, and {undelete} brings it back"
