"""The operation that downloads a backup. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import Backup, ReadOrder
from pyswarm.common.types.backup_store import RepositoryAccess
from pyswarm.common.types.operation import Operation, OperationSpec, StreamEnd
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

_MAX_PATH_CHARS = 4096


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    backup: Backup
    node_id: str
    receiver: StreamEnd
    path: str = ""


def begin(tx: Transaction, backup: Backup, node_id: str, receiver: StreamEnd, path: str = "") -> Operation:
    """Starts the operation in which a node sends a backup as an archive to the gateway at ``receiver``. With a
    ``path``, the archive has only that file or directory.
    """
    if path:
        _require_path(path)
    spec = OperationSpec(
        kind=records.DOWNLOAD, name=f"backup {backup.original_id[:12]}", labels=backup.spec.labels
    )
    data = _Data(repository=backup.repository, backup=backup, node_id=node_id, receiver=receiver, path=path)
    return steps.begin(tx, spec, data, "reading")


def _require_path(path: str) -> None:
    if len(path) > _MAX_PATH_CHARS or "\0" in path or not {"", ".", ".."}.isdisjoint(path.split("/")):
        raise InvalidArgument(f'invalid path "{excerpt(path)}": give one from the top of the volume, without ".."')


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the step of a backup's download: a node's job that sends the archive, or a wait while the volume's
    backups are pruned. A download of the whole backup also sets the backup's ``verified_at``.
    """
    data = steps.data_of(op, _Data)
    order = ReadOrder(
        backup=data.backup,
        grant=grant(view, data.repository, data.node_id, RepositoryAccess.READ, op.id),
        stream=replace(data.receiver, id=op.id),
        path=data.path,
    )

    def then(tx: Transaction, _results: Sequence[bytes]) -> Operation:
        if (backup := tx.view.backups.get(data.backup.id)) is not None and not data.path:
            tx.update(replace(backup, verified_at=tx.now))
        return steps.completed(op, data.backup.original_id)

    job = Order.of(data.node_id, actions.DOWNLOAD_BACKUP, order)
    return records.wait_for_pruning(view, op) or Run([job], then)


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed download, as the download's job cleans up its own node."""
    return ()
