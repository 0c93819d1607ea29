"""Packs and unpacks the tar archives in which engines send files out of containers and take files in.

Paths are understood as ``cp`` does: a directory is copied into a directory that exists, or becomes the new one;
``DIRECTORY/.`` stands for the directory's content.
"""

import base64
import json
import os
import posixpath
import stat
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from io import BufferedReader, RawIOBase
from pathlib import PurePosixPath
from typing import Any, NamedTuple
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpReply
from pyswarm.cli.shared.compression import CannotDecompress, Decompressed
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.tasks.running import RunningTask
from pyswarm.common.command_lines import command_line, option

#: The bit that marks a directory in a file mode as Go writes it.
_FOLDER = 1 << 31
_STAT_HEADER = "x-docker-container-path-stat"
_PIECE_BYTES = 1 << 16
#: The kernel's file systems, which the runtime mounts in every container. /dev/shm is below one of them.
_KERNEL_MOUNTS = ("/dev", "/proc", "/sys")


class TmpfsMounts:
    """Knows the paths of a container that are on a tmpfs, and refuses to copy to or from them. ``/dev``, ``/proc``
    and ``/sys`` count as such paths.

    Docker Engine copies through a view of the container that has its volumes and bind mounts, but no tmpfs. There
    it would read and write the directory that the tmpfs covers, and report success.

    ``mounts`` are the ``Mounts`` of an inspected container. Paths are absolute, with their symbolic links
    resolved.
    """

    def __init__(self, task_name: str, mounts: Iterable[Mapping[str, Any]]) -> None:
        self._task_name = task_name
        self._is_tmpfs = dict.fromkeys(_KERNEL_MOUNTS, True)
        self._is_tmpfs |= {posixpath.normpath(mount["Destination"]): mount["Type"] == "tmpfs" for mount in mounts}

    def below(self, directory: str) -> list[str]:
        """Returns the paths of the container's tmpfs mounts inside a directory, other than ``/dev``, ``/proc`` and
        ``/sys``.
        """
        found = (path for path, is_tmpfs in self._is_tmpfs.items() if is_tmpfs and path not in _KERNEL_MOUNTS)
        return sorted(path for path in found if PurePosixPath(directory) in PurePosixPath(path).parents)

    def check_read(self, path: str) -> None:
        """Raises CliError if the container's path is on a tmpfs, or on the file system of ``/dev``, ``/proc`` or
        ``/sys``, where Docker Engine cannot read it for a copy.
        """
        if mount := self._mount_of(path):
            tar = command_line("pyswarm service exec", self._task_name, "tar")
            command = f"{tar} c {option('-C', mount)} . | tar x"
            raise CliError(f"{mount} is a file system in memory, which the engine cannot read; use: {command}")

    def check_write(self, path: str) -> None:
        """Raises CliError if the directory that contains this path of the container is on a tmpfs, or on the file
        system of ``/dev``, ``/proc`` or ``/sys``. A file that Docker Engine copied there would be hidden by that
        mount.
        """
        if mount := self._mount_of(posixpath.dirname(posixpath.normpath(path))):
            tar = command_line("pyswarm service exec -i", self._task_name, "tar")
            command = f"tar c FILE | {tar} x {option('-C', mount)}"
            raise CliError(f"{mount} is a file system in memory, which the engine cannot write to; use: {command}")

    def _mount_of(self, path: str) -> str:
        """Returns the mount point of the tmpfs that the path is on, where ``/dev``, ``/proc`` and ``/sys`` count
        as a tmpfs. Returns "" if the innermost mount is of another type, or there is none.
        """
        paths = map(str, (PurePosixPath(path), *PurePosixPath(path).parents))
        mount = next((candidate for candidate in paths if candidate in self._is_tmpfs), "")
        return mount if self._is_tmpfs.get(mount) else ""


class Target(NamedTuple):
    """The directory in which an archive is unpacked, and the new name of the archive's outermost entry.

    With an empty ``name`` the entry keeps its own name, and with "." only its content is copied.
    """

    folder: str
    name: str


