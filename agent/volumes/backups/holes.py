"""Restores large sparse files with their holes, which restic fills before release 0.15.

restic cuts a long run of zeros into chunks that are all the same blob, so it can name the files that have such
runs. With a restic before 0.15, the files that ``worthwhile`` chooses among them are left out of ``restic
restore``, and written from ``restic dump``.
"""

import asyncio
import base64
import hashlib
import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path, PurePosixPath
from typing import Annotated, BinaryIO, NamedTuple

import msgspec

from pyswarm.common.backupstores.restic import Restic
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.attributes import remove_acls
from pyswarm.common.text import excerpt

#: restic's smallest chunk, which is what its chunker makes of zeros.
_CHUNK_BYTES = 512 * 1024
_ZERO_BLOB = hashlib.sha256(bytes(_CHUNK_BYTES)).hexdigest()
#: The amount of zeros from which a file is restored with its holes even if the disk has ample room. Each such file
#: costs a run of restic, so the limit is above the size of PostgreSQL's many log segments.
MIN_HOLE_BYTES = 32 * 1024**2
#: The most files that are restored with their holes. It is limited because they are named on a command line.
_MAX_FILES = 2000
_BLOCK_BYTES = 4096
_ZERO_BLOCK = bytes(_BLOCK_BYTES)
#: The bits of Go's ``FileMode`` for setuid, setgid and sticky.
_SPECIAL_BITS = {1 << 23: 0o4000, 1 << 22: 0o2000, 1 << 20: 0o1000}


class SnapshotFile(NamedTuple):
    """The path of a file in a restic snapshot, and the ID of the restic tree (a directory listing) that has the
    file.
    """

    path: str
    tree_id: str


class _Hit(msgspec.Struct):
    path: str
    parent_tree: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class _Attribute(msgspec.Struct):
    name: str
    value: str | None = None


class _Node(msgspec.Struct):
    """An entry of a restic tree, such as a file. See "Trees and Data" in restic's design document."""

    name: str
    mtime: str
    mode: int = 0
    uid: int = 0
    gid: int = 0
    device_id: int = 0
    inode: int = 0
    links: int = 1
    extended_attributes: list[_Attribute] | None = None


class _Tree(msgspec.Struct):
    nodes: list[_Node]


async def find(restic: Restic, snapshot_id: str) -> Counter[SnapshotFile]:
    """Returns the files of a snapshot that have long runs of zeros, each with the bytes of its chunks that consist
    of zeros. Files whose path is not UTF-8 are left out.
    """
    found: Counter[SnapshotFile] = Counter()
    async with restic.started(
        "find", "--no-lock", "--json", "--snapshot", snapshot_id, "--blob", _ZERO_BLOB
    ) as run:
        # restic prints one long line with a JSON object for each chunk, so the line is split as it arrives. The
        # separator cannot occur in a string, where quotes are escaped.
        rest = b""
        while data := await run.stdout.read(_CHUNK_BYTES):
            *whole, rest = (rest + data).split(b'{"object_type":"blob",')
            found.update(_zero_bytes_by_file(whole))
        found.update(_zero_bytes_by_file([rest]))
    return found


def _zero_bytes_by_file(hits: Iterable[bytes]) -> Counter[SnapshotFile]:
    """Returns the bytes of zeros in each file, given fragments of ``restic find --json`` that name one chunk each.
    Files whose path is not UTF-8 are left out.
    """
    found: Counter[SnapshotFile] = Counter()
    for text, count in Counter(hit.rstrip(b"[],\n") for hit in hits).items():
        if text:
            hit = msgspec.json.decode(b"{" + text, type=_Hit)
            # JSON has altered a name that is not UTF-8, so restic would not know the path.
            if "\ufffd" not in hit.path:
                found[SnapshotFile(hit.path, hit.parent_tree)] += count * _CHUNK_BYTES
    return found


def worthwhile(holes: Mapping[SnapshotFile, int], excess_bytes: int) -> dict[SnapshotFile, int]:
    """Chooses which files of a backup to restore as sparse files, and returns each chosen file with the bytes of
    its holes. ``holes`` has these bytes for every candidate. The files with the most holes come first: all with at
    least ``MIN_HOLE_BYTES``, and further ones until the chosen files save ``excess_bytes`` of disk space. At most
    ``_MAX_FILES`` files are chosen.
    """
    chosen = {}
    for file, hole_bytes in Counter(holes).most_common(_MAX_FILES):
        if hole_bytes >= MIN_HOLE_BYTES or excess_bytes > 0:
            chosen[file] = hole_bytes
            excess_bytes -= hole_bytes
    return chosen


