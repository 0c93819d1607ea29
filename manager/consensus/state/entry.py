"""The format of log entries, results and snapshots. Pure.

An entry holds whole new objects and the versions they replace, never an operation to evaluate again, so that every
manager that applies it comes to the same state whatever its own clock, settings or code say. Several transactions
share one entry; each is checked, applied and answered on its own.

The structs are encoded as arrays: a later version may append fields with defaults, and old entries still decode.
Anything else needs a new ``SCHEMA``.

So does a new field, kind or value in ``common.types``, although old entries decode: a manager drops the fields
that it does not know, and would store something else than the others. Only entries with something new get the new
number, and only once all managers read it: docs/design/raft.md, "Managers of two releases".
"""

import itertools
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.errors import NewerRelease
from pyswarm.common.types import Cluster, Config, Network, Node, Secret, Service, Task, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.baseline import Baseline
from pyswarm.common.types.deployment import Deployment, DeploymentFile, ProjectLock
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone

#: The newest format that this release reads. It writes the oldest that can hold what is written.
SCHEMA = NEWEST_FORMAT

#: Every kind of stored object.
Stored = (
    Node | Service | Task | Network | Cluster | Secret | Config | Volume | Operation | Backup | DomainCertificate
) | (Baseline | Deployment | DeploymentFile | ProjectLock | Zone)

KINDS: dict[str, type[Stored]] = {
    "cluster": Cluster,
    "node": Node,
    "network": Network,
    "secret": Secret,
    "config": Config,
    "service": Service,
    "task": Task,
    "volume": Volume,
    "operation": Operation,
    "backup": Backup,
    "certificate": DomainCertificate,
    "baseline": Baseline,
    "zone": Zone,
    "deployment": Deployment,
    "deployment-file": DeploymentFile,
    "project-lock": ProjectLock,
}
#: The kinds that every release knows. It cannot read a snapshot that names any other, even without objects.
FIRST_KINDS = frozenset({"cluster", "node", "network", "secret", "config", "service", "task", "volume"})
_KIND_OF: dict[type[object], str] = {cls: kind for kind, cls in KINDS.items()}
_NIL = msgspec.Raw(b"\xc0")
#: MessagePack's header for an array of two.
_SHORT_HEADER = 0x92
#: MessagePack's first bytes of a map: with a length of up to 15 in it, and with two more bytes for that.
_SHORT_MAP, _LONG_MAP = 0x80, 0xDE
#: The most objects that one piece of a snapshot holds.
SNAPSHOT_SLICE = 64


class ObjectChange(msgspec.Struct, frozen=True, array_like=True):
    """One object created, updated or deleted. ``replaces`` is the version the proposer saw, 0 on create."""

    op: str
    kind: str
    id: str
    replaces: int = 0
    obj: msgspec.Raw = _NIL


class TransactionRecord(msgspec.Struct, frozen=True, array_like=True):
    """Changes that take effect together or not at all.

    A record whose request id was applied before is answered with the outcome it had then.

    ``notes`` are kept when the changes took effect: who asked for them (``manager.access.audit``). No decision
    depends on notes, so managers of the first release may skip them, and they raise no format.
    """

    request_id: str
    changes: tuple[ObjectChange, ...]
    notes: tuple[msgspec.Raw, ...] = ()


class Envelope(msgspec.Struct, frozen=True, array_like=True):
    """A whole log entry or snapshot: the body is read only when the schema is known."""

    schema: int
    body: msgspec.Raw


class TransactionOutcome(msgspec.Struct, frozen=True, array_like=True):
    """What became of a transaction: ``ok`` (index), ``error`` (code, message) or ``conflict`` (message)."""

    status: str
    index: int = 0
    code: str = ""
    message: str = ""


class SnapshotBody(msgspec.Struct, frozen=True, array_like=True):
    """The whole state at ``index``; ``recent`` is the window of answered request ids, oldest first, as are the
    ``notes`` of changes."""

    index: int
    objects: dict[str, list[msgspec.Raw]]
    recent: list[tuple[str, TransactionOutcome]]
    notes: list[msgspec.Raw] = []


_encoder = msgspec.msgpack.Encoder()
_decoders = {kind: msgspec.msgpack.Decoder(cls) for kind, cls in KINDS.items()}
_envelope = msgspec.msgpack.Decoder(Envelope)
_records = msgspec.msgpack.Decoder(tuple[TransactionRecord, ...])
_outcomes = msgspec.msgpack.Decoder(tuple[TransactionOutcome, ...])
_snapshot = msgspec.msgpack.Decoder(SnapshotBody)


