"""A stored backup opens in every later release."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from pyswarm.common.types.backup import Backup, BackupSpec, ForeignBackup, Snapshot
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.volume import ExceededPause, Obstacle, Volume, VolumeSettings
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "volume_backup_v3.hex"
SETTINGS = VolumeSettings(backup_every_s=3600, backup_keep="7d", backup_to="offsite", backup_max_pause_s=30.0)
BACKUP = Backup(
    id="b",
    snapshot=Snapshot(id="a" * 64, size_bytes=3, added_bytes=2, skipped_devices=1),
    spec=BackupSpec(name="data", hostname="h1", labels={"a": "b"}, settings=SETTINGS),
    repository=Repository(store="offsite", volume_id="u"),
    started_at=datetime(2026, 1, 1, tzinfo=UTC),
    verified_at=datetime(2026, 1, 2, tzinfo=UTC),
    is_scheduled=True,
    is_removed=True,
)


def test_the_encoding_of_a_backup_has_not_changed() -> None:
    assert entry.decode_object("backup", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == BACKUP


def test_the_encoding_of_default_backups_has_not_changed() -> None:
    at = datetime(2026, 1, 2, tzinfo=UTC)
    exceeded, settings = ExceededPause(pause_s=5.0, size_bytes=3), VolumeSettings(backups_off=True)
    stored = (
        Backup("b", Snapshot(id="a" * 64), is_default=True, fingerprint="f", unchanged_at=at, expires_at=at),
        Volume(id="v", settings=settings, exceeded_pause=exceeded, unprotected=Obstacle.BUSY),
        ClusterExtras(volume_backup_every_s=3600),
    )
    encoded = bytes.fromhex(GOLDEN.with_name("default_backups_v4.hex").read_text())
    assert msgspec.msgpack.decode(encoded, type=tuple[Backup, Volume, ClusterExtras]) == stored


READ_ONLY = (
    BackupStores(read_only=(BackupStore(name="old", url="s3://host/bucket", recovery_key="key"),)),
    ForeignBackup(id="old/b", backup=Backup("b", Snapshot(id="a" * 64), is_foreign=True)),
)


def test_the_encoding_of_a_read_only_store_has_not_changed() -> None:
    lines = GOLDEN.with_name("read_only_store_v11.hex").read_text().split()
    for line, stored in zip(lines, READ_ONLY, strict=True):
        assert msgspec.msgpack.decode(bytes.fromhex(line), type=type(stored)) == stored
