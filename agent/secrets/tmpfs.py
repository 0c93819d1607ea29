"""Mounts tmpfs directories for secrets and configs: one for each task that has any. Only root can enter such a
directory.

Containers get parts of their directory by bind mounts. A tmpfs stays mounted until its task has ended, and so
outlives this process. A directory whose creation was interrupted lacks the marker file ``complete``, and is
recreated.
"""

import os
import shutil
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pyswarm.common.docker.secret_archives import FileInMemory
from pyswarm.common.system import strict_path
from pyswarm.common.system.tmpfs import mount_tmpfs, unmount

_COMPLETE = "complete"
#: Pages and inodes beyond those of the files themselves.
_SPARE = 8
#: An interrupted removal can leave several mounts on one folder. This bounds the loop that removes them.
_MAX_STACKED = 16


class TmpfsDirectories:
    """Creates and removes a tmpfs for each task, in a directory below ``root`` that is named by the task's ID.
    Every method blocks for a moment.
    """

    def __init__(self, root: Path) -> None:
        self._root = root

    def path(self, name: str) -> Path:
        """Returns the path of the directory for the secrets and configs of the task with the ID ``name``, whether
        it exists or not.
        """
        return self._root / name

    def is_complete(self, name: str) -> bool:
        """Returns whether the tmpfs of the task with the ID ``name`` is mounted, and all its secrets and configs
        were written.
        """
        return strict_path.is_mount(self.path(name)) and strict_path.exists(self.path(name) / _COMPLETE)

    def build(self, name: str, files: Sequence[FileInMemory]) -> None:
        """Mounts a new tmpfs for the task with the ID ``name``, in place of an existing directory, and writes the
        files to it, followed by a marker file that says that it is complete. After a failure it removes the
        directory and raises the error.
        """
        self.remove(name)
        self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)
        folder = self.path(name)
        folder.mkdir(mode=0o700)
        try:
            # As in Docker, a file's mode alone decides whether it can be run.
            mount_tmpfs(folder, _mount_options(files), can_execute=True)
            for file in files:
                _write(folder, file)
            (folder / _COMPLETE).touch(mode=0o400)
        except BaseException:
            self.remove(name)
            raise

    def leave_placeholders(self, name: str, paths: Sequence[str]) -> None:
        """Replaces the tmpfs with a plain directory that has a placeholder at each path, unless that was done
        already.

        An engine copies files from a stopped container only if the sources of all its mounts exist. A path that is
        a directory at the time of the call gets an empty directory. Any other path gets a socket, which cannot be
        opened: a container that is started again by hand must not read an empty password.
        """
        placeholders = [self.path(name) / path for path in paths]
        directories = set(filter(strict_path.is_dir, placeholders))
        if not strict_path.is_mount(self.path(name)) and all(
            strict_path.is_socket(p) or p in directories for p in placeholders
        ):
            return
        self.remove(name)
        self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
        for placeholder in placeholders:
            placeholder.parent.mkdir(parents=True, exist_ok=True)
            if placeholder in directories:
                placeholder.mkdir()
            else:
                os.mknod(placeholder, stat.S_IFSOCK)

    def remove(self, name: str) -> None:
        """Unmounts and removes the directory of the task with the ID ``name``, if it exists. It is emptied first,
        so that the files also vanish from other mount namespaces that have a copy of the mount.
        """
        folder = self.path(name)
        for _ in range(_MAX_STACKED):
            if not strict_path.is_dir(folder):
                return
            _empty(folder)
            if not unmount(folder):
                break
        folder.rmdir()

    def names(self) -> list[str]:
        """Returns the names, which are task IDs, of all directories for secrets and configs, even those whose
        files were not all written.
        """
        try:
            return sorted(os.listdir(self._root))
        except FileNotFoundError:
            return []


def _mount_options(files: Sequence[FileInMemory]) -> str:
    page = os.sysconf("SC_PAGE_SIZE")
    pages = sum(-(-len(file.data) // page) for file in files) + _SPARE
    inodes = sum(len(Path(file.path).parts) for file in files) + _SPARE
    return f"mode=0700,size={pages * page},nr_inodes={inodes}"


def _write(folder: Path, file: FileInMemory) -> None:
    target = folder / file.path
    for parent in reversed(target.relative_to(folder).parents[:-1]):
        with suppress(FileExistsError):
            (folder / parent).mkdir()
            # Regardless of the umask: the container's users must be able to reach their files.
            (folder / parent).chmod(0o755)
    if stat.S_ISLNK(file.mode):
        os.symlink(file.data, target)
    elif stat.S_ISDIR(file.mode):
        target.mkdir()
    else:
        with target.open("xb") as opened:
            opened.write(file.data)
    os.chown(target, file.uid, file.gid, follow_symlinks=False)
    if not stat.S_ISLNK(file.mode):
        target.chmod(stat.S_IMODE(file.mode))


def _empty(folder: Path) -> None:
    for entry in os.scandir(folder):
        if stat.S_ISDIR(entry.stat(follow_symlinks=False).st_mode):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)
