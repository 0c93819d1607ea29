"""Keeps in each S3 backup store what a swarm on new hosts needs besides the volumes: the backup of the swarm's own
state, and the container images that no registry has.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from pyswarm.common.backupstores import swarm_backups
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Node, Service, Task, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import BackupStore, BackupStoreStatus
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.consensus.state.event import Event
from pyswarm.manager.consensus.state.loop import StoreLoop
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import stores_of
from pyswarm.manager.volume_data.backupstores.grants import recovery_key_of

log = get_logger("backupstores")

#: The least time between two runs for one store, and the time after which a failed one is retried.
INTERVAL_S = 30.0


@dataclass
class _Part:
    """One of the two things that are kept current in a backup store, the backup of the swarm's own state or its
    container images, with the state of its saving.
    """

    save: Callable[[], Awaitable[None]]
    is_due: asyncio.Event = field(default_factory=asyncio.Event)
    is_saving: bool = False
    saved_at: datetime | None = None
    error: str = ""

    @property
    def is_current(self) -> bool:
        return not self.is_due.is_set() and not self.is_saving


class _Target:
    """A backup store with the two things that are saved to it: the backup of the swarm's own state, and the
    container images. Each has its own asyncio task, so that a large image does not delay the swarm's backup.
    """

    def __init__(self, store: BackupStore, swarm: _Part, images: _Part) -> None:
        self.store = store
        self.swarm = swarm
        self.images = images
        self.tasks = TaskGroupOwner("backupstores")


class StoreSync(StoreLoop):
    """The leader's loop that saves the swarm's own backup and its images to every S3 store after the swarm has
    changed.

    ``read_backup`` returns a new backup of the swarm. ``save_images`` adds to a store the images that it lacks.
    """

    name = "backupstores"

    def __init__(
        self,
        store: Store,
        clock: Clock,
        buckets: Buckets,
        read_backup: Callable[[], Awaitable[bytes]],
        save_images: Callable[[BackupStore], Awaitable[None]],
    ) -> None:
        super().__init__(store, clock)
        self._buckets = buckets
        self._read_backup = read_backup
        self._save_images = save_images
        self._targets: dict[str, _Target] = {}

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await self._stop(set(self._targets))

    def statuses(self) -> list[BackupStoreStatus]:
        """Returns for each backup store whether it is up to date, and the error if the latest attempt to save has
        failed. The default store comes first.
        """
        statuses = []
        for number, store in enumerate(stores_of(self.store.view).stores):
            target = self._targets.get(store.name)
            parts = (target.swarm, target.images) if target is not None and target.store == store else ()
            status = BackupStoreStatus(
                name=store.name,
                url=store.url,
                is_default=number == 0,
                saved_at=parts[0].saved_at if parts else None,
                is_current=bool(parts) and all(part.is_current for part in parts),
                error=next((part.error for part in parts if part.error), ""),
                warning=self._buckets.warning(store),
            )
            statuses.append(status)
        return statuses

    async def begin(self, view: View) -> None:
        await self._stop(set(self._targets))

    def handle(self, event: Event) -> None:
        if not self._targets or not is_worth_saving(event):
            return
        for target in self._targets.values():
            target.swarm.is_due.set()
            if isinstance(event.obj, Service):
                target.images.is_due.set()

    async def tick(self) -> None:
        stores = stores_of(self.store.view).stores
        await self._stop({name for name, target in self._targets.items() if target.store not in stores})
        for store in stores:
            if store.name not in self._targets:
                parts = _Part(partial(self._save_swarm, store)), _Part(partial(self._save_images, store))
                target = self._targets[store.name] = _Target(store, *parts)
                for part in parts:
                    part.is_due.set()
                    target.tasks.keep(partial(self._keep_current, part), store.name)

    async def _stop(self, names: set[str]) -> None:
        for name in names:
            await self._targets.pop(name).tasks.stop()

    async def _keep_current(self, part: _Part) -> None:
        while True:
            await part.is_due.wait()
            part.is_due.clear()
            part.is_saving = True
            started_at = timestamp(self.clock.now())
            try:
                await part.save()
                part.saved_at, part.error = started_at, ""
            except (PyswarmError, OSError) as exc:
                if str(exc) != part.error:
                    log.warning("a backup store is not up to date", reason=str(exc))
                part.error = str(exc)
                part.is_due.set()
            except BaseException:
                part.is_due.set()
                raise
            finally:
                part.is_saving = False
            await self.clock.sleep(INTERVAL_S)

    async def _save_swarm(self, store: BackupStore) -> None:
        key, content = recovery_key_of(self.store.view), await self._read_backup()
        now = timestamp(self.clock.now())
        await self._buckets.run(store, lambda bucket: swarm_backups.save(bucket, key, content, now))
        await self._buckets.check_versioning(store)


def is_worth_saving(event: Event) -> bool:
    """Returns whether a change of a stored object calls for a new backup of the swarm's state.

    Changes of tasks and operations do not, because a restored swarm finds these out by itself. Nor does an update
    of a node that leaves its spec as it is, or of a backup that leaves its repository as it is.
    """
    if isinstance(event.old, Node) and isinstance(event.new, Node):
        return event.old.spec != event.new.spec
    if isinstance(event.old, Backup) and isinstance(event.new, Backup):
        return event.old.repository != event.new.repository
    return not isinstance(event.obj, Task | Operation)
