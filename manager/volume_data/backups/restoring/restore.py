"""The operation that makes a new volume from a backup or an archive. Pure.

The ``Volume`` object is stored from the start, so that tasks which mount the volume wait for it. If the restore
fails, ``schedule.failed_restores`` finds that object.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, Volume, VolumeSpec
from pyswarm.common.types.backup import Backup, ReadOrder, RestoreOrder
from pyswarm.common.types.backup_store import Repository, RepositoryAccess
from pyswarm.common.types.operation import Operation, OperationSpec, StreamEnd
from pyswarm.common.types.replication import ReplicaOrder, Replication
from pyswarm.common.types.volume import RemovedVolume, Replacement, RestoreState, VolumeSettings
from pyswarm.common.volumes.epochs import epoch_label, successor_epoch
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import with_history
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mismatches import restore_warnings
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import forget_given_up, given_up_on, with_passed_over_copies
from pyswarm.manager.resources.volume_records.successors import as_restored
from pyswarm.manager.volume_data.backups import large, rates, records
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.handover import hand_over
from pyswarm.manager.volume_data.operations.path_targets import making_room, note_inner_copies
from pyswarm.manager.volume_data.operations.restorability import require_paths
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.returned_volumes import give_to_tasks
from pyswarm.proto import jobs as actions

_MAX_NAME_CHARS = 255


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    volume: Volume
    backup: Backup | None
    sender: StreamEnd | None
    replaces: str


def begin(
    tx: Transaction,
    source: Backup | StreamEnd,
    spec: VolumeSpec,
    settings: VolumeSettings,
    node: Node,
    *,
    replaces: str = "",
) -> Operation:
    """Starts the operation that makes a new volume on ``node`` from a backup, or from the archive that the gateway
    at ``source`` sends.

    ``replaces`` is the ID of a lost volume of the same name. The new volume gets its ``uid``, which backups refer
    to, and the service replicas that kept data in it.
    """
    steps.require_reported(node)
    require_paths(tx.view, node, [spec.name])
    name = on_host(node.display_name, spec.name)
    if (lost := tx.view.volumes.get(replaces)) is not None:
        spec = replace(spec, labels=spec.labels | epoch_label(lost.uid, successor_epoch(lost), spec.name))
        node_ids = tuple(sorted({*lost.replication.restore_node_ids, node.id}))
        tx.update(replace(lost, replication=replace(lost.replication, restore_node_ids=node_ids)))
    volume = Volume(
        id=volume_id(node.id, spec.name),
        spec=spec,
        node_id=node.id,
        settings=settings,
        restore=RestoreState.RUNNING,
    )
    steps.require_idle(tx.view, volume.id)
    if (present := tx.view.volumes.get(volume.id)) is None:
        tx.create(volume)
    elif Dataset(present).has_failed_restore:
        tx.update(replace(volume, version=present.version))
    else:
        raise AlreadyExists(f"volume {name} already exists: choose another name, or add --replace")
    if not replaces:
        # The record of a failed attempt on another node has kept tasks waiting. They now wait for the new record.
        for other in tx.view.volumes.named(spec.name):
            if Dataset(other).has_failed_restore and other.spec.name == spec.name:
                tx.delete(other)
    backup, sender = (source, None) if isinstance(source, Backup) else (None, source)
    repository = backup.repository if backup is not None else Repository()
    volume = volume if replaces else as_restored(tx.view, volume, backup)
    data = _Data(repository=repository, volume=volume, backup=backup, sender=sender, replaces=replaces)
    locked = (volume.id, replaces) if replaces else (volume.id,)
    labels = records.stack_label(spec.labels)
    if sender is not None and SOURCE_LABEL in spec.labels:
        # The label tells the upload of a project's directory from a recovery.
        labels = {**labels, SOURCE_LABEL: spec.labels[SOURCE_LABEL]}
    about = OperationSpec(kind=records.RESTORE, name=name, labels=labels, volumes=locked)
    step = Stage.SETTING_ASIDE if replaces and given_up_on(tx.view, node.id, spec.name) else Stage.RESTORING
    return steps.begin(tx, about, data, step, stops=(volume.id,), preempt=bool(replaces))


def begin_recovery(tx: Transaction, lost: Volume, backup_id: str, node_id: str) -> Operation:
    """Starts the operation that restores one of a lost volume's backups on another node, in place of that
    volume.
    """
    backup, node = records.find_backup(tx.view, backup_id), tx.view.nodes.find(node_id)
    return begin(tx, backup, lost.spec, lost.settings, node, replaces=lost.id)


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a restore: a node's job that creates the volume, or a wait while the volume's
    backups are pruned.

    In two cases, a job that renames old data of that name on the node comes first. One is a host path that was
    left there when the path went to another node. The other is the recovery of a lost volume to a node that still
    has a volume which was removed while the node did not answer.
    """
    data = steps.data_of(op, _Data)
    volume = data.volume
    if op.stage is Stage.SETTING_ASIDE and (removed := given_up_on(view, volume.node_id, volume.spec.name)):
        return _set_aside(op, removed)
    if (room := making_room(view, op, volume.node_id, [volume.spec.name])) is not None:
        return room
    order = RestoreOrder(volume=volume.spec.name, settings=volume.settings, labels=volume.spec.labels)
    orders = [job(view, op, volume.node_id, order, data.backup or data.sender)]
    return records.wait_for_pruning(view, op) or Run(orders, lambda tx, _results: _restored(tx, op, data))