async def write(
    restic: Restic, snapshot_id: str, files: Iterable[SnapshotFile], root: Path, on_bytes: Callable[[int], None]
) -> None:
    """Writes files of a snapshot as sparse files, with their attributes and hard links. They go below ``root``,
    where the rest of the snapshot has been restored already.
    """
    trees: dict[str, dict[str, _Node]] = {}
    written: dict[tuple[int, int], Path] = {}
    for file in files:
        if file.tree_id not in trees:
            trees[file.tree_id] = await _nodes(restic, file.tree_id)
        target = _path_in_root(root, file.path)
        if (node := trees[file.tree_id].get(target.name)) is None:
            raise FailedPrecondition(f'the snapshot is damaged: it does not describe "{excerpt(file.path)}"')
        target.parent.mkdir(parents=True, exist_ok=True)
        parent = target.parent.stat()
        if node.links > 1 and (first := written.get((node.device_id, node.inode))) is not None:
            os.link(first, target)
        else:
            await _dump(restic, snapshot_id, file.path, target, on_bytes)
            _set_attributes(target, node)
            written[node.device_id, node.inode] = target
        os.utime(target.parent, ns=(parent.st_atime_ns, parent.st_mtime_ns))


async def _nodes(restic: Restic, tree_id: str) -> dict[str, _Node]:
    """Returns the entries of a restic tree, by name."""
    try:
        tree = msgspec.json.decode(await restic.run("cat", "--no-lock", "blob", tree_id), type=_Tree)
        # Names are quoted as in Go.
        return {n.name.encode("latin-1", "backslashreplace").decode("unicode_escape"): n for n in tree.nodes}
    except UNREADABLE_DATA as exc:
        raise FailedPrecondition(f"the snapshot is damaged: {exc}") from exc


def _path_in_root(root: Path, path: str) -> Path:
    """Returns where a path of the snapshot belongs below ``root``. Raises FailedPrecondition if the path has a
    symbolic link or leads out of ``root``, as another node may have written the snapshot.
    """
    root = root.resolve()
    target = root.joinpath(*PurePosixPath(path).parts[1:])
    if target.resolve() != target or not target.parent.is_relative_to(root):
        raise FailedPrecondition(f'the snapshot has a path outside the volume: "{excerpt(path)}"')
    return target


async def _dump(
    restic: Restic, snapshot_id: str, path: str, target: Path, on_bytes: Callable[[int], None]
) -> None:
    with open(target, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:  # noqa: ASYNC230
        async with restic.started("dump", "--no-lock", snapshot_id, path) as run:
            while not run.stdout.at_eof():
                try:
                    data = await run.stdout.readexactly(_CHUNK_BYTES)
                except asyncio.IncompleteReadError as end:
                    data = end.partial
                await asyncio.to_thread(_write_sparsely, file, data)
                on_bytes(len(data))
        file.truncate()


def _write_sparsely(file: BinaryIO, data: bytes) -> None:
    if data == bytes(len(data)):
        file.seek(len(data), os.SEEK_CUR)
        return
    for start in range(0, len(data), _BLOCK_BYTES):
        if (block := data[start : start + _BLOCK_BYTES]) == _ZERO_BLOCK:
            file.seek(_BLOCK_BYTES, os.SEEK_CUR)
        else:
            file.write(block)


def _set_attributes(path: Path, node: _Node) -> None:
    # The owner comes first, because changing it clears the setuid bit and file capabilities.
    os.chown(path, node.uid, node.gid)
    # restic has given the file's directory its default ACL already.
    remove_acls(path)
    for attribute in node.extended_attributes or ():
        # As restic does: another file system may not know the attribute.
        with suppress(OSError):
            os.setxattr(path, attribute.name, base64.b64decode(attribute.value or ""))
    path.chmod(node.mode & 0o777 | sum(bit for flag, bit in _SPECIAL_BITS.items() if node.mode & flag))
    fraction = re.search(r"\.(\d{1,9})", node.mtime)
    seconds = int(datetime.fromisoformat(node.mtime).replace(microsecond=0).timestamp())
    mtime_ns = seconds * 10**9 + (int(fraction[1].ljust(9, "0")) if fraction else 0)
    os.utime(path, ns=(mtime_ns, mtime_ns))
