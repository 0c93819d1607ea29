"""The operation that copies backups from the disk of one node to that of another. Pure.

A manager's node runs restic for it, so that no further worker learns a repository's password.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause, Stage
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.text import one_line
from pyswarm.common.types.backup import Backup, BackupState, CopyOrder
from pyswarm.common.types.backup_store import Repository, RepositoryAccess
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.redundancy import Batch, lock_of
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.backupstores.choice import keeps_backups
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run
from pyswarm.proto import jobs as actions

_MAX_ERROR_CHARS = 400


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    target: Repository
    node_id: str
    backups: tuple[Backup, ...]
    #: The backup at which the copy has failed, which ``damage.doubted_by`` reads.
    backup: Backup | None = None


def begin(tx: Transaction, batch: Batch, parent: str = "") -> Operation:
    """Starts the operation that copies a batch of backups to another node. The caller makes sure that no other
    operation uses the volume's backups.
    """
    newest, target = batch.backups[0], batch.target
    spec = OperationSpec(
        kind=records.COPY,
        name=f"backups of {newest.spec.name} to {tx.view.nodes.display_name(target.node_id)}",
        labels=newest.spec.labels,
        volumes=(lock_of(target.volume_id), lock_of(target.volume_id, target.node_id)),
        parent=parent,
        is_large=batch.is_large,
    )
    node_id = _copying_node_id(tx.view, (newest.repository.node_id, target.node_id))
    data = _Data(repository=newest.repository, target=target, node_id=node_id, backups=tuple(batch.backups))
    return steps.begin(
        tx,
        spec,
        data,
        Stage.COPYING_BACKUPS if records.in_repository(tx.view, target) else Stage.CREATING_REPOSITORY,
    )


def _copying_node_id(view: View, ends: Sequence[str]) -> str:
    """Returns the ID of the manager whose node runs restic for the copy. A manager among ``ends``, the nodes with
    the two repositories, is preferred, as the data then crosses the network less often.
    """
    working = [node.id for node in view.nodes.managers() if keeps_backups(node)]
    if not working:
        raise FailedPrecondition("no manager's node is ready to copy backups: check them with 'pyswarm node ls'")
    return min(working, key=lambda node_id: (node_id not in ends, node_id))


def next_step(view: View, op: Operation) -> Run:
    """Returns the next step of an operation that copies backups to another node: a node's job that copies the
    restic snapshots, after which the managers store a ``Backup`` object for each new copy.

    A new target repository is first created in a step of its own, for which new backups of the volume wait.
    """
    data = steps.data_of(op, _Data)
    order = CopyOrder(
        source=grant(view, data.repository, data.node_id, RepositoryAccess.READ, op.id),
        target=grant(view, data.target, data.node_id, RepositoryAccess.APPEND, op.id),
        snapshot_ids=tuple(backup.snapshot.id for backup in data.backups)
        if op.stage is Stage.COPYING_BACKUPS
        else (),
        is_large=op.spec.is_large,
    )

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        result = steps.result_of(actions.COPY_BACKUPS, results[0])
        if op.stage is Stage.CREATING_REPOSITORY and not result.error:
            return steps.advanced(op, Stage.COPYING_BACKUPS)
        for backup in data.backups:
            if (snapshot_id := result.snapshot_ids.get(backup.snapshot.id)) is not None:
                _record_copy(tx, backup, data.target, snapshot_id)
        left = [backup for backup in data.backups if backup.snapshot.id not in result.snapshot_ids]
        if not left:
            return steps.completed(op)
        # The record of a removed copy causes a pruning of the target, which frees what was written in vain.
        tx.create(records.dropped(_copy_of(left[0], data.target, left[0].snapshot.id)))
        error = one_line(result.error, _MAX_ERROR_CHARS) or "no matching ID found for a snapshot"
        causes = result.noted_causes if result.error else (ErrorCause.DAMAGE,)
        return steps.aborted(steps.advanced(op, op.step, replace(data, backup=left[0])), error, causes)

    return Run([Order.of(data.node_id, actions.COPY_BACKUPS, order)], then)


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed operation that copied backups. The data that the operation has written
    stays in the target repository until a later attempt uses it or a pruning frees it.
    """
    return ()


def _record_copy(tx: Transaction, source: Backup, target: Repository, snapshot_id: str) -> None:
    """Stores a ``Backup`` object for the new copy of ``source`` in the ``target`` repository, unless that snapshot
    has one already. If the backup was removed meanwhile, the new copy is stored as removed too.
    """
    # The removal of a second record would delete the snapshot of the first.
    if any(backup.snapshot.id == snapshot_id for backup in records.in_repository(tx.view, target)):
        return
    present = tx.view.backups.get(source.id)
    copy = _copy_of(present or source, target, snapshot_id)
    tx.create(copy if records.all_copies(tx.view, source) else records.dropped(copy))


def _copy_of(backup: Backup, target: Repository, snapshot_id: str) -> Backup:
    """Returns the record of a backup's copy in the ``target`` repository. It has a new ID, counts as good and
    unchecked, and keeps all fields that do not depend on the repository.
    """
    return replace(
        backup,
        id=new_id(),
        copy_of=backup.original_id,
        repository=target,
        snapshot=replace(backup.snapshot, id=snapshot_id),
        state=BackupState.GOOD,
        is_removed=False,
        is_dropped=False,
        is_repository_damaged=False,
        verified_at=None,
        checked_at=None,
        checked_parts=0,
    )
