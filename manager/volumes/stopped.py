"""Which tasks an operation keeps stopped, so that nothing writes to its volumes. Pure."""

from pyswarm.common.stop_reasons import HELD
from pyswarm.common.types import Task, Volume
from pyswarm.common.types.operation import Operation
from pyswarm.manager.state import View
from pyswarm.manager.volumes.mounts import named_volumes


def tasks_using(view: View, volume: Volume) -> list[Task]:
    """The tasks that mount the volume and were not seen to have ended."""
    placed = (t for t in view.tasks.by_node(volume.node_id) if t.is_placed and not t.status.state.ended)
    return [task for task in placed if _mounts(task, volume)]


def stopped_volumes(view: View) -> list[tuple[Volume, Operation]]:
    """The volumes whose tasks must not run, each with the operation that needs that."""
    stops = ((view.volumes.get(volume_id), op) for op in view.operations.values() for volume_id in op.stops)
    return [(volume, op) for volume, op in stops if volume is not None]


def why_held(stopped: list[tuple[Volume, Operation]], task: Task, node_id: str) -> str:
    """Why a task must wait, if it has data in one of these volumes or would mount one on that node; else empty."""
    for volume, op in stopped:
        has_data = task.slot and any((c.service_id, c.slot) == (task.service_id, task.slot) for c in volume.claims)
        if (has_data or node_id == volume.node_id) and _mounts(task, volume):
            return f"{HELD}{op.spec.kind} of volume {volume.spec.name}"
    return ""


def _mounts(task: Task, volume: Volume) -> bool:
    return any(spec.name == volume.spec.name for spec in named_volumes(task))
