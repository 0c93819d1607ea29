"""Packs a directory, or a file that is empty, large or executable, into secrets. Pure.

The content is a tar archive, compressed with gzip and cut into parts, each of which is one secret. A task names
the archive's mount path in ``HostOptions.secret_archives``, and refers to each part with a target below that path.
The task's node unpacks the archive, and mounts the result in place of the parts.
"""

import gzip
import io
import posixpath
import re
import stat
import tarfile
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from pyswarm.common.docker.file_limits import MAX_OWNER, MAX_SECRET_BYTES
from pyswarm.common.errors import InvalidArgument

#: The limits for all archives of a task, which has their files in memory.
MAX_BYTES = 32 * 1024 * 1024
MAX_ENTRIES = 10_000
MAX_DEPTH = 100
#: The name of the archive's top directory or only file. All other names in the archive begin with it.
ROOT = "root"

#: The largest uncompressed archive, with 4 KiB for each entry's headers and padding.
_MAX_TAR_BYTES = MAX_BYTES + MAX_ENTRIES * 4096
_PART = re.compile(r"(.*)/\.archive-[0-9]{3}")
_FILE_TYPES = {tarfile.REGTYPE: stat.S_IFREG, tarfile.DIRTYPE: stat.S_IFDIR, tarfile.SYMTYPE: stat.S_IFLNK}
_TAR_TYPES = {file_type: tar_type for tar_type, file_type in _FILE_TYPES.items()}


@dataclass(frozen=True)
class FileInMemory:
    """A file, directory or symbolic link with its content, as an entry of a tar archive that is stored in secrets,
    or as a file to be mounted into a task's container.

    ``mode`` includes the file type, as ``st_mode`` does. A regular file that is only to be mounted may lack the
    type, but an entry of an archive needs it. A link has its target in ``data``.
    """

    path: str
    uid: int
    gid: int
    mode: int
    data: bytes = field(repr=False)


def part_target(path: str, number: int) -> str:
    """Returns the target path, such as ``PATH/.archive-001``, under which a task refers to the secret with part
    ``number`` of a tar archive. The archive is split over secrets, and is mounted unpacked at ``path``.
    """
    return f"{path}/.archive-{number:03}"


def archive_of(target: str) -> str | None:
    """Returns ``PATH`` for a secret's target of the form ``PATH/.archive-001``, or None for any other target. If
    the task lists ``PATH`` in its ``secret_archives``, the secret holds a part of a tar archive that is mounted
    unpacked at ``PATH``.
    """
    return match[1] if (match := _PART.fullmatch(target)) else None


def pack(entries: Iterable[FileInMemory]) -> list[bytes]:
    """Packs files into a compressed tar archive, and returns it cut into parts that each fit into a secret. The
    archive has no times, so the same files always give the same parts.
    """
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", encoding="utf-8") as archive:
        for entry in entries:
            member = tarfile.TarInfo(entry.path)
            member.uid, member.gid, member.mode = entry.uid, entry.gid, entry.mode & 0o777
            member.type = _TAR_TYPES[stat.S_IFMT(entry.mode)]
            if member.issym():
                member.linkname = entry.data.decode(errors="surrogateescape")
            else:
                member.size = len(entry.data)
            archive.addfile(member, io.BytesIO(entry.data))
    packed = gzip.compress(buffer.getvalue(), compresslevel=6, mtime=0)
    return [packed[start : start + MAX_SECRET_BYTES] for start in range(0, len(packed), MAX_SECRET_BYTES)]


def unpack(parts: Iterable[bytes]) -> list[FileInMemory]:
    """Joins the parts of a compressed tar archive that was split over secrets, and returns its entries, each after
    its directory.

    The archive is not trusted. Raises InvalidArgument, which quotes no content, if it is damaged, empty or too
    large, or has an unsafe entry, such as one outside the top directory ``ROOT`` or behind a link.
    """
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(b"".join(parts))) as compressed:
            data = compressed.read(_MAX_TAR_BYTES + 1)
        if len(data) > _MAX_TAR_BYTES:
            raise _too_large()
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:", encoding="utf-8") as archive:
            return _entries(archive, data)
    except (OSError, EOFError, ValueError, RecursionError, zlib.error, tarfile.TarError) as exc:
        raise InvalidArgument("its parts are incomplete or damaged") from exc


def check_size(entries: int, size_bytes: int) -> None:
    """Raises InvalidArgument if ``entries`` or ``size_bytes`` exceeds the limit for the files that one task may
    get from tar archives that are stored in secrets.
    """
    if entries > MAX_ENTRIES or size_bytes > MAX_BYTES:
        raise _too_large()


def _too_large() -> InvalidArgument:
    return InvalidArgument(f"a service can carry {MAX_BYTES // 2**20} MiB in {MAX_ENTRIES:,} files")


def _entries(archive: tarfile.TarFile, data: bytes) -> list[FileInMemory]:
    found: dict[str, FileInMemory] = {}
    size_bytes = 0
    for member in archive:
        size_bytes += member.size
        check_size(len(found) + 1, size_bytes)
        if not _is_valid(member, found):
            raise InvalidArgument("it has an entry with an invalid name, type or owner")
        content = data[member.offset_data : member.offset_data + member.size]
        if member.issym():
            content = member.linkname.encode(errors="surrogateescape")
        mode = _FILE_TYPES[member.type] | member.mode & 0o777
        found[member.name] = FileInMemory(member.name, member.uid, member.gid, mode, content)
    if not found:
        raise InvalidArgument("it is empty")
    return list(found.values())


def _is_valid(member: tarfile.TarInfo, earlier: dict[str, FileInMemory]) -> bool:
    """Returns whether an entry of a tar archive is safe to unpack. For example, it must have a supported type, a
    valid owner and a new name, and must be the top entry ``ROOT`` or lie in a directory among the ``earlier``
    entries.
    """
    if member.type not in _FILE_TYPES or member.name in earlier or "\0" in member.name + member.linkname:
        return False
    if member.size < 0 or not (0 <= member.uid <= MAX_OWNER and 0 <= member.gid <= MAX_OWNER):
        return False
    if member.name == ROOT:
        # The engine would follow a link, and mount a path of the host.
        return not member.issym()
    directory, name = posixpath.split(member.name)
    is_inside = directory in earlier and stat.S_ISDIR(earlier[directory].mode)
    return is_inside and name not in ("", ".", "..") and member.name.count("/") <= MAX_DEPTH
