"""Shows an operation to users with the progress of its parts. Pure."""

from collections.abc import Callable

from msgspec.structs import replace

from pyswarm.common.types.operation import Operation, OperationProgress, OperationState, OperationStatus
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.naming import with_display_names
from pyswarm.manager.volume_data.operations import steps

#: Returns the progress of an operation's present step, by the operation's ID.
ProgressOf = Callable[[str], OperationProgress]


def running_parts(view: View, op: Operation) -> list[Operation]:
    """Returns the running operations that ``op`` has started as parts of its work, such as the moves of single
    volumes.
    """
    return [o for o in view.operations.values() if o.spec.parent == op.id and o.state is OperationState.RUNNING]


def with_progress(view: View, op: Operation, progress_of: ProgressOf) -> OperationStatus:
    """Returns an operation with its progress, for clients. While the operation has running parts, the step and the
    progress of one part are shown.
    """
    parts = running_parts(view, op) if not op.state.ended else []
    shown = min(parts, key=lambda part: bool(progress_of(part.id).waits_for), default=op)
    step = op.step if shown is op else f"{with_display_names(view, steps.title(shown))}: {shown.step}"
    return OperationStatus(
        operation=replace(op, step=step, stage=None, data=b""),
        progress=progress_of(shown.id),
        display_name=with_display_names(view, op.spec.name),
    )
