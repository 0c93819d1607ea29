"""The leader's loop that keeps the managers' list of backups in agreement with what the backup stores (S3 buckets
and the disks of nodes) contain.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from functools import partial

from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.errors import NotLeader, OutcomeUnknown, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Cluster, Node, NodeState
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, View
from pyswarm.manager.resources.volume_records.copies import newest_copy
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import rejoin
from pyswarm.manager.volume_data.backups.keeping.inventory import Send, StoreInventory
from pyswarm.manager.volume_data.backups.records import Place
from pyswarm.manager.volume_data.backupstores.choice import stores_of

log = get_logger("backups")

#: How often a store that has backups is read again.
SCAN_INTERVAL_S = 3600.0
FIRST_RETRY_S, LONGEST_RETRY_S = 1.0, 300.0
#: How long ``wait_until_read`` waits.
READ_TIMEOUT_S = 8.0
#: How long a store may leave a request unanswered before recoveries stop waiting for it.
SILENT_TIMEOUT_S = 25.0
_POLL_S = 0.1
#: How many nodes without a known backup are searched at once. There is a limit because a new leader asks all
#: nodes.
_MAX_SEARCHES = 8


#: The type of ``BackupCatalog.wait_until_read``.
StoresRead = Callable[[str], Awaitable[tuple[str, ...]]]


class _WatchedStore:
    """The state that ``BackupCatalog`` keeps for one backup store: the ``StoreInventory`` that reads and writes
    it, the asyncio task that does so, and the time of its next scan.
    """

    def __init__(self, place: Place, store: Store, clock: Clock, send: Send) -> None:
        self._clock = clock
        self._send = send
        self.inventory = StoreInventory(place, store, clock, self._request)
        self.tasks = TaskGroupOwner("backup-catalog")
        self.is_due = asyncio.Event()
        self.was_tried = False
        #: Whether a scan has succeeded since one was last requested.
        self.was_read = False
        self.scan_at_s = 0.0
        #: When the request began that has not been answered yet.
        self._asked_s: float | None = None

    def rescan(self) -> None:
        self.scan_at_s = 0.0
        self.was_tried = self.was_read = False
        self.is_due.set()

    def is_being_read(self) -> bool:
        """Returns whether a scan of the backup store is still worth waiting for: the first or a newly requested
        scan has neither ended nor failed, and no request has been unanswered for ``SILENT_TIMEOUT_S``.
        """
        is_silent = self._asked_s is not None and self._clock.monotonic() - self._asked_s >= SILENT_TIMEOUT_S
        return not self.was_tried and not is_silent

    async def _request(self, repository: Repository, request: StoreRequest, body: bytes) -> bytes:
        self._asked_s = self._clock.monotonic()
        try:
            return await self._send(repository, request, body)
        finally:
            self._asked_s = None


class BackupCatalog(StoreLoop):
    """Keeps the managers' list of backups in agreement with the backup stores.

    It reads each backup store when this manager begins to lead, and when the store appears or returns. S3 stores,
    and disks that have backups, are also read every hour. In between, it writes a record file for each changed
    backup to the backup's store, from which a restored swarm can learn of the backup.
    """

    name = "backup-catalog"

    def __init__(self, store: Store, clock: Clock, send: Send) -> None:
        super().__init__(store, clock)
        self._send = send
        self._targets: dict[Place, _WatchedStore] = {}
        self._searches = asyncio.Semaphore(_MAX_SEARCHES)
        self._is_due = False
        self._has_ended = False

    async def run(self) -> None:
        self._has_ended = False
        try:
            await super().run()
        finally:
            self._has_ended = True
            await self._stop(set(self._targets))

    async def wait_until_read(self, lost_id: str = "") -> tuple[str, ...]:
        """Waits until each backup store has been scanned for backups, has failed or has stopped answering, so that
        a recovery does not miss a newer backup in a store that can be read. Returns the names of the stores and
        hosts that could not be read.

        ``lost_id`` is a node whose volumes are being failed over to other nodes, and whose disk is not waited for.
        If the newest copy of each of its volumes is a standby and not a backup, this returns at once. Raises
        Unavailable after ``READ_TIMEOUT_S``, and NotLeader if the catalog's loop has ended.
        """
        end_s = self.clock.monotonic() + READ_TIMEOUT_S
        while not lost_id or _needs_backups(self.store.view, lost_id):
            places = _places(self.store.view) - {Place(node_id=lost_id)}
            if not self._has_unread(places):
                nodes, skipped = self.store.view.nodes, (p for p in places if not self._targets[p].was_read)
                return tuple(sorted(place.store or nodes.display_name(place.node_id) for place in skipped))
            if self._has_ended:
                raise NotLeader
            if self.clock.monotonic() >= end_s:
                raise Unavailable("the managers are still looking for backups in the stores: try again shortly")
            await self.clock.sleep(_POLL_S)
        return ()

    def _has_unread(self, places: set[Place]) -> bool:
        return any(place not in self._targets or self._targets[place].is_being_read() for place in places)

    async def begin(self, view: View) -> None:
        await self._stop(set(self._targets))
        self._is_due = True

    def handle(self, event: Event) -> None:
        obj, old = event.obj, event.old
        if isinstance(obj, Backup):
            if (target := self._targets.get(records.place_of(obj.repository))) is not None:
                target.is_due.set()
            else:
                self._is_due = True
        elif isinstance(obj, Cluster):
            self._is_due = True
            before = old.backup_stores.stores if isinstance(old, Cluster) else ()
            for store in set(obj.backup_stores.stores).difference(before):
                self._rescan(Place(store=store.name))
        elif isinstance(obj, Node):
            if not isinstance(old, Node) or event.new is None:
                self._is_due = True
            elif old.status.state != obj.status.state:
                self._is_due = True
                if obj.status.state is NodeState.READY:
                    self._rescan(Place(node_id=obj.id))

    def _rescan(self, place: Place) -> None:
        if (target := self._targets.get(place)) is not None:
            target.rescan()

    async def tick(self) -> None:
        if not (self._is_due and stores_of(self.store.view).recovery_key):
            return
        self._is_due = False
        places = _places(self.store.view)
        gone = self._targets.keys() - places
        await self._stop(gone)
        for place in places - self._targets.keys():
            target = self._targets[place] = _WatchedStore(place, self.store, self.clock, self._send)
            target.tasks.keep(partial(self._keep_current, place, target), place.store or place.node_id)
        if gone:
            # A host may have joined again before its former node was seen to be gone.
            self._rescan_for_stranded_backups()
        for place, operation_ids in records.awaiting_records(self.store.view).items():
            if place not in places:
                await self._finish(operation_ids, "its store is gone or down")

    def _rescan_for_stranded_backups(self) -> None:
        """Requests a scan of each node's disk that may hold the backups of a node that is down or removed, because
        its host may have joined the swarm again as that new node.
        """
        for backup in rejoin.stranded_backups(self.store.view):
            for node in self.store.view.nodes.values():
                if rejoin.may_have_brought(node, backup):
                    self._rescan(Place(node_id=node.id))

    async def _stop(self, places: set[Place]) -> None:
        for place in places:
            await self._targets.pop(place).tasks.stop()

    async def _keep_current(self, place: Place, target: _WatchedStore) -> None:
        """Scans one backup store whenever that is due, and writes the record files that describe its backups,
        until cancelled. Errors are retried with exponential backoff.

        After an unexpected error the store does not count as tried, so ``wait_until_read`` keeps waiting for it. A
        failover would otherwise take an older backup because of a bug.
        """
        retry_s = FIRST_RETRY_S
        while True:
            target.is_due.clear()
            wait_s: float | None = 0.0
            try:
                await self._update(place, target)
                retry_s = FIRST_RETRY_S
                if target.scan_at_s:  # It is 0 if another scan was requested meanwhile.
                    target.was_tried = True
                    has_backups = place.store or target.inventory.backups()
                    wait_s = max(target.scan_at_s - self.clock.monotonic(), 0) if has_backups else None
            except PyswarmError as exc:
                if retry_s == LONGEST_RETRY_S:
                    store = place.store or place.node_id
                    log.warning("cannot read or write the records of backups", store=store, reason=str(exc))
                retry_s, wait_s = min(2 * retry_s, LONGEST_RETRY_S), retry_s
                target.was_tried = True
            await wait_at_most(target.is_due, self.clock, wait_s)

    async def _update(self, place: Place, target: _WatchedStore) -> None:
        """Scans a backup store if that is due, writes the record files that describe its backups, and completes
        the backup operations that have waited for those files. If the backup store fails, the operations complete
        with a warning, and the error is raised.
        """
        waiting = records.awaiting_records(self.store.view).get(place, ())
        try:
            if self.clock.monotonic() >= target.scan_at_s:
                await self._scan(place, target)
            await target.inventory.write_records()
        except (NotLeader, OutcomeUnknown):
            raise
        except PyswarmError as exc:
            await self._finish(waiting, str(exc))
            raise
        await self._finish(waiting, "")

    async def _scan(self, place: Place, target: _WatchedStore) -> None:
        target.scan_at_s = self.clock.monotonic() + SCAN_INTERVAL_S
        try:
            async with nullcontext() if place.store or target.inventory.backups() else self._searches:
                await target.inventory.scan()
        except BaseException:
            target.scan_at_s = 0.0
            raise
        target.was_read = bool(target.scan_at_s)  # It is 0 if another scan was requested meanwhile.

    async def _finish(self, operation_ids: Sequence[str], error: str) -> None:
        if operation_ids:
            await self.store.update(partial(records.finish, operation_ids, error), reason="backup recorded")


def _needs_backups(view: View, node_id: str) -> bool:
    """Returns whether a failover of the node needs more than standbys: for one of its volumes, the newest copy
    elsewhere is a backup, or there is no copy.
    """
    copies = (newest_copy(view, volume, node_id) for volume in view.volumes.values() if volume.node_id == node_id)
    return any(copy is None or copy.backup is not None for copy in copies)


def _places(view: View) -> set[Place]:
    """Returns the places that can be asked for backups now: all S3 stores, and the disks of the nodes that are
    ready or only disconnected.
    """
    up = (node for node in view.nodes.values() if node.status.state in (NodeState.READY, NodeState.DISCONNECTED))
    return {
        *(Place(store=store.name) for store in stores_of(view).stores),
        *(Place(node_id=node.id) for node in up),
    }
