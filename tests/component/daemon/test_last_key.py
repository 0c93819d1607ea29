"""The recovery key outlasts the last manager, which need not run or be unlocked for that."""

from pathlib import Path
from unittest.mock import Mock

from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.security.unlock_key import new_unlock_key
from pyswarm.common.types import Cluster
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import BackupStores, Repository
from pyswarm.daemon.membership.last_key import save_recovery_key
from pyswarm.daemon.membership.running import RunningMembership
from pyswarm.daemon.state import Folders
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.generation import RaftGeneration
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.saved import create_log_from_state
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys

KEY, CLOCK = new_recovery_key(), VirtualClock()
BACKUP = Backup("b", Snapshot("0" * 64), repository=Repository(node_id="n", volume_id="u"))


async def stopped_manager(directory: Path, *backups: Backup, unlock_key: bytes = b"") -> Folders:
    folders, (store, _) = Folders(str(directory), str(directory)), local_store(CLOCK)
    await add(
        store, Cluster(id="c", backup_stores=BackupStores(recovery_key=KEY), unlock_key=unlock_key), *backups
    )
    keys, at = Keyring(folders.raft, Disk()), SnapshotInfo(9, 1, ())
    create_log_from_state(folders.raft, Member("n", "n:2377"), "c", RaftGeneration(), at, store.snapshot()(), keys)
    keys.protect(unlock_key, 9)
    return folders


async def test_a_swarm_without_backups_leaves_no_key(tmp_path: Path) -> None:
    assert save_recovery_key(await stopped_manager(tmp_path), UnlockKeys(), tmp_path, CLOCK) == ""


async def test_the_key_goes_into_a_file_or_else_into_the_warning(tmp_path: Path) -> None:
    folders, file = await stopped_manager(tmp_path, BACKUP), tmp_path / "recovery-c.key"
    warning = save_recovery_key(folders, UnlockKeys(), tmp_path, CLOCK)
    assert (file.read_text(), file.stat().st_mode & 0o777) == (f"{KEY}\n", 0o600)
    assert (str(file) in warning, KEY in warning) == (True, False)
    assert KEY in save_recovery_key(folders, UnlockKeys(), file / "unwritable", CLOCK)
    (folders.raft / "vote").write_text("damaged")
    assert "could not be saved" in save_recovery_key(folders, UnlockKeys(), tmp_path, CLOCK)


async def test_autolock_neither_loses_the_key_nor_leaves_it_on_the_disk(tmp_path: Path) -> None:
    unlock_key, given = new_unlock_key(), UnlockKeys()
    folders = await stopped_manager(tmp_path, BACKUP, unlock_key=unlock_key)
    warning = save_recovery_key(folders, given, tmp_path, CLOCK)
    folders.forget_membership()
    (kept,) = folders.data.iterdir()
    assert str(kept) in warning
    kept.rename(folders.manager)
    given.add(unlock_key)
    assert KEY in save_recovery_key(folders, given, tmp_path, CLOCK)
    assert not any(KEY.encode() in path.read_bytes() for path in folders.data.rglob("*") if path.is_file())


async def test_a_locked_manager_that_has_left_is_no_longer_locked(tmp_path: Path) -> None:
    parts = dict.fromkeys(("engine", "settings", "lock", "collectors", "on_role", "failures"), Mock())
    node = RunningMembership(folders=await stopped_manager(tmp_path), clock=CLOCK, **parts)
    node.is_locked = True
    node.forget()
    assert not node.is_locked
