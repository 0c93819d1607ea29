"""Reads a project directory on the client, to compare it with the swarm's record of the files that were sent to
its volume.

Files are compared by their digests, because each clone of a repository has its own modification times.
"""

import os
import stat
from collections.abc import Iterator
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.data_files import LOG_SUFFIX, log_suffixes
from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.composefile.cluster.mounts.walk import DIRECTORY_MODE, FILE_MODE, Found, walk
from pyswarm.cli.deploy.storage.directories.baseline import DirectoryEntry
from pyswarm.common.system import strict_path
from pyswarm.common.volumes.file_digests import MAX_BYTES, MAX_FILES, digest_of

#: The directory that is not compared. It differs between clones, and changes with commands that edit nothing.
_REPOSITORY = ".git"
#: The mode of the volume for a directory that does not exist. Everyone may write to it, because the user cannot
#: change its owner before the first start, which would be possible on a single host.
_NEW_MODE = stat.S_IFDIR | 0o777
#: The permission bits that are compared. Others, such as the group's right to write, often differ with the umask
#: with which a clone was made.
_MODE_BITS = stat.S_IXUSR | stat.S_IROTH


class Scan(NamedTuple):
    """The files, links and directories in a project directory on the client: their digests in ``entries``, and
    their paths and ``stat`` results in ``found``.

    Both are by relative name. They leave out the directory itself, a ``.git`` directly in it, and the
    subdirectories that have volumes of their own.
    """

    entries: dict[bytes, DirectoryEntry]
    found: dict[bytes, Found]


def contents(directory: Directory, *left_out: str) -> Iterator[Found]:
    """Yields what the volume of a directory or a file is to have, beginning with the volume's top. The directories
    ``left_out`` are yielded empty, as the inner volumes are. Raises OSError and ValueError, as ``walk`` does.
    """
    if directory.file_name:
        path = os.path.realpath(directory.path)
        status = os.stat(path)
        yield Found("", os.path.dirname(path), DIRECTORY_MODE)
        yield Found(directory.file_name, path, status.st_mode, status)
        for suffix in log_suffixes(directory.file_name):
            yield _log_file(directory.file_name, path, status, suffix)
        return
    mount_points = dict.fromkeys((*directory.inner, *left_out), DIRECTORY_MODE)
    yield from walk(directory.path, mount_points | dict.fromkeys(directory.inner_files, FILE_MODE), _NEW_MODE)


def _log_file(name: str, path: str, database: os.stat_result, suffix: str) -> Found:
    """Returns the log beside the database at ``path``. For a log that does not exist, and for the index, which
    SQLite rebuilds, it returns an empty file with the database's mode and owner. Raises OSError.
    """
    if suffix == LOG_SUFFIX and database.st_size and strict_path.is_file(path + suffix):
        status = os.stat(path + suffix)
        return Found(name + suffix, os.path.realpath(path + suffix), status.st_mode, status)
    mode, time_s = database.st_mode, int(database.st_mtime)
    empty = os.stat_result((mode, 0, 0, 1, database.st_uid, database.st_gid, 0, time_s, time_s, time_s))
    return Found(name + suffix, os.devnull, mode, empty)


def scan(directory: Directory) -> Scan:
    """Walks a directory of the client, and returns its entries with their digests.

    Raises OSError, and ValueError for a directory that is too large or cannot be sent.
    """
    found: dict[bytes, Found] = {}
    size_bytes = 0
    for file in contents(directory, _REPOSITORY):
        if file.name and file.status is not None:
            found[os.fsencode(file.name)] = file
            size_bytes += file.size_bytes
        if len(found) > MAX_FILES or size_bytes > MAX_BYTES:
            raise ValueError(f"it has more than {MAX_FILES:,} files or {MAX_BYTES // 1024**3} GiB")
    entries = {}
    for name, file in found.items():
        mode = file.mode & _MODE_BITS if stat.S_ISREG(file.mode) else 0
        entries[name] = DirectoryEntry(digest_of(file.path, file.mode), mode)
    return Scan(entries, found)
