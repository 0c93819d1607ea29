"""A manager's data folder: who can read it, and what a former release wrote there."""

from pathlib import Path

import pytest
from support.readable import readable

from pyswarm.common.errors import SwarmLocked
from pyswarm.manager.consensus.raft import Keyring, Member, RaftConfig, RaftStorageError, UnlockKeys
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import REGULAR, SnapshotInfo
from pyswarm.manager.consensus.raft.storage import RaftStorage, open_storage

ME = (Member("me", "me:2377"),)
SECRET = b"correct horse battery staple"
OLD, NEW = b"o" * 32, b"n" * 32


def opened(folder: Path, given: UnlockKeys | None = None) -> RaftStorage:
    config = RaftConfig(str(folder), "me", "me:2377")
    return open_storage(config, ME, Disk(), keys=Keyring(folder, Disk(), given))


def put(storage: RaftStorage, *payloads: bytes) -> None:
    for payload in payloads:
        storage.journal.add(REGULAR + payload, storage.journal.last_index + 1, 1)
    storage.journal.sync()


def snapshot(storage: RaftStorage, state: bytes) -> None:
    """Takes a snapshot of everything in the log, as a node does."""
    at = SnapshotInfo(storage.journal.last_index, 1, ME)
    storage.snapshots.save(at, state)
    storage.snapshots.adopt(at)
    storage.journal.shorten(at.index)
    storage.forget_old_keys()


def first_release(folder: Path) -> None:
    """Puts a folder in place that the first release has written."""
    for path in (Path(__file__).parents[4] / "golden" / "raft_v1").iterdir():
        (folder / path.stem).write_bytes(bytes.fromhex(path.read_text()))


def on_disk(folder: Path) -> bytes:
    return b"\n".join(path.read_bytes() for path in folder.iterdir())


