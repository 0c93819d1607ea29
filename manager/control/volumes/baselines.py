"""Keeps the baselines of volumes that stand for a project's directories, and has their nodes compare and update
the files.

A baseline lists the files that a client has sent to a volume, with their digests. The client decides what is sent
(``cli/deploy/storage/directories/baseline.py``). Whoever may deploy a stack can write to its volumes in any case.
A host's path, given as ``HOST:/PATH``, needs the permission to mount it.
"""

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, UpdateOutOfSequence
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import Volume
from pyswarm.common.types.baseline import MAX_BASELINE_BYTES, Baseline, BaselineInfo, FilesQuery
from pyswarm.common.types.operation import Operation
from pyswarm.common.volumes.names import split_ref
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.rights import require_writable
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import encoded, object_reply
from pyswarm.manager.control.volumes.gateway_end import gateway_end
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import steps, sync
from pyswarm.proto.control import calls
from pyswarm.proto.queries import COMPARE_FILES
from pyswarm.proto.v1 import control_pb2 as pb

#: The time that a node gets to compare files. It is long, as the node may have to read a large directory from a
#: slow disk.
_COMPARE_TIMEOUT_S = 150.0
#: The most baselines of removed volumes that are deleted each time a baseline is stored.
_MAX_DELETED = 20


class Baselines(ControlHandlers):
    """Handles the calls that read and replace a volume's baseline, and that compare and update the files that it
    lists. Runs on the leader only.
    """

    @handles(calls.GET_BASELINE)
    async def get(self, request: pb.BaselineRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns a volume's stored baseline. The reply also has facts about the volume, such as its host and the
        operation that is using it. No node is asked.
        """
        await self._raft.read_barrier()
        view = self._store.view
        volume = _volume(view, request.name)
        baseline = view.baselines.get(volume.uid)
        running, epoch = steps.running_on(view, volume.id), volume.replication.epoch
        info = BaselineInfo(
            hostname=hostname_of(view, volume),
            version=baseline.version.index if baseline else 0,
            content=baseline.content if baseline else b"",
            epoch=epoch,
            created_at=volume.created_at,
            labels=volume.spec.labels,
            is_original=Dataset(volume).is_restored and not epoch,
            operation_id=running.id if running else "",
        )
        return object_reply(info)

    @handles(calls.COMPARE_FILES)
    async def compare(self, request: pb.BaselineRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Asks the volume's node how its files differ from the expected digests in the request's ``content``, and
        returns the answer.
        """
        await self._raft.read_barrier()
        volume = _volume(self._store.view, request.name)
        query = FilesQuery(volume=volume.spec.name, expected=_content(request))
        return pb.ObjectReply(
            object=await self._queries.ask(volume.node_id, COMPARE_FILES, query, _COMPARE_TIMEOUT_S)
        )

    @handles(calls.RECORD_VOLUME)
    async def record(self, request: pb.BaselineRequest, _context: HandlerContext) -> pb.Empty:
        """Stores a new baseline for a volume. Raises UpdateOutOfSequence if the stored baseline does not have the
        request's ``version``, or while files are being sent to the volume.
        """
        await self._store.update(lambda tx: _record(tx, request), reason="baseline")
        return pb.Empty()

    @handles(calls.SYNC_VOLUME)
    async def sync(self, request: pb.BaselineRequest, context: HandlerContext) -> pb.BackupOperation:
        """Replaces a volume's baseline, and starts writing the archive that the client will upload into the
        volume. Returns the operation that tracks this, and the ID of the volume's node.

        Both are one transaction, so that the baseline always names what may have been written.
        """

        def build(tx: Transaction) -> tuple[Operation, str]:
            volume = _record(tx, request)
            return sync.begin(tx, volume, gateway_end(tx.view, context.entry_node_id)), volume.node_id

        operation, node_id = await self._store.update(build, reason="volume sync")
        return pb.BackupOperation(operation=encoded(operation), node_id=node_id)


def _volume(view: View, ref: str) -> Volume:
    """Returns the swarm's record of the volume or of the path ``HOST:/PATH`` that ``ref`` names. Records without a
    ``uid``, and those of an incomplete restore, do not count. Of several volumes, those in which a service keeps
    data are preferred. Raises an error unless that leaves exactly one, and the caller may write to it.
    """
    host, name = split_ref(ref)
    records = callers_view(view).volumes.named(name)
    named = [record for record in records if host in ("", record.node_id, hostname_of(view, record))]
    found = [
        record for record in named if record.spec.name == name and record.uid and not Dataset(record).is_partial
    ]
    found = [record for record in found if record.claims] or found
    if not found:
        raise NotFound(f"get {excerpt(ref)}: no such volume")
    if len(found) > 1:
        hosts = ", ".join(sorted(hostname_of(view, record) for record in found))
        raise FailedPrecondition(f"volume {name} exists on several hosts: {hosts}")
    require_writable(require_caller(view, ORIGIN.get()), found[0])
    return found[0]


def _content(request: pb.BaselineRequest) -> bytes:
    if not 0 < len(request.content) <= MAX_BASELINE_BYTES:
        raise InvalidArgument(f"a list of files must have 1 to {MAX_BASELINE_BYTES} bytes")
    return request.content


def _record(tx: Transaction, request: pb.BaselineRequest) -> Volume:
    """Stores the request's baseline for a volume, and returns that volume. Also deletes some baselines of removed
    volumes.

    Raises UpdateOutOfSequence if the stored baseline does not have the request's ``version``, or while files are
    being sent to the volume.
    """
    volume, content = _volume(tx.view, request.name), _content(request)
    present, running = tx.view.baselines.get(volume.uid), steps.running_on(tx.view, volume.id)
    is_written = running is not None and running.spec.kind == sync.KIND
    if is_written or request.version != (present.version.index if present else 0):
        raise UpdateOutOfSequence()
    if present is None:
        tx.create(Baseline(id=volume.uid, content=content))
    else:
        tx.update(replace(present, content=content))
    uids = {record.uid for record in tx.view.volumes.values()}
    unused = [baseline for baseline in tx.view.baselines.values() if baseline.id not in uids]
    for baseline in unused[:_MAX_DELETED]:
        tx.delete(baseline)
    return volume
