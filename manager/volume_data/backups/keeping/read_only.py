"""The leader's loop that lists the backups in the swarm's read-only stores. It writes nothing to these stores."""

import asyncio
from collections.abc import Iterable
from functools import partial

from msgspec.structs import replace

from pyswarm.common.backupstores.other_swarms import read_records
from pyswarm.common.backupstores.record_files import record_name
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types.backup import Backup, ForeignBackup
from pyswarm.common.types.backup_store import BackupStore, BackupStoreStatus
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.volume_data.backups.keeping.catalog import READ_TIMEOUT_S
from pyswarm.manager.volume_data.backups.keeping.reconcile import recency
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import stores_of

#: How often a store is read, as the other swarm may still be running, and how soon after a failure.
SCAN_INTERVAL_S, RETRY_INTERVAL_S = 300.0, 30.0
#: For how long after its timeout a call of ``refresh`` counts as the same caller's next attempt.
_ASKS_AGAIN_S = 5.0
_POLL_S = 0.1


class _Reader:
    """The state of the reading of one read-only store."""

    def __init__(self) -> None:
        self.tasks = TaskGroupOwner("read-only-stores")
        self.is_due = asyncio.Event()
        #: Whether a scan has ended, perhaps with an error, that began after a scan was last requested.
        self.was_tried = False
        self.error = ""


class ReadOnlyCatalog(StoreLoop):
    """Keeps the table of foreign backups in agreement with the record files in the read-only stores."""

    name = "read-only-stores"

    def __init__(self, store: Store, clock: Clock, buckets: Buckets) -> None:
        super().__init__(store, clock)
        self._buckets = buckets
        self._readers: dict[BackupStore, _Reader] = {}
        self._may_have_orphans = False
        self._is_awaited_until_s = 0.0

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await self._stop(list(self._readers))

    def statuses(self) -> list[BackupStoreStatus]:
        """Returns for each read-only store whether it has been read, and the error if that has failed."""
        statuses = []
        for store in stores_of(self.store.view).read_only:
            reader = self._readers.get(store) or _Reader()
            is_current = reader.was_tried and not reader.error
            statuses.append(
                BackupStoreStatus(
                    store.name, store.url, is_current=is_current, error=reader.error, is_read_only=True
                )
            )
        return statuses

    async def refresh(self) -> tuple[str, ...]:
        """Has all read-only stores read again, waits for that, and returns the names of those that could not be
        read. Raises Unavailable after ``READ_TIMEOUT_S``. A call soon after that waits for the same scans.
        """
        began_s = self.clock.monotonic()
        if began_s >= self._is_awaited_until_s:
            for reader in self._readers.values():
                reader.was_tried = False
                reader.is_due.set()
        while not all(map(self._was_tried, stores_of(self.store.view).read_only)):
            if self.clock.monotonic() >= began_s + READ_TIMEOUT_S:
                self._is_awaited_until_s = self.clock.monotonic() + _ASKS_AGAIN_S
                raise Unavailable("the managers are still looking for backups in the stores: try again shortly")
            await self.clock.sleep(_POLL_S)
        return tuple(status.name for status in self.statuses() if status.error)

    def _was_tried(self, store: BackupStore) -> bool:
        return store in self._readers and self._readers[store].was_tried

    async def begin(self, view: View) -> None:
        await self._stop(list(self._readers))

    def handle(self, event: Event) -> None:
        """Does nothing, because ``tick`` compares the readers with the few stores."""

    async def tick(self) -> None:
        stores = stores_of(self.store.view).read_only
        if not self._readers or self._readers.keys() - stores:
            self._may_have_orphans = bool(len(self.store.view.foreign_backups))
        await self._stop([store for store in self._readers if store not in stores])
        if self._may_have_orphans:
            names = {store.name for store in stores}
            stored = self.store.view.foreign_backups.values()
            await self._apply({old.id: None for old in stored if old.backup.repository.store not in names})
            self._may_have_orphans = False
        for store in stores:
            if store not in self._readers:
                reader = self._readers[store] = _Reader()
                reader.tasks.keep(partial(self._keep_current, store, reader), store.name)

    async def _stop(self, stores: Iterable[BackupStore]) -> None:
        for store in stores:
            await self._readers.pop(store).tasks.stop()

    async def _keep_current(self, store: BackupStore, reader: _Reader) -> None:
        while True:
            reader.is_due.clear()
            try:
                await self._scan(store)
                reader.error = ""
            except PyswarmError as exc:
                reader.error = str(exc)
            reader.was_tried = not reader.is_due.is_set()
            await wait_at_most(reader.is_due, self.clock, RETRY_INTERVAL_S if reader.error else SCAN_INTERVAL_S)

    async def _scan(self, store: BackupStore) -> None:
        stored = self.store.view.foreign_backups.values()
        listed = {old.id: old.backup for old in stored if old.backup.repository.store == store.name}
        known = {record_name(store.recovery_key, backup): backup for backup in listed.values()}
        records = await self._buckets.run(store, lambda bucket: read_records(bucket, store.recovery_key, known))
        found = _by_stored_id(store.name, records)
        await self._apply({key: found.get(key) for key in listed | found if listed.get(key) != found.get(key)})

    async def _apply(self, changes: dict[str, Backup | None]) -> None:
        """Stores the foreign backups with these IDs, and deletes those whose value is None."""
        pairs = list(changes.items())
        for start in range(0, len(pairs), MAX_CHANGES):
            await self.store.update(partial(_put, pairs[start : start + MAX_CHANGES]), reason="foreign backups")


def _by_stored_id(store_name: str, records: Iterable[Backup]) -> dict[str, Backup]:
    """Returns the newest version of each backup in a read-only store that was not removed, as this swarm stores
    it, by the ID of its ``ForeignBackup``.
    """
    newest = {record.id: record for record in sorted(records, key=recency)}
    return {
        f"{store_name}/{record.id}": replace(
            record, repository=replace(record.repository, store=store_name), is_foreign=True
        )
        for record in newest.values()
        if not record.is_removed
    }


def _put(changes: Iterable[tuple[str, Backup | None]], tx: Transaction) -> None:
    for stored_id, backup in changes:
        old = tx.view.foreign_backups.get(stored_id)
        if old is not None and backup is not None:
            tx.update(replace(old, backup=backup))
        elif old is not None:
            tx.delete(old)
        elif backup is not None:
            tx.create(ForeignBackup(id=stored_id, backup=backup))
