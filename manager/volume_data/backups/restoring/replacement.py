"""The operation that gives an existing volume other data, such as that of a backup. Pure.

It restores the new data beside the volume (unless the data is another volume's), stops the tasks, swaps the two,
and starts the tasks. ``replacement_plan.py`` decides beforehand whether that is possible, and on which node.

1. The ``Volume`` object keeps its ``uid`` and settings, except that it takes the size of a larger volume that is
   swapped in. The replaced data, if the node has any, becomes a volume of its own.
2. If the volume's node is down or removed, another node gets the data and the volume.
3. As a *part* of a Compose project's restore, the operation waits before the stop, before the swap and after it,
   so that all volumes take these steps together.
4. A host path that is a mount point has its new data restored inside itself, where its tasks could change that
   data: the entrypoints of many images give every file there to their own user. So its tasks stop first.
"""

import json
import posixpath
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from pyswarm.common.causes import Stage, TaskCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import SPARED_LABEL
from pyswarm.common.errors import FailedPrecondition, PyswarmError, causes_of
from pyswarm.common.ids import new_id
from pyswarm.common.text import one_line
from pyswarm.common.types import Task, TaskState, Volume, VolumeSpec
from pyswarm.common.types.backup import Backup, RestoreOrder
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState, StreamEnd
from pyswarm.common.types.replacement import KEPT_INFIX, STAGING_SUFFIX, FormerData, Swap
from pyswarm.common.types.replication import ReplicaOrder, Replication
from pyswarm.common.types.volume import Replacement, VolumeSettings
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import put_volume
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.marks import note_returned
from pyswarm.manager.resources.volume_records.mismatches import restore_warnings
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import with_own_copy
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.tasks.orchestrator.features.recovery_order import start_in_order
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan, require_name_free
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.handover import hand_over
from pyswarm.manager.volume_data.operations.path_targets import making_room
from pyswarm.manager.volume_data.operations.replicas import replica_order
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange, advanced, result_of
from pyswarm.manager.volume_data.roles import decisions
from pyswarm.proto import jobs as actions
from pyswarm.proto.jobs import JobKind

#: How often a node is asked to swap, as a swap that it did not confirm may have happened. Waiting for a node that
#: is down uses up no attempt.
MAX_SWAP_ATTEMPTS = 3
#: How much of a volume's name is used in derived names, which leaves room for a suffix.
_MAX_STEM_CHARS = 230
_MAX_NAME_CHARS = 255
_MAX_FILE_STEM_BYTES = 220


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    #: The volume's ID, which changes with the swap if another node gets the volume.
    volume_id: str
    node_id: str
    swap: Swap
    #: The source of the new data. Neither ``backup`` nor ``sender`` is set if the source is another volume.
    backup: Backup | None = None
    sender: StreamEnd | None = None
    swap_attempts: int = 0
    standby_node_id: str = ""
    is_standby_last_copy: bool = False


def begin(tx: Transaction, planned: ReplacementPlan, together: Sequence[ReplacementPlan] = ()) -> Operation:
    """Starts the operation that replaces a volume's data as planned. ``together`` are the plans of all volumes
    that the same restore replaces.
    """
    volume, source, node, location, is_mount_point, spared = planned
    name = volume.spec.name
    if isinstance(source, Volume):
        incoming = kept = source.spec.name
    else:
        incoming = (location if is_path(name) else name[:_MAX_STEM_CHARS]) + STAGING_SUFFIX
        kept = _kept_name(planned.kept_stem, time_in_name(tx.now))
    stack = records.stack_label(volume.spec.labels)
    swap = Swap(
        name=name,
        incoming=incoming,
        kept=kept,
        is_sized=bool(volume.settings.size_bytes),
        labels=volume.spec.labels,
        kept_labels=stack,
        uid=volume.uid,
        real_path="" if location == name else location,
        spared=spared,
        is_plain_directory=bool(spared) and not is_mount_point,
    )
    backup = source if isinstance(source, Backup) else None
    data = _Data(
        repository=backup.repository if backup is not None else Repository(),
        volume_id=volume.id,
        node_id=node.id,
        swap=swap,
        backup=backup,
        sender=source if isinstance(source, StreamEnd) else None,
    )
    locked = dict.fromkeys(
        (volume.id, *(volume_id(node.id, locked_name) for locked_name in (name, incoming, kept)))
    )
    title = on_host(tx.view.nodes.display_name(node.id), name)
    spec = OperationSpec(kind=records.REPLACE, name=title, labels=stack, volumes=tuple(locked))
    running = steps.running_on(tx.view, volume.id)
    # An operation that waits for the lost node cannot succeed, and is interrupted. A failover or a recovery can
    # succeed.
    is_stuck = running is not None and is_gone(tx.view, volume.node_id) and not _is_rescue(running, volume)
    warnings = (*restore_warnings(tx.view, [data.repository.volume_id]), *_unrestored_inside(planned, together))
    return steps.begin(tx, spec, data, Stage.CHECKING_VOLUME, preempt=is_stuck, warnings=warnings)


