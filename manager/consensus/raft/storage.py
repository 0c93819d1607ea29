"""Opens or sets up a Raft data folder, in an order that is safe after any crash, and applies
``--force-new-cluster`` to it.
"""

import random
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import msgspec

from pyswarm.common.ids import ID_LENGTH, base36
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.disk import DirectoryLock, Disk
from pyswarm.manager.consensus.raft.entries import SnapshotInfo, encode_members
from pyswarm.manager.consensus.raft.generation import ForcedMembership, RaftGeneration
from pyswarm.manager.consensus.raft.journal import RaftJournal
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.meta import HardState, Meta, load_meta, save_meta
from pyswarm.manager.consensus.raft.records import SEGMENT_HEADER_BYTES
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore
from pyswarm.manager.consensus.raft.types import Member, RaftConfig, RaftStorageError
from pyswarm.manager.consensus.raft.witness import REFUSAL, VotingEligibility, Witness

log = get_logger("raft")


class RaftStorage:
    """An open Raft data folder, locked against other processes, with its encryption keys, log and snapshots.

    ``witness`` holds the newest term and entry that each other member was seen with, and ``eligibility`` decides
    whether this node may vote. ``restored`` is the snapshot that the state machine starts from, if there is one.
    """

    def __init__(
        self,
        lock: DirectoryLock,
        keys: Keyring,
        journal: RaftJournal,
        snapshots: SnapshotStore,
        witness: Witness,
        eligibility: VotingEligibility,
        restored: tuple[SnapshotInfo, bytes] | None,
        generation: RaftGeneration,
    ) -> None:
        self._lock = lock
        self.generation = generation
        self.keys = keys
        self.journal = journal
        self.snapshots = snapshots
        self.witness = witness
        self.eligibility = eligibility
        self.restored = restored

    def forget_old_keys(self) -> None:
        """Removes the old encryption keys once all files of the Raft log and snapshots are encrypted with the
        newest key.
        """
        if self.keys.has_old and self.journal.key_ids | self.snapshots.key_ids <= {self.keys.newest_id}:
            self.keys.forget_old()

    def close(self) -> None:
        """Closes all files, and then releases the folder's lock. An error in one step does not keep the later
        steps from running.
        """
        with ExitStack() as afterwards:
            afterwards.callback(self._lock.release)
            afterwards.callback(self.journal.close)
            afterwards.callback(self.snapshots.drop_incoming)
            self.witness.close()


def open_storage(
    config: RaftConfig,
    initial_members: tuple[Member, ...] | None,
    disk: Disk,
    on_sync: Callable[[int], None] = lambda _size: None,
    keys: Keyring | None = None,
) -> RaftStorage:
    """Opens the data folder, or sets it up when ``initial_members`` are given and there is none yet.

    Raises RaftStorageError if the data cannot be used, for example because it is missing, damaged, in use or
    another node's, and SwarmLocked if the autolock unlock key is needed. A write that fails for lack of space
    usually raises StorageFullError.
    """
    folder = Path(config.data_dir)
    try:
        disk.make_folder(folder)
        lock = disk.lock(folder / "lock")
    except OSError as exc:
        raise RaftStorageError(f"cannot use the data directory {folder}: {exc.strerror}") from exc
    try:
        keys = keys or Keyring(folder, disk)
        keys.load()
        return _open(config, folder, initial_members, disk, lock, keys, on_sync)
    except OSError as exc:
        lock.release()
        raise RaftStorageError(f"cannot read {exc.filename or folder}: {exc.strerror}") from exc
    except BaseException:
        lock.release()
        raise


