"""A host's copy of a volume stays whole after bad streams, and when its daemon ends at any step."""

import itertools
import os
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from support.fake_engine import FakeEngine
from support.sized_volumes import volume_store

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.agent.volumes.replication.copies import Copies
from pyswarm.agent.volumes.replication.records import Records
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.system.programs import run_program
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.volumes.settings import BTRFS, MIB, MIN_SIZE_BYTES

SIZE_BYTES = MIN_SIZE_BYTES[BTRFS]
ORDER = ReplicaOrder(uid="u1", name="data", size_bytes=SIZE_BYTES)
_HEADER = b"btrfs-stream\0" + struct.pack("<I", 1)
_SUBVOL, _MKFILE, _SYMLINK = 1, 3, 8
_UUID, _CTRANSID, _INO, _PATH, _PATH_LINK = 1, 2, 3, 15, 17


class Pair:
    """A volume whose file ``version`` has the name of each snapshot, and a host that receives it."""

    def __init__(self, source: VolumeStore, target: VolumeStore) -> None:
        self.source, self.target = HostVolumes(FakeEngine(), source), target
        self.copies = Copies(HostVolumes(FakeEngine(), target), Records(target))

    async def stream(self, name: str, parent: str = "") -> bytes:
        (self.source.store.paths("data").live / "version").write_text(name)
        snapshots, pieces = self.source.snapshots, list[bytes]()

        async def write(data: bytes) -> None:
            pieces.append(data)

        await btrfs.send(
            await snapshots.take("data", name), snapshots.path("data", parent) if parent else None, write
        )
        return b"".join(pieces)

    async def receive(self, name: str, data: bytes, *, is_incremental: bool) -> None:
        async def pieces() -> AsyncIterator[bytes]:
            yield data

        await self.copies.receive(ORDER, pieces(), name, is_incremental=is_incremental)

    async def promoted_version(self) -> str:
        assert await self.copies.promote(ORDER) == 1
        assert self.target.names() == ["data"]
        assert self.target.get("data").is_complete
        return (self.target.paths("data").live / "version").read_text()


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    async with volume_store(tmp_path / "source") as source, volume_store(tmp_path / "target") as target:
        await source.create("data", SIZE_BYTES)
        yield Pair(source, target)


def _command(number: int, attributes: dict[int, bytes]) -> bytes:
    body = b"".join(struct.pack("<HH", kind, len(value)) + value for kind, value in attributes.items())
    crc = 0
    for byte in struct.pack("<IHI", len(body), number, 0) + body:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return struct.pack("<IHI", len(body), number, crc) + body


def _crafted(subvolume: str, *commands: bytes) -> bytes:
    start = _command(_SUBVOL, {_PATH: subvolume.encode(), _UUID: os.urandom(16), _CTRANSID: bytes(7) + b"\1"})
    return b"".join((_HEADER, start, *commands, btrfs.END_COMMAND))


async def test_cut_and_flipped_streams_leave_the_last_copy(pair: Pair) -> None:
    await pair.receive("one", await pair.stream("one"), is_incremental=False)
    whole = await pair.stream("two", "one")
    flipped = whole[:-40] + bytes([whole[-40] ^ 1]) + whole[-39:]
    for data in (b"", whole[: len(whole) // 2], whole[: -len(btrfs.END_COMMAND)]):
        with pytest.raises(Unavailable, match="the stream of the volume ended early"):
            await pair.receive("two", data, is_incremental=True)
    with pytest.raises(FailedPrecondition, match=r"^btrfs receive: crc32 mismatch in command$"):
        await pair.receive("two", flipped, is_incremental=True)
    assert await pair.promoted_version() == "one"


@pytest.mark.long
async def test_a_stream_that_does_not_fit_leaves_the_last_copy(pair: Pair) -> None:
    await pair.receive("one", await pair.stream("one"), is_incremental=False)
    await pair.source.grow("data", 2 * SIZE_BYTES)
    (pair.source.store.paths("data").live / "large").write_bytes(bytes(SIZE_BYTES + MIB))
    with pytest.raises(PyswarmError, match="no room for the changes"):
        await pair.receive("three", await pair.stream("three", "one"), is_incremental=True)
    assert await pair.promoted_version() == "one"


async def test_a_stream_with_an_unknown_parent_has_the_next_round_send_everything(pair: Pair) -> None:
    await pair.receive("one", await pair.stream("one"), is_incremental=False)
    assert await pair.copies.parent(ORDER) == "one"
    await pair.stream("two")
    with pytest.raises(btrfs.ParentMissing):
        await pair.receive("three", await pair.stream("three", "two"), is_incremental=True)
    assert await pair.copies.parent(ORDER) == ""
    assert await pair.promoted_version() == "one"


async def test_a_stream_reaches_nothing_outside_its_directory(pair: Pair, tmp_path: Path) -> None:
    await pair.receive("one", await pair.stream("one"), is_incremental=False)
    (key,) = pair.target.names()
    other, inode = await pair.target.create("other", SIZE_BYTES), {_INO: bytes(8)}
    climbing = _crafted("two", _command(_MKFILE, {_PATH: b"../../escaped", **inode}))
    await pair.receive("two", climbing, is_incremental=True)
    assert not (pair.target.paths(key).mount_point / "escaped").exists()

    link = _command(_SYMLINK, {_PATH: b"../three", **inode, _PATH_LINK: bytes(other.live)})
    with pytest.raises(PyswarmError, match="does not contain the volume's snapshot"):
        await pair.receive("three", _crafted("decoy", link), is_incremental=True)
    await pair.receive("four", await pair.stream("four"), is_incremental=True)
    assert other.live.is_dir()
    assert not list(tmp_path.rglob("escaped"))


class Killed(BaseException):
    """Stands for the end of the daemon."""


async def _until_step(work: Callable[[], Awaitable[object]], last: int) -> bool:
    """Ends the work after its ``last`` change of the disk. Returns whether it got to its end instead."""
    count = itertools.count()

    def counted(step: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def run(*args: Any, **options: Any) -> Any:
            result = await step(*args, **options)
            if next(count) == last:
                raise Killed
            return result

        return run

    with pytest.MonkeyPatch.context() as patch:
        for owner, names in (
            (btrfs, "receive delete"),
            (Records, "write"),
            (VolumeStore, "create rename set_complete"),
        ):
            for name in names.split():
                patch.setattr(owner, name, counted(getattr(owner, name)))
        patch.setattr("pyswarm.agent.volumes.replication.copies.run_program", counted(run_program))
        try:
            await work()
        except Killed:
            return False
    return True


@pytest.mark.long
@pytest.mark.parametrize("killed", ["incremental round", "whole round", "promotion"])
async def test_a_daemon_that_ends_at_any_step_leaves_a_whole_copy(pair: Pair, killed: str) -> None:
    first, is_incremental = await pair.stream("one"), killed != "whole round"
    second = await pair.stream("two", "one" if is_incremental else "")

    async def work() -> None:
        if killed == "promotion":
            await pair.copies.promote(ORDER)
        else:
            await pair.receive("two", second, is_incremental=is_incremental)

    found = []
    for last in itertools.count():
        await pair.receive("one", first, is_incremental=False)
        is_done = await _until_step(work, last)
        parent = "one" if killed == "promotion" else await pair.copies.parent(ORDER)
        found.append(await pair.promoted_version())
        assert found[-1] == parent
        await pair.target.remove("data")
        if is_done:
            break
    assert len(found) > 4
    assert (found[0], found[-1]) == ("one", "one" if killed == "promotion" else "two")
