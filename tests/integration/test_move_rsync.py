"""Real rsync at both ends of a byte stream: what a move keeps, and what a sender cannot do."""

import asyncio
import mmap
import os
import random
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from support.volume_files import described, fill, set_default_acl

from pyswarm.agent.volumes.local.directories import used_bytes
from pyswarm.agent.volumes.moves import changed, rsync
from pyswarm.agent.volumes.moves.changed import InitialListing
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.system.programs import run_program
from pyswarm.proto.streams import ByteStream, Frame, failure_frame

MIB = 2**20
PAGE_BYTES = 8192
End = Callable[[ByteStream], Awaitable[None]]


async def connected(sender: End, receiver: End) -> int:
    """Runs both ends, and returns the bytes sent. Raises the sender's error, or else the receiver's."""
    queues = [asyncio.Queue[Frame](), asyncio.Queue[Frame]()]
    streams = [ByteStream(queue.put) for queue in queues]

    async def frames(queue: asyncio.Queue[Frame]) -> AsyncIterator[Frame]:
        while True:
            yield await queue.get()

    async def run(side: int, end: End) -> None:
        pump = asyncio.ensure_future(streams[side].pump(frames(queues[1 - side])))
        try:
            await end(streams[side])
            await streams[side].write_eof()
            while await streams[side].read():
                pass
        except PyswarmError as exc:
            await queues[side].put(failure_frame(exc))
            raise
        finally:
            pump.cancel()

    for error in filter(None, await asyncio.gather(run(0, sender), run(1, receiver), return_exceptions=True)):
        raise error
    return streams[0].sent_bytes


async def copy(
    source: Path, target: Path, *, is_last: bool = False, baseline: InitialListing | None = None
) -> int:
    """The first round or the last one."""
    return await connected(
        lambda stream: rsync.send(stream, Files(source), is_first=not is_last, is_last=is_last, baseline=baseline),
        lambda stream: rsync.receive(stream, target, is_last=is_last),
    )


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "a %target%\n[x]"
    path.mkdir()
    yield path
    if path.is_mount():
        subprocess.run(["umount", path], check=True)


async def test_a_copy_keeps_owners_modes_xattrs_links_and_holes(source: Path, target: Path) -> None:
    file, odd = source / "file", os.fsdecode(b"caf\xe9 \n")
    file.write_text("data")
    for path, mode in ((file, 0o4750), (source, 0o700)):
        os.chown(path, 999, 998)
        path.chmod(mode)
    capability = bytes.fromhex("0100000200040000000000000000000000000000")
    os.setxattr(file, "user.note", b"kept")
    os.setxattr(file, "security.capability", capability)
    os.link(file, source / odd)
    (source / "link").symlink_to("/etc/passwd")
    (source / "up").symlink_to("../../x")
    os.mkfifo(source / "fifo")
    with (source / "sparse").open("wb") as sparse:
        sparse.truncate(64 * MIB)
    (target / "stale").touch()
    await copy(source, target)
    await copy(source, target, is_last=True)
    assert sorted(os.listdir(target)) == sorted(os.listdir(source))
    for name in (".", "file", "fifo"):
        want, got = (source / name).stat(), (target / name).stat()
        assert (got.st_uid, got.st_gid, got.st_mode) == (want.st_uid, want.st_gid, want.st_mode)
    assert os.getxattr(target / "file", "user.note") == b"kept"
    assert os.getxattr(target / "file", "security.capability") == capability
    assert (target / odd).samefile(target / "file")
    assert [os.readlink(target / name) for name in ("link", "up")] == ["/etc/passwd", "../../x"]
    assert (target / "sparse").stat().st_blocks * 512 < MIB


async def test_a_copy_inherits_no_acl(source: Path, target: Path) -> None:
    fill(source)
    set_default_acl(target)
    await copy(source, target)
    assert described(target) == described(source)


async def test_the_last_round_finds_a_change_that_kept_size_and_time(source: Path, target: Path) -> None:
    file = source / "table"
    file.write_bytes(random.Random(1).randbytes(8 * MIB))
    await copy(source, target)
    before = file.stat()
    with file.open("r+b") as table:
        table.write(bytes(8192))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert await copy(source, target, is_last=True) < MIB // 8
    assert (target / "table").read_bytes() == file.read_bytes()


async def test_the_last_round_sends_changed_pages_compressed(source: Path, target: Path) -> None:
    rng, file = random.Random(1), source / "table"
    file.write_bytes(rng.randbytes(8 * MIB))
    await copy(source, target)
    with file.open("r+b") as table:
        for offset in range(0, 8 * MIB, 2 * PAGE_BYTES):
            os.pwrite(table.fileno(), rng.randbytes(512).ljust(PAGE_BYTES), offset)
    assert await copy(source, target, is_last=True) < MIB // 2
    assert (target / "table").read_bytes() == file.read_bytes()


