"""Writes the temporary copy of a volume: real copies of some files, and placeholders for the others. Device files
and sockets are left out. All calls block.
"""

import errno
import os
import shutil
import stat
from collections.abc import Iterable, Set
from contextlib import suppress

from pyswarm.agent.volumes.backups.incremental.content import copy_content, update_content
from pyswarm.agent.volumes.backups.incremental.tree import GONE, TOP, Entries, Entry, LiveTree
from pyswarm.common.system.attributes import ACCESS_ACL, DEFAULT_ACL

#: Above this size, the earlier copy of a file is updated instead of being written again.
_UPDATE_ABOVE_BYTES = 4 * 1024**2
_ACLS = (ACCESS_ACL, DEFAULT_ACL)
#: The label that SELinux gives to every file, and lets nobody remove.
_SELINUX_LABEL = "security.selinux"


class Staging:
    """One pass that writes files of a live tree into the directory ``target``. ``entries`` are all files of the
    tree.

    Unless the tree ``is_still``, its files may change meanwhile. Those that did are then listed in ``missed``.
    """

    def __init__(self, tree: LiveTree, target: bytes, entries: Entries, *, is_still: bool) -> None:
        self._tree = tree
        self._target = target + b"/"
        self._entries = entries
        self._is_still = is_still
        #: For the files with several hard links: the first path that this pass has written.
        self._first_paths: dict[tuple[int, int], bytes] = {}
        self.missed: set[bytes] = set()

    def remove(self, paths: Iterable[bytes]) -> None:
        """Removes from the copy what is in the way of writing these paths again. Directories and large files stay
        if the tree still has such a file there. Each directory must come before its content, so that no path leads
        through a symbolic link that a directory has replaced.
        """
        for path in paths:
            with suppress(FileNotFoundError):
                staged = Entry.of(os.lstat(self._target + path))
                if not _is_reusable(staged, self._entries.get(path)):
                    (shutil.rmtree if staged.is_directory else os.unlink)(self._target + path)

    def write(self, paths: Iterable[bytes], copied: Set[bytes]) -> None:
        """Writes these paths, each directory before its content. Of the regular files, those in ``copied`` get
        their content, and the others become placeholders.
        """
        directories = []
        for path in paths:
            if self._entries[path].is_directory:
                self._open_directory(path)
                directories.append(path)
            else:
                self._write(path, has_content=path in copied)
        # Directories come last, as new files would change their times and inherit their default ACLs.
        for path in directories:
            self._write(path, has_content=False)

    def write_placeholders(self, paths: Iterable[bytes]) -> None:
        """Writes placeholders for regular files without further hard links, and creates all directories. Several
        processes may do that at once. A later ``write`` has to finish the directories.
        """
        for path, entry in self._entries.items():
            if entry.is_directory:
                self._open_directory(path)
        for path in paths:
            self._write(path, has_content=False)

    def _open_directory(self, path: bytes) -> None:
        with suppress(FileExistsError):
            os.mkdir(self._target + path, 0o700)
        if DEFAULT_ACL in _attribute_names(self._target + path):
            os.removexattr(self._target + path, DEFAULT_ACL)

    def _write(self, path: bytes, *, has_content: bool) -> None:
        listed, is_exact = self._entries[path], False
        if listed.is_device or stat.S_ISSOCK(listed.mode):
            return
        try:
            handle = self._tree.handle(path)
            try:
                status = os.fstat(handle)
                if stat.S_IFMT(status.st_mode) != stat.S_IFMT(listed.mode):
                    raise FileNotFoundError(errno.ENOENT, "it was replaced during the backup", path)
                self._write_opened(path, handle, status, has_content=has_content)
                is_exact = Entry.of(status).is_unchanged(listed)
            finally:
                os.close(handle)
        except OSError as exc:
            if self._is_still or exc.errno not in GONE:
                raise
        if not is_exact:
            self.missed.add(path)

    def _write_opened(self, path: bytes, handle: int, status: os.stat_result, *, has_content: bool) -> None:
        listed, source, target = self._entries[path], b"/proc/self/fd/%d" % handle, self._target + path
        is_linked = listed.links > 1 and not listed.is_directory
        if is_linked and (first := self._first_paths.get(listed.file_id)) is not None:
            os.link(self._target + first, target, follow_symlinks=False)
            if first in self.missed:
                self.missed.add(path)
            return
        if listed.is_regular:
            _write_regular(source, target, status, has_content=has_content)
        else:
            if stat.S_ISLNK(listed.mode):
                os.symlink(os.readlink(b"", dir_fd=handle), target)
            elif stat.S_ISFIFO(listed.mode):
                os.mkfifo(target)
            _copy_attributes(source, target, status, is_new=not listed.is_directory)
        if is_linked:
            self._first_paths[listed.file_id] = path


