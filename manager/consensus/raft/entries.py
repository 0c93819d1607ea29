"""The content of log entries: one byte for the kind, as PySyncObj numbers the kinds, and then the command."""

import msgspec

from pyswarm.manager.consensus.raft.types import Member

REGULAR = b"\x00"
NO_OP = b"\x01"
MEMBERSHIP = b"\x02"

#: (command with its kind, index, term): PySyncObj's shape of a log entry.
LogEntry = tuple[bytes, int, int]

_members = msgspec.msgpack.Decoder(tuple[Member, ...])


class SnapshotInfo(msgspec.Struct, frozen=True):
    """The index and term of the last entry that a snapshot covers, and the committed membership at that entry."""

    index: int
    term: int
    members: tuple[Member, ...]


def encode_members(members: tuple[Member, ...]) -> bytes:
    """Returns the content of a Raft log entry that sets the membership to ``members``. The entry carries the whole
    new list, so that replaying it needs no earlier entry.
    """
    return MEMBERSHIP + msgspec.msgpack.encode(members)


def decode_members(command: bytes) -> tuple[Member, ...]:
    """Returns the members that ``command``, the content of a Raft log entry that changes the membership, lists."""
    return _members.decode(command[1:])
