"""What managers have on disk, and backups."""

import hashlib
import os
from contextlib import suppress
from functools import cache
from itertools import product
from pathlib import Path
from typing import Any

import msgspec

from fuzz.recorded import VERSIONS, recorded_store
from fuzz.target import Target, scratch
from pyswarm.common.backups import swarm_file as backup_file
from pyswarm.common.compatibility.formats import NEWEST_FORMAT, format_of
from pyswarm.common.errors import NewerRelease
from pyswarm.common.types import Cluster
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.manager.consensus.raft import RaftStorageError, records, snapshots
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import REGULAR, SnapshotInfo
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.state import entry as fmt
from pyswarm.manager.consensus.state.machine import CorruptStateError, Machine

GOLDEN = Path(__file__).parent.parent / "golden" / "state"
FILE = Path("fuzzed")


def golden(*names: str) -> list[bytes]:
    """The lines of these files in ``tests/golden``."""
    return [bytes.fromhex(line) for name in names for line in (GOLDEN / name).read_text().split()]


@cache
def objects() -> list[fmt.Stored]:
    """Returns the objects in the golden files and in the recorded stores, and some that are in neither."""
    spec = OperationSpec(kind="backup", name="h1/data", labels={"a": "b"}, volumes=("v",), is_for_deployment=True)
    found: list[fmt.Stored] = [Operation(id="o", spec=spec, data=b"\x80", stops=("v",), warnings=("w",))]
    found.append(Cluster(id="c", manager_format=NEWEST_FORMAT))
    for data, kind in product(golden(*sorted(path.name for path in GOLDEN.glob("*.hex"))), fmt.KINDS):
        # The files do not name their kinds. Another kind refuses an object, or drops some of its fields.
        with suppress(msgspec.DecodeError):
            stored = fmt.decode_object(kind, msgspec.Raw(data))
            if _has_fields_of(msgspec.msgpack.decode(fmt.encode_object(stored)), msgspec.msgpack.decode(data)):
                found.append(stored)
    for version in VERSIONS:
        for table in recorded_store(version).view.tables.values():
            found += table.copy().values()
    assert {fmt.kind_of(stored) for stored in found} == fmt.KINDS.keys()
    return found


def _has_fields_of(value: Any, original: Any) -> bool:
    if not isinstance(original, dict):
        return True
    return all(key in value and _has_fields_of(value[key], each) for key, each in original.items())


@cache
def entries() -> list[bytes]:
    """Returns the golden entries, and an entry that creates each object."""
    written = golden(*sorted(path.name for path in GOLDEN.glob("entry_*.hex")))
    single = []
    for stored in objects():
        change = fmt.ObjectChange("create", fmt.kind_of(stored), stored.id, obj=fmt.encode_object(stored))
        record = fmt.encode_record(fmt.TransactionRecord("r", (change,)))
        single.append(fmt.encode_entry([record], format_of(stored)))
    return _in_halves(written, single)


@cache
def states() -> list[bytes]:
    """Returns snapshots: the whole store of each release, and a snapshot with each object."""
    whole = golden("snapshot_v1.hex") + [recorded_store(version).snapshot()() for version in VERSIONS]
    single = []
    for stored in objects():
        tables = {fmt.kind_of(stored): {stored.id: stored}}
        single.append(b"".join(fmt.snapshot_pieces(1, tables, (), format_of(stored))))
    return whole + single


def _in_halves(few: list[bytes], many: list[bytes]) -> list[bytes]:
    """Repeats ``few`` until they are half of the seeds. Only they create objects that refer to each other."""
    return few * (len(many) // len(few)) + many


@cache
def keyring() -> Keyring:
    """The keys of a manager's disk."""
    folder = scratch(os.getpid()).parent
    keys = Keyring(folder, Disk())
    assert keys.newest_id  # which makes the first
    return keys


def journal() -> list[bytes]:
    """A segment, one with a torn tail, and one that the first release wrote, which did not encrypt."""
    _, data, cipher = records.new_segment(1, keyring())
    for index in range(2, 8):
        entry = (records.ENTRY, index, 1, REGULAR + b"entry %d" % index)
        data += records.encode_blocks([entry], len(data), cipher)
    plain = GOLDEN.parent / "raft_v1" / "journal-0000000001.log.hex"
    return [data, data[:-5], bytes.fromhex(plain.read_text())]


def read_journal(data: bytes) -> None:
    """Reads a segment as a manager does when it starts."""
    header = records.decode_segment_header(data, 1, FILE)
    scan = records.SegmentScan(data, header, keyring(), FILE, is_last=True)
    assert sum(len(record.payload) for record in scan) < len(data)
    assert scan.end <= len(data)


def apply_entry(data: bytes) -> None:
    """An entry whose checksum is right: whatever it holds, every manager has to get past it."""
    machine = Machine()
    machine.apply(1, data)
    machine.apply(2, data)
    # Others may get what came of it as a snapshot.
    Machine().restore(machine.snapshot()(), 2)


def read_snapshot(data: bytes) -> None:
    """A snapshot file."""
    snapshots.decode_snapshot(data, FILE)


def restore(data: bytes) -> None:
    """A snapshot whose checksum is right."""
    Machine().restore(data, 1)


def read_backup(data: bytes) -> None:
    """A backup, with a checksum that is right."""
    body = data[:-32]
    backup_file.decode_backup(body + hashlib.sha256(body).digest())
    backup_file.decode_backup(data)


TARGETS: dict[str, Target] = {
    "journal": Target(read_journal, journal, (RaftStorageError,), share=8),
    "entry": Target(apply_entry, entries, (NewerRelease,), "msgpack"),
    "snapshot-file": Target(
        read_snapshot,
        lambda: [snapshots.encode_snapshot(SnapshotInfo(5, 1, ()), b"state")],
        (RaftStorageError,),
        share=8,
    ),
    "snapshot": Target(restore, states, (CorruptStateError, NewerRelease), "msgpack"),
    "backup": Target(read_backup, lambda: golden("backup_v1.hex"), share=8),
}