def split_name(path: str) -> tuple[str, bool]:
    """Returns the last name in a path, and whether only the content of the directory is meant
    (``DIRECTORY/.``).
    """
    content_only = path.endswith("/.") or path == "."
    return posixpath.basename(posixpath.normpath(path)), content_only


def target_of(
    path: str, is_folder: Callable[[str], bool | None], source_is_folder: bool, content_only: bool
) -> Target:
    """Returns where and under which name to unpack a copy whose destination is ``path``. Raises CliError if a
    directory would be copied onto a file, or if a directory that the destination needs is missing or is a file.

    ``is_folder`` says whether a path at the destination is a directory, and returns None if the path does not
    exist.
    """
    found = is_folder(path)
    if found:
        return Target(path, "." if content_only else "")
    if found is False:
        if source_is_folder:
            raise CliError(f"cannot copy a directory onto the file {path}")
        if path.endswith("/"):
            raise CliError(f"not a directory: {path}")
    parent, name = posixpath.split(posixpath.normpath(path))
    parent = parent or "."
    if found is None and path.endswith("/") and not source_is_folder:
        raise CliError(f"no such directory: {path}")
    if not is_folder(parent):
        raise CliError(f"no such directory: {parent}")
    return Target(parent, name)


def renamed(name: str, target: Target) -> str:
    """Returns the name of a tar archive's entry with its first path component replaced by ``target.name``. If that
    is empty, the component stays.
    """
    first, slash, rest = name.partition("/")
    return posixpath.normpath(posixpath.join(target.name or first, rest)) if slash else target.name or first


# --- out of a container ---


def archive(client: Client, task: RunningTask, path: str) -> HttpReply:
    """Requests a file or directory of the task's container as a tar archive, and returns the HTTP reply that
    streams it.
    """
    return client.stream(f"/containers/{quote(task.container)}/archive", {"path": path})


class _Reader:
    """A file object from which ``tarfile`` reads an archive as it arrives from the daemon."""

    def __init__(self, client: Client, reply: HttpReply) -> None:
        self._client = client
        self._reply = reply

    def read(self, size: int) -> bytes:
        """Returns the next ``size`` bytes, or fewer at the end of the archive."""
        pieces: list[bytes] = []
        while size and (data := self._client.received(partial(self._reply.read_some, size))):
            pieces.append(data)
            size -= len(data)
        return b"".join(pieces)


def unpack(client: Client, reply: HttpReply, path: str, *, content_only: bool, keep_owner: bool) -> None:
    """Unpacks the tar archive that ``reply`` streams from a container to ``path`` on this machine, as ``cp`` would
    copy it. With ``content_only``, only the content of the outermost directory is copied. Raises CliError.
    """
    reader: Any = _Reader(client, reply)
    try:
        with tarfile.open(fileobj=reader, mode="r|") as files:
            first = files.next()
            if first is None:
                return
            # A link that an earlier copy made is replaced, even if it leads to a directory.
            replaces_link = first.issym() and os.path.islink(path)
            is_directory = (
                (lambda other: other != path and _is_local_directory(other))
                if replaces_link
                else _is_local_directory
            )
            target = target_of(path, is_directory, first.isdir(), content_only)
            _extract(files, _checked_entries(files, target, keep_owner=keep_owner), target.folder)
    except (tarfile.TarError, OSError) as exc:
        raise CliError(f"cannot copy to {path}: {getattr(exc, 'strerror', None) or exc}") from exc


def _checked_entries(
    files: Iterable[tarfile.TarInfo], target: Target, *, keep_owner: bool
) -> Iterator[tarfile.TarInfo]:
    """Yields the archive's entries with the names and owners that they get on this host, and removes a file that
    is in an entry's way just before.

    Raises ``TarError`` for an entry that would be written outside the target's directory, or is a hard link to a
    file outside it, as the container may not be trusted. Also raises ``TarError`` if a file would replace a
    directory, or a directory would replace a file or link.
    """
    folder = os.path.realpath(target.folder)
    for file in files:
        file.name = renamed(file.name, target).lstrip("/")
        if file.name == ".":
            continue
        if file.islnk():
            file.linkname = renamed(file.linkname, target).lstrip("/")
            _resolved_inside(folder, file.linkname)
        if file.name == target.name and not file.issym():
            # As with cp, a link that the user has named is followed.
            file.name = os.path.relpath(_resolved_inside(folder, file.name), folder)
        parent, name = posixpath.split(posixpath.normpath(file.name))
        if name == "..":
            raise tarfile.ExtractError(f"{file.name} is outside")
        file.name = os.path.relpath(os.path.join(_resolved_inside(folder, parent), name), folder)
        _make_room(os.path.join(folder, file.name), is_directory=file.isdir())
        if not keep_owner:
            file.uid, file.gid = os.getuid(), os.getgid()
            if not file.isdir():
                # The program would run as the user who made the copy.
                file.mode &= ~(stat.S_ISUID | stat.S_ISGID)
        yield file


