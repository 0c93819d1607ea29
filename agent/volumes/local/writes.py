"""Tells from the times of its files whether a container has written to a volume that was made for it.

Docker Engine fills such a volume from the container's image when it creates the container, and keeps the files'
modification times. So nothing has to be stored, and the check also works for a container that an earlier release
of pyswarm has created.
"""

import os
import posixpath
import stat
from collections.abc import Collection
from contextlib import suppress

from pyswarm.common.system import strict_path


def was_written(directory: str, created_s: float, started_s: float, mount_points: Collection[str]) -> bool:
    """Returns whether a container has written to the volume in ``directory``, judged by the files' times and by
    when the container was created and started.

    ``mount_points`` are the container's other mounts, relative to ``directory``. They are ignored, because Docker
    Engine makes them when it starts the container. A volume that is otherwise empty, or whose directory is
    missing, counts as not written. Any other volume that cannot be read counts as written.
    """
    made_by_engine = {parent for path in mount_points for parent in _parents(path)}
    waiting, is_changed, is_empty = [""], False, True
    try:
        while waiting:
            path = waiting.pop()
            found = os.lstat(os.path.join(directory, path))
            if stat.S_ISDIR(found.st_mode):
                inside = (posixpath.join(path, name) for name in os.listdir(os.path.join(directory, path)))
                waiting += [entry for entry in inside if entry not in mount_points]
                is_changed |= found.st_ctime >= started_s and path not in made_by_engine
                is_empty &= path == "" or path in made_by_engine
            elif stat.S_ISREG(found.st_mode) or stat.S_ISLNK(found.st_mode):
                # Some engines note the start only when the process runs already.
                is_changed |= found.st_ctime >= started_s or found.st_mtime >= created_s
                is_empty = False
            if is_changed and not is_empty:
                return True
    except FileNotFoundError:
        # The container has just removed or renamed a file, unless the whole volume is missing.
        with suppress(OSError):
            return strict_path.is_dir(directory)
        return True
    except OSError:
        return True
    return False


def has_files(directory: str, mount_points: Collection[str]) -> bool:
    """Returns whether the volume in ``directory`` has anything but directories and ``mount_points``, which are
    relative to ``directory``. A volume that cannot be read counts as having files.
    """
    waiting = [""]
    try:
        while waiting:
            path = waiting.pop()
            if not stat.S_ISDIR(os.lstat(os.path.join(directory, path)).st_mode):
                return True
            inside = (posixpath.join(path, name) for name in os.listdir(os.path.join(directory, path)))
            waiting += [entry for entry in inside if entry not in mount_points]
    except OSError:
        return True
    return False


def _parents(path: str) -> list[str]:
    """Returns the directories above a relative path, beginning with the empty path for the top."""
    parts = path.split("/")
    return ["/".join(parts[:count]) for count in range(len(parts))]
