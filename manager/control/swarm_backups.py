"""Makes backups of the swarm: on the leader while it runs, or from the data directory of a manager that is
gone."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any, Protocol

from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN, origin_in, origin_metadata
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.version import VERSION
from pyswarm.manager.access.audit import Auditor
from pyswarm.manager.consensus.leading.forward import FORWARDED_KEY, forwarded_by, leader_elsewhere, was_forwarded
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.raft import RaftGeneration, UnlockKeys
from pyswarm.manager.consensus.raft.saved import SavedLog, read_log
from pyswarm.manager.consensus.state import Store
from pyswarm.proto.control.streams import messages_of
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import backup_pb2, backup_pb2_grpc

PIECE_BYTES = 1024 * 1024


class RaftPosition(RaftLeadership, Protocol):
    """The interface to Raft that a backup of the swarm needs: leadership, and the term and generation that the
    backup records. The generation identifies one history of the managers' Raft group; ``--force-new-cluster``
    begins a new one.
    """

    @property
    def term(self) -> int:
        """The leader's term."""
        ...

    generation: RaftGeneration


async def make_backup(store: Store, raft: RaftPosition, clock: Clock) -> SwarmBackupFile:
    """Returns a backup of the swarm's state, with every change that was acknowledged before the call. Raises
    NotLeader.
    """
    await raft.read_barrier()
    index, serialise = store.view.index, store.snapshot()
    state = await asyncio.to_thread(serialise)
    return _backup(store, state, clock, index=index, term=raft.term, generation=raft.generation.number)


def backup_of_folder(folder: Path, clock: Clock, given: UnlockKeys | None = None) -> SwarmBackupFile:
    """Returns a backup of the swarm's state that is read from a manager's ``raft`` folder. ``given`` are unlock
    keys for a swarm with autolock.

    Raises RaftStorageError if the folder is damaged, NewerRelease if this release cannot read it, SwarmLocked if
    its unlock key is not given, and FailedPrecondition if there is no swarm in it.
    """
    log = read_log(folder, given)
    store = replayed(log, clock)
    state = store.snapshot()()
    return _backup(store, state, clock, index=log.last_index, term=log.term, generation=log.generation.number)


def replayed(log: SavedLog, clock: Clock) -> Store:
    """Returns a store with the state at the end of a saved log."""
    store = Store(clock)
    if log.state is not None:
        store.restore(log.state, log.base)
    for index, command in log.commands:
        store.apply(index, command)
    return store


def _backup(
    store: Store, state: bytes, clock: Clock, *, index: int, term: int, generation: int
) -> SwarmBackupFile:
    cluster = store.view.cluster
    if cluster is None:
        raise FailedPrecondition("there is no swarm in the managers' log")
    head = Head(
        cluster_id=cluster.id,
        release=VERSION,
        made_at_s=clock.now(),
        index=index,
        term=term,
        generation=generation,
        state_bytes=len(state),
    )
    return SwarmBackupFile(head, state)


class BackupsServicer(backup_pb2_grpc.BackupsServicer):
    """The gRPC service that streams a backup of the swarm's state. Only managers may call it (``proto.roles``)."""

    def __init__(
        self, store: Store, raft: RaftPosition, identity: TLSIdentity, clock: Clock, auditor: Auditor
    ) -> None:
        self._auditor = auditor
        self._store = store
        self._raft = raft
        self._identity = identity
        self._clock = clock

    async def Read(self, request: backup_pb2.ReadBackupRequest, context: Any) -> AsyncIterator[Any]:
        """Makes a backup of the swarm and streams it in pieces. A follower relays the leader's stream. The audit
        trail records who got the backup, as it has all secrets.
        """

        async def make() -> bytes:
            return encode_backup(await make_backup(self._store, self._raft, self._clock))

        async with errors_to_caller(context):
            ORIGIN.set(origin_in(context.invocation_metadata() or ()))
            if self._raft.is_leader:
                entered = forwarded_by(context)
                content = await self._auditor.run("ReadBackup", request, context, make, entered=entered)
                for start in range(0, len(content), PIECE_BYTES):
                    yield backup_pb2.BackupPiece(data=content[start : start + PIECE_BYTES])
                return
            async with aclosing(self._of_the_leader(request, was_forwarded(context))) as pieces:
                async for piece in pieces:
                    yield piece

    def _of_the_leader(self, request: backup_pb2.ReadBackupRequest, forwarded: bool) -> AsyncGenerator[Any, None]:
        leader = leader_elsewhere(self._raft, self._identity.node_id, forwarded=forwarded)
        metadata = ((FORWARDED_KEY, self._identity.node_id), *origin_metadata())
        return messages_of(
            self._identity,
            leader.addr,
            lambda channel: backup_pb2_grpc.BackupsStub(channel).Read(request, metadata=metadata),
        )