def _resolved_inside(directory: str, name: str) -> str:
    """Returns the real path of ``name`` in a directory. Raises ``TarError`` if the name, or a link on the way,
    leads outside the directory.
    """
    path = os.path.realpath(os.path.join(directory, name))
    if os.path.commonpath((directory, path)) != directory:
        raise tarfile.ExtractError(f"{name} is outside")
    return path


def _make_room(path: str, *, is_directory: bool) -> None:
    """Prepares a path for an entry of an archive: removes an earlier file, so that a link is not written through,
    or makes an existing directory writable.

    Raises ``TarError`` if a file would replace a directory, or a directory would replace a file or link.
    """
    try:
        mode = os.lstat(path).st_mode
    except FileNotFoundError:
        return
    if is_directory and stat.S_ISLNK(mode):
        raise tarfile.ExtractError(f"cannot overwrite the link {path} with a directory")
    if is_directory != stat.S_ISDIR(mode):
        old, new = ("file", "directory") if is_directory else ("directory", "file")
        raise tarfile.ExtractError(f"cannot overwrite the {old} {path} with a {new}")
    if not is_directory:
        os.unlink(path)
    elif not os.access(path, os.W_OK):
        # It gets the archive's mode when its files are written.
        os.chmod(path, stat.S_IMODE(mode) | stat.S_IRWXU)


def _extract(files: tarfile.TarFile, checked: Iterable[tarfile.TarInfo], folder: str) -> None:
    # The filters of tarfile are missing in Debian 12's Python. Where they exist, one has to be named.
    trusted: dict[str, Any] = {"filter": "fully_trusted"} if hasattr(tarfile, "fully_trusted_filter") else {}
    files.extractall(folder, checked, numeric_owner=True, **trusted)  # noqa: S202 - all names were checked


def _is_local_directory(path: str) -> bool | None:
    """Returns whether a path on this host is a directory, or None if the path does not exist."""
    return os.path.isdir(path) if os.path.lexists(path) else None


# --- into a container ---


class _Writer:
    """A file object through which ``tarfile`` sends an archive as it is made."""

    def __init__(self, send: Callable[[bytes], None]) -> None:
        self._send = send

    def write(self, data: bytes) -> int:
        """Sends all of the data."""
        self._send(data)
        return len(data)


def pack(
    source: str,
    target: Target,
    send: Callable[[bytes], None],
    *,
    keep_owner: bool,
    check: Callable[[str], None] = lambda _name: None,
) -> None:
    """Makes a tar archive of a file or directory of this machine, and passes it to ``send`` piece by piece.

    ``check`` is called with each name in the archive before anything is sent. Raises CliError for a file that
    cannot be read. ``check`` and ``send`` may raise too.
    """
    try:
        for _, name in _entries(source, target):
            check(name)
        _pack(source, target, send, keep_owner=keep_owner)
    except (ConnectionError, TimeoutError):
        raise
    except OSError as exc:
        text = f"cannot read {exc.filename or source}: {exc.strerror or exc}"
        raise CliError(f"{text}; a part may have been copied") from exc


def _pack(source: str, target: Target, send: Callable[[bytes], None], *, keep_owner: bool) -> None:
    out: Any = _Writer(send)
    with tarfile.open(fileobj=out, mode="w|", bufsize=_PIECE_BYTES) as files:
        for path, name in _entries(source, target):
            file = files.gettarinfo(path, name)
            if file is None:
                continue  # a socket, which no archive has
            if not keep_owner:
                file.uid, file.gid, file.uname, file.gname = 0, 0, "", ""
            if file.isreg():
                with open(path, "rb") as content:
                    files.addfile(file, content)
            else:
                files.addfile(file)


