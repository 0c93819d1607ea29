"""What a host keeps of its daily backups, and of their key, as a manager and afterwards."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.backupstores.daily_backups import BackupKey, DailyBackups, handed_over_key
from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import InvalidArgument, causes_of
from pyswarm.common.security.encrypted_backup import decrypt_backup, encrypt_backup
from pyswarm.common.security.unlock_key import new_unlock_key, unlock_key_text
from pyswarm.common.types import Cluster
from pyswarm.common.types.backup_store import BackupStore, BackupStores
from pyswarm.daemon.membership.daily_backups import DailyBackupWatch, after_leaving, opened_with_own_key
from pyswarm.daemon.state import Folders
from pyswarm.manager.cluster.locking.daily_backups import DailyBackupLock, daily_key_of

KEY, SECRET, CLOCK = new_recovery_key(), b"the password of the database", VirtualClock()
SHOWN = BackupStores(recovery_key=KEY, was_key_shown=True)


def clear_backup(cluster_id: str = "c1") -> bytes:
    head = Head(
        cluster_id=cluster_id, release="0.9.0", made_at_s=0, index=1, term=1, generation=0, state_bytes=len(SECRET)
    )
    return encode_backup(SwarmBackupFile(head, SECRET))


class Host:
    """A manager of the swarm c1, with a daily backup in clear text."""

    def __init__(self, root: Path) -> None:
        self.root, self.volumes = root, root / "volumes"
        self.folders = Folders(str(root / "data"), str(root / "run"))
        self.folders.manager.mkdir(parents=True)
        self.backups = DailyBackups(self.folders.data, self.volumes, "c1")
        self.backups.note_directory(root / "backups")
        self.file = self.write("swarm-20200101-030000.backup", clear_backup())

    def write(self, name: str, content: bytes) -> Path:
        self.backups.directory.mkdir(exist_ok=True)
        (path := self.backups.directory / name).write_bytes(content)
        return path

    def has(self, content: bytes) -> bool:
        return any(content in path.read_bytes() for path in self.root.rglob("*") if path.is_file())

    async def follow(self, cluster: Cluster, disk_as_of: int = 0) -> None:
        store, _ = local_store(CLOCK)
        await add(store, cluster)
        await DailyBackupLock(store, Mock(as_of=disk_as_of), (self.folders.data, self.volumes), CLOCK).settle()

    def tell(self, *, is_worker: bool, is_elsewhere: bool) -> DailyBackupWatch:
        watch = DailyBackupWatch(self.backups, self.folders, CLOCK)
        watch.told(is_worker=is_worker, is_elsewhere=is_elsewhere)
        watch.settle()
        return watch

    def open(self, content: bytes) -> bytes:
        return opened_with_own_key(content, self.folders.data, self.volumes)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.fixture
def keyed(host: Host) -> Host:
    """The host with the recovery key, and with an encrypted backup."""
    host.backups.protect_with(BackupKey("recovery key", KEY), 0)
    return host


async def test_files_are_encrypted_only_once_the_recovery_key_has_been_shown(host: Host) -> None:
    await host.follow(Cluster(id="c1", backup_stores=BackupStores(recovery_key=KEY)))
    assert (host.file.read_bytes(), host.has(KEY.encode())) == (clear_backup(), False)
    await host.follow(Cluster(id="c1", backup_stores=SHOWN))
    assert not host.has(SECRET)
    assert [path.name for path in host.backups.directory.iterdir()] == [host.file.name]
    assert decrypt_backup(host.file.read_bytes(), KEY) == clear_backup()


def test_a_swarm_with_a_store_has_shown_its_key_in_any_release() -> None:
    stores = BackupStores(recovery_key=KEY, stores=(BackupStore(name="offsite"),))
    assert daily_key_of(Cluster(id="c1", backup_stores=stores)) == BackupKey("recovery key", KEY)


async def test_autolock_takes_the_key_off_the_disk_and_encrypts_what_is_left(keyed: Host) -> None:
    later, unlock_key = keyed.write("swarm-20200102-030000.backup", clear_backup()), new_unlock_key()
    keyed.volumes.mkdir()
    handed_over_key(keyed.volumes, "c1").write_text(KEY)
    await keyed.follow(Cluster(id="c1", backup_stores=SHOWN, unlock_key=unlock_key))
    assert (keyed.has(KEY.encode()), keyed.has(SECRET)) == (False, False)
    assert decrypt_backup(later.read_bytes(), unlock_key_text(unlock_key)) == clear_backup()


async def test_a_starting_manager_writes_no_key_from_the_time_before_autolock(host: Host) -> None:
    await host.follow(Cluster(id="c1", backup_stores=SHOWN), disk_as_of=99)
    assert not host.has(KEY.encode())


def test_only_the_host_with_the_key_opens_a_file_also_after_it_has_left(keyed: Host) -> None:
    keyed.folders.forget_membership()
    after_leaving(keyed.backups, may_be_last=False)
    assert keyed.open(keyed.file.read_bytes()) == clear_backup()
    for cluster_id in ("c2", "../daily-backups/c1", ""):
        with pytest.raises(InvalidArgument) as refusal:
            keyed.open(encrypt_backup(clear_backup(), KEY, "recovery key", 0, cluster_id))
        assert ErrorCause.NEEDS_KEY in causes_of(refusal.value)


def test_a_file_that_is_cut_off_is_not_said_to_need_the_key(keyed: Host) -> None:
    with pytest.raises(InvalidArgument, match="cut off or corrupt") as refusal:
        keyed.open(keyed.file.read_bytes()[:-20])
    assert ErrorCause.NEEDS_KEY not in causes_of(refusal.value)


def test_a_demoted_host_keeps_the_key_and_clear_text_only_until_another_manager_has_a_backup(keyed: Host) -> None:
    clear = keyed.write("swarm-20200102-030000.backup", clear_backup())
    assert keyed.tell(is_worker=False, is_elsewhere=True).has_backup
    keyed.folders.manager.rmdir()
    assert not keyed.tell(is_worker=True, is_elsewhere=False).has_backup
    assert (clear.exists(), keyed.has(KEY.encode())) == (True, True)
    keyed.tell(is_worker=True, is_elsewhere=True)
    assert (keyed.has(SECRET), keyed.has(KEY.encode()), keyed.file.exists()) == (False, False, True)


def test_files_of_other_swarms_and_with_other_names_are_left_alone(host: Host) -> None:
    others = {
        "swarm-20200102-030000.backup": clear_backup("c2"),
        "swarm-20200103-030000.backup": b"no backup",
        "before-upgrade.backup": clear_backup(),
    }
    for name, content in others.items():
        host.write(name, content)
    directory = host.backups.directory
    host.backups.give_up()
    assert {path.name: path.read_bytes() for path in directory.iterdir()} == others


def test_a_host_that_has_never_made_a_daily_backup_leaves_without_the_key(tmp_path: Path) -> None:
    backups = DailyBackups(tmp_path, tmp_path, "c1")
    backups.protect_with(BackupKey("recovery key", KEY), 0)
    after_leaving(backups, may_be_last=False)
    assert not list(tmp_path.iterdir())


def test_uninstalling_leaves_nothing_readable_if_another_manager_has_a_backup(keyed: Host) -> None:
    keyed.write("swarm-20200102-030000.backup", clear_backup())
    keyed.tell(is_worker=False, is_elsewhere=True)
    after_leaving(keyed.backups, may_be_last=False)
    (found,) = DailyBackups.of_all_swarms(keyed.folders.data, keyed.volumes)
    assert (found.uninstall(), keyed.has(SECRET), keyed.has(KEY.encode())) == ("", False, False)


def test_a_host_that_leaves_right_after_its_demotion_keeps_nothing_readable(keyed: Host) -> None:
    keyed.write("swarm-20200102-030000.backup", clear_backup())
    keyed.tell(is_worker=True, is_elsewhere=True)
    after_leaving(keyed.backups, may_be_last=False, is_demoted=True)
    assert (keyed.has(SECRET), keyed.has(KEY.encode()), keyed.file.exists()) == (False, False, True)


def test_uninstalling_a_manager_that_has_not_left_keeps_its_backups_usable(keyed: Host) -> None:
    keyed.tell(is_worker=False, is_elsewhere=True)
    assert str(handed_over_key(keyed.volumes, "c1")) in keyed.backups.uninstall()
    assert keyed.open(keyed.file.read_bytes()) == clear_backup()


def test_uninstalling_the_last_manager_keeps_its_backups_usable_and_says_so(keyed: Host) -> None:
    keyed.tell(is_worker=False, is_elsewhere=True)
    after_leaving(keyed.backups, may_be_last=True)
    assert str(handed_over_key(keyed.volumes, "c1")) in keyed.backups.uninstall()
    assert DailyBackups.of_all_swarms(keyed.folders.data, keyed.volumes) == []
    assert keyed.open(keyed.file.read_bytes()) == clear_backup()


def test_uninstalling_names_the_clear_text_that_has_to_stay(host: Host) -> None:
    assert "in clear text" in host.backups.uninstall()
    assert host.file.read_bytes() == clear_backup()
