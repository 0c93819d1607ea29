"""Snapshot files are written under another name, and verified in full."""

import errno
import os
from pathlib import Path

import pytest

from pyswarm.manager.consensus.raft import Keyring, Member, RaftStorageError
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore, encode_snapshot
from pyswarm.manager.consensus.raft.types import StorageFullError

MEMBERS = (Member("a", "a:2377"), Member("b", "b:2377"))


def store_in(folder: Path, disk: Disk | None = None) -> SnapshotStore:
    """Opens the snapshots of a folder, with the keys that lie there."""
    keys = Keyring(folder, disk or Disk())
    keys.load()
    assert keys.newest_id
    return SnapshotStore(folder, disk or Disk(), keys)


def files_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir() if path.name != "keys")


def saved(folder: Path, index: int, data: bytes) -> SnapshotStore:
    store = store_in(folder)
    snapshot = SnapshotInfo(index, 3, MEMBERS)
    store.save(snapshot, data)
    assert store.adopt(snapshot)
    return store


def test_a_saved_snapshot_is_loaded_with_its_membership(tmp_path: Path) -> None:
    saved(tmp_path, 10, b"x" * 1000)
    assert store_in(tmp_path).load() == (SnapshotInfo(10, 3, MEMBERS), b"x" * 1000)


def test_only_the_newest_snapshot_is_kept(tmp_path: Path) -> None:
    saved(tmp_path, 10, b"old")
    store = saved(tmp_path, 20, b"new")
    assert len(list(tmp_path.glob("*.snap"))) == 1
    assert not store.adopt(SnapshotInfo(15, 3, MEMBERS)), "an older state is never put over a newer one"
    loaded = store_in(tmp_path).load()
    assert loaded is not None
    assert loaded[1] == b"new"


def test_an_unfinished_write_is_not_seen(tmp_path: Path) -> None:
    saved(tmp_path, 10, b"whole")
    (tmp_path / "snapshot-00000000000000000020-00000000000000000003.snap.tmp").write_bytes(b"half")
    (tmp_path / "incoming-20-3.part").write_bytes(b"half")
    loaded = store_in(tmp_path).load()
    assert loaded is not None
    assert loaded[0].index == 10
    assert len(files_in(tmp_path)) == 1


def test_a_snapshot_with_any_damage_is_refused(tmp_path: Path) -> None:
    store = saved(tmp_path, 10, b"precious")
    assert store.current is not None
    path = store.path_of(store.current)
    whole = path.read_bytes()
    for position in range(len(whole)):
        path.write_bytes(whole[:position] + bytes([whole[position] ^ 0x40]) + whole[position + 1 :])
        with pytest.raises(RaftStorageError, match=str(path)):
            store_in(tmp_path).load()
    for size in range(len(whole)):
        path.write_bytes(whole[:size])
        with pytest.raises(RaftStorageError, match=rf"{path} is corrupt .*: .*'pyswarm node promote'"):
            store_in(tmp_path).load()


def transfer(source: SnapshotStore, target: SnapshotStore, piece: int = 7) -> bytes:
    reader = source.open_current()
    assert reader is not None
    content = reader.read(0, reader.size)
    snapshot = reader.snapshot
    reader.close()
    incoming = target.receive(snapshot.index, snapshot.term, len(content))
    for offset in range(0, len(content), piece):
        incoming.add(offset, content[offset : offset + piece])
        incoming.add(offset, content[offset : offset + piece])  # a repeat changes nothing
        incoming.add(offset + 2 * piece, b"from the future")  # nor does a gap
    assert incoming.complete
    return content


def test_a_received_snapshot_becomes_current_when_whole(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    source = saved(tmp_path / "a", 10, b"state" * 100)
    target = store_in(tmp_path / "b")
    content = transfer(source, target)
    finished = target.finish(target.receive(10, 3, len(content)))
    assert finished == (SnapshotInfo(10, 3, MEMBERS), b"state" * 100)
    assert store_in(tmp_path / "b").load() == finished


def test_a_received_snapshot_that_is_damaged_is_dropped(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    source = saved(tmp_path / "a", 10, b"state" * 100)
    reader = source.open_current()
    assert reader is not None
    content = bytearray(reader.read(0, reader.size))
    content[-1] ^= 1
    target = store_in(tmp_path / "b")
    incoming = target.receive(10, 3, len(content))
    incoming.add(0, bytes(content))
    assert target.finish(incoming) is None
    assert target.current is None
    assert files_in(tmp_path / "b") == []


@pytest.mark.parametrize("operation", ["create", "write", "sync", "rename"])
def test_a_snapshot_that_finds_no_space_is_received_when_there_is_some(tmp_path: Path, operation: str) -> None:
    disk = Disk()
    content = encode_snapshot(SnapshotInfo(10, 3, MEMBERS), b"state")
    target = store_in(tmp_path, disk)

    def receive() -> object:
        incoming = target.receive(10, 3, len(content))
        incoming.add(0, content)
        return target.finish(incoming)

    def full(*_arguments: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    setattr(disk, operation, full)
    if operation == "sync":
        assert receive() is None
    else:
        with pytest.raises(StorageFullError):
            receive()
    delattr(disk, operation)
    assert receive() == (SnapshotInfo(10, 3, MEMBERS), b"state")


def test_an_open_reader_outlives_its_snapshot(tmp_path: Path) -> None:
    store = saved(tmp_path, 10, b"old")
    reader = store.open_current()
    assert reader is not None
    newer = SnapshotInfo(20, 3, MEMBERS)
    store.save(newer, b"new")
    store.adopt(newer)
    assert reader.read(0, reader.size).endswith(b"old")
    reader.close()


def test_a_transfer_that_cannot_begin_on_a_full_disk_leaves_no_file_open(tmp_path: Path) -> None:
    written: list[int] = []
    closed: list[int] = []

    class FullDisk(Disk):
        def write(self, fd: int, data: bytes, offset: int) -> None:
            written.append(fd)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        def close(self, fd: int) -> None:
            closed.append(fd)
            super().close(fd)

    store_in(tmp_path)  # The keys are written while the disk has room.
    store = store_in(tmp_path, FullDisk())
    closed.clear()
    with pytest.raises(StorageFullError):
        store.receive(10, 3, 1000)
    assert (closed, files_in(tmp_path)) == (written, [])