def _open(
    config: RaftConfig,
    folder: Path,
    initial_members: tuple[Member, ...] | None,
    disk: Disk,
    lock: DirectoryLock,
    keys: Keyring,
    on_sync: Callable[[int], None],
) -> RaftStorage:
    hard_state = HardState(folder, disk)
    journal = RaftJournal(folder, hard_state, disk, keys, segment_bytes=config.segment_bytes, on_sync=on_sync)
    snapshots = SnapshotStore(folder, disk, keys)
    witness = Witness(folder, disk)
    meta = load_meta(folder, disk)
    if meta is None:
        if initial_members is None:
            raise RaftStorageError(f"{folder} holds no raft data; initialise or join a swarm first")
        _clear_unfinished(folder, disk)
        hard_state.create()
        journal.create(initial_members)
        # ``random``, because this is no secret and a simulation chooses all random numbers.
        folder_id = base36(random.getrandbits(128), ID_LENGTH)
        meta = Meta(config.node_id, config.cluster_id, initial_members, folder_id, config.generation)
        save_meta(folder, meta, disk)
        eligibility = VotingEligibility(folder, meta.folder_id, disk, fresh=True)
        return RaftStorage(lock, keys, journal, snapshots, witness, eligibility, None, meta.generation)
    if meta.node_id != config.node_id:
        raise RaftStorageError(f"{folder} belongs to node {meta.node_id}, not to {config.node_id}")
    if config.cluster_id and meta.cluster_id and meta.cluster_id != config.cluster_id:
        raise RaftStorageError(f"{folder} belongs to cluster {meta.cluster_id}, not to {config.cluster_id}")
    # A process that was killed may have renamed files without making that durable; from here on it is relied on.
    disk.sync_dir(folder)
    if disk.exists(folder / REFUSAL):
        raise RaftStorageError(disk.read(folder / REFUSAL).decode(errors="replace"))
    hard_state.load()
    restored = snapshots.load()
    journal.load(meta.members, restored[0] if restored else None)
    meta = rescue(config, meta, hard_state, journal, disk)
    if keys.has_old:
        # Loading has encrypted again, with the newest key, all files that needed an old key.
        keys.forget_old()
    witness.load()
    eligibility = VotingEligibility(folder, meta.folder_id, disk, fresh=False)
    return RaftStorage(lock, keys, journal, snapshots, witness, eligibility, restored, meta.generation)


def _clear_unfinished(folder: Path, disk: Disk) -> None:
    """Removes the empty log files that an interrupted setup left in a Raft data folder. The folder has no file
    ``meta``, which the setup writes last.

    Raises RaftStorageError if the folder has entries or snapshots.
    """
    files = RaftJournal.segment_files(folder, disk)
    snapshots = [path for path in disk.files(folder) if path.suffix == ".snap"]
    if snapshots or any(disk.size(path) > SEGMENT_HEADER_BYTES for _, path in files):
        raise RaftStorageError(
            f"{folder}/meta is missing beside raft data: restore it from a backup, or empty the directory"
        )
    for _, path in files:
        disk.unlink(path)


def rescue(config: RaftConfig, meta: Meta, hard_state: HardState, journal: RaftJournal, disk: Disk) -> Meta:
    """Applies ``--force-new-cluster`` on disk: makes this node the only member of its Raft group, under a new
    generation.

    Starts such a rescue if ``config.force_new_cluster`` asks for one, or finishes an interrupted rescue. Returns
    the current content of the meta file, which says which group the data folder belongs to.

    - Asking for the same rescue again changes nothing.
    - The rescue takes effect when the meta file is replaced, which is atomic. Before that the folder belongs to
      the old group, and afterwards to the new group, whatever else was written.
    - The membership entry that the meta file announces is appended next, or by the next start after a crash.
    - All entries of the local log are kept and count as committed, even if this node never learned that a majority
      had them. An acknowledged change must not be lost, and no other member is left to ask.
    """
    if config.force_new_cluster and meta.generation.id != config.force_new_cluster:
        meta = msgspec.structs.replace(
            meta,
            generation=RaftGeneration(meta.generation.number + 1, config.force_new_cluster),
            forced=ForcedMembership(journal.last_index + 1, max(hard_state.term, journal.last_term) + 1),
        )
        save_meta(journal.folder, meta, disk)
        log.warning(
            "this manager is the only one of its swarm from now on",
            generation=str(meta.generation),
        )
    forced = meta.forced
    if forced is not None and journal.last_index < forced.index:
        # The entry has a new term, so that an entry of the old group with the same index is never mistaken for it.
        hard_state.set(max(forced.term, hard_state.term), config.node_id)
        journal.add(encode_members((Member(config.node_id, config.addr),)), forced.index, forced.term)
        journal.sync()
    return meta
