"""The replication records, which say for each of this host's file systems which volume of the swarm it holds, and
at which epoch.

A received copy is an incomplete volume of the store under a name of its own, so that it is in no task's way.
"""

import asyncio
from pathlib import Path
from typing import NamedTuple

import msgspec

from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import PyswarmError
from pyswarm.common.system.durable import remove_durably, write_durably


class Received(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a snapshot that has been received completely."""

    snapshot: str
    epoch: int
    #: The number of the round. If a daemon ended before it removed a replaced copy, the higher number marks the
    #: newer copy.
    number: int
    copied_at_s: int = 0
    #: False once btrfs has failed to find it as the parent of a stream.
    is_parent: bool = True
    #: The set of volumes that were copied at one moment, as in the ``ReplicaOrder`` of the round.
    set_id: str = ""
    set_uids: tuple[str, ...] = ()


class ReplicaRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The record of which volume of the swarm a file system holds, with its epoch and its received snapshots. It
    is stored beside the image file, where no untrusted stream reaches it.
    """

    uid: str
    name: str
    #: The volume's epoch. It counts only for a complete volume, as a copy has the epoch of its snapshot.
    epoch: int = 0
    #: The accepted snapshot, which a promotion uses.
    received: Received | None = None
    #: A later snapshot, which replaces ``received`` once the other volumes of its set have arrived too.
    pending: Received | None = None

    @property
    def snapshots(self) -> list[Received]:
        """The pending and the accepted snapshot, in that order, as far as they exist."""
        return [snapshot for snapshot in (self.pending, self.received) if snapshot is not None]


class RecordedFileSystem(NamedTuple):
    """A file system of the volume store with its replication record. ``key`` is its name in the store, and
    ``is_live`` says whether it is the volume that tasks mount rather than a received copy.
    """

    key: str
    record: ReplicaRecord
    is_live: bool

    @property
    def epoch(self) -> int:
        """The epoch of the data: the record's for a live volume, and the accepted snapshot's for a copy. It is 0
        for a copy without an accepted snapshot.
        """
        if self.is_live:
            return self.record.epoch
        received = self.record.received
        return received.epoch if received is not None else 0


class Records:
    """Reads and writes the replication records of the volumes in a store."""

    def __init__(self, store: VolumeStore) -> None:
        self._store = store

    def all(self) -> list[RecordedFileSystem]:
        """Returns all file systems of the store that have a valid replication record."""
        return [held for key in self._store.names() if (held := self._read(key)) is not None]

    def live(self, uid: str, name: str) -> RecordedFileSystem | None:
        """Returns the volume ``name`` with its record, if tasks can mount it and the record has this ``uid``.
        Otherwise returns None.
        """
        held = self._read(name)
        return held if held is not None and held.is_live and held.record.uid == uid else None

    def copies(self, uid: str) -> list[RecordedFileSystem]:
        """Returns the received copies of a volume, the newest first. Copies without an accepted snapshot come
        last.
        """
        found = (held for held in self.all() if held.record.uid == uid and not held.is_live)
        return sorted(found, key=lambda held: -held.record.received.number if held.record.received else 0)

    async def write(self, key: str, record: ReplicaRecord) -> RecordedFileSystem:
        """Stores the replication record of the file system ``key`` durably, and returns the file system with
        it.
        """
        await asyncio.to_thread(write_durably, self._path(key), msgspec.json.encode(record) + b"\n")
        return RecordedFileSystem(key, record, self._store.get(key).is_complete)

    def delete(self, key: str) -> None:
        """Deletes the replication record of the file system ``key``, which leaves a volume without a uid and an
        epoch.
        """
        remove_durably(self._path(key))

    def _read(self, key: str) -> RecordedFileSystem | None:
        try:
            record = msgspec.json.decode(self._path(key).read_bytes(), type=ReplicaRecord)
            is_complete = self._store.get(key).is_complete
        except (OSError, msgspec.DecodeError, UnicodeError, PyswarmError):
            return None
        # A complete volume under another name was set aside, and is an ordinary volume since.
        return None if is_complete and key != record.name else RecordedFileSystem(key, record, is_complete)

    def _path(self, key: str) -> Path:
        return self._store.paths(key).replica_record
