"""Restores a drill's backups into plain directories, and provides the mounts that show them to the copies.

The engine and the swarm know no volume for these directories, so no listing, prune, backup or trash sees them.
"""

import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from pyswarm.agent.drills.containers import engine_name, new_volume
from pyswarm.agent.drills.failure import DrillFailed, failing_as
from pyswarm.agent.volumes.backups.copies import remove_tree
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.system import strict_path
from pyswarm.common.system.mount_table import read_mounts
from pyswarm.common.system.programs import output_of, require_program
from pyswarm.common.system.tmpfs import unmount
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import ReadOrder
from pyswarm.common.types.container import Mount
from pyswarm.common.types.drill_order import DrillCause, DrillData, DrillMount


class CopiedData:
    """The copies of volumes and paths that one drill keeps below ``directory``."""

    def __init__(self, drill_id: str, data: Sequence[DrillData], directory: Path) -> None:
        self._drill_id = drill_id
        self._data = data
        self._directory = directory
        #: The restored directory or file of each volume or path that has a backup, by its name.
        self._restored: dict[str, Path] = {}
        #: Why each failed restore has failed, by the name of the volume or path.
        self.errors: dict[str, DrillFailed] = {}

    async def restore(self, repositories: Repositories, progress: Callable[[int, int], None]) -> None:
        """Restores all backups, and reports the restored and the total bytes. A failure goes into ``errors``."""
        backups = [(copied, copied.backup) for copied in self._data if copied.backup is not None]
        total_bytes, done_bytes = sum(order.backup.snapshot.size_bytes for _, order in backups), 0

        def on_progress(size_bytes: int, written_bytes: int, _total_bytes: int) -> None:
            # restic writes more than the files.
            progress(done_bytes + min(written_bytes, size_bytes), total_bytes)

        for copied, order in backups:
            size_bytes = order.backup.snapshot.size_bytes
            try:
                with failing_as(DrillCause.RESTORE, f"the backup of {copied.name} cannot be restored"):
                    target = self._directory / new_id()
                    target.mkdir()
                    await self._read(repositories, order, target, partial(on_progress, size_bytes))
                    self._restored[copied.name] = _checked(target, order, is_file=copied.is_file)
            except DrillFailed as exc:
                self.errors[copied.name] = exc
            done_bytes += size_bytes
            progress(done_bytes, total_bytes)

    def require_restored(self) -> None:
        """Raises DrillFailed if a backup could not be restored."""
        if self.errors:
            first, *others = self.errors
            more = f"; nor can that of {', '.join(others)}" if others else ""
            raise DrillFailed(DrillCause.RESTORE, f"{self.errors[first]}{more}") from self.errors[first]

    async def _read(
        self, repositories: Repositories, order: ReadOrder, target: Path, progress: Callable[[int, int], None]
    ) -> None:
        scratch = self._directory / new_id()
        scratch.mkdir()
        async with repositories.open(order.grant) as served:
            restic = VolumeRepository(require_program("restic"), served.env, scratch)
            await served.guard(restic.restore(order.backup.snapshot, target, progress))

    async def mount_for(self, wanted: DrillMount) -> Mount:
        """Returns the mount that shows a copy what it wants of the data. Call it before any copy has started."""
        source = self._restored.get(wanted.data)
        if source is None:
            number = [copied.name for copied in self._data].index(wanted.data)
            name = engine_name(self._drill_id, f"cache-{number}")
            return new_volume(name, wanted.target, subpath=wanted.subpath, read_only=wanted.read_only)
        if wanted.subpath:
            source = await self._pinned(source, wanted)
        return Mount(type="bind", source=str(source), target=wanted.target, read_only=wanted.read_only)

    async def _pinned(self, top: Path, wanted: DrillMount) -> Path:
        """Returns a new mount point that shows a part of the restored directory ``top``.

        The engine follows links in a mount's source. A link in the backup, or one that a running copy puts in the
        place of the part, could lead it to the live data.
        """
        part, shown = Path(os.path.realpath(top / wanted.subpath)), excerpt(wanted.subpath)
        if not part.is_relative_to(top):
            raise FailedPrecondition(f'"{shown}" leads out of the backup of {wanted.data}')
        point = self._directory / new_id()
        if strict_path.is_dir(part):
            point.mkdir()
        elif strict_path.is_file(part):
            point.touch()
        else:
            raise FailedPrecondition(f'the backup of {wanted.data} has no "{shown}"')
        await uninterrupted(output_of(["mount", "--bind", part, point]))
        return point


def _checked(target: Path, order: ReadOrder, *, is_file: bool) -> Path:
    """Returns the restored directory ``target``, or the one file in it. Raises FailedPrecondition if the
    directory's content cannot be that of the backup.
    """
    with os.scandir(target) as entries:
        entry, second = next(entries, None), next(entries, None)
    if entry is None and order.backup.snapshot.size_bytes:
        raise FailedPrecondition("it has no files, although the volume had some")
    if not is_file:
        return target
    if entry is None or second is not None or not entry.is_file(follow_symlinks=False):
        raise FailedPrecondition("it is not a single file")
    return Path(entry.path)


async def remove_directory(directory: Path) -> None:
    """Removes a drill's directory, if it exists, with the mounts below it."""
    if strict_path.exists(directory):
        for mount in reversed(read_mounts()):
            if Path(mount.point).parent == directory:
                unmount(Path(mount.point))
        await remove_tree(directory)
