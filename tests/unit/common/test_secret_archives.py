"""An agent unpacks only archives that stay inside their directory and its limits."""

import gzip
import io
import random
import stat
import tarfile

import pytest

from pyswarm.common.docker.secret_archives import MAX_BYTES, FileInMemory, pack, unpack
from pyswarm.common.errors import InvalidArgument

DIRECTORY, LINK, FILE = tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.REGTYPE


def test_parts_of_two_versions_are_not_taken_for_one() -> None:
    files = [FileInMemory("root", 1, 2, stat.S_IFREG | 0o640, random.Random(n).randbytes(600_000)) for n in (1, 2)]
    old, new = (pack([file]) for file in files)
    assert (len(old), unpack(old)) == (2, files[:1])
    for parts in ([new[0], old[1]], old[:1], [b"text"]):
        with pytest.raises(InvalidArgument, match="incomplete or damaged"):
            unpack(parts)


@pytest.mark.parametrize(
    "members",
    [
        [("root", LINK)],
        [("other", FILE)],
        [("root", DIRECTORY), ("root/..", DIRECTORY)],
        [("root", DIRECTORY), ("root/link", LINK), ("root/link/file", FILE)],
        [("root", DIRECTORY), ("root/link", LINK), ("root/link", FILE)],
        [("root", DIRECTORY), ("root/device", tarfile.CHRTYPE)],
    ],
)
def test_an_entry_that_leads_elsewhere_is_refused(members: list[tuple[str, bytes]]) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, kind in members:
            member = tarfile.TarInfo(name)
            member.type, member.linkname = kind, "elsewhere"
            archive.addfile(member)
    with pytest.raises(InvalidArgument, match="invalid name, type or owner"):
        unpack([buffer.getvalue()])


def test_more_than_a_task_may_have_is_refused() -> None:
    member = tarfile.TarInfo("root")
    member.size = MAX_BYTES + 1
    with pytest.raises(InvalidArgument, match="can carry 32 MiB"):
        unpack([gzip.compress(member.tobuf())])
