"""The leader's loop that keeps each backup on two hosts, unless the backup is in an S3 store.

Each check takes these steps:

1. All copies of a backup get the latest time at which its volume was found unchanged.
2. Of a backup that is good on two hosts that are up, the damaged copies and the copies on further hosts are
   deleted (``redundancy.py``).
3. Copies of backups that another host has too are deleted if a new backup needs their disk space (``room.py``).
4. If a batch of backups is due, its copy to a second host is started (``redundancy.py``).
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, LimitReached, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import copy, redundancy, room
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.backups.scheduling.due import needs_of_room
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys

log = get_logger("backups")

CHECK_INTERVAL_S = 30.0


class CopyLoop(StoreLoop):
    """Copies backups to a second host, and deletes the copies that are surplus or take disk space that a new
    backup needs.

    Before either, it awaits ``stores_read``, which returns once the backup stores have been scanned, as a restored
    swarm lists copies that no longer exist.
    """

    name = "backup-copies"

    def __init__(self, store: Store, clock: Clock, stores_read: StoresRead, surveys: Surveys) -> None:
        super().__init__(store, clock)
        self._stores_read = stores_read
        self._surveys = surveys
        self._check_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._check_at_s = 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s = 0.0

    def handle(self, event: Event) -> None:
        if isinstance(event.new, Backup) or (isinstance(event.new, Operation) and event.new.state.ended):
            self._check_at_s = 0.0

    async def tick(self) -> None:
        if not len(self.store.view.backups):
            return
        if self.clock.monotonic() >= self._check_at_s:
            self._check_at_s = self.clock.monotonic() + CHECK_INTERVAL_S
            try:
                await self._check()
            except (FailedPrecondition, LimitReached, Unavailable) as exc:
                log.info("the copying of backups has to wait", reason=str(exc))
        self.wake_in(self._check_at_s - self.clock.monotonic())

    async def _check(self) -> None:
        store = self.store
        # These steps fail as a whole, because which copy may be deleted depends on all the others.
        with self.retries.contain(FailedObject("step", "removal of copies")):
            if any(_with_latest_unchanged_at(store.view)):
                await store.update(_refresh, reason="unchanged volume")
            if any(redundancy.surplus_copies(store.view)):
                await self._stores_read("")
                await store.update(_drop_surplus, reason="surplus copies of backups")
            if in_the_way := self._copies_in_the_way(store.view, timestamp(self.clock.now())):
                await self._stores_read("")
                log.warning(
                    "second copies of backups are deleted, as a backup needs their room", count=len(in_the_way)
                )
                await store.update(self._make_room, reason="room for a backup")
        while (batch := self._due_batch(store.view, timestamp(self.clock.now()))) is not None:
            await self._stores_read("")
            uid = batch.target.volume_id
            with self.retries.contain(FailedObject("backups", uid)):
                await store.update(partial(self._begin_copy, uid), reason="copy of backups")
                return

    def _needs(self, view: View, now: datetime) -> list[room.NeededRoom]:
        return needs_of_room(view, now, self._surveys.found, self.retries.contain)

    def _copies_in_the_way(self, view: View, now: datetime) -> list[Backup]:
        return room.copies_to_drop(view, self._needs(view, now), now)

    def _make_room(self, tx: Transaction) -> None:
        for backup in self._copies_in_the_way(tx.view, tx.now)[:MAX_CHANGES]:
            tx.update(records.dropped(backup))

    def _due_batch(self, view: View, now: datetime) -> redundancy.Batch | None:
        return redundancy.due_batch(view, now, self._needs(view, now), self.retries.contain)

    def _begin_copy(self, uid: str, tx: Transaction) -> None:
        if (batch := self._due_batch(tx.view, tx.now)) is not None and batch.target.volume_id == uid:
            copy.begin(tx, batch)


def _with_latest_unchanged_at(view: View) -> Iterator[Backup]:
    """Yields each copy of a backup whose ``unchanged_at`` (when its volume was last found to have the same data)
    is behind that of another copy, with the later time filled in.
    """
    for copies in records.by_original(records.listed(view)).values():
        latest = max((stored.unchanged_at for stored in copies if stored.unchanged_at is not None), default=None)
        yield from (replace(stored, unchanged_at=latest) for stored in copies if stored.unchanged_at != latest)


def _refresh(tx: Transaction) -> None:
    """Gives the copies of each backup the latest time at which its volume was found unchanged."""
    for backup in list(_with_latest_unchanged_at(tx.view))[:MAX_CHANGES]:
        tx.update(backup)


def _drop_surplus(tx: Transaction) -> None:
    for backup in list(redundancy.surplus_copies(tx.view))[:MAX_CHANGES]:
        tx.update(records.dropped(backup))