def kind_of(obj: Stored) -> str:
    """Returns ``task`` for a Task, and so on."""
    return _KIND_OF[type(obj)]


def encode_object(obj: Stored) -> msgspec.Raw:
    """Encodes an object as it stands in entries and snapshots."""
    data = _encoder.encode(obj)
    if isinstance(obj, Cluster | Service) and data[0] == _LONG_MAP and data[1:3] < b"\x00\x10":
        # msgspec chooses the header by the number of fields that the type has, which was smaller in the first
        # release. What has the same content has the same bytes.
        data = bytes([_SHORT_MAP | data[2]]) + data[3:]
    return msgspec.Raw(data)


def decode_object(kind: str, raw: msgspec.Raw) -> Stored:
    """Decodes an object. Raises msgspec.DecodeError, or KeyError for a kind this release does not know."""
    return _decoders[kind].decode(raw)


def encode_record(record: TransactionRecord) -> bytes:
    """Encodes one transaction, to be put into an entry. Without notes it is what the first release writes."""
    return _encoder.encode(record if record.notes else (record.request_id, record.changes))


def encode_entry(records: Sequence[bytes], schema: int = 1) -> bytes:
    """Makes a log entry of encoded transactions; ``schema`` is the newest of theirs."""
    body = _encoder.encode([msgspec.Raw(record) for record in records])
    return _encoder.encode(Envelope(schema=schema, body=msgspec.Raw(body)))


def decode_entry(data: bytes) -> tuple[TransactionRecord, ...]:
    """Decodes an entry. Raises msgspec.DecodeError for a damaged one, NewerRelease for one of a newer format."""
    return _records.decode(_open(data))


def schema_of(data: bytes) -> int:
    """Returns the format of an entry or a snapshot that could be read, without decoding it.

    The number follows the envelope's header, which is a short one in entries and that of ``_array_header`` in
    snapshots.
    """
    return data[1] if data[0] == _SHORT_HEADER else data[len(_array_header(2))]


def encode_outcomes(outcomes: Sequence[TransactionOutcome]) -> bytes:
    """Encodes the answer to an entry, one outcome for each transaction."""
    return _encoder.encode(outcomes)


def decode_outcomes(data: bytes) -> tuple[TransactionOutcome, ...]:
    """Reverses ``encode_outcomes``."""
    return _outcomes.decode(data)


def snapshot_pieces(
    index: int,
    tables: Mapping[str, Mapping[str, Stored]],
    recent: Sequence[tuple[str, TransactionOutcome]],
    schema: int = 1,
    notes: Sequence[bytes] = (),
) -> Iterator[bytes]:
    """Yields a snapshot: an ``Envelope`` with a ``SnapshotBody``, in pieces of a bounded number of objects.

    ``schema`` is the newest format of an object in it. Encoding everything in one call would hold the interpreter
    for as long as that takes, and with it the manager's loop, whichever thread encodes.
    """
    yield _array_header(2) + _encoder.encode(schema)
    yield _array_header(4 if notes else 3) + _encoder.encode(index) + _map_header(len(tables))
    for kind, table in tables.items():
        yield _encoder.encode(kind) + _array_header(len(table))
        objects = iter(table.values())
        while piece := [encode_object(obj) for obj in itertools.islice(objects, SNAPSHOT_SLICE)]:
            yield b"".join(piece)
    yield _array_header(len(recent))
    for start in range(0, len(recent), SNAPSHOT_SLICE):
        yield b"".join([_encoder.encode(answered) for answered in recent[start : start + SNAPSHOT_SLICE]])
    if notes:
        yield _array_header(len(notes))
        for start in range(0, len(notes), SNAPSHOT_SLICE):
            yield b"".join(notes[start : start + SNAPSHOT_SLICE])


def _array_header(length: int) -> bytes:
    """Returns MessagePack's longest header for an array, whatever the length."""
    return b"\xdd" + length.to_bytes(4, "big")


def _map_header(length: int) -> bytes:
    return b"\xdf" + length.to_bytes(4, "big")


def decode_snapshot(data: bytes) -> SnapshotBody:
    """Decodes a snapshot. Raises msgspec.DecodeError for a damaged one, NewerRelease for one of a newer format."""
    return _snapshot.decode(_open(data))


def _open(data: bytes) -> msgspec.Raw:
    envelope = _envelope.decode(data)
    if envelope.schema > SCHEMA:
        raise NewerRelease(f"format {envelope.schema}")
    return envelope.body
