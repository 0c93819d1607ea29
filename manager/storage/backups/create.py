"""The operation that backs up a volume. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common import features
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.node_formats import read_by
from pyswarm.common.text import one_line
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, BackupOrder, BackupResult, BackupSpec, Snapshot, Survey
from pyswarm.common.types.backup_store import Repository, RepositoryAccess
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.manager.resources.volumes.stranded import hostname_of
from pyswarm.manager.storage.backups import defaults, records
from pyswarm.manager.storage.operations import steps
from pyswarm.manager.storage.operations.steps import Order, Run, Wait
from pyswarm.manager.storage.stores import choose_repository, grant
from pyswarm.manager.store.state import Transaction, View
from pyswarm.proto import jobs as actions

MAX_BACKUPS_PER_VOLUME = 1000
_PREPARING, _COPYING, _RECORDING = "choosing a store", "copying", "writing the record"
#: Unpausing takes a moment too, which the limits of default backups include.
_UNPAUSE_S = 0.25
_MAX_ERROR_CHARS = 400
_KEY_REMINDER = (
    "without this swarm, only its recovery key opens the backup: keep the output of 'pyswarm backup key' elsewhere"
)


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    node_id: str
    spec: BackupSpec
    store_name: str
    max_pause_s: float
    is_scheduled: bool
    #: Only for the default schedule.
    survey: Survey | None = None
    #: Nodes of release 0.3 answer with the snapshot alone.
    reports_pause: bool = False


def begin(
    tx: Transaction,
    volume: Volume,
    *,
    max_pause_s: float,
    store_name: str = "",
    is_scheduled: bool = False,
    survey: Survey | None = None,
) -> Operation:
    """Starts a backup. Whatever else is wrong fails the operation, so that a schedule's failures are seen.
    With a ``survey`` it is one of the default schedule."""
    if not volume.uid:
        tx.update(volume := replace(volume, uid=new_id()))
    spec = BackupSpec(
        name=volume.spec.name,
        hostname=hostname_of(tx.view, volume),
        labels=records.stack_label(volume.spec.labels),
        settings=volume.settings,
        image_mount=volume.spec.image_mount,
    )
    node = tx.view.nodes.get(volume.node_id)
    data = _Data(
        repository=Repository(volume_id=volume.uid),
        node_id=volume.node_id,
        spec=spec,
        store_name=store_name or volume.settings.backup_to,
        max_pause_s=max_pause_s,
        is_scheduled=is_scheduled,
        survey=survey,
        reports_pause=node is not None and read_by(node.description) >= features.DEFAULT_BACKUPS,
    )
    name = f"{spec.hostname}/{spec.name}"
    about = OperationSpec(
        kind=records.BACKUP, name=name, labels=spec.labels, volumes=(volume.id,), is_preemptible=survey is not None
    )
    return steps.begin(tx, about, data, _PREPARING)


def next_step(view: View, op: Operation) -> Run | Wait:
    """Chooses the repository, and then has the volume's node write to it."""
    data = steps.data_of(op, _Data)
    if op.step == _PREPARING:
        return records.wait_for_pruning(view, op) or Run((), lambda tx, _results: _prepared(tx.view, op, data))
    if op.is_committed:
        return Wait("the backup store")  # the catalog ends the operation
    access = grant(view, data.repository, data.node_id, RepositoryAccess.APPEND, op.id)
    max_pause_s = data.max_pause_s if data.survey is None else max(data.max_pause_s - _UNPAUSE_S, 0)
    order = BackupOrder(
        volume=data.spec.name, grant=access, max_pause_s=max_pause_s, reports_pause=data.reports_pause
    )
    return Run(
        [Order.of(data.node_id, actions.CREATE_BACKUP, order)],
        lambda tx, results: _copied(tx, op, data, results[0]),
    )


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """The job cleans up its node, and the next pruning the repository."""
    return ()


def _prepared(view: View, op: Operation, data: _Data) -> Operation:
    uid = data.repository.volume_id
    earlier = records.by_volume(records.listed(view)).get(uid, [])
    if len(earlier) >= MAX_BACKUPS_PER_VOLUME:
        raise FailedPrecondition(
            f"volume {data.spec.name} has {len(earlier)} backups, which is the limit: "
            "remove some with 'pyswarm backup rm'"
        )
    previous = earlier[-1] if earlier else None
    size_bytes = data.survey.size_bytes if data.survey is not None else 0
    repository, _, warning = choose_repository(view, uid, data.node_id, data.store_name, previous, size_bytes)
    # 'backup store add' shows the key. Without a store, nothing else would.
    reminder = _KEY_REMINDER if not earlier and not repository.store else ""
    warnings = tuple(filter(None, (warning, reminder)))
    data = replace(data, repository=records.writable(view, repository))
    return steps.advanced(op, _COPYING, data, warnings=warnings)


def _copied(tx: Transaction, op: Operation, data: _Data, answer: bytes) -> Operation:
    if not data.reports_pause:
        return _recorded(tx, op, data, steps.decoded(answer, Snapshot))
    result = steps.decoded(answer, BackupResult)
    if data.survey is not None:
        before = tx.view.volumes.find(op.spec.volumes[0])
        if (volume := defaults.after_backup(before, result, data.survey.size_bytes)) != before:
            tx.update(volume)
        if result.snapshot is None and (max_pause_s := defaults.max_pause_s(volume)):
            return steps.advanced(op, _COPYING, replace(data, max_pause_s=max_pause_s))
    if result.snapshot is None:
        return steps.aborted(op, f"{data.spec.hostname}: {one_line(result.error, _MAX_ERROR_CHARS)}")
    if result.altered_count:
        warning = (
            f"restic alters what is not UTF-8, so {result.altered_count} link(s) or attribute name(s) will not be "
            f"restored as they are: {', '.join(one_line(path, _MAX_ERROR_CHARS) for path in result.altered)}"
        )
        op = replace(op, warnings=(*op.warnings, warning))
    return _recorded(tx, op, data, result.snapshot)


def _recorded(tx: Transaction, op: Operation, data: _Data, snapshot: Snapshot) -> Operation:
    # The expiry of such a record would delete the earlier backup.
    if any(b.snapshot.id == snapshot.id and b.repository == data.repository for b in tx.view.backups.values()):
        raise FailedPrecondition(f"{data.spec.hostname} has reported an earlier backup as the new one")
    backup = Backup(
        id=new_id(),
        snapshot=snapshot,
        spec=data.spec,
        repository=data.repository,
        started_at=op.created_at,
        is_scheduled=data.is_scheduled,
        is_default=data.survey is not None,
        fingerprint=data.survey.fingerprint if data.survey is not None else "",
    )
    tx.create(backup)
    if snapshot.skipped_devices:
        op = replace(op, warnings=(*op.warnings, f"{snapshot.skipped_devices} device file(s) were left out"))
    return steps.advanced(op, _RECORDING, result=backup.id, is_committed=True)
