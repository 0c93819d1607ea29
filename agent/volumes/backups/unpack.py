"""Unpacks the tar archive on standard input: ``python -m pyswarm.agent.volumes.backups.unpack DIRECTORY``.

The archive is not trusted. This process makes DIRECTORY its root before it reads the first byte, so no name and no
link leads out of it. It exits with 1 and one line on standard error if the archive is refused.
"""

import os
import resource
import sys
import tarfile
from contextlib import suppress
from decimal import Decimal
from pathlib import PurePosixPath
from typing import IO, Self, cast

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.attributes import remove_acls
from pyswarm.common.text import excerpt
from pyswarm.common.volumes.archive import TRUNCATED, Checksum

#: The limit of this process's memory. ``tarfile`` reads an extended header into memory, whatever size the header
#: claims.
_MAX_MEMORY_BYTES = 512 * 1024 * 1024
_READ_BYTES = 64 * 1024
_XATTR = "SCHILY.xattr."
#: The prefixes of the xattrs that are not restored. They belong to the host that had the files, and other file
#: systems refuse them.
_HOST_XATTRS = ("btrfs.", "security.selinux", "com.apple.")


class _Input:
    """Reads standard input, and computes the checksum of all that was read."""

    def __init__(self) -> None:
        self.checksum = Checksum()

    def read(self, size: int) -> bytes:
        data = sys.stdin.buffer.read(size)
        self.checksum.update(data)
        return data


class _Member(tarfile.TarInfo):
    """A tar entry that raises InvalidArgument for a bad or missing header, which ``tarfile`` would take for the
    end of the archive.
    """

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except tarfile.HeaderError as exc:
            kind = type(exc).__name__  # the subclasses are not public
            if kind == "EOFHeaderError":
                raise
            if archive.offset == 0 and not archive.pax_headers:
                raise InvalidArgument("the file is not a tar archive") from exc
            # Newer releases of Python read the header behind an extended header without this method.
            if "InvalidHeaderError" in (kind, type(exc.__context__).__name__):
                raise InvalidArgument(f"the archive is corrupt: bad header at byte {archive.offset}") from exc
            raise InvalidArgument(TRUNCATED) from exc


def _unpack() -> None:
    source = _Input()
    remove_acls(PurePosixPath("/"))
    # The directories that are being filled. They get their attributes last, or their files would change the
    # modification time and inherit default ACLs.
    parents: list[tuple[PurePosixPath, tarfile.TarInfo]] = []
    with tarfile.open(
        fileobj=cast(IO[bytes], source), mode="r|", tarinfo=_Member, bufsize=_READ_BYTES, encoding="utf-8"
    ) as archive:
        while (member := archive.next()) is not None:
            archive.members.clear()  # type: ignore[attr-defined]  # it would keep every header
            path = _path(member.name)
            while parents and not path.is_relative_to(parents[-1][0]):
                _set_attributes(*parents.pop())
            _create(archive, member, path)
            if member.isdir():
                parents.append((path, member))
            elif not member.islnk():
                _set_attributes(path, member)
        continues = False
        while rest := cast(IO[bytes], archive.fileobj).read(_READ_BYTES):
            continues = continues or any(rest)
    while parents:
        _set_attributes(*parents.pop())
    source.checksum.verify()
    # A header that was overwritten with zeros looks like the end.
    if continues and not source.checksum.has_trailer:
        raise InvalidArgument(
            f"the archive has more data after its end at byte {archive.offset}: it is corrupt or concatenated"
        )


def _path(name: str) -> PurePosixPath:
    """Returns the absolute path of an archive's entry inside the chroot. Raises InvalidArgument for a name that is
    absolute or has ``..``.
    """
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts:
        raise InvalidArgument(f'the archive has a path outside the volume: "{excerpt(name)}"')
    return "/" / path


def _create(archive: tarfile.TarFile, member: tarfile.TarInfo, path: PurePosixPath) -> None:
    if member.isdir():
        os.makedirs(path, exist_ok=True)
        return
    os.makedirs(path.parent, exist_ok=True)
    with suppress(FileNotFoundError):
        os.unlink(path)  # a later entry replaces an earlier one
    if member.isreg():
        archive.makefile(member, str(path))
    elif member.issym():
        os.symlink(member.linkname, path)
    elif member.islnk():
        os.link(_path(member.linkname), path, follow_symlinks=False)
    elif member.isfifo():
        os.mkfifo(path)
    else:
        raise InvalidArgument(f'the archive has a device or another special file: "{excerpt(member.name)}"')


def _set_attributes(path: PurePosixPath, member: tarfile.TarInfo) -> None:
    # The owner comes first, because changing it clears the setuid bit and file capabilities.
    os.chown(path, member.uid, member.gid, follow_symlinks=False)
    if not member.issym():
        # An archive may name a file after it has left the file's directory, which has its default ACL by then.
        remove_acls(path)
        os.chmod(path, member.mode & 0o7777)
    for key, value in member.pax_headers.items():
        name = key.removeprefix(_XATTR).replace("%3D", "=").replace("%25", "%")
        if key.startswith(_XATTR) and not name.startswith(_HOST_XATTRS):
            os.setxattr(path, name, value.encode("utf-8", "surrogateescape"), follow_symlinks=False)
    mtime_ns = int(Decimal(member.pax_headers.get("mtime", member.mtime)) * 10**9)
    os.utime(path, ns=(mtime_ns, mtime_ns), follow_symlinks=False)


def main(directory: str) -> str | None:
    """Unpacks the archive on standard input into ``directory``. Returns None on success, and otherwise the error
    message.
    """
    resource.setrlimit(resource.RLIMIT_AS, (_MAX_MEMORY_BYTES, _MAX_MEMORY_BYTES))
    os.umask(0o022)
    # A module that is imported later would be looked for among the archive's files.
    sys.meta_path.clear()
    os.chroot(directory)
    os.chdir("/")
    try:
        _unpack()
    except InvalidArgument as exc:
        return str(exc)
    except OSError as exc:
        name = f' "{excerpt(str(exc.filename2 or exc.filename))}"' if exc.filename else ""
        return f"cannot unpack{name}: {exc.strerror}"
    except tarfile.TarError as exc:
        return TRUNCATED if "unexpected end" in str(exc) else f"the archive is corrupt: {exc}"
    except (ArithmeticError, ImportError, LookupError, MemoryError, RecursionError, ValueError):
        return "the archive is corrupt: it has an invalid header"
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
