"""Gives tasks the writable files of a project, such as ``./acme.json``, each of which a volume keeps.

1. Docker Engine 26 and later mounts the file by itself, as a subpath of the volume.
2. For an older engine, the agent mounts the file at a *mount point* of its own, which the container bind-mounts.
   The engine would follow a link in the file's place to any file of the host, so it never gets the file's path.
3. That container also mounts the whole volume below ``/.pyswarm``. So it counts as a user of the volume, which
   backups pause, and which keeps the volume from being removed.
4. A mount point lasts until its task ends, because ``docker cp`` needs it. It must not last longer, because it
   keeps a volume's own file system in use.
5. A volume that lacks the file, as after its data was given up, gets an empty file.
"""

import asyncio
import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.common.docker.single_files import mounted_file
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.tmpfs import bind_open_file, unmount
from pyswarm.common.text import excerpt
from pyswarm.common.types import Task
from pyswarm.common.types.container import Mount, VolumeOptions

log = get_logger("agent")

#: The mode of a new file. Everyone may write to it, as the container's user is not known.
_NEW_MODE = 0o666


class SingleFiles:
    """Keeps the mount points through which this host's tasks get single files of volumes."""

    def __init__(self, host: HostVolumes) -> None:
        self._host = host
        self._directory = host.store.directory / "mounted-files"

    def for_older_engine(self, task: Task) -> Task:
        """Returns the task with its mounts of single files rewritten for an engine before version 26, and creates
        their mount points. Raises FailedPrecondition.
        """
        container = task.spec.container_spec
        mounts = [mount for mount in container.mounts if not mounted_file(mount)]
        for mount, point in self._points(task):
            try:
                self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                if not strict_path.exists(point):
                    point.touch()
            except OSError as exc:
                raise FailedPrecondition(f"cannot create {point}: {exc.strerror}") from exc
            whole = replace(mount.volume_options or VolumeOptions(), subpath="")
            mounts.append(replace(mount, target=f"/.pyswarm/{point.name}", volume_options=whole))
            mounts.append(Mount(type="bind", source=str(point), target=mount.target, read_only=mount.read_only))
        return replace(task, spec=replace(task.spec, container_spec=replace(container, mounts=tuple(mounts))))

    async def provide(self, task: Task) -> None:
        """Makes the task's files ready for the start of its container. Raises FailedPrecondition."""
        for mount, point in self._points(task):
            path = await self._host.directory(mount.source) / mounted_file(mount)
            try:
                if not mount.read_only:
                    await asyncio.to_thread(_create_if_missing, path)
                if strict_path.exists(point):
                    _mount_regular_file(path, point)
            except OSError as exc:
                raise FailedPrecondition(
                    f"cannot mount the file {excerpt(path.name)} of volume {mount.source}: {exc.strerror or exc}"
                ) from exc

    def release(self, task: Task) -> None:
        """Removes the mount points of a task that has ended."""
        for _, point in self._points(task):
            _remove(point)

    def sweep(self, kept_ids: Collection[str] = ()) -> None:
        """Removes the mount points of all tasks but these."""
        try:
            points = strict_path.children(self._directory)
        except OSError as exc:
            log.warning("cannot list the mounts of single files", reason=str(exc))
            return
        for point in points:
            if point.stem not in kept_ids:
                _remove(point)

    def _points(self, task: Task) -> Iterator[tuple[Mount, Path]]:
        for number, mount in enumerate(filter(mounted_file, task.spec.container_spec.mounts)):
            yield mount, self._directory / f"{task.id}.{number}"


def _create_if_missing(path: Path) -> None:
    with suppress(FileExistsError):
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _NEW_MODE)
        try:
            os.fchmod(descriptor, _NEW_MODE)
        finally:
            os.close(descriptor)


def _mount_regular_file(path: Path, point: Path) -> None:
    """Mounts a file at ``point``, in place of an earlier mount. Raises OSError, also for a link or a device."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError("it is not a regular file")
        unmount(point)
        bind_open_file(descriptor, point)
    finally:
        os.close(descriptor)


def _remove(point: Path) -> None:
    try:
        unmount(point)
        point.unlink(missing_ok=True)
    except OSError as exc:
        # The next audit of all containers tries again.
        log.warning("cannot remove the mount of a single file", path=str(point), reason=str(exc))
