"""Archives of volumes, with the real tar and the confined unpacker."""

import io
import os
import subprocess
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.env import require_root
from support.volume_files import described, fill, has_holes, set_default_acl

from pyswarm.agent.volumes.backups.jobs import pack, unpack
from pyswarm.common.system.programs import ProgramFailed
from pyswarm.common.volumes.archive import ArchivedVolume, read_header

SETTINGS = ArchivedVolume(2**30, "xfs")


@pytest.fixture
def target(tmp_path: Path) -> Path:
    require_root()
    (tmp_path / "target").mkdir()
    return tmp_path / "target"


@pytest.fixture
async def archive(tmp_path: Path, target: Path) -> bytes:
    pieces = []

    async def write(data: bytes) -> None:
        pieces.append(data)

    source = fill(tmp_path / "source")
    (source / os.fsdecode(b"latin-\xe4")).write_text("not UTF-8")
    await pack(source, SETTINGS, write)
    return b"".join(pieces)


async def _pieces(data: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(data), 70_001):
        yield data[start : start + 70_001]


def _crafted(*members: tuple[str, bytes, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, kind, link in members:
            member = tarfile.TarInfo(name)
            member.type, member.linkname = kind, link
            tar.addfile(member)
    return buffer.getvalue()


async def test_an_archive_keeps_everything(archive: bytes, tmp_path: Path, target: Path) -> None:
    set_default_acl(target)
    await unpack(_pieces(archive), target)
    assert described(target) == described(tmp_path / "source")
    assert has_holes(target)
    assert read_header(archive) == SETTINGS


async def test_plain_tar_reads_an_archive(archive: bytes, tmp_path: Path, target: Path) -> None:
    argv = ["tar", "-x", "--numeric-owner", "--xattrs", "--xattrs-include=*", "-C", str(target)]
    assert subprocess.run(argv, input=archive, capture_output=True, check=True).stderr == b""  # noqa: ASYNC221
    assert described(target)["hard"] == described(tmp_path / "source")["hard"]


@pytest.mark.parametrize("kept", [2048, 100_000, -512])
async def test_a_truncated_archive_is_refused(archive: bytes, target: Path, kept: int) -> None:
    with pytest.raises(ProgramFailed, match=r"^the archive is truncated"):
        await unpack(_pieces(archive[:kept]), target)


@pytest.mark.parametrize("offset", [520, 1030, 150_000, -480])
async def test_a_flipped_bit_is_noticed(archive: bytes, target: Path, offset: int) -> None:
    damaged = bytearray(archive)
    damaged[offset] ^= 1
    with pytest.raises(ProgramFailed, match=r"^the (archive is corrupt|file is not a tar archive)"):
        await unpack(_pieces(bytes(damaged)), target)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (_crafted(("../outside", tarfile.REGTYPE, "")), 'path outside the volume: "../outside"'),
        (_crafted(("/outside", tarfile.REGTYPE, "")), 'path outside the volume: "/outside"'),
        (_crafted(("link", tarfile.LNKTYPE, "/outside")), 'path outside the volume: "/outside"'),
        (_crafted(("disk", tarfile.BLKTYPE, "")), 'a device or another special file: "disk"'),
        (_crafted(("a", tarfile.REGTYPE, ""), ("b", tarfile.REGTYPE, ""))[:512], "truncated"),
        (bytes(512) + _crafted(("a", tarfile.REGTYPE, "")), "more data after its end at byte 0"),
        (_crafted(("a", tarfile.REGTYPE, "")) * 2, "more data after its end at byte 512"),
        (b"SELECT 1;\n" * 100, "not a tar archive"),
        (b"", "not a tar archive"),
    ],
    ids=["parent", "absolute", "hard link", "device", "no end", "zeroed header", "joined", "text", "empty"],
)
async def test_bad_archives_of_other_programs_are_refused(target: Path, data: bytes, message: str) -> None:
    with pytest.raises(ProgramFailed, match=message):
        await unpack(_pieces(data), target)


async def test_the_xattrs_of_macos_are_left_out(target: Path) -> None:
    member = tarfile.TarInfo("file")
    member.pax_headers = {"SCHILY.xattr.com.apple.provenance": "1", "SCHILY.xattr.user.note": "2"}
    await unpack(_pieces(member.tobuf() + bytes(1024)), target)
    assert os.listxattr(target / "file") == ["user.note"]


async def test_a_link_does_not_lead_out_of_the_volume(target: Path, tmp_path: Path) -> None:
    data = _crafted(("up", tarfile.SYMTYPE, ".."), ("up/outside", tarfile.REGTYPE, ""))
    await unpack(_pieces(data), target)
    assert not (tmp_path / "outside").exists()
    assert (target / "outside").exists()
