"""Which volume of the swarm each of this host's file systems holds, and of which epoch.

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
    """A snapshot that arrived whole."""

    snapshot: str
    epoch: int
    #: Counts the rounds. If a daemon ended before it removed a replaced copy, this tells which is the newer one.
    number: int
    copied_at_s: int = 0
    #: False once btrfs has failed to find it as the parent of a stream.
    is_parent: bool = True
    #: As in the order of its round.
    set_id: str = ""
    set_uids: tuple[str, ...] = ()


class ReplicaRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Kept beside the volume's file, where no stream reaches it."""

    uid: str
    name: str
    #: Only that of a complete volume counts.
    epoch: int = 0
    #: What a promotion uses.
    received: Received | None = None
    #: A later snapshot, which takes its place once the other volumes of its set have arrived too.
    pending: Received | None = None

    @property
    def snapshots(self) -> list[Received]:
        """Both, the later one first."""
        return [each for each in (self.pending, self.received) if each is not None]


class RecordedFileSystem(NamedTuple):
    """A file system with its record. ``key`` is its name in the store."""

    key: str
    record: ReplicaRecord
    is_live: bool

    @property
    def epoch(self) -> int:
        """The epoch of its data."""
        received = self.record.received
        return self.record.epoch if self.is_live else received.epoch if received is not None else 0


class Records:
    """The records of a store's volumes."""

    def __init__(self, store: VolumeStore) -> None:
        self._store = store

    def all(self) -> list[RecordedFileSystem]:
        """All file systems that have a valid record."""
        return [held for key in self._store.names() if (held := self._read(key)) is not None]

    def live(self, uid: str, name: str) -> RecordedFileSystem | None:
        """The volume that tasks can mount, if it is that of the swarm."""
        held = self._read(name)
        return held if held is not None and held.is_live and held.record.uid == uid else None

    def copies(self, uid: str) -> list[RecordedFileSystem]:
        """The received copies of a volume, the newest first. Empty ones come last."""
        found = (held for held in self.all() if held.record.uid == uid and not held.is_live)
        return sorted(found, key=lambda held: -held.record.received.number if held.record.received else 0)

    async def write(self, key: str, record: ReplicaRecord) -> RecordedFileSystem:
        """Stores a record durably."""
        await asyncio.to_thread(write_durably, self._path(key), msgspec.json.encode(record) + b"\n")
        return RecordedFileSystem(key, record, self._store.get(key).is_complete)

    def delete(self, key: str) -> None:
        """Deletes a record, so that its volume is no copy of any other."""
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
