"""The format of log entries, results and snapshots. Pure.

An entry holds whole new objects and the versions that they replace, never an operation to evaluate again. So every
manager that applies it reaches the same state, whatever its own clock or settings say. Several transactions may
share one entry; each is checked, applied and answered on its own.

The structs are encoded as arrays. A later release may append fields with defaults, and old entries still decode.
Any other change needs a new ``SCHEMA``, the format number that each entry and snapshot carries.

A new field, kind or value of the stored objects in ``common.types`` needs a new ``SCHEMA`` too, although old
entries decode. A manager drops the fields that it does not know, and so would store other objects than the other
managers. Only entries with something new get the new number, and only once all managers can read it: see
docs/design/raft.md, "Managers of two releases".
"""

import itertools
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.errors import NewerRelease
from pyswarm.common.types import Cluster, Config, Network, Node, Secret, Service, Task, Volume
from pyswarm.common.types.backup import Backup, ForeignBackup
from pyswarm.common.types.baseline import Baseline
from pyswarm.common.types.deployment import DeclaredNames, Deployment, DeploymentFile, ProjectLock
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.drill import ProjectDrills, Rehearsal
from pyswarm.common.types.image_checks import TagRecord
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone

#: The newest format that this release reads. It writes the previous release's format where that suffices.
SCHEMA = NEWEST_FORMAT

#: Every kind of stored object.
Stored = (
    (Node | Service | Task | Network | Cluster | Secret | Config | Volume | Operation | Backup | DomainCertificate)
    | (Baseline | Deployment | DeploymentFile | ProjectLock | ProjectDrills | Zone | TagRecord | Rehearsal)
    | (DeclaredNames | ForeignBackup)
)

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
    "project-drills": ProjectDrills,
    "tag-record": TagRecord,
    "rehearsal": Rehearsal,
    "declared-names": DeclaredNames,
    "foreign-backup": ForeignBackup,
}
_KIND_OF: dict[type[object], str] = {cls: kind for kind, cls in KINDS.items()}
_NIL = msgspec.Raw(b"\xc0")
#: MessagePack's header for an array of two.
_SHORT_HEADER = 0x92
#: The most objects that one piece of a snapshot holds.
SNAPSHOT_SLICE = 64


class ObjectChange(msgspec.Struct, frozen=True, array_like=True):
    """The creation, update or deletion of one object. ``replaces`` is the version of the object on which the
    change is based, or 0 for a creation.
    """

    op: str
    kind: str
    id: str
    replaces: int = 0
    obj: msgspec.Raw = _NIL


class TransactionRecord(msgspec.Struct, frozen=True, array_like=True):
    """One transaction in a log entry: changes that take effect together or not at all.

    A transaction whose ``request_id`` was applied recently is not applied again, and gets the outcome that it had
    then.

    ``notes`` are audit entries (``manager.access.audit``), and ``timeline`` has entries of the timeline. Both are
    kept if the changes take effect.
    """

    request_id: str
    changes: tuple[ObjectChange, ...]
    notes: tuple[msgspec.Raw, ...] = ()
    timeline: tuple[msgspec.Raw, ...] = ()


class Envelope(msgspec.Struct, frozen=True, array_like=True):
    """Wraps a log entry or snapshot with its format number, ``schema``. The body is decoded only if this release
    knows that format.
    """

    schema: int
    body: msgspec.Raw


class TransactionOutcome(msgspec.Struct, frozen=True, array_like=True):
    """The result of applying a transaction. ``status`` is ``ok`` (with ``index``), ``error`` (with ``code`` and
    ``message``) or ``conflict`` (with ``message``).

    ``index`` is the index of the Raft log entry. A conflict means that the transaction does not fit the current
    state, usually because another change came first, so the transaction should be built again.
    """

    status: str
    index: int = 0
    code: str = ""
    message: str = ""


class SnapshotBody(msgspec.Struct, frozen=True, array_like=True):
    """The content of a snapshot: all objects at log index ``index``, by kind.

    ``recent`` has the latest request IDs with their outcomes, ``notes`` the audit entries, and ``timeline`` the
    entries of the timeline, all oldest first.
    """

    index: int
    objects: dict[str, list[msgspec.Raw]]
    recent: list[tuple[str, TransactionOutcome]]
    notes: list[msgspec.Raw] = []
    timeline: list[msgspec.Raw] = []


_encoder = msgspec.msgpack.Encoder()
_decoders = {kind: msgspec.msgpack.Decoder(cls) for kind, cls in KINDS.items()}
_envelope = msgspec.msgpack.Decoder(Envelope)
_records = msgspec.msgpack.Decoder(tuple[TransactionRecord, ...])
_outcomes = msgspec.msgpack.Decoder(tuple[TransactionOutcome, ...])
_snapshot = msgspec.msgpack.Decoder(SnapshotBody)


def kind_of(obj: Stored) -> str:
    """Returns the name of the object's kind in the store, such as ``task`` for a Task."""
    return _KIND_OF[type(obj)]


