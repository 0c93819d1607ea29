"""A host with a real engine and a real store of volumes, whose daemon can be killed at any change on a disk."""

import itertools
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.replication.outdated import Outdated
from pyswarm.agent.volumes.replication.records import Records
from pyswarm.agent.volumes.replication.source import ReplicationSource
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.copies import SetAside, Undeletion
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import MIB
from support.disk_errors import failing_lookups
from support.dockerd import Dockerd
from support.sized_volumes import volume_store

LABELS = {"tier": "db"}


class Killed(BaseException):
    """Ends the daemon. Nothing that it tries afterwards reaches a disk or the engine."""


class TrashHost:
    """The volumes of one host, across restarts of its daemon."""

    def __init__(self, dockerd: Dockerd, engine: DockerEngine, directory: Path) -> None:
        self.docker, self.engine, self._directory = dockerd.docker, engine, directory
        self.restart()

    def restart(self) -> None:
        self.volumes = HostVolumes(self.engine, VolumeStore(self._directory, SystemClock(), floor_bytes=0))

    async def make(self, name: str, text: str, size_bytes: int = 0) -> Path:
        """Creates a volume with the file ``row``, whose directory has an unusual owner and mode."""
        if size_bytes:
            files = await self.volumes.create(name, VolumeSettings(size_bytes=size_bytes), LABELS)
            await self.volumes.store.set_complete(name)
            await self.engine.create_volume(name, self.volumes.bind_options(name), LABELS, as_given=True)
        else:
            files = Path((await self.engine.create_volume(name, {}, LABELS, as_given=True)).mountpoint)
        (files / "row").write_text(text)
        os.chown(files, 70, 71)
        files.chmod(0o700)
        return files

    async def rows(self) -> dict[str, str]:
        names = [volume.name for volume in await self.volumes.all()]
        return {name: (await self.volumes.directory(name) / "row").read_text() for name in names}

    async def marks(self) -> dict[str, SetAside | None]:
        return {volume.name: volume.set_aside for volume in await self.volumes.all()}

    async def deleted(self) -> list[str]:
        return [entry.name for entry in await self.volumes.deleted()]

    async def undelete(self, name: str = "", mark: SetAside | None = None) -> None:
        """Undeletes the newest entry."""
        entry = (await self.volumes.deleted())[-1]
        await self.volumes.undelete(Undeletion(entry_id=entry.id, name=name or entry.name, set_aside=mark))

    async def set_aside(self, name: str, mark: SetAside | None = None) -> str:
        records = Records(self.volumes.store)
        outdated = Outdated(self.engine, self.volumes, records, ReplicationSource(self.volumes, records))
        return await outdated.set_aside_by_name(ReplicaOrder(uid="u", name=name, epoch=1, set_aside=mark))

    def row_in_container(self, name: str) -> str:
        return self.docker("run", "--rm", "--network=none", "-v", f"{name}:/d", "busybox:latest", "cat", "/d/row")

    async def is_killed_at(self, step: int, work: Callable[[], Awaitable[object]]) -> bool:
        """Runs ``work``, kills the daemon before its change number ``step``, and starts another daemon. Returns
        False if ``work`` has ended before that change.
        """
        steps = itertools.count()

        def mortal(change: Callable[..., Any]) -> Callable[..., Any]:
            def changed(*args: Any, **options: Any) -> Any:
                if next(steps) >= step:
                    raise Killed
                return change(*args, **options)

            return changed

        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(Path, "rename", mortal(Path.rename))
            patched.setattr(shutil, "rmtree", mortal(shutil.rmtree))
            for name in ("create_volume", "remove_volume"):
                patched.setattr(self.engine, name, mortal(getattr(self.engine, name)))
            try:
                await work()
            except Killed:
                self.restart()
                return True
        return False

    async def meets_disk_error_at(self, step: int, work: Callable[[], Awaitable[object]]) -> bool:
        """Runs ``work``, whose look number ``step`` at a path of the host's volumes fails, and starts another
        daemon. Returns False if ``work`` has ended before that look.
        """
        steps, homes = itertools.count(), (self.engine.root_dir, str(self._directory))
        failing = failing_lookups(lambda path: path.startswith(homes) and next(steps) == step)
        with failing, suppress(OSError, PyswarmError):
            await work()
        self.restart()
        return next(steps) > step

    async def clear(self) -> None:
        """Deletes all volumes and the trash."""
        for volume in await self.volumes.all():
            await self.volumes.remove(volume.name)
        await self.volumes.purge([entry.id for entry in await self.volumes.deleted()])


@asynccontextmanager
async def trash_host(dockerd: Dockerd, directory: Path) -> AsyncIterator[TrashHost]:
    """Yields a host on an engine of which it is the only user, and cleans up the engine afterwards."""
    engine = DockerEngine(dockerd.url)
    async with volume_store(directory):
        host = TrashHost(dockerd, engine, directory)
        try:
            yield host
        finally:
            if containers := dockerd.docker("ps", "-aq").split():
                dockerd.docker("rm", "-f", *containers)
            if volumes := dockerd.docker("volume", "ls", "-q").split():
                dockerd.docker("volume", "rm", *volumes)
            shutil.rmtree(host.volumes.shelter.home, ignore_errors=True)
            await engine.close()


def fill(directory: Path) -> None:
    """Uses up all blocks of a disk, including those that are reserved for root."""
    directory.mkdir()
    with (directory / "large").open("wb") as file:
        for step_bytes in (16 * MIB, 64 * 1024, 1024):
            with suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step_bytes)
    with suppress(OSError):
        for number in itertools.count():
            (directory / str(number)).mkdir()
