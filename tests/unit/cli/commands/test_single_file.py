"""What ``backup download --path`` writes."""

import io
import random
import tarfile

import pytest

from pyswarm.cli.commands.backup.single_file import unwrapping
from pyswarm.common.volumes.archive import ArchivedVolume, header


def _archive(name: str, content: bytes | None) -> bytes:
    member, packed = tarfile.TarInfo(name), io.BytesIO()
    member.type, member.size = (tarfile.DIRTYPE, 0) if content is None else (tarfile.REGTYPE, len(content))
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(member, io.BytesIO(content or b""))
    return header(ArchivedVolume()) + packed.getvalue()


def _written(archive: bytes, *, keeps_archive: bool = False) -> bytes:
    pieces: list[bytes] = []
    with unwrapping(pieces.append, keeps_archive=keeps_archive) as write:
        for start in range(0, len(archive), 7001):
            write(archive[start : start + 7001])
    return b"".join(pieces)


@pytest.mark.parametrize("size_bytes", [0, 1, 512, 700_001])
def test_a_file_comes_as_its_content_unless_an_archive_is_wanted(size_bytes: int) -> None:
    content = random.Random(1).randbytes(size_bytes)
    archive = _archive("./" + "ü" * 200, content)
    assert _written(archive) == content
    assert _written(archive, keeps_archive=True) == archive


def test_a_directory_comes_as_an_archive() -> None:
    assert _written(archive := _archive("./uploads", None)) == archive
