"""Gives the trash a home on the disk of the engine's volumes, if that is a mount of its own. The rules:

1. The engine takes every directory on that mount for a volume. So the home is the directory of a volume that is
   reserved for the trash: the *trash volume*.
2. The trash volume has driver options, because the engine prunes no volume that has any.
3. The entries lie beside the volume's ``_data``, so a container that mounts the volume sees none of them.
4. The trash volume exists only while it has entries.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from pyswarm.agent.engine import DockerEngine, Engine, EngineUnavailable
from pyswarm.agent.volumes.local.shelter import engine_home
from pyswarm.agent.volumes.local.trash import remove_empty_folders
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.ballast import fill_ballast, remove_ballast
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import sync_folder
from pyswarm.common.volumes.names import TRASH_VOLUME

log = get_logger("volumes")

#: The driver options of the trash volume. They have no other effect, and work on every file system.
_NO_QUOTA = {"size": "0"}


class TrashVolume:
    """Creates and removes the trash volume of one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._lock = asyncio.Lock()

    @property
    def home(self) -> Path | None:
        """The volume's directory, whether or not it exists. None for an engine that has no root directory."""
        root = self._engine.root_dir if isinstance(self._engine, DockerEngine) else ""
        return Path(root, "volumes", TRASH_VOLUME) if root else None

    @asynccontextmanager
    async def provided(self, home: Path) -> AsyncIterator[None]:
        """Creates the volume if it is ``home`` and is missing, and keeps it at least until the block has ended.
        Raises EngineError or OSError.
        """
        if home != self.home:
            yield
            return
        async with self._lock:
            if (await self._engine.create_volume(TRASH_VOLUME, _NO_QUOTA, {})).options != _NO_QUOTA:
                # After a power cut or on a full disk, the engine may have the directory without the options.
                await self._remove_if_empty(home)
                await self._engine.create_volume(TRASH_VOLUME, _NO_QUOTA, {})
            # The engine does not flush what it has created, and may not start with a damaged file of options.
            for path in (*strict_path.children(home, "opts.json"), home, home.parent):
                sync_folder(path)
            await asyncio.to_thread(fill_ballast, home)
            yield

    async def remove_if_empty(self) -> None:
        """Removes the volume unless it has any data. A failure is only logged."""
        if (home := self.home) is None:
            return
        try:
            async with self._lock:
                await self._remove_if_empty(home)
        except EngineUnavailable:
            pass  # The outage of an engine is logged elsewhere.
        except (PyswarmError, OSError) as exc:
            log.warning("the volume of the trash stays", volume=TRASH_VOLUME, reason=str(exc))

    async def _remove_if_empty(self, home: Path) -> None:
        if strict_path.exists(home) and remove_empty_folders(home):
            # This fails if a container has written files there, which the engine would delete.
            with suppress(FileNotFoundError):
                (home / "_data").rmdir()
            await self._engine.remove_volume(TRASH_VOLUME, force=True)


async def remove_empty_trash(engine: DockerEngine) -> list[Path]:
    """Removes what the trash has made below an engine's root directory, except for the data that it keeps. Returns
    the directories that still have deleted volumes. Raises EngineUnavailable.
    """
    await engine.describe()
    volume, home = TrashVolume(engine), engine_home(engine.root_dir)
    await volume.remove_if_empty()
    kept = []
    for directory in filter(None, (home, volume.home)):
        with suppress(OSError):
            remove_empty_folders(directory)
            remove_ballast(directory)
            if strict_path.children(directory / "trash"):
                kept.append(directory / "trash")
    return kept
