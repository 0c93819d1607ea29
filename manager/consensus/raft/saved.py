"""Reads or creates a Raft data folder while no manager process uses it, for backups and for restoring them."""

from pathlib import Path
from typing import NamedTuple

import msgspec

from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import REGULAR, SnapshotInfo
from pyswarm.manager.consensus.raft.generation import RaftGeneration
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.meta import load_meta
from pyswarm.manager.consensus.raft.storage import open_storage
from pyswarm.manager.consensus.raft.types import Member, RaftConfig, RaftStorageError
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys


class SavedLog(NamedTuple):
    """The content of a Raft data folder, as read from disk.

    ``state`` is the snapshot of the state machine at index ``base``, or None without a snapshot. ``commands`` are
    the later commands, each with its index.
    """

    cluster_id: str
    generation: RaftGeneration
    base: int
    state: bytes | None
    commands: tuple[tuple[int, bytes], ...]
    last_index: int
    term: int


def read_log(folder: Path, given: UnlockKeys | None = None) -> SavedLog:
    """Returns the snapshot and all later commands in a Raft data folder.

    Entries that the node never knew to be committed are included, because no other member is left to ask.
    ``given`` holds the unlock keys that an operator has entered. Raises RaftStorageError if the data is missing,
    damaged or in use, SwarmLocked if none of those keys unlocks it, and StorageFullError if opening the folder
    needs a write and the disk is full.
    """
    disk = Disk()
    meta = load_meta(folder, disk)
    if meta is None:
        raise RaftStorageError(f"{folder} holds no raft data")
    config = RaftConfig(str(folder), meta.node_id, "", cluster_id=meta.cluster_id)
    storage = open_storage(config, None, disk, keys=Keyring(folder, disk, given))
    try:
        base, state = (storage.restored[0].index, storage.restored[1]) if storage.restored else (0, None)
        entries = storage.journal[:]
        return SavedLog(
            cluster_id=meta.cluster_id,
            generation=storage.generation,
            base=base,
            state=state,
            commands=tuple(
                (at, command[1:]) for command, at, _ in entries if at > base and command[:1] == REGULAR
            ),
            last_index=storage.journal.last_index,
            term=max(storage.journal.last_term, storage.journal.getCurrentTerm()),
        )
    finally:
        storage.close()


def create_log_from_state(
    folder: Path,
    me: Member,
    cluster_id: str,
    generation: RaftGeneration,
    at: SnapshotInfo,
    state: bytes,
    keys: Keyring,
) -> None:
    """Creates a Raft data folder with ``me`` as the only member, and ``state`` as its snapshot at the index and
    term of ``at``.

    Raises RaftStorageError, and StorageFullError or OSError for a disk that is full.
    """
    config = RaftConfig(str(folder), me.node_id, me.addr, cluster_id=cluster_id, generation=generation)
    storage = open_storage(config, (me,), Disk(), keys=keys)
    try:
        storage.snapshots.save(msgspec.structs.replace(at, members=(me,)), state)
        storage.journal.setCurrentTerm(at.term, None)
        storage.journal.sync()
    finally:
        storage.close()