def _is_reusable(staged: Entry, live: Entry | None) -> bool:
    if live is None:
        return False
    if staged.is_directory:
        return live.is_directory
    is_large = staged.is_regular and staged.disk_bytes > _UPDATE_ABOVE_BYTES
    return is_large and live.is_regular and staged.links == live.links == 1


def _write_regular(source: bytes, target: bytes, status: os.stat_result, *, has_content: bool) -> None:
    copy = os.open(target, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        is_new = not has_content or not os.fstat(copy).st_size
        if has_content:
            with open(source, "rb", buffering=0) as file:
                (copy_content if is_new else update_content)(file.fileno(), copy, status.st_size)
        else:
            os.ftruncate(copy, status.st_size)
        _copy_attributes(source, copy, status, is_new=is_new)
    finally:
        os.close(copy)


def _copy_attributes(source: bytes, target: bytes | int, status: os.stat_result, *, is_new: bool) -> None:
    """Gives a path or an open file the owner, mode, extended attributes and modification time of ``source``."""
    follows = not stat.S_ISLNK(status.st_mode)
    # The owner comes first, because changing it clears the setuid bit and file capabilities.
    os.chown(target, status.st_uid, status.st_gid, follow_symlinks=follows)
    names = _attribute_names(source)
    if not is_new:
        for name in _attribute_names(target) - names - {_SELINUX_LABEL}:
            os.removexattr(target, name)
    for name in names:
        try:
            value = os.getxattr(source, name)
        except OSError as exc:
            if exc.errno != errno.ENODATA:  # it was removed meanwhile
                raise
        else:
            os.setxattr(target, name, value, follow_symlinks=follows)
    if follows:
        os.chmod(target, stat.S_IMODE(status.st_mode))
    os.utime(target, ns=(status.st_mtime_ns, status.st_mtime_ns), follow_symlinks=follows)


def _attribute_names(file: bytes | int) -> set[str]:
    """Returns the names of a file's ACLs and other extended attributes, without those that only its own kind of
    file system knows.
    """
    try:
        names = os.listxattr(file)
    except OSError as exc:
        if exc.errno != errno.ENOTSUP:
            raise
        return set()
    return {name for name in names if name in _ACLS or not name.startswith(("system.", "btrfs."))}


def outdated(earlier: Entries, now: Entries, missed: Set[bytes]) -> list[bytes]:
    """Returns the paths of ``now`` that must be written again in a copy that was made of ``earlier``, each
    directory before its content. These are the changed and the ``missed`` files, their other hard links, and the
    directories of all that is written or removed.
    """
    paths = {path for path, entry in now.items() if not entry.is_unchanged(earlier.get(path))}
    paths |= missed & now.keys()
    if linked := {now[path].file_id for path in paths if now[path].links > 1 and not now[path].is_directory}:
        paths |= {path for path, entry in now.items() if entry.links > 1 and entry.file_id in linked}
    parents = {path.rpartition(b"/")[0] for path in paths | (earlier.keys() - now.keys()) if path != TOP}
    return sorted(paths | (parents & now.keys()))
