"""Lists a local directory tree as a container would see it through a bind mount."""

import os
import stat
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from pyswarm.common.docker.secret_archives import MAX_DEPTH

DIRECTORY_MODE = stat.S_IFDIR | 0o755
FILE_MODE = stat.S_IFREG | 0o644


class Found(NamedTuple):
    """A file, directory or symbolic link in a local directory tree, as ``walk`` yields it.

    ``name`` is relative to the top of the tree, and empty for the top itself. ``status`` is the result of
    ``stat``, or None for an entry that is not read from the disk, such as a mount point. Such an entry is empty
    and belongs to root.
    """

    name: str
    path: str
    mode: int
    status: os.stat_result | None = None

    @property
    def owner(self) -> tuple[int, int]:
        """The entry's user ID and group ID."""
        return (self.status.st_uid, self.status.st_gid) if self.status else (0, 0)

    @property
    def size_bytes(self) -> int:
        """The size of a regular file, and 0 for anything else."""
        return self.status.st_size if self.status and stat.S_ISREG(self.mode) else 0


def walk(top: str, mount_points: Mapping[str, int], missing_mode: int = DIRECTORY_MODE) -> Iterator[Found]:
    """Yields ``top`` and the files, directories and symbolic links below it, in a fixed order. Only a link at
    ``top`` itself is followed. Sockets and pipes below it are skipped.

    ``mount_points`` has the relative names that other mounts cover, with their file modes. They are yielded empty,
    whether they exist or not. A ``top`` that does not exist is a directory with ``missing_mode``. Raises OSError,
    also if ``top`` is a broken link, or ValueError for what cannot be sent to another host, such as a device.
    """
    try:
        status = os.stat(top)
    except FileNotFoundError:
        if os.path.islink(top):
            raise
        yield from _below(Found("", top, missing_mode), mount_points)
        return
    if not (stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode)):
        raise ValueError(f"{top} is a socket, a pipe or a device, which cannot be sent to another host")
    yield from _below(Found("", top, status.st_mode, status), mount_points)


def _below(found: Found, mount_points: Mapping[str, int]) -> Iterator[Found]:
    """Yields ``found`` and, if it is a directory, the entries below it recursively, except sockets and pipes. The
    ``mount_points`` and the directories that lead to them are yielded even if they do not exist. Raises ValueError
    for a device, or for a tree that is too deep.
    """
    yield found
    if not stat.S_ISDIR(found.mode):
        return
    prefix = f"{found.name}/" if found.name else ""
    if prefix.count("/") >= MAX_DEPTH:
        raise ValueError(f"{found.path} lies more than {MAX_DEPTH} directories deep")
    present = set(os.listdir(found.path)) if found.status else set()
    needed = {name.removeprefix(prefix).partition("/")[0] for name in mount_points if name.startswith(prefix)}
    for child in sorted(present | needed):
        name, path = prefix + child, os.path.join(found.path, child)
        if name in mount_points:
            yield Found(name, path, mount_points[name])
        elif child not in present:
            yield from _below(Found(name, path, DIRECTORY_MODE), mount_points)
        else:
            status = os.lstat(path)
            if stat.S_ISBLK(status.st_mode) or stat.S_ISCHR(status.st_mode):
                raise ValueError(f"{path} is a device, which cannot be sent to another host")
            # Sockets and pipes have no content, and their programs make them again.
            if not (stat.S_ISSOCK(status.st_mode) or stat.S_ISFIFO(status.st_mode)):
                yield from _below(Found(name, path, status.st_mode, status), mount_points)