def test_no_file_shows_what_was_stored(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    put(storage, SECRET)
    snapshot(storage, b"state with " + SECRET)
    put(storage, SECRET)
    storage.close()
    assert SECRET not in on_disk(tmp_path)
    assert readable(tmp_path).count(SECRET) == 2, "the test finds what can be read with the keys"
    assert all(path.stat().st_mode & 0o77 == 0 for path in tmp_path.iterdir())


def test_after_the_next_snapshot_nothing_of_what_was_removed_can_be_read(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    put(storage, SECRET, b"remove it")
    storage.close()
    assert SECRET in readable(tmp_path)
    storage = opened(tmp_path)
    snapshot(storage, b"state without it")
    put(storage, b"later")
    assert storage.journal.base_index == 1, "members slightly behind are sent entries from memory"
    storage.close()
    assert SECRET not in readable(tmp_path)
    assert b"later" in readable(tmp_path)


def test_a_locked_folder_opens_with_its_unlock_key_only(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    put(storage, SECRET)
    storage.keys.protect(OLD, 1)
    storage.close()
    for given in ((), (NEW,)):
        keys = UnlockKeys()
        for key in given:
            keys.add(key)
        with pytest.raises(SwarmLocked, match="needs to be unlocked"):
            opened(tmp_path, keys)
    keys = UnlockKeys()
    keys.add(OLD)
    storage = opened(tmp_path, keys)
    assert storage.journal[-1][0] == REGULAR + SECRET
    storage.close()
    assert OLD not in on_disk(tmp_path)


def test_what_the_first_release_wrote_opens_whole_and_is_encrypted(tmp_path: Path) -> None:
    """The folder was written by that release: entries up to 7, a snapshot at 5, and a vote."""
    first_release(tmp_path)
    assert b"secret" in on_disk(tmp_path)
    for _ in range(2):
        storage = opened(tmp_path)
        assert storage.restored == (SnapshotInfo(5, 1, ME), b"state with a secret")
        assert [entry for entry in storage.journal[:] if entry[1] > 5] == [
            (REGULAR + b"secret 6", 6, 1),
            (REGULAR + b"secret 7", 7, 1),
        ]
        assert (storage.journal.getCurrentTerm(), storage.journal.getVotedForNodeId()) == (3, "me")
        storage.close()
        assert b"secret" not in on_disk(tmp_path)


def test_a_new_lock_makes_a_new_data_key_as_the_old_one_was_readable(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    put(storage, b"one")
    before = storage.keys.newest_id
    storage.keys.protect(OLD, 1)
    assert storage.keys.has_old
    snapshot(storage, b"state")
    assert not storage.keys.has_old
    assert storage.journal.key_ids == storage.snapshots.key_ids == {storage.keys.newest_id} != {before}
    # Another unlock key was never on the disk with the data key.
    after = storage.keys.newest_id
    storage.keys.protect(NEW, 2)
    assert (storage.keys.newest_id, storage.keys.has_old) == (after, False)
    storage.close()


def test_settings_that_a_starting_manager_reads_again_do_not_undo_later_ones(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    storage.keys.protect(OLD, 7)
    storage.keys.protect(b"", 6)
    assert storage.keys.unlock_key == OLD
    storage.keys.protect(b"", 8)
    storage.close()
    opened(tmp_path).close()


def test_a_crash_before_everything_has_the_new_key_is_made_up_for_at_the_next_start(tmp_path: Path) -> None:
    given = UnlockKeys()
    storage = opened(tmp_path, given)
    put(storage, b"one")
    snapshot(storage, b"state")
    put(storage, b"two")
    storage.keys.protect(OLD, 1)
    put(storage, b"three")
    storage.close()
    assert given.read() == (OLD,), "the next process on this host gets the key"
    storage = opened(tmp_path, given)
    assert not storage.keys.has_old
    assert storage.restored is not None
    assert storage.restored[1] == b"state"
    assert [command for command, _, _ in storage.journal[1:]] == [REGULAR + b"two", REGULAR + b"three"]
    storage.close()


def test_the_host_remembers_the_last_two_unlock_keys(tmp_path: Path) -> None:
    keys = UnlockKeys()
    for key in (b"x" * 32, OLD, NEW, OLD):
        keys.add(key)
    assert UnlockKeys(keys.fileno()).read() == (OLD, NEW)
    ring = Keyring(tmp_path, Disk())
    ring.protect(OLD, 1)
    assert (ring.opens(OLD), ring.opens(NEW)) == (True, False)


def test_files_of_another_folder_or_in_another_place_are_refused(tmp_path: Path) -> None:
    for name in ("a", "b"):
        storage = opened(tmp_path / name)
        put(storage, b"one", b"two")
        storage.close()
    segment = "journal-0000000001.log"
    ours, theirs = (tmp_path / name / segment for name in ("a", "b"))
    whole = ours.read_bytes()
    ours.write_bytes(theirs.read_bytes())
    with pytest.raises(RaftStorageError, match=f"{segment} does not belong to the file .*/keys"):
        opened(tmp_path / "a")
    ours.write_bytes(whole)
    (tmp_path / "a" / "keys").unlink()
    with pytest.raises(RaftStorageError, match=f"{segment} does not belong to the file .*/keys"):
        opened(tmp_path / "a")


def test_a_record_that_was_moved_is_refused(tmp_path: Path) -> None:
    storage = opened(tmp_path)
    sizes = [storage.journal.folder.joinpath("journal-0000000001.log").stat().st_size]
    for payload in (b"one", b"two"):
        put(storage, payload)
        sizes.append((tmp_path / "journal-0000000001.log").stat().st_size)
    storage.close()
    path = tmp_path / "journal-0000000001.log"
    data = path.read_bytes()
    path.write_bytes(data[: sizes[0]] + data[sizes[1] :] + data[sizes[0] : sizes[1]])
    with pytest.raises(RaftStorageError, match=f"was changed at offset {sizes[0]}"):
        opened(tmp_path)
