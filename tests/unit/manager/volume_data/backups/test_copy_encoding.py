"""A backup's copy on a second host is stored in format 5."""

from pathlib import Path

import msgspec

from pyswarm.common.types.backup import Backup, Snapshot

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "backup_copy_v5.hex"


def test_a_copy_has_the_id_of_its_backup() -> None:
    copy = Backup("c", Snapshot(id="a" * 64), is_removed=True, copy_of="b", is_dropped=True)
    assert msgspec.msgpack.decode(bytes.fromhex(GOLDEN.read_text()), type=Backup) == copy
    assert copy.original_id == "b"


def test_the_backup_of_a_deployment_keeps_its_encoding() -> None:
    backup = Backup("b", Snapshot(id="a" * 64), is_for_deployment=True)
    encoded = bytes.fromhex(GOLDEN.with_name("deployment_backup_v5.hex").read_text())
    assert msgspec.msgpack.decode(encoded, type=Backup) == backup