def _unrestored_inside(planned: ReplacementPlan, together: Sequence[ReplacementPlan]) -> Iterator[str]:
    """Yields a warning for each spared path that none of the plans ``together`` restores."""
    restored = {path for other in together for path in (other.volume.spec.name, other.location)}
    for relative in planned.spared:
        path = posixpath.join(planned.volume.spec.name, relative)
        if KEPT_INFIX not in relative and restored.isdisjoint((path, posixpath.join(planned.location, relative))):
            yield f"{path} is not restored with {planned.volume.spec.name}, as it has had backups of its own"


def time_in_name(at: datetime) -> str:
    """Returns the timestamp, such as ``20250131-235959``, that ends the name under which a volume's former data is
    kept, for a replacement of that data that began at ``at``.
    """
    return f"{at:%Y%m%d-%H%M%S}"


def _kept_name(stem: str, time: str) -> str:
    if not is_path(stem):
        return f"{stem[:_MAX_STEM_CHARS]}{KEPT_INFIX}{time}"
    directory, name = posixpath.split(stem)
    name = name.encode()[:_MAX_FILE_STEM_BYTES].decode(errors="ignore")
    return posixpath.join(directory, f"{name}{KEPT_INFIX}{time}")


def replaced_data(view: View, volume: Volume, time: str) -> Volume | None:
    """Returns the volume in which the former data of ``volume`` is kept since it was replaced at ``time`` (a
    timestamp from ``time_in_name``), or None if the volume's node has no such data.
    """
    for kept in view.volumes.values():
        # Users read the time from the copy's name, which stays when the data is swapped back and forth.
        if kept.node_id == volume.node_id and kept.spec.name.endswith(f"{KEPT_INFIX}{time}"):
            mark = set_aside_of(kept)
            if mark is not None and mark.name in (volume.spec.name, volume.real_path):
                return kept
    return None


def _is_rescue(op: Operation, lost: Volume) -> bool:
    """Returns whether the operation brings a lost volume back on another node."""
    if op.spec.kind == records.REPLACE:
        return steps.data_of(op, _Data).node_id != lost.node_id
    return op.spec.kind in (records.RESTORE, "failover")


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of the operation that replaces a volume's data, or what it waits for."""
    if op.spec.parent and op.stage in (Stage.STAGED, Stage.CHECKED, Stage.STARTING_TASKS):
        parent = view.operations.get(op.spec.parent)
        if parent is not None and parent.state is OperationState.RUNNING:
            return WaitForChange("the other volumes")
        ended = steps.completed(op, op.result) if op.stage is Stage.STARTING_TASKS else steps.aborted(op, "")
        return Run((), lambda _tx, _results: ended)
    decide = {
        Stage.CHECKING_VOLUME: _prepare,
        Stage.RESTORING_BESIDE: _restore,
        Stage.STOPPING_TASKS: _check_swap,
        Stage.SWAPPING: _swap,
        Stage.CLEARING_STANDBY: _clear_standby,
        Stage.STARTING_TASKS: _await_tasks,
    }[steps.stage_of(op)]
    data = steps.data_of(op, _Data)
    return decide(view, op, data, _volume(view, data))


