"""Messages between managers: msgpack with a version byte, decoded strictly. Nothing is ever unpickled.

The sender's identity is never in a message; it comes from the certificate of the stream it arrived on.
``addr`` is where its sender takes replies.
"""

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument

VERSION = b"\x01"


class Append(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Leader to member: entries following (prev_index, prev_term); without entries, a heartbeat."""

    addr: str
    term: int
    #: Rises with every message of this leader; answers repeat it.
    seq: int
    prev_index: int
    prev_term: int
    commit: int
    entries: list[tuple[int, bytes]]
    #: The leader needs no answer but a refusal: the member has everything, and answered a moment ago.
    quiet: bool = False


class AppendAck(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """A member's answer to ``Append``.

    If ``ok``, its log equals the leader's up to ``match``. If not, its log ends there, and the leader sends again
    from ``hint``.
    """

    term: int
    seq: int
    ok: bool
    match: int
    hint: int


class Vote(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """A candidate asks for a vote; with ``pre``, only whether it would get one."""

    addr: str
    term: int
    last_index: int
    last_term: int
    pre: bool
    #: The leader itself asked for this election.
    transfer: bool


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Granted: ``term`` is the request's. Refused: it is the voter's own."""

    term: int
    granted: bool
    pre: bool


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True, tag=5, gc=False):
    """A piece of the snapshot (index, snapshot_term), which is ``size`` bytes long."""

    addr: str
    term: int
    index: int
    snapshot_term: int
    size: int
    offset: int
    data: bytes


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The member has the snapshot up to ``offset``; ``done``: it installed it, or no longer needs it."""

    term: int
    index: int
    offset: int
    done: bool


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """The leader hands over: the member that receives this starts an election at once."""

    addr: str
    term: int


class LastSeenRequest(msgspec.Struct, frozen=True, array_like=True, tag=8, gc=False):
    """A member that was started asks how far the others have seen it with the data folder it runs on."""

    addr: str
    term: int
    #: A random number for the process that asks: answers meant for an earlier one are ignored.
    run: int
    folder_id: str


class LastSeenReply(msgspec.Struct, frozen=True, array_like=True, tag=9, gc=False):
    """The newest term and the newest committed entry that the sender of a ``LastSeenRequest`` was seen with."""

    term: int
    run: int
    known_term: int
    known_index: int
    #: The term of that entry; 0 if unknown.
    known_entry_term: int = 0


class MemberMark(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How far one member was seen with one data folder."""

    node_id: str
    folder_id: str
    term: int
    index: int
    #: The term of that entry; 0 if unknown.
    entry_term: int = 0


class Marks(msgspec.Struct, frozen=True, array_like=True, tag=10, gc=False):
    """The leader tells what it knows of the members, so that others remember it when the leader is gone."""

    addr: str
    term: int
    known: list[MemberMark]


Message = (
    Append
    | AppendAck
    | Vote
    | VoteReply
    | SnapshotChunk
    | SnapshotAck
    | TimeoutNow
    | LastSeenRequest
    | LastSeenReply
    | Marks
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    """Encodes a message for the network."""
    return VERSION + _encoder.encode(message)


def decode(payload: bytes) -> Message:
    """Decodes a message from the network; raises InvalidArgument for anything else."""
    if payload[:1] != VERSION:
        raise InvalidArgument("raft message of an unknown version")
    try:
        return _decoder.decode(memoryview(payload)[1:])
    except UNREADABLE_DATA as exc:
        raise InvalidArgument(f"malformed raft message: {exc}") from exc
