"""The receiving side of btrfs replication: keeps a copy of another host's volume, and promotes it, which makes it
the volume that tasks mount.

Whenever a daemon is killed, any snapshot that the copy's record (``replica.json``) names is complete and on the
disk. A stream without a parent snapshot goes into a file system that has no usable snapshot yet, which is created
if necessary, as the volume's size may have no room for two copies.

A set is the snapshots of several volumes from one moment. They stay pending until all of them have arrived, so
that a promotion finds copies of one moment wherever the sender has stopped. Whether a set is complete follows from
the records alone, and so outlasts a crash of this host.
"""

import asyncio
import os
from collections.abc import AsyncIterable
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import Mark
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.agent.volumes.replication.records import Received, RecordedFileSystem, Records, ReplicaRecord
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, Unavailable
from pyswarm.common.system.programs import run_program
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import BTRFS


class Copies:
    """Receives and deletes this host's copies of other hosts' btrfs volumes, and promotes such a copy to be the
    volume that tasks mount. The caller runs one method at a time for each volume.
    """

    def __init__(self, volumes: HostVolumes, records: Records) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._records = records
        #: The lock for deciding which snapshot of a copy counts. All volumes share it, because a set concerns
        #: several of them.
        self._settling = asyncio.Lock()
        #: The uids of the volumes whose streams are arriving.
        self._receiving: set[str] = set()

    async def prepare(self, order: ReplicaOrder) -> None:
        """Checks that this host can receive a copy of the btrfs volume that ``order`` describes. Unless the host
        has a copy already, creates an empty file system for it, which reserves the disk space.
        """
        await self._require_acceptable(order)
        if self._newest_accepted(order.uid) is None:
            await self._empty_file_system(order)

    async def parent(self, order: ReplicaOrder) -> str:
        """Returns the name of the received snapshot on which the sender may base an incremental stream, or an
        empty string if there is none.
        """
        await self._require_acceptable(order)
        async with self._settling:
            await self._settle(order.uid)
        copy = self._last_arrived(order.uid)
        if copy is None or not (latest := copy.record.snapshots[0]).is_parent:
            return ""
        try:
            return (await self._snapshot(copy, latest)).name
        except FailedPrecondition:
            return ""

    async def receive(
        self, order: ReplicaOrder, stream: AsyncIterable[bytes], snapshot: str, *, is_incremental: bool
    ) -> None:
        """Receives a btrfs snapshot of the volume from the stream. The former snapshot is deleted once the new one
        is on the disk. If the snapshot was taken at one moment with those of other volumes (``order.set_id``),
        that waits until all of them are on the disk.
        """
        async with self._settling:
            self._receiving.add(order.uid)
        try:
            await self._receive(order, stream, snapshot, is_incremental=is_incremental)
        finally:
            self._receiving.discard(order.uid)
        async with self._settling:
            await self._settle(order.uid)

    async def _receive(
        self, order: ReplicaOrder, stream: AsyncIterable[bytes], snapshot: str, *, is_incremental: bool
    ) -> None:
        copy = self._last_arrived(order.uid) if is_incremental else None
        if copy is None:
            await self._discard_pending(order.uid)
            copy = await self._empty_file_system(order)
        await self._volumes.grow(copy.key, order.size_bytes)
        directory, record = await self._trim(copy), copy.record
        try:
            await btrfs.receive(stream, directory, snapshot)
        except btrfs.ParentMissing:
            if (unusable := record.received) is not None:
                record = replace(record, received=replace(unusable, is_parent=False))
            await self._records.write(copy.key, replace(record, pending=None))
            raise
        await run_program("sync", "--file-system", directory)
        newest = self._newest_accepted(order.uid)
        former = newest.record.received if newest is not None else None
        received = Received(
            snapshot=snapshot,
            epoch=order.epoch,
            number=former.number + 1 if former is not None else 1,
            copied_at_s=order.began_at_s,
            set_id=order.set_id,
            set_uids=order.set_uids,
        )
        if order.set_id:
            await self._trim(await self._records.write(copy.key, replace(record, pending=received)))
        else:
            await self._accept(copy, received)

    async def _accept(self, copy: RecordedFileSystem, received: Received) -> None:
        """Records a received btrfs snapshot as the one from which this host would continue the volume after a
        failover or a move, and deletes the volume's other received snapshots and copies.
        """
        record = replace(copy.record, received=received, pending=None)
        await self._trim(await self._records.write(copy.key, record))
        await self.drop(record.uid, keep=copy.key)

    async def _settle(self, uid: str) -> None:
        """Checks whether the volume's latest received snapshot belongs to a set whose snapshots have all arrived.
        If so, and no further stream of the set's volumes is arriving, each of these snapshots becomes the snapshot
        from which a failover would continue, and the older snapshots are deleted.
        """
        if (own := self._last_arrived(uid)) is None:
            return
        last = own.record.snapshots[0]
        members = [
            copy
            for copy in map(self._last_arrived, last.set_uids)
            if copy is not None and copy.record.snapshots[0].set_id == last.set_id
        ]
        if len(members) == len(last.set_uids) and self._receiving.isdisjoint(last.set_uids):
            for copy in members:
                if copy.record.pending is not None:
                    await self._accept(copy, copy.record.pending)

    async def _discard_pending(self, uid: str) -> None:
        for copy in self._records.copies(uid):
            if copy.record.pending is not None:
                await self._records.write(copy.key, replace(copy.record, pending=None))

    async def _copy_to_promote(self, uid: str) -> RecordedFileSystem | None:
        """Returns the received copy from which this host would continue the volume after a failover or a move, or
        None.

        The copy may have a pending snapshot, one that waits for the snapshots that other volumes took at the same
        moment. That snapshot is used if all of those have arrived. Otherwise it is discarded, so that no late
        arrival can still make it count.
        """
        async with self._settling:
            await self._settle(uid)
            await self._discard_pending(uid)
        return self._newest_accepted(uid)

    async def promote(self, order: ReplicaOrder) -> int:
        """Makes the newest received copy the volume that tasks mount, and returns the volume's new epoch, which is
        above ``order.epoch``. If this host's volume has such an epoch already, the volume keeps its data.
        Otherwise the call fails if, for example, there is no complete copy (NotFound) or the host has a volume of
        that name.

        ``order.set_aside`` is given if a copy that is set aside moves to this host.
        """
        live = self._records.live(order.uid, order.name)
        if live is None or live.epoch <= order.epoch:
            await self._require_free(order)
            copy = await self._copy_to_promote(order.uid)
            if copy is None:
                raise NotFound(f"there is no complete copy of volume {order.name}")
            await self._make_writable(copy)
            record = replace(copy.record, epoch=max(copy.epoch, order.epoch) + 1)
            await self._records.write(copy.key, record)
            await self._store.mark(copy.key, is_unused=True)
            self._store.data(copy.key).write_mark(Mark(name=order.name, set_aside=order.set_aside))
            await self._store.rename(copy.key, order.name)
            await self._store.set_complete(order.name)
            live = RecordedFileSystem(order.name, record, is_live=True)
        await self._trim(await self._records.write(live.key, replace(live.record, received=None)))
        await self.drop(order.uid)
        return live.epoch

    async def undo_promotion(self, order: ReplicaOrder) -> None:
        """Deletes a received copy that has been turned into this host's volume, unless a task has mounted it
        since. It does so only if the volume's epoch is exactly ``order.epoch + 1``.
        """
        async with self._store.lock(order.name):
            live = self._records.live(order.uid, order.name)
            if live is not None and live.epoch == order.epoch + 1 and self._store.get(order.name).is_unused:
                # Even if it has moved here as a copy that is set aside, its sender still has the data.
                await self._store.set_complete(order.name, False)
                await self._volumes.delete(order.name, Why.REDUNDANT, Part.IMAGE)

    async def release(self, order: ReplicaOrder) -> str:
        """Sets the volume's newest copy aside as ``NAME-standby``, with a number appended if
        that name is taken, and deletes any other copies. Returns the new volume's name, or an empty string if
        there is no complete copy.
        """
        name, uid, copies = "", order.uid, self._volumes.set_aside
        if (copy := await self._copy_to_promote(uid)) is not None:
            await self._make_writable(copy)
            mark = order.set_aside or copies.noted(SetAsideReason.STANDBY, uid, copy.record.name)
            name = await copies.rename_sized(copy.key, copy.record.name, "standby", mark)
            await self._store.set_complete(name)
            await self._trim(RecordedFileSystem(name, replace(copy.record, received=None), is_live=True))
        await self.drop(uid)
        return name

    async def drop(self, uid: str, keep: str = "") -> None:
        """Deletes this host's received copies of the volume with the swarm-wide ID ``uid``, except the copy whose
        local name is ``keep``.
        """
        recorded = [copy.key for copy in self._records.copies(uid)]
        # A daemon may have ended before it wrote the record.
        named = [key for key in self._store.names() if key.startswith(_prefix(uid))]
        for key in {*recorded, *named} - {keep}:
            async with self._store.lock(key):
                await self._volumes.delete(key, Why.REDUNDANT, Part.IMAGE)

    def _newest_accepted(self, uid: str) -> RecordedFileSystem | None:
        """Returns the received copy of the volume that has the newest accepted snapshot, or None. A snapshot is
        accepted once it has arrived completely, as have the snapshots that other volumes took at the same moment.
        """
        return next((copy for copy in self._records.copies(uid) if copy.record.received is not None), None)

    def _last_arrived(self, uid: str) -> RecordedFileSystem | None:
        """Returns the received copy of the volume whose snapshot has arrived last, or None. That snapshot may
        still be waiting for the snapshots that other volumes took at the same moment.
        """
        pending = (copy for copy in self._records.copies(uid) if copy.record.pending is not None)
        return next(pending, None) or self._newest_accepted(uid)

    async def _require_acceptable(self, order: ReplicaOrder) -> None:
        """Raises an error if this host may not receive a copy of the volume: the host has a volume of that name,
        or its own data of the volume has a higher epoch than the sender's.
        """
        own = (self._records.live(order.uid, order.name), self._newest_accepted(order.uid))
        if any(held is not None and held.epoch > order.epoch for held in own):
            raise FailedPrecondition(
                f"this host's copy of volume {order.name} is newer than the sender's: use it with "
                f"{quoted_command('pyswarm volume failover', order.name)}"
            )
        await self._require_free(order)

    async def _require_free(self, order: ReplicaOrder) -> None:
        name = order.name
        if (live := self._records.live(order.uid, name)) is not None and live.epoch < order.epoch:
            # It may have unsent writes, so nobody is told to remove it.
            raise Unavailable(f"an outdated copy of volume {name} has not been set aside yet")
        if await self._volumes.all(name):
            hostname = os.uname().nodename
            raise AlreadyExists(
                f"{hostname} has a volume {name} already: run "
                f"{quoted_command('pyswarm volume rm', on_host(hostname, name))}"
            )

    async def _empty_file_system(self, order: ReplicaOrder) -> RecordedFileSystem:
        """Returns a btrfs file system on this host that has no usable snapshot of the volume yet, and so can
        receive a full stream. If there is none, one is created, and all of the volume's received copies but the
        newest are deleted first.
        """
        for copy in self._records.copies(order.uid):
            if copy.record.received is None:
                return copy
        newest = self._newest_accepted(order.uid)
        await self.drop(order.uid, keep=newest.key if newest is not None else "")
        keys = (_prefix(order.uid) + side for side in "ab")
        key = next(key for key in keys if not self._store.has(key))
        try:
            await self._store.create(key, order.size_bytes, BTRFS, order.labels, is_complete=False)
        except FailedPrecondition as exc:
            raise FailedPrecondition(str(exc).replace(f"volume {key}", f"the copy of {order.name}")) from exc
        return await self._records.write(key, ReplicaRecord(uid=order.uid, name=order.name))

    async def _directory(self, key: str) -> Path:
        """Mounts a copy, and returns its directory for received snapshots. Unlike a volume's own snapshots, these
        are not deleted when the volume is nearly full.
        """
        await self._volumes.mount(key)
        directory = self._store.paths(key).mount_point / "received"
        directory.mkdir(exist_ok=True)
        return directory

    async def _snapshot(self, copy: RecordedFileSystem, received: Received | None) -> Path:
        """Returns the path of a received snapshot in the copy. Raises FailedPrecondition if the snapshot is
        missing or the copy cannot be mounted.
        """
        path = await self._directory(copy.key) / (received.snapshot if received is not None else "")
        if not btrfs.is_subvolume(path):
            raise FailedPrecondition(f"the copy of volume {copy.record.name} is damaged: {path} is missing")
        return path

    async def _trim(self, copy: RecordedFileSystem) -> Path:
        """Deletes everything in the copy's directory of received btrfs snapshots, except the snapshots that
        ``copy.record`` names. Returns that directory.
        """
        directory = await self._directory(copy.key)
        for path in list(directory.iterdir()):
            if all(path.name != received.snapshot for received in copy.record.snapshots):
                await btrfs.delete(path)
        return directory

    async def _make_writable(self, copy: RecordedFileSystem) -> None:
        """Replaces the copy's subvolume ``live``, which containers mount, with a writable snapshot of the received
        snapshot that ``copy.record.received`` names.
        """
        snapshot, live = await self._snapshot(copy, copy.record.received), self._store.paths(copy.key).live
        await btrfs.delete(live)
        await run_program("btrfs", "subvolume", "snapshot", snapshot, live)


def _prefix(uid: str) -> str:
    return f"copy-{uid}-"