def _entries(source: str, target: Target) -> Iterator[tuple[str, str]]:
    """Yields the path of each file to copy, and its name in the archive."""
    root = target.name or os.path.basename(os.path.abspath(source))
    for path in _with_all_below(source):
        yield path, os.path.normpath(os.path.join(root, os.path.relpath(path, source)))


def _with_all_below(source: str) -> Iterator[str]:
    """Yields the path and all paths below it, without following symbolic links."""
    yield source
    if os.path.isdir(source) and not os.path.islink(source):
        for name in sorted(os.listdir(source)):
            yield from _with_all_below(os.path.join(source, name))


class _Relay(RawIOBase):
    """A stream that passes all bytes that are read from it to ``send``, so that ``tarfile`` can inspect an archive
    while it is sent on unchanged.
    """

    def __init__(self, read: Callable[[int], bytes], send: Callable[[bytes], None]) -> None:
        self._read = read
        self._send = send

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if data := self._read(len(buffer)):
            self._send(data)
        buffer[: len(data)] = data
        return len(data)


def relay(read: Callable[[int], bytes], send: Callable[[bytes], None], check: Callable[[str], None]) -> None:
    """Copies a ready-made tar archive from ``read`` to ``send``, and calls ``check`` with each name in the
    archive. An archive that cannot be decompressed or parsed here is still copied, and its remaining names are not
    checked.
    """
    stream = BufferedReader(_Relay(read, send), _PIECE_BYTES)
    # tarfile would decompress each piece whole, which can be gigabytes.
    content: Any = Decompressed(stream)
    # Whether the archive is valid is for the engine to say, which knows more compressions.
    with suppress(tarfile.TarError, CannotDecompress), tarfile.open(fileobj=content, mode="r|") as files:
        for file in files:
            check(file.name.lstrip("/"))
    while stream.read(_PIECE_BYTES):
        pass


# --- what a container has ---


class ContainerPaths:
    """Examines paths in a task's container. The engine is asked once for each path, as it mounts the container's
    file system for each request.
    """

    def __init__(self, client: Client, task: RunningTask) -> None:
        self._client = client
        self._task = task
        self._stat = cache(self._ask)

    def is_folder(self, path: str) -> bool | None:
        """Returns whether a path is a directory or a symbolic link to one, or None if the path does not exist."""
        found = self._stat(path)
        if found is None:
            return None
        return self.is_folder(found["linkTarget"]) if found["linkTarget"] else bool(found["mode"] & _FOLDER)

    def resolved(self, path: str) -> str:
        """Returns a path as an absolute path without symbolic links, such as /run/app for /var/run/app."""
        real = "/"
        for name in filter(None, posixpath.normpath(f"/{path}").split("/")):
            real = posixpath.join(real, name)
            found = self._stat(real)
            real = found["linkTarget"] if found and found["linkTarget"] else real
        return real

    def _ask(self, path: str) -> Any:
        """Returns the engine's description of a path, or None if the path does not exist."""
        try:
            headers = self._client.head(f"/containers/{quote(self._task.container)}/archive", {"path": path})
        except DaemonError as exc:
            if exc.status == 404:
                return None
            raise
        return json.loads(base64.b64decode(headers[_STAT_HEADER]))


def tmpfs_mounts(client: Client, task: RunningTask) -> TmpfsMounts:
    """Inspects the task's container, and returns its tmpfs mounts, which the engine cannot copy to or from. Raises
    CliError if the user is a viewer or an operator, as the daemon shows those roles no mounts.
    """
    container = client.get(f"/containers/{quote(task.container)}/json")
    # Only admins are shown the mounts. For other users, the refusal of the next request, a HEAD, would have no
    # text.
    if "Mounts" not in container:
        raise CliError("copying files from or to a task needs the role admin")
    return TmpfsMounts(task.name, container["Mounts"] or ())