def _set_aside(op: Operation, removed: RemovedVolume) -> Run:
    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        forget_given_up(tx, removed)
        name = one_line(steps.result_of(actions.SET_ASIDE_BY_NAME, results[0]), _MAX_NAME_CHARS)
        note = f"the data that was given up in {op.spec.name} is kept there as {name}"
        return replace(steps.advanced(op, Stage.RESTORING), warnings=(note,) if name else ())

    order = ReplicaOrder(uid=removed.uid, name=removed.name, epoch=removed.epoch + 1)
    return Run([Order.of(removed.given_up_on, actions.SET_ASIDE_BY_NAME, order)], then)


def job(view: View, op: Operation, node_id: str, order: RestoreOrder, source: Backup | StreamEnd | None) -> Order:
    """Returns the job with which a node creates the volume that ``order`` describes from ``source``: a backup, or
    an archive on a stream.
    """
    if isinstance(source, Backup):
        access = grant(view, source.repository, node_id, RepositoryAccess.READ, op.id)
        order = replace(order, backup=ReadOrder(backup=source, grant=access))
    elif source is not None:
        order = replace(order, archive=replace(source, id=op.id))
    return Order.of(node_id, actions.RESTORE_BACKUP, order)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Returns the job that cleans up the node after a failed or cancelled restore. It removes a named volume if
    this operation has made it. Of a host path, it removes only new data that is not in place yet.
    """
    volume = steps.data_of(op, _Data).volume
    return [Order.of(volume.node_id, actions.DISCARD_RESTORE, volume.spec.name)]


def _passes_over_copy(view: View, lost: Volume, backup: Backup) -> bool:
    """Returns whether the lost volume has a backup or standby that is newer than the restored ``backup``.

    Such a copy has writes that the volume will lack. So it has to be kept, but must no longer count as a copy of
    the volume.
    """
    return any(copy.at > backup.fresh_at for copy in Dataset(lost).copies(view))


def _restored(tx: Transaction, op: Operation, data: _Data) -> Operation:
    """Stores that the restored volume has its data, and returns the operation as completed. If the new volume
    replaces a lost one, it takes over that volume's ``uid`` and the service replicas that kept data in it.
    """
    volume, lost = tx.view.volumes.get(data.volume.id), tx.view.volumes.get(data.replaces)
    if volume is None:
        raise FailedPrecondition(f"volume {op.spec.name} was removed meanwhile")
    if lost is None:
        volume = replace(volume, uid=volume.uid or data.volume.uid, replication=data.volume.replication)
        volume = with_history(tx, volume, data.backup)
        tx.update(replace(volume, uid=volume.uid or new_id(), has_data=True, restore=RestoreState.COMPLETE))
        give_to_tasks(tx, volume)
    else:
        outdated = with_passed_over_copies(tx, lost, op)
        note_inner_copies(tx, lost, volume.node_id)
        volume = hand_over(tx, lost, volume.node_id, Replication(epoch=successor_epoch(lost)))
        if data.backup is not None and _passes_over_copy(tx.view, lost, data.backup):
            volume = replace(volume, replacement=Replacement(at=tx.now, backup_id=data.backup.original_id))
        # It belongs to the lost volume's slots, so further replicas are not pinned to it.
        tx.update(replace(volume, uid=lost.uid or new_id(), restore=RestoreState.NONE, outdated=outdated))
    if data.backup is not None:
        _note_rate(tx, op, data.backup)
        op = replace(op, warnings=(*op.warnings, *restore_warnings(tx.view, [data.repository.volume_id])))
    return steps.completed(op, op.spec.name)


def _note_rate(tx: Transaction, op: Operation, backup: Backup) -> None:
    """Stores the rate of a finished restore in its volume's newest backup, from which later backups take it."""
    bytes_per_s = rates.measured(tx.view, large.data_bytes(backup), (tx.now - op.updated_at).total_seconds())
    own = records.by_volume(records.listed(tx.view)).get(backup.repository.volume_id)
    if bytes_per_s and own:
        for copy in records.all_copies(tx.view, own[-1]):
            tx.update(replace(copy, bytes_per_s=bytes_per_s))
