"""The receiving side: keeps a copy of another host's volume, and promotes it.

Whenever a daemon is killed, the record names a snapshot that is whole and on the disk. A stream without a parent
goes into a new file system, as the volume's size may have no room for two copies.
"""

import os
from collections.abc import AsyncIterable
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.agent.volumes.replication.records import Held, Received, Record, Records
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, Unavailable
from pyswarm.common.system.programs import run_program
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.volume_settings import BTRFS


class Copies:
    """The copies on this host. The caller runs one method at a time for each volume."""

    def __init__(self, volumes: HostVolumes, records: Records) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._records = records

    async def prepare(self, order: ReplicaOrder) -> None:
        """Makes sure that this host can take a copy, and reserves its space."""
        await self._require_acceptable(order)
        if self._newest(order.uid) is None:
            await self._empty(order)

    async def parent(self, order: ReplicaOrder) -> str:
        """The snapshot that a stream may build on; empty if there is none."""
        await self._require_acceptable(order)
        copy = self._newest(order.uid)
        if copy is None or (received := copy.record.received) is None or not received.is_parent:
            return ""
        try:
            return (await self._snapshot(copy)).name
        except FailedPrecondition:
            return ""

    async def receive(
        self, order: ReplicaOrder, stream: AsyncIterable[bytes], snapshot: str, *, is_incremental: bool
    ) -> None:
        """Receives a snapshot, and deletes the former one once the new one is on the disk."""
        newest = self._newest(order.uid)
        copy = newest if is_incremental and newest is not None else await self._empty(order)
        await self._volumes.grow(copy.key, order.size_bytes)
        directory = await self._trim(copy)
        try:
            await btrfs.receive(stream, directory, snapshot)
        except btrfs.ParentMissing:
            if (unusable := copy.record.received) is not None:
                record = replace(copy.record, received=replace(unusable, is_parent=False))
                await self._records.write(copy.key, record)
            raise
        await run_program("sync", "--file-system", directory)
        former = newest.record.received if newest is not None else None
        number = former.number + 1 if former is not None else 1
        received = Received(snapshot=snapshot, epoch=order.epoch, number=number, copied_at_s=order.began_at_s)
        await self._trim(await self._records.write(copy.key, replace(copy.record, received=received)))
        await self.drop(order.uid, keep=copy.key)

    async def promote(self, order: ReplicaOrder) -> int:
        """Makes the newest copy the volume that tasks mount, and returns its epoch, which is above the order's.
        A volume that has such an epoch already stays as it is."""
        live = self._records.live(order.uid, order.name)
        if live is None or live.epoch <= order.epoch:
            await self._require_free(order)
            copy = self._newest(order.uid)
            if copy is None:
                raise NotFound(f"there is no complete copy of volume {order.name}")
            await self._make_writable(copy)
            record = replace(copy.record, epoch=max(copy.epoch, order.epoch) + 1)
            await self._records.write(copy.key, record)
            await self._store.mark(copy.key, is_unused=True)
            await self._store.rename(copy.key, order.name)
            await self._store.set_complete(order.name)
            live = Held(order.name, record, is_live=True)
        await self._trim(await self._records.write(live.key, replace(live.record, received=None)))
        await self.drop(order.uid)
        return live.epoch

    async def undo_promotion(self, order: ReplicaOrder) -> None:
        """Deletes a copy that was promoted from the order's epoch, unless a task has mounted it."""
        async with self._store.lock(order.name):
            live = self._records.live(order.uid, order.name)
            if live is not None and live.epoch == order.epoch + 1 and self._store.get(order.name).is_unused:
                await self._store.remove(order.name)

    async def release(self, uid: str) -> str:
        """Makes the newest copy an ordinary volume, which users see, and returns its name; empty without one."""
        name = ""
        if (copy := self._newest(uid)) is not None:
            name = await self._volumes.free_name(copy.record.name, "standby")
            await self._make_writable(copy)
            await self._store.mark(copy.key, is_salvaged=True)
            await self._store.rename(copy.key, name)
            await self._store.set_complete(name)
            await self._trim(Held(name, replace(copy.record, received=None), is_live=True))
        await self.drop(uid)
        return name

    async def drop(self, uid: str, keep: str = "") -> None:
        """Deletes the copies of a volume, except the one with the key ``keep``."""
        recorded = [copy.key for copy in self._records.copies(uid)]
        # A daemon may have ended before it wrote the record.
        named = [key for key in self._store.names() if key.startswith(_prefix(uid))]
        for key in {*recorded, *named} - {keep}:
            async with self._store.lock(key):
                await self._store.remove(key)

    def _newest(self, uid: str) -> Held | None:
        return next((copy for copy in self._records.copies(uid) if copy.record.received is not None), None)

    async def _require_acceptable(self, order: ReplicaOrder) -> None:
        own = (self._records.live(order.uid, order.name), self._newest(order.uid))
        if any(held is not None and held.epoch > order.epoch for held in own):
            raise FailedPrecondition(
                f"this host's copy of volume {order.name} is newer than the sender's: use it with "
                f"'pyswarm volume failover {order.name}'"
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
                f"{hostname} has a volume {name} already: run 'pyswarm volume rm {hostname}/{name}'"
            )

    async def _empty(self, order: ReplicaOrder) -> Held:
        """A file system for a whole stream, beside the newest copy."""
        for copy in self._records.copies(order.uid):
            if copy.record.received is None:
                return copy
        newest = self._newest(order.uid)
        await self.drop(order.uid, keep=newest.key if newest is not None else "")
        key = next(key for side in "ab" if not self._store.has(key := _prefix(order.uid) + side))
        try:
            await self._store.create(key, order.size_bytes, BTRFS, order.labels, is_complete=False)
        except FailedPrecondition as exc:
            raise FailedPrecondition(str(exc).replace(f"volume {key}", f"the copy of {order.name}")) from exc
        return await self._records.write(key, Record(uid=order.uid, name=order.name))

    async def _directory(self, key: str) -> Path:
        """Where received snapshots are. Unlike the volume's own ones, they stay when it is nearly full."""
        await self._volumes.mount(key)
        directory = self._store.paths(key).mount_point / "received"
        directory.mkdir(exist_ok=True)
        return directory

    async def _snapshot(self, copy: Held) -> Path:
        """The copy's snapshot. Raises FailedPrecondition if it is missing or cannot be mounted."""
        received = copy.record.received
        path = await self._directory(copy.key) / (received.snapshot if received is not None else "")
        if not btrfs.is_subvolume(path):
            raise FailedPrecondition(f"the copy of volume {copy.record.name} is damaged: {path} is missing")
        return path

    async def _trim(self, copy: Held) -> Path:
        """Deletes all that was received except the recorded snapshot, and returns the directory."""
        directory = await self._directory(copy.key)
        for path in list(directory.iterdir()):
            if copy.record.received is None or path.name != copy.record.received.snapshot:
                await btrfs.delete(path)
        return directory

    async def _make_writable(self, copy: Held) -> None:
        snapshot, live = await self._snapshot(copy), self._store.paths(copy.key).live
        await btrfs.delete(live)
        await run_program("btrfs", "subvolume", "snapshot", snapshot, live)


def _prefix(uid: str) -> str:
    return f"copy-{uid}-"
