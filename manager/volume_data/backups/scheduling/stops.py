"""Decides which running large backups and large second copies are cancelled. Pure.

They take hours, so the conditions under which they began may end meanwhile: the user withdraws the consent or
drains the store's host, or other programs fill its disk. What they have written stays, and a later attempt
continues from it. Work that a user has asked for, such as a volume's own schedule, is never cancelled.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.types.large_data import LargeBackups
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backups import large, records
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backupstores.choice import free_bytes
from pyswarm.manager.volume_data.operations import steps


def stopped_operations(view: View) -> Iterator[Operation]:
    """Yields each operation that must not go on, marked as cancelled and with a warning that says why."""
    large_operations = [op for op in steps.unfinished(view) if op.spec.is_large]
    if not large_operations:
        return
    backups: dict[str, create.RunningBackup] = {}
    for backup in create.running_backups(view):
        backups.setdefault(backup.operation_id, backup)
    for op in large_operations:
        is_writing = op.state is OperationState.RUNNING and not op.is_committed
        if is_writing and (reason := _why_stopped(view, op, backups.get(op.id))):
            yield steps.aborted(replace(op, warnings=(f"it was stopped, as {reason}",)), "")


def _why_stopped(view: View, op: Operation, running: create.RunningBackup | None) -> str:
    if op.spec.kind == records.COPY:
        node_id = large.copy_target_of(op).node_id
        return "" if op.spec.parent else _drain_of(view, node_id) or _lack_of_room(view, node_id)
    if running is None or not op.spec.is_preemptible:
        return ""
    if large.setting(view) is LargeBackups.OFF:
        return "large backups were turned off"
    if running.repository.store:
        return "" if large.may_use_s3(view, running.volume) else "large data is no longer to go to S3"
    if reason := _drain_of(view, running.repository.node_id):
        return reason
    # A backup that only reads all files again adds little, and has begun without the fifth.
    if large.is_large(view, large.growth_bytes(view, running.repository, running.size_bytes)):
        return _lack_of_room(view, running.repository.node_id)
    return ""


def _drain_of(view: View, node_id: str) -> str:
    is_drained = any(op.spec.kind == steps.DRAIN and node_id in op.spec.volumes for op in steps.unfinished(view))
    return f"{view.nodes.display_name(node_id)} is being drained" if is_drained else ""


def _lack_of_room(view: View, node_id: str) -> str:
    node = view.nodes.get(node_id)
    if node is None or free_bytes(view, node_id) >= large.kept_bytes(node):
        return ""
    return f"less than a fifth of the disk of {node.display_name} is free"