def continued(op: Operation) -> Operation:
    """Returns an operation that replaces a volume's data, advanced to its next step from one at which it can wait
    for the other volumes of a project: ``STAGED`` (ready to stop its tasks) or ``CHECKED`` (ready to swap the
    data).
    """
    if op.stage is Stage.STAGED:
        return _after_stop(op, steps.data_of(op, _Data))
    return advanced(op, Stage.SWAPPING, is_committed=True)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Returns the job that removes any data which was restored for a volume's failed replacement. Returns no job
    if the operation has failed at its first step, before any data is written, or after the swap has made that data
    the volume's.
    """
    data = steps.data_of(op, _Data)
    return (
        []
        if op.stage in (Stage.CHECKING_VOLUME, Stage.CLEARING_STANDBY, Stage.STARTING_TASKS)
        else [_order(data, actions.DISCARD_REPLACEMENT)]
    )


def _volume(view: View, data: _Data) -> Volume:
    if (volume := view.volumes.get(data.volume_id)) is None:
        raise FailedPrecondition(f"volume {data.swap.name} was moved or removed meanwhile")
    return volume


def _order(data: _Data, action: JobKind[Swap, Any]) -> Order:
    return Order.of(data.node_id, action, data.swap)


def _restores_after_stop(swap: Swap) -> bool:
    return swap.is_staged and swap.is_mount_point


def _after_stop(op: Operation, data: _Data) -> Operation:
    """Returns the operation that replaces a volume's data, advanced to the first step for which the volume's tasks
    have to be stopped.
    """
    stops = tuple(volume_id(data.node_id, name) for name in (data.swap.name, data.swap.incoming))
    return advanced(
        op, Stage.RESTORING_BESIDE if _restores_after_stop(data.swap) else Stage.STOPPING_TASKS, stops=stops
    )


def _staged(op: Operation, data: _Data) -> Operation:
    """Returns the operation that replaces a volume's data, advanced once it is ready to stop the volume's tasks.
    As a part of a project's restore it goes to the step ``STAGED``, to wait for the other volumes. Otherwise it
    goes on to stop them.
    """
    return advanced(op, Stage.STAGED) if op.spec.parent else _after_stop(op, data)


def _prepare(view: View, op: Operation, data: _Data, volume: Volume) -> Run:
    if volume.node_id != data.node_id and (room := making_room(view, op, data.node_id, [data.swap.name])):
        return room
    restores_now = data.swap.is_staged and not _restores_after_stop(data.swap)
    following = advanced(op, Stage.RESTORING_BESIDE) if restores_now else _staged(op, data)
    return Run([_order(data, actions.PREPARE_REPLACEMENT)], lambda _tx, _results: following)


def _restore(view: View, op: Operation, data: _Data, volume: Volume) -> Run | WaitForChange:
    order = RestoreOrder(
        volume=data.swap.incoming, settings=volume.settings, labels=volume.spec.labels, replaces=data.swap.location
    )
    job = restore.job(view, op, data.node_id, order, data.backup or data.sender)
    following = advanced(op, Stage.STOPPING_TASKS) if _restores_after_stop(data.swap) else _staged(op, data)
    return records.wait_for_pruning(view, op) or Run([job], lambda _tx, _results: following)


def _check_swap(_view: View, op: Operation, data: _Data, _volume_before: Volume) -> Run:
    """Returns the step in which the node checks that it can swap the volume's data for the new data. Unless the
    operation is a part of a project's restore, it can no longer be cancelled after that.
    """

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        volume = _volume(tx.view, data)
        if volume.node_id != data.node_id:
            require_name_free(tx.view, data.swap.name, data.node_id)
        swap = replace(
            data.swap, inode=result_of(actions.CHECK_REPLACEMENT, results[0]), epoch=volume.replication.epoch + 1
        )
        mark = SetAside(reason=SetAsideReason.REPLACED, at=tx.now, uid=volume.uid, name=volume.spec.name)
        swap = replace(swap, set_aside=replace(mark, operation_id=op.spec.parent or op.id))
        checked = advanced(op, Stage.CHECKED, replace(data, swap=swap))
        return checked if op.spec.parent else continued(checked)

    return Run([_order(data, actions.CHECK_REPLACEMENT)], then)


def _swap(view: View, op: Operation, data: _Data, _volume: Volume) -> Run | WaitForChange:
    """Returns the job that swaps the volume with its new data, which is retried after an error. Waits while the
    node is down.
    """
    if data.node_id in view.nodes and is_gone(view, data.node_id):
        return WaitForChange(f"{view.nodes.display_name(data.node_id)}, which is down")

    def retry(error: PyswarmError) -> Operation:
        if data.swap_attempts + 1 >= MAX_SWAP_ATTEMPTS:
            return steps.aborted(
                op, f"{error}; nothing was swapped unless volume {data.swap.kept} is new", causes_of(error)
            )
        return advanced(op, Stage.SWAPPING, replace(data, swap_attempts=data.swap_attempts + 1))

    return Run(
        [_order(data, actions.SWAP_REPLACEMENT)],
        lambda tx, results: _swapped(tx, op, data, result_of(actions.SWAP_REPLACEMENT, results[0])),
        on_error=retry,
    )


def _swapped(tx: Transaction, op: Operation, data: _Data, former: FormerData) -> Operation:
    """Stores the volume with its new data, and the volume that keeps the replaced data if the node had any, once
    the node has swapped the two. Returns the operation at its next step. ``former`` says in what state the node
    has found the replaced data.
    """
    before, name = _volume(tx.view, data), data.swap.name
    volume = replace(
        before,
        has_data=True,
        is_missing=False,
        mount_point=data.swap.location if data.swap.is_mount_point else "",
        inner_disks=(),
        real_path=data.swap.location if before.real_path else "",
        replication=_without_standby(before, data, former),
        replacement=Replacement(at=tx.now, backup_id=data.backup.original_id if data.backup is not None else ""),
        trash_entry_id="",
    )
    if (other := tx.view.volumes.get(volume_id(data.node_id, data.swap.incoming))) is not None:
        size_bytes = max(before.settings.size_bytes, other.settings.size_bytes)
        volume = replace(
            volume, settings=replace(before.settings, size_bytes=size_bytes), trash_entry_id=other.trash_entry_id
        )
    _record_kept(tx, data, before, other, former)
    warnings = op.warnings
    if before.node_id == data.node_id:
        tx.update(volume)
        start_in_order(tx, (claim.service_id for claim in volume.claims))
    else:
        old = f"{hostname_of(tx.view, before)}/{name}-unsent"
        fate = "" if is_path(name) else f": if that returns, it keeps it as {old}"
        warnings += (f"the replaced data stays on its host{fate}",)
        volume = replace(volume, outdated=with_own_copy(tx, before, op))
        volume = hand_over(tx, volume, data.node_id, volume.replication)
    if data.backup is not None:
        note_returned(tx, volume.id, data.backup.repository.volume_id)
    _forget_obstacles(tx, volume)
    standby_node_id = before.replication.standby_node_id
    data = replace(
        data,
        volume_id=volume.id,
        standby_node_id=standby_node_id,
        is_standby_last_copy=former is not FormerData.INTACT or before.node_id != data.node_id,
    )
    # This lock keeps the next round from overwriting the standby.
    locked = (*op.spec.volumes, volume_id(standby_node_id, name)) if standby_node_id else op.spec.volumes
    kept_ref = ""
    if former is not FormerData.MISSING:
        kept_ref = on_host(tx.view.nodes.ref_of(data.node_id), data.swap.kept)
    return advanced(
        op,
        Stage.CLEARING_STANDBY if standby_node_id else Stage.STARTING_TASKS,
        data,
        spec=replace(op.spec, volumes=tuple(dict.fromkeys(locked))),
        stops=(),
        result=kept_ref,
        warnings=warnings,
    )


def _without_standby(before: Volume, data: _Data, former: FormerData) -> Replication:
    """Returns the volume's replication state after its data was replaced. It has the next epoch, and no standby
    that counts as up to date, as the standby still has the replaced data.
    """
    old = before.replication
    new = Replication(epoch=max(data.swap.epoch, old.epoch))
    if old.synchronous is None or before.node_id != data.node_id:
        return new
    # Unless the host has kept the replaced data, the standby has to.
    decide = decisions.replaced if former is FormerData.INTACT else decisions.kept
    state = decide(old.synchronous) if before.is_on_drbd else old.synchronous
    return replace(new, synchronous=state, sync_status=old.sync_status)


def _forget_obstacles(tx: Transaction, volume: Volume) -> None:
    """Clears the errors of the volume's pending tasks, which may have waited because the data was lost. The
    scheduler reports again whatever still holds them up.
    """
    for claim in volume.claims:
        for task in list(tx.view.tasks.by_slot(claim.service_id, claim.slot or volume.node_id)):
            if task.is_wanted and not task.is_placed and task.status.err:
                tx.update(replace(task, status=task.status.with_error("")))


def _record_kept(tx: Transaction, data: _Data, before: Volume, other: Volume | None, former: FormerData) -> None:
    """Stores the ``Volume`` object under which a volume's replaced data is kept, so that its size counts and it is
    known while its node is down. If the new data came from the volume ``other``, that object is updated instead,
    or deleted if there was no former data for it to get.
    """
    size_bytes, file_system = before.settings.size_bytes, before.settings.file_system
    lacking = {SPARED_LABEL: json.dumps(data.swap.spared)} if data.swap.spared else {}
    if other is not None and former is FormerData.MISSING:
        tx.delete(other)
    elif other is not None:
        settings = replace(other.settings, size_bytes=size_bytes)
        tx.update(
            replace(
                other,
                spec=replace(other.spec, labels=other.spec.labels | lacking),
                settings=settings,
                replacement=Replacement(at=tx.now),
                set_aside=data.swap.set_aside,
                trash_entry_id=before.trash_entry_id,
            )
        )
    elif former is not FormerData.MISSING:
        kept = Volume(
            id=volume_id(data.node_id, data.swap.kept),
            spec=VolumeSpec(name=data.swap.kept, labels=data.swap.kept_labels | lacking),
            node_id=data.node_id,
            uid=new_id(),
            settings=VolumeSettings(size_bytes=size_bytes, file_system=file_system),
            has_data=True,
            set_aside=data.swap.set_aside,
            trash_entry_id=before.trash_entry_id,
        )
        put_volume(tx, kept)


def _clear_standby(view: View, op: Operation, data: _Data, volume: Volume) -> Run:
    """Returns the step that deletes a volume's asynchronous standby copy after the volume's data was replaced, to
    make room for a new standby. If it may be the last copy of the replaced data, it is kept as an ordinary volume
    instead.

    If the standby's node does not answer, or the node that keeps the replaced data does not, ``standby.decisions``
    deals with the copy later.
    """
    following, node_id = advanced(op, Stage.STARTING_TASKS), data.standby_node_id
    witness = "" if data.is_standby_last_copy else data.node_id
    if is_gone(view, node_id) or (witness and is_gone(view, witness)):
        return Run((), lambda _tx, _results: following)

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        if data.is_standby_last_copy and (name := result_of(actions.RELEASE_REPLICA, results[0])):
            ref = on_host(tx.view.nodes.display_name(node_id), one_line(name, _MAX_NAME_CHARS))
            return replace(
                following, warnings=(*op.warnings, f"the standby of the replaced data is kept as {ref}")
            )
        return following

    action: JobKind[ReplicaOrder, Any] = (
        actions.RELEASE_REPLICA if data.is_standby_last_copy else actions.DROP_REPLICA
    )
    mark = data.swap.set_aside and replace(data.swap.set_aside, reason=SetAsideReason.STANDBY)
    order = replace(replica_order(volume, node_id), set_aside=mark)
    job = Order.of(node_id, action, order)._replace(witness=witness)
    return Run([job], then, on_error=lambda _error: following)


def _why_not_started(view: View, task: Task) -> str:
    """Returns what keeps a task from starting. It is an empty text if nothing does, or if the task only waits for
    an operation on its volume, or for the services that are recovered with it.
    """
    service = view.services.get(task.service_id)
    if task.waiting_for and service is not None and service.dependencies_met is None:
        return task.waiting_for
    return "" if TaskCause.HELD in task.status.causes else task.status.err


def _await_tasks(view: View, op: Operation, _data: _Data, volume: Volume) -> Run | WaitForChange:
    """Returns a wait until the tasks of a volume with new data run, and then the step that completes the
    operation. A task that cannot start only causes a warning.
    """
    warnings = list(op.warnings)
    for claim in volume.claims:
        tasks = view.tasks.by_slot(claim.service_id, claim.slot or volume.node_id)
        wanted = [task for task in tasks if task.is_wanted]
        if not wanted or any(task.status.state in (TaskState.RUNNING, TaskState.COMPLETE) for task in wanted):
            continue
        # What has failed before the swap says nothing about the new data.
        since = volume.replacement.at if volume.replacement is not None else op.created_at
        tried = [task for task in tasks if task.is_wanted or task.created_at >= since]
        reasons = (_why_not_started(view, task) for task in tried)
        obstacle = "its node is down" if is_gone(view, volume.node_id) else next(filter(None, reasons), "")
        name = f"{claim.service_name}.{wanted[0].slot_name}"
        if not obstacle:
            return WaitForChange(f"task {name}")
        warnings.append(
            f"{name} does not run yet: {obstacle}; see {quoted_command('pyswarm service why', claim.service_name)}"
        )
    return Run((), lambda _tx, _results: steps.completed(replace(op, warnings=tuple(warnings)), op.result))
