"""The operation that looks for damage in a backup, or in a part of its repository. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.text import one_line
from pyswarm.common.types.backup import Backup, BackupState, CheckOrder
from pyswarm.common.types.backup_store import RepositoryAccess
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.verifying import damage
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

_MAX_FINDING_CHARS = 300


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    backup: Backup
    node_id: str
    #: Into how many parts the repository is divided, of which one is read; 0 to read all of the backup instead.
    parts: int = 0
    #: How many parts of the repository were read before.
    checked_parts: int = 0
    #: The other copies of the backup, which are read next.
    later: tuple[Backup, ...] = ()
    #: The damage that was found in the copies that were read before.
    findings: tuple[str, ...] = ()


def begin(tx: Transaction, backup: Backup, node_id: str) -> Operation:
    """Starts the verification that a user has asked for: a node reads each reachable copy of the backup in full.
    The operation fails if a copy is damaged.
    """
    spec = OperationSpec(kind=records.VERIFY, name=f"backup {backup.original_id[:12]}", labels=backup.spec.labels)
    others = (copy for copy in records.all_copies(tx.view, backup) if copy.id != backup.id)
    later = tuple(copy for copy in others if records.is_reachable(tx.view, copy.repository))
    data = _Data(repository=backup.repository, backup=backup, node_id=node_id, later=later)
    return steps.begin(tx, spec, data, "reading")


def begin_in_background(tx: Transaction, check: damage.BackupCheck, leader_id: str) -> Operation:
    """Starts a background verification of a backup, or of a part of its repository. The operation completes even
    if it finds damage, so its failure means that nothing is known.
    """
    backup, repository = check.backup, check.backup.repository
    spec = OperationSpec(
        kind=records.VERIFY,
        name=on_host(backup.spec.hostname, backup.spec.name),
        labels=backup.spec.labels,
        volumes=(damage.check_lock(repository),),
    )
    data = _Data(
        repository=repository,
        backup=backup,
        node_id=records.nearest_manager(tx.view, repository, leader_id),
        parts=check.parts,
        checked_parts=max(stored.checked_parts for stored in records.in_repository(tx.view, repository)),
    )
    return steps.begin(tx, spec, data, "reading")


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a verification: a node's job that reads the next copy of the backup, or a part of
    its restic repository, after which the finding is stored. Returns a wait while the volume's backups are pruned.
    """
    data = steps.data_of(op, _Data)
    access = grant(view, data.repository, data.node_id, RepositoryAccess.READ, op.id)
    if data.parts:
        order = CheckOrder(grant=access, part=data.checked_parts % data.parts + 1, parts=data.parts)
    else:
        order = CheckOrder(grant=access, snapshot=data.backup.snapshot)
    job = Order.of(data.node_id, actions.CHECK_BACKUPS, order)

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        finding = one_line(results[0].decode(errors="replace"), _MAX_FINDING_CHARS)
        if data.parts:
            _note_part(tx, data, finding)
        else:
            _note_backup(tx, data, finding)
        findings = (*data.findings, finding) if finding else data.findings
        if finding:
            damage.mark_suspects(tx)
        if data.later:
            backup, later = data.later[0], data.later[1:]
            following = replace(data, repository=backup.repository, backup=backup, later=later, findings=findings)
            return steps.advanced(op, op.step, following)
        if not findings:
            return steps.completed(op, data.backup.original_id)
        if op.spec.volumes:
            return steps.completed(replace(op, warnings=(f"damage was found: {finding}",)))
        if data.backup.is_foreign:
            return steps.aborted(op, f"the backup is damaged, so choose another one: {finding}")
        has_good = records.existing(tx.view, records.all_copies(tx.view, data.backup))
        what = "one copy of the backup" if has_good else "the backup"
        return steps.aborted(op, f"{what} is damaged, and 'pyswarm status' says what to do: {findings[0]}")

    return records.wait_for_pruning(view, op) or Run([job], then)


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed verification, as the verification's job cleans up its own node."""
    return ()


def _note_backup(tx: Transaction, data: _Data, finding: str) -> None:
    """Stores the result of reading a whole backup. ``finding`` describes the damage, and is empty if there is
    none.
    """
    if (backup := tx.view.backups.get(data.backup.id)) is None:
        return
    if not finding:
        if backup.is_repository_damaged:
            backup = damage.marked(backup, BackupState.GOOD, tx.now)
        tx.update(replace(backup, verified_at=tx.now))
    elif backup.state is not BackupState.MISSING:
        tx.update(damage.marked(backup, BackupState.DAMAGED, tx.now))


def _note_part(tx: Transaction, data: _Data, finding: str) -> None:
    """Stores the result of verifying a part of a restic repository. ``finding`` describes the damage, and is empty
    if there is none. Damage makes the newest good backup suspect (to be read in full), and marks the repository as
    damaged.
    """
    earlier = [b for b in records.in_repository(tx.view, data.repository) if b.state is BackupState.GOOD]
    if finding:
        if earlier:
            tx.update(damage.marked(earlier[-1], BackupState.SUSPECT, tx.now))
        return
    # The check is noted on many backups, as retention may remove any of them before the next check.
    covered = [backup for backup in earlier if backup.made_at <= data.backup.made_at]
    for backup in covered[-(MAX_CHANGES - 1) :]:
        verified_at = tx.now if data.parts == 1 else backup.verified_at
        checked_parts = data.checked_parts + 1
        tx.update(replace(backup, checked_at=tx.now, checked_parts=checked_parts, verified_at=verified_at))
