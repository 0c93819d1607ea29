"""Completes what a killed daemon has left in transit, and keeps the copies that are set aside in the shelter."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress

from pyswarm.agent.engine import DockerEngine, Engine, EngineError, EngineUnavailable
from pyswarm.agent.volumes.local.marks import plain_data
from pyswarm.agent.volumes.local.migration import migrate
from pyswarm.agent.volumes.local.set_aside import SetAsideCopies
from pyswarm.agent.volumes.local.shelter import Shelter
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.local.transit import Transit
from pyswarm.agent.volumes.local.trash import read_parcel
from pyswarm.agent.volumes.local.trash_volume import remove_empty_trash
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.ballast import fill_ballast, remove_ballast
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.volumes.names import TRASH_VOLUME

log = get_logger("volumes")

#: The interval between two checks, and the shorter one while something is waiting to be completed.
INTERVAL_S = 60.0
RETRY_S = 5.0


class Upkeep:
    """Looks after the data that lies outside the engine's volumes. ``listing`` returns the host's volumes as users
    see them, without waiting for ``recovered``.
    """

    def __init__(
        self,
        engine: Engine,
        store: VolumeStore,
        shelter: Shelter,
        transit: Transit,
        copies: SetAsideCopies,
        listing: Callable[[], Awaitable[Sequence[VolumeInfo]]],
    ) -> None:
        self._engine = engine
        self._store = store
        self._shelter = shelter
        self._transit = transit
        self._copies = copies
        self._listing = listing
        self._recovering = asyncio.Lock()
        self._is_recovered = False
        self._due = asyncio.Event()
        #: The volumes of earlier releases whose mark could not be written, for example on a full disk.
        self.unmarked: set[str] = set()

    async def recovered(self) -> None:
        """Reads the trash, completes interrupted moves, and marks what earlier releases have left. Once that has
        succeeded, it returns at once. Raises EngineError.

        It takes no volume's lock, as its callers may hold one. Whoever lists or deletes volumes waits for it.
        """
        async with self._recovering:
            if self._is_recovered:
                return
            if isinstance(self._engine, DockerEngine) and not self._engine.root_dir:
                await self._engine.describe()
            self._store.trash.open(self._shelter.home)
            self._read_trash_volume()
            for directory in self._transit.unsettled():
                with _contained("agent.volume-transit", str(directory)):
                    await self._transit.settle(directory)
            self._migrate(await self._listing())
            self._is_recovered = True

    def _read_trash_volume(self) -> None:
        if (home := self._transit.trash_volume.home) is not None:
            with _contained("agent.trash-volume", TRASH_VOLUME):
                self._store.trash.open(home)

    def _migrate(self, volumes: Sequence[VolumeInfo]) -> None:
        for volume in volumes:
            self.unmarked.add(volume.name)
            with _contained("agent.volume-marks", volume.name):
                data = self._store.data(volume.name) if volume.usage is not None else plain_data(volume)
                if data is not None and strict_path.exists(data.directory):
                    migrate(volume, data, self._store)
                self.unmarked.remove(volume.name)

    async def settle(self) -> None:
        """Completes the moves that were cancelled, or in which the engine did not answer."""
        for directory in self._transit.unsettled():
            parcel = None
            with _contained("agent.volume-transit", str(directory)):
                parcel = read_parcel(directory) if strict_path.exists(directory / "data") else None
            if parcel is None:
                continue
            entry, destination = parcel.record.entry, parcel.record.destination
            async with AsyncExitStack() as locks:
                for name in dict.fromkeys([entry.name, destination.name if destination else entry.name]):
                    await locks.enter_async_context(self._store.lock(name))
                with _contained("agent.volume-transit", entry.name):
                    await self._transit.settle(directory)

    async def leave(self) -> str:
        """Deletes the ballast and an empty trash as this host leaves its swarm. Returns a warning or an empty
        string.
        """
        if isinstance(self._engine, DockerEngine):
            with suppress(EngineError):
                await remove_empty_trash(self._engine)
        remove_ballast(self._shelter.home)
        remove_ballast(self._store.directory)
        return self._store.trash.warning_at_leave()

    def volume_removed(self, name: str) -> None:
        """Has a pointer that was removed on the engine's own socket made again soon, and the entries of a removed
        trash volume forgotten.
        """
        if name == TRASH_VOLUME or self._shelter.has(name):
            self._due.set()

    async def check(self) -> bool:
        """Does the work of ``run`` once. Returns whether a copy still waits for the shelter."""
        await self.recovered()
        await self.settle()
        self._read_trash_volume()
        await self._transit.trash_volume.remove_if_empty()
        if self._shelter.home != self._store.directory:
            await asyncio.to_thread(fill_ballast, self._shelter.home)
        if self._store.names():
            await asyncio.to_thread(fill_ballast, self._store.directory)
        volumes = await self._listing()
        self._migrate([volume for volume in volumes if volume.name in self.unmarked])
        is_waiting = False
        for volume in volumes:
            if volume.set_aside is None or volume.usage is not None:
                continue
            async with self._store.lock(volume.name):
                with _contained("agent.volume-shelter", volume.name):
                    await self._copies.secure(volume.name)
            with _contained("agent.volume-pointers", volume.name):
                is_waiting |= bool(volume.used_by) and not self._shelter.has(volume.name)
        return is_waiting

    async def run(self) -> None:
        """Completes moves, fills the ballast, shelters copies and makes missing pointers, until cancelled."""
        while True:
            self._due.clear()
            try:
                is_waiting = await self.check()
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                log.debug("the copies that are set aside cannot be checked", reason=str(exc))
                is_waiting = True
            await wait_at_most(self._due, self._store.clock, RETRY_S if is_waiting else INTERVAL_S)


@contextmanager
def _contained(part: str, volume: str) -> Iterator[None]:
    """Suppresses an error that concerns one volume only. It logs an expected error, and reports any other."""
    with Containment(part, FailedObject("volume", volume), passing=(EngineUnavailable,)):
        try:
            yield
        except EngineUnavailable:
            raise
        except (PyswarmError, OSError) as exc:
            log.warning("a volume's data stays where it is", volume=volume, reason=str(exc))
