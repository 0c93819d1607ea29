"""Handles the leader's requests (jobs) to copy btrfs volumes between hosts, and to turn such a copy into the
volume that tasks mount.

In each transfer, the receiver writes a line with the name of the snapshot that it has. The sender answers with a
line that names the new snapshot and its parent, followed by the output of ``btrfs send``. The receiver ends the
stream once the new snapshot is on its disk.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TypeVar

from pyswarm.agent.engine import Engine
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.jobs import Handler, Job, Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.agent.volumes.replication.copies import Copies
from pyswarm.agent.volumes.replication.outdated import Outdated
from pyswarm.agent.volumes.replication.records import Records
from pyswarm.agent.volumes.replication.source import ReplicationSource
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types.replication import Replica, ReplicaOrder
from pyswarm.common.volumes.epochs import restored_replica
from pyswarm.proto import jobs as actions
from pyswarm.proto.streams import ByteStream

T = TypeVar("T")

_MAX_LINE_BYTES = 256
_NAMES = re.compile(rb"[a-z0-9 -]*")


class VolumeReplicator:
    """Does this host's part of btrfs replication, as the leader orders it. For example, it sends and receives
    snapshots, turns a received copy into the volume that tasks mount, and renames volumes that are outdated after
    a failover.
    """

    def __init__(self, engine: Engine, volumes: HostVolumes) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._records = Records(volumes.store)
        self._copies = Copies(volumes, self._records)
        self._source = ReplicationSource(volumes, self._records)
        self._outdated = Outdated(engine, volumes, self._records, self._source)
        #: By the volume's uid and the target node: the timeout that interrupts the running job, and the event that
        #: is set at its end.
        self._running: dict[tuple[str, str], tuple[asyncio.Timeout, asyncio.Event]] = {}

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handlers for btrfs replication. The handler that snapshots several volumes
        at one moment is added separately, by ``register_sets``.
        """
        jobs.register(actions.LIST_REPLICAS, self._list)
        jobs.register(actions.SEND_REPLICA, self._send)
        jobs.register(actions.RECEIVE_REPLICA, self._receive)
        jobs.register(actions.PREPARE_REPLICA, self._handler(self._copies.prepare))
        jobs.register(actions.PROMOTE_REPLICA, self._handler(self._promote))
        jobs.register(actions.UNDO_PROMOTION, self._handler(self._copies.undo_promotion))
        jobs.register(actions.RELEASE_REPLICA, self._handler(self._copies.release))
        jobs.register(actions.DROP_REPLICA, self._handler(lambda order: self._copies.drop(order.uid)))
        jobs.register(actions.FORGET_REPLICA, self._handler(self._source.forget))
        jobs.register(actions.DISOWN_REPLICA, self._handler(self._outdated.disown))
        jobs.register(actions.SET_ASIDE, self._handler(self._outdated.set_aside))
        jobs.register(actions.SET_ASIDE_BY_NAME, self._handler(self._outdated.set_aside_by_name))

    def register_sets(self, jobs: Jobs, pauses: EnginePauses) -> None:
        """Registers the handler of the job that snapshots several volumes at one moment. It is separate because it
        needs an engine that can pause containers.
        """

        async def snapshot(job: Job[list[ReplicaOrder]]) -> None:
            async with AsyncExitStack() as stack:
                for order in job.request:
                    await stack.enter_async_context(self._exclusive(order))
                await self._source.snapshot_set(job.request, pauses)

        jobs.register(actions.SNAPSHOT_REPLICAS, snapshot)

    def _handler(self, work: Callable[[ReplicaOrder], Awaitable[T]]) -> Handler[ReplicaOrder, T]:
        async def handle(job: Job[ReplicaOrder]) -> T:
            async with self._exclusive(job.request):
                return await work(job.request)

        return handle

    @asynccontextmanager
    async def _exclusive(self, order: ReplicaOrder) -> AsyncIterator[None]:
        """Runs the block as the only replication work for the volume and the target node that ``order`` names. An
        earlier block for them is interrupted and raises Unavailable, because a failover must not wait for a stream
        from a dead host.
        """
        key = (order.uid, order.target_id)
        while (earlier := self._running.get(key)) is not None:
            if not earlier[0].expired():
                earlier[0].reschedule(0)
            await earlier[1].wait()
        interruption, ended = asyncio.timeout(None), asyncio.Event()
        try:
            async with interruption:
                self._running[key] = (interruption, ended)
                yield
        except TimeoutError:
            if interruption.expired():
                raise Unavailable(f"a later order for volume {order.name} has interrupted this one") from None
            raise
        finally:
            del self._running[key]
            ended.set()

    async def _restored(self, name: str = "") -> list[Replica]:
        """Returns descriptions of this host's volumes that have a label with their swarm-wide ID and their epoch,
        or only of the one called ``name``. For example, a restored volume that has replaced a lost or removed
        volume has that label. A volume whose ``replica.json`` has the same ID is left out, because the epoch in
        that file counts instead.
        """
        found = (restored_replica(volume.name, volume.labels) for volume in await self._volumes.all(name))
        return [
            replica
            for replica in found
            if replica is not None and self._records.live(replica.uid, replica.name) is None
        ]

    async def _promote(self, order: ReplicaOrder) -> int:
        for replica in await self._restored(order.name):
            if replica.uid == order.uid and replica.epoch > order.epoch:
                return replica.epoch
        return await self._copies.promote(order)

    async def _list(self, _job: Job[None]) -> list[Replica]:
        return await self._restored() + [
            Replica(
                uid=held.record.uid,
                name=held.record.name,
                epoch=held.epoch,
                is_live=held.is_live,
                is_intact=btrfs.is_subvolume(self._store.paths(held.key).live),
                is_unused=self._store.get(held.key).is_unused,
                target_ids=self._source.target_ids(held.key),
                copied_at_s=held.record.received.copied_at_s if held.record.received is not None else 0,
            )
            for held in self._records.all()
        ]

    async def _send(self, job: Job[ReplicaOrder]) -> int:
        """Sends one snapshot of the volume to the target, incrementally if possible. Returns the number of bytes
        sent.
        """
        order = job.request
        async with self._exclusive(order), job.stream() as stream:
            offered, _ = await _read_names(stream)
            async with self._source.snapshot(order, offered[0] if offered else "") as (snapshot, parent):
                await stream.write(f"{snapshot.name} {parent.name if parent else ''}\n".encode())
                await btrfs.send(snapshot, parent, stream.write)
                await stream.write_eof()
                if await stream.read():
                    raise FailedPrecondition("the receiver has sent unexpected data")
        return stream.sent_bytes

    async def _receive(self, job: Job[ReplicaOrder]) -> None:
        order = job.request
        async with self._exclusive(order), job.stream() as stream:
            parent = await self._copies.parent(order)
            await stream.write(f"{parent}\n".encode())
            names, start = await _read_names(stream)
            if not names or names[0] == parent or names[1:] not in ([], [parent]):
                raise FailedPrecondition("the sender has named an unexpected snapshot")
            await self._copies.receive(order, _joined(start, stream), names[0], is_incremental=len(names) > 1)


async def _read_names(stream: ByteStream) -> tuple[list[str], bytes]:
    """Reads the stream's first line. Returns the names of snapshots in it, and the bytes that were read beyond the
    line.
    """
    data = b""
    while b"\n" not in data and len(data) <= _MAX_LINE_BYTES and (piece := await stream.read()):
        data += piece
    line, newline, rest = data.partition(b"\n")
    if not newline or len(line) > _MAX_LINE_BYTES or not _NAMES.fullmatch(line):
        raise FailedPrecondition("the other host has sent an invalid snapshot name")
    return line.decode().split(), rest


async def _joined(start: bytes, stream: ByteStream) -> AsyncIterator[bytes]:
    yield start
    async for data in stream:
        yield data
