"""The configuration, protocols and errors that the Raft package shares with its callers."""

from collections.abc import Callable
from typing import Protocol

import msgspec

from pyswarm.common.errors import NewerRelease, PyswarmError
from pyswarm.manager.consensus.raft.generation import RaftGeneration

#: The errors of applying an entry that may strike one manager alone. The other managers have applied the entry.
LOCAL_ERRORS = (NewerRelease, MemoryError, OSError)


class Member(msgspec.Struct, frozen=True):
    """One voting manager. ``node_id`` identifies it; its address may change."""

    node_id: str
    addr: str


class StateMachine(Protocol):
    """The state that Raft replicates. Raft calls it on the event loop that started the node, in commit order, and
    never concurrently.
    """

    def apply(self, index: int, command: bytes) -> bytes:
        """Applies one committed command; the result goes to whoever proposed it.

        Must raise nothing but NewerRelease, for a command that only a newer release of pyswarm can read. That
        error stops the node before this entry.
        """
        ...

    def snapshot(self) -> Callable[[], bytes]:
        """Captures the present state cheaply; the returned function serialises it in a worker thread."""
        ...

    def restore(self, data: bytes, index: int) -> None:
        """Replaces the whole state by a snapshot taken at ``index``."""
        ...


class PeerSender(Protocol):
    """Sends messages to the other members. May be called from any thread.

    It never blocks, may lose messages, and keeps their order per member.
    """

    def send(self, node_id: str, addr: str, payload: bytes) -> bool:
        """Sends one message to a member. False means that the message certainly will not arrive; True does not
        mean that it will.
        """
        ...

    def forget(self, node_id: str) -> None:
        """Closes the connections to a member that was removed."""
        ...


class LogPace(msgspec.Struct, frozen=True):
    """The user's settings for log compaction.

    ``snapshot_every_entries`` is the number of entries between snapshots; 0 selects the value of ``RaftConfig``.
    ``trailing_entries`` is how many entries stay in the in-memory log although a snapshot covers them, as far as
    ``RaftConfig.trailing_bytes`` allows. It counts only if it exceeds the value of ``RaftConfig``.
    """

    snapshot_every_entries: int = 0
    trailing_entries: int = 0


class RaftConfig(msgspec.Struct, frozen=True):
    """The settings of a Raft node: its data folder, identity, timeouts and size limits."""

    data_dir: str
    node_id: str
    addr: str
    #: If not empty, a data folder of another cluster is refused.
    cluster_id: str = ""
    #: The Raft group that a new data folder joins; a folder with data keeps its own.
    generation: RaftGeneration = RaftGeneration()
    #: The ID of a ``--force-new-cluster`` that makes this node the only member; empty for none. Repeating the
    #: latest ID changes nothing.
    force_new_cluster: str = ""
    #: The longest pause while members change or the leadership is handed over. An idle node sleeps until something
    #: is due.
    tick_s: float = 0.02
    #: The time between heartbeats. Three fit into the shortest election timeout, so a heartbeat is still in time
    #: if TCP has to resend it once (after 0.2 s).
    heartbeat_s: float = 0.15
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    #: A leader that heard from no majority for this long steps down.
    quorum_timeout_s: float = 1.2
    #: These timeouts are lengthened when leaders stall (``stalls``), until none has stalled for this long.
    quiet_s: float = 600.0
    snapshot_every_entries: int = 10_000
    snapshot_every_bytes: int = 64 * 1024 * 1024
    #: Entries that stay in the log below a snapshot, so that a member slightly behind needs no snapshot.
    trailing_entries: int = 1_000
    trailing_bytes: int = 8 * 1024 * 1024
    segment_bytes: int = 16 * 1024 * 1024
    max_command_bytes: int = 2 * 1024 * 1024
    max_outstanding: int = 20_000
    append_batch_bytes: int = 512 * 1024
    append_window_bytes: int = 4 * 1024 * 1024
    snapshot_chunk_bytes: int = 256 * 1024
    snapshot_window_chunks: int = 4
    snapshot_resend_s: float = 1.0


class RaftStorageError(PyswarmError):
    """The Raft data on disk cannot be trusted or used. Where they are known, the message names the file, the
    offset and the remedy.
    """

    code = "raft_storage"


class RaftInvariantError(PyswarmError):
    """A rule of Raft was about to be broken; the node stops instead."""

    code = "raft_invariant"


class StorageFullError(Exception):
    """There is no space for a Raft file at the moment. Nothing that was durable is lost, and the write can be
    tried again later.
    """
