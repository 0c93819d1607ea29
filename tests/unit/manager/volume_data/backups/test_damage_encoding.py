"""What is stored about a damaged backup opens in every later release."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from pyswarm.common.types.backup import Backup, BackupState, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "damaged_backup_v4.hex"
BACKUP = Backup(
    id="b",
    snapshot=Snapshot(id="a" * 64),
    repository=Repository(store="offsite", volume_id="u", generation=2),
    state=BackupState.DAMAGED,
    is_repository_damaged=True,
    checked_at=datetime(2026, 1, 2, tzinfo=UTC),
    checked_parts=3,
)


def test_the_encoding_of_a_damaged_backup_has_not_changed() -> None:
    assert entry.decode_object("backup", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == BACKUP