async def test_the_last_round_punches_no_holes_into_files_without_any(source: Path, target: Path) -> None:
    rng = random.Random(1)
    pages = b"".join(rng.randbytes(PAGE_BYTES // 2).rjust(PAGE_BYTES, b"\0") for _ in range(256))
    for directory in (source, target):
        (directory / "table").write_bytes(pages)
    await copy(source, target, is_last=True)
    assert (target / "table").read_bytes() == pages
    assert (target / "table").stat().st_blocks * 512 >= len(pages)


@pytest.mark.parametrize("name", ["grown", "new", "emptied"])
async def test_holes_that_appear_during_a_move_are_kept(source: Path, target: Path, name: str) -> None:
    for each in ("grown", "emptied"):
        (source / each).write_bytes(random.Random(1).randbytes(4 * MIB))
    await copy(source, target)
    with (source / name).open("ab" if name == "grown" else "wb") as file:
        file.truncate(32 * MIB)
    await copy(source, target, is_last=True)
    assert (target / name).read_bytes() == (source / name).read_bytes()
    assert await used_bytes(target) < await used_bytes(source) + MIB


async def test_hard_links_do_not_make_holes_seem_negligible(source: Path, target: Path) -> None:
    (source / "file").write_bytes(random.Random(1).randbytes(MIB))
    for number in range(200):
        os.link(source / "file", source / f"link{number}")
    with (source / "sparse").open("wb") as file:
        file.truncate(8 * MIB)
    await copy(source, target, is_last=True)
    assert await used_bytes(target) < await used_bytes(source) + MIB


@pytest.mark.parametrize(("length_gib", "sizes"), [(1, ["8192"]), (40, ["16384"]), (1024, [])])
async def test_blocks_are_only_so_small_that_rsync_can_hold_the_checksums_of_a_sparse_file(
    source: Path, length_gib: int, sizes: list[str]
) -> None:
    """Only the options are checked, as rsync would read all those zeros."""
    (source / "small").write_text("data")
    with (source / "disk").open("wb") as file:
        file.truncate(length_gib * 2**30)
    options = await rsync._options(source, is_first=False)
    assert [each.partition("=")[2] for each in options if each.startswith("--block-size")] == sizes


async def test_the_last_round_reads_only_what_has_changed_in_any_way(
    source: Path, target: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(changed, "RECENT_S", 0.0)
    names = ("untouched", "time kept", "mapped", "blue/file", "green/file", "linked")
    for name in names:
        (source / name).parent.mkdir(exist_ok=True)
        (source / name).write_text(f"{name:12}")
        os.utime(source / name, (0, 0))
    os.link(source / "linked", source / "split")
    with (source / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0:1] = b"1"
        baseline = await InitialListing.of(source)
        await copy(source, target)
        mapped[0:1] = b"2"
    (source / "time kept").write_text("TIME KEPT   ")
    os.utime(source / "time kept", (0, 0))
    for old, new in (("blue", "swapped"), ("green", "blue"), ("swapped", "green")):
        (source / old).rename(source / new)
    (source / "split").unlink()
    (source / "split").write_text("its own file")
    # Only a round that reads this file would undo the mark.
    (target / "untouched").write_text("not read    ")
    os.utime(target / "untouched", (0, 0))

    await copy(source, target, is_last=True, baseline=baseline)
    differing = [n for n in (*names, "split") if (source / n).read_text() != (target / n).read_text()]
    assert differing == ["untouched"]


async def test_the_list_of_changed_files_reaches_nothing_outside_the_copy(target: Path, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.touch()
    before = outside.stat()
    (target / "up").symlink_to(tmp_path)
    (target / "link").symlink_to(outside)

    async def receive(stream: ByteStream) -> None:
        await changed.receive_changed(stream, target)

    await connected(lambda stream: stream.write(b"up/outside\0link\0%s\0\0" % os.fsencode(outside)), receive)
    with pytest.raises(FailedPrecondition, match="outside the volume"):
        await connected(lambda stream: stream.write(b"../outside\0\0"), receive)
    assert outside.stat() == before


async def test_a_sender_cannot_write_outside_the_copy(source: Path, target: Path, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (target / "link").symlink_to(outside)
    (source / "link").mkdir()
    (source / "link/file").touch()

    async def send_through_link(stream: ByteStream) -> None:
        argv = [
            *rsync._WITH_SOCKET,
            "rsync",
            "-rK",
            "--blocking-io",
            "-e",
            rsync._REMOTE_SHELL,
            "./",
            "t::volume/",
        ]
        await rsync._run(stream, argv, source, to_socket=False)

    await connected(send_through_link, lambda stream: rsync.receive(stream, target, is_last=False))
    assert not list(outside.iterdir())
    assert (target / "link/file").exists()


async def test_a_device_file_is_refused(source: Path, target: Path) -> None:
    os.mknod(source / "null", 0o20666, os.makedev(1, 3))
    with pytest.raises(FailedPrecondition, match=r"device files cannot be moved: .*null"):
        await copy(source, target)


async def test_a_full_target_is_named(source: Path, target: Path) -> None:
    await run_program("mount", "-t", "tmpfs", "-o", "size=1m", "none", target)
    (source / "large").write_bytes(random.Random(1).randbytes(8 * MIB))
    with pytest.raises(FailedPrecondition, match="no room for the copy"):
        await copy(source, target)


async def test_a_cut_stream_ends_rsync_and_may_be_tried_again(target: Path) -> None:
    async def vanish(stream: ByteStream) -> None:
        await stream.read()
        raise Unavailable("cut")

    with pytest.raises(Unavailable, match="cut"):
        await connected(vanish, lambda stream: rsync.receive(stream, target, is_last=False))


async def test_garbage_is_no_copy(target: Path) -> None:
    with pytest.raises(FailedPrecondition):
        await connected(
            lambda stream: stream.write(b"\xff" * 5000),
            lambda stream: rsync.receive(stream, target, is_last=False),
        )
    assert not list(target.iterdir())


async def test_a_single_file_is_sent_without_its_neighbours(source: Path, tmp_path: Path) -> None:
    file, copied = source / "db", tmp_path / "copied"
    copied.mkdir()
    (source / "other").touch()
    for text, is_last in (("old", False), ("new", True)):
        file.write_text(text)
        os.utime(file, (0, 0))
        await connected(
            partial(rsync.send, files=Files(file, is_file=True), is_first=not is_last, is_last=is_last),
            partial(rsync.receive, directory=copied, is_last=is_last),
        )
    assert {each.name: each.read_text() for each in copied.iterdir()} == {"db": "new"}
