"""Messages between managers: msgpack with a version byte, decoded strictly. Nothing is ever unpickled.

The sender's identity is never in a message; it comes from the certificate of the stream it arrived on.
``addr`` is where its sender takes replies.
"""

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument

VERSION = b"\x01"


class Append(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The leader's message with the entries that follow (``prev_index``, ``prev_term``). Without entries it is a
    heartbeat.
    """

    addr: str
    term: int
    #: A sequence number that rises with every ``Append`` of this leader. The acknowledgement repeats it.
    seq: int
    prev_index: int
    prev_term: int
    commit: int
    entries: list[tuple[int, bytes]]
    #: Whether the member should answer only to refuse. It is set only for a heartbeat to a member that has all
    #: entries and has answered recently.
    quiet: bool = False


class AppendAck(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """A member's answer to ``Append``.

    If ``ok`` is set, the member's log equals the leader's up to ``match``. Otherwise the member's log ends at
    ``match``, and the member asks for the entries from ``hint`` on. The answer to an ``Append`` or
    ``SnapshotChunk`` of an outdated term only tells the newer ``term``, and its other numbers are 0.
    """

    term: int
    seq: int
    ok: bool
    match: int
    hint: int


class Vote(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """A candidate's request for a vote. With ``pre`` it is a pre-vote, which only asks whether the vote would be
    granted.
    """

    addr: str
    term: int
    last_index: int
    last_term: int
    pre: bool
    #: Whether the leader asked for this election, to transfer its leadership.
    transfer: bool


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    """The answer to a request for a vote or pre-vote. ``term`` is the request's term if granted, and otherwise the
    voter's own term.
    """

    term: int
    granted: bool
    pre: bool


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True, tag=5, gc=False):
    """A piece of a snapshot that the leader sends to a member. ``index`` and ``snapshot_term`` identify the
    snapshot, and ``size`` is its total length.
    """

    addr: str
    term: int
    index: int
    snapshot_term: int
    size: int
    offset: int
    data: bytes


class SnapshotAck(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """A member's answer to ``SnapshotChunk``: it has the snapshot up to byte ``offset``. ``done`` means that it
    has installed the snapshot, or no longer needs it.
    """

    term: int
    index: int
    offset: int
    done: bool


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """The leader's request that a member start an election at once, to take over the leadership."""

    addr: str
    term: int


class LastSeenRequest(msgspec.Struct, frozen=True, array_like=True, tag=8, gc=False):
    """A member's request for the newest term and entry that it was seen with while it used the data folder
    ``folder_id``.

    A member sends it after a start, to detect that its disk was rolled back.
    """

    addr: str
    term: int
    #: A random number that identifies the asking process, so that replies meant for an earlier process are
    #: ignored.
    run: int
    folder_id: str


class LastSeenReply(msgspec.Struct, frozen=True, array_like=True, tag=9, gc=False):
    """The reply to a ``LastSeenRequest``: the newest term and the newest committed entry that the asking member
    was seen with.

    The asking member compares them with its own state, to detect that its disk was rolled back.
    """

    term: int
    run: int
    known_term: int
    known_index: int
    #: The term of that entry; 0 if unknown.
    known_entry_term: int = 0


class MemberMark(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The newest term and the newest committed entry that one member was seen with while it used one data folder.

    Members keep and exchange these values to detect a disk that was rolled back, for example restored from an old
    backup.
    """

    node_id: str
    folder_id: str
    term: int
    index: int
    #: The term of that entry; 0 if unknown.
    entry_term: int = 0


class Marks(msgspec.Struct, frozen=True, array_like=True, tag=10, gc=False):
    """The leader's message with the newest term and committed log entry that each member was seen with, so that
    the followers still know them when the leader is gone.

    These values reveal a member whose disk was rolled back, for example restored from an old backup.
    """

    addr: str
    term: int
    known: list[MemberMark]


class Stalls(msgspec.Struct, frozen=True, array_like=True, tag=11, gc=False):
    """The terms whose leaders were deposed although they were alive. A former leader sends its own term to the
    present leader, which sends the whole list to its followers.
    """

    addr: str
    term: int
    terms: tuple[int, ...]
    #: How long ago a leader last stalled.
    age_s: float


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
    | Stalls
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    """Encodes a message for the network."""
    return VERSION + _encoder.encode(message)


def decode(payload: bytes) -> Message:
    """Decodes a Raft message from the network. Raises InvalidArgument if ``payload`` is malformed or has an
    unknown version.
    """
    if payload[:1] != VERSION:
        raise InvalidArgument("raft message of an unknown version")
    try:
        return _decoder.decode(memoryview(payload)[1:])
    except UNREADABLE_DATA as exc:
        raise InvalidArgument(f"malformed raft message: {exc}") from exc