def encode_object(obj: Stored) -> msgspec.Raw:
    """Returns the object's MessagePack encoding, as log entries and snapshots contain it."""
    return msgspec.Raw(_encoder.encode(obj))


def decode_object(kind: str, raw: msgspec.Raw) -> Stored:
    """Decodes an object. Raises msgspec.DecodeError, or KeyError for a kind this release does not know."""
    return _decoders[kind].decode(raw)


def encode_record(record: TransactionRecord) -> bytes:
    """Encodes one transaction for a log entry. Its last fields are left out while they are empty."""
    if record.timeline:
        return _encoder.encode(record)
    notes = (record.notes,) if record.notes else ()
    return _encoder.encode((record.request_id, record.changes, *notes))


def encode_entry(records: Sequence[bytes], schema: int = 1) -> bytes:
    """Returns a log entry with the encoded transactions ``records``. ``schema`` is the entry's format number,
    which tells which releases of pyswarm can read it. It must be the highest number that any of the transactions
    needs.
    """
    body = _encoder.encode([msgspec.Raw(record) for record in records])
    return _encoder.encode(Envelope(schema=schema, body=msgspec.Raw(body)))


def decode_entry(data: bytes) -> tuple[TransactionRecord, ...]:
    """Decodes a Raft log entry into its transactions. Raises msgspec.DecodeError for a damaged entry, and
    NewerRelease for an entry that only a newer release of pyswarm can read.
    """
    return _records.decode(_unwrap_envelope(data))


def schema_of(data: bytes) -> int:
    """Returns the format number of an encoded log entry or snapshot. ``data`` must be well-formed, and is not
    decoded.

    The number is the first item of a MessagePack array, whose header takes one byte in entries and five bytes in
    snapshots.
    """
    return data[1] if data[0] == _SHORT_HEADER else data[len(_array_header(2))]


def encode_outcomes(outcomes: Sequence[TransactionOutcome]) -> bytes:
    """Encodes the result of applying a log entry, which has one outcome for each of the entry's transactions, or a
    single error if the entry could not be read.
    """
    return _encoder.encode(outcomes)


def decode_outcomes(data: bytes) -> tuple[TransactionOutcome, ...]:
    """Decodes the result of applying a log entry, which has one outcome for each transaction, or a single error if
    the entry could not be read.
    """
    return _outcomes.decode(data)


def snapshot_pieces(
    index: int,
    tables: Mapping[str, Mapping[str, Stored]],
    recent: Sequence[tuple[str, TransactionOutcome]],
    schema: int = 1,
    notes: Sequence[bytes] = (),
    timeline: Sequence[bytes] = (),
) -> Iterator[bytes]:
    """Yields the bytes of a snapshot, an ``Envelope`` with a ``SnapshotBody``, in pieces of a bounded number of
    objects.

    ``recent`` has the latest request IDs with their outcomes, and ``notes`` the audit entries. ``schema`` is the
    highest format number that any of the objects needs. Encoding everything in one call would hold the GIL for
    that long, and so block the manager's event loop, whichever thread encodes.
    """
    yield _array_header(2) + _encoder.encode(schema)
    yield _array_header(5 if timeline else 4) + _encoder.encode(index) + _map_header(len(tables))
    for kind, table in tables.items():
        yield _encoder.encode(kind) + _array_header(len(table))
        objects = iter(table.values())
        while piece := [encode_object(obj) for obj in itertools.islice(objects, SNAPSHOT_SLICE)]:
            yield b"".join(piece)
    yield _array_header(len(recent))
    for start in range(0, len(recent), SNAPSHOT_SLICE):
        yield b"".join([_encoder.encode(answered) for answered in recent[start : start + SNAPSHOT_SLICE]])
    yield from _array_pieces(notes)
    if timeline:
        yield from _array_pieces(timeline)


def _array_pieces(encoded: Sequence[bytes]) -> Iterator[bytes]:
    yield _array_header(len(encoded))
    for start in range(0, len(encoded), SNAPSHOT_SLICE):
        yield b"".join(encoded[start : start + SNAPSHOT_SLICE])


def _array_header(length: int) -> bytes:
    """Returns MessagePack's longest header for an array, whatever the length."""
    return b"\xdd" + length.to_bytes(4, "big")


def _map_header(length: int) -> bytes:
    return b"\xdf" + length.to_bytes(4, "big")


def decode_snapshot(data: bytes) -> SnapshotBody:
    """Decodes a snapshot of the store. Raises msgspec.DecodeError for a damaged snapshot, and NewerRelease for a
    snapshot that only a newer release of pyswarm can read.
    """
    return _snapshot.decode(_unwrap_envelope(data))


def _unwrap_envelope(data: bytes) -> msgspec.Raw:
    """Returns the still encoded body of a log entry or snapshot, without its format number. Raises NewerRelease if
    that number is higher than this release of pyswarm can read.
    """
    envelope = _envelope.decode(data)
    if envelope.schema > SCHEMA:
        raise NewerRelease(f"format {envelope.schema}")
    return envelope.body
