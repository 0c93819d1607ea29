"""The leader's loop that starts scheduled backups and applies their retention."""

import math
from collections.abc import Sequence
from datetime import datetime
from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, LimitReached
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import EPOCH, Cluster, Node, Volume, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import RestoreState
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.clock_skew import MAX_SKEW_S
from pyswarm.manager.resources.volume_records.successors import backed_up_successors, continue_as
from pyswarm.manager.volume_data.backups import defaults, large, records
from pyswarm.manager.volume_data.backups.keeping import first_backups, prune, retention, schedule
from pyswarm.manager.volume_data.backups.keeping.eviction import evict, evicted_backups
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.scheduling.due import BackupPlan, SetStart, plan_backups
from pyswarm.manager.volume_data.backups.scheduling.stops import stopped_operations
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys

log = get_logger("backups")

#: The longest time between two checks while the swarm has volumes or backups. No event starts a check for changes
#: of tasks or free space, or for how long a node is down.
CHECK_INTERVAL_S = 60.0
_RETRY_S = 10.0


class BackupLoop(StoreLoop):
    """Starts the scheduled backups that are due, removes expired backups and some of the backups on full disks
    (``eviction.py``), and starts restic's pruning of their data. ``node_id`` is the leader's own node.
    """

    name = "backups"

    def __init__(self, store: Store, clock: Clock, surveys: Surveys, node_id: str) -> None:
        super().__init__(store, clock)
        self._node_id = node_id
        self._surveys = surveys
        surveys.on_news = self._check_soon
        self._check_at_s = 0.0
        self._has_changed = True
        #: The volumes whose removal their backups do not show yet.
        self._removed_uids: set[str] = set()
        self._followed_at = EPOCH
        #: The date minus the monotonic time, which changes only when the clock is set.
        self._offset_s = clock.now() - clock.monotonic()

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await self._surveys.stop()

    async def begin(self, view: View) -> None:
        self._check_at_s, self._has_changed = 0.0, True
        self._followed_at = timestamp(self.clock.now())

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s, self._has_changed = 0.0, True

    def handle(self, event: Event) -> None:
        if isinstance(event.old, Volume) and event.new is None:
            self._removed_uids.add(event.old.uid)
        if _matters(event):
            self._check_at_s, self._has_changed = 0.0, True

    def _check_soon(self) -> None:
        self._check_at_s = 0.0
        self.wake_in(0)

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._check_at_s:
            is_needed = len(self.store.view.backups) or len(self.store.view.volumes)
            self._check_at_s = self.clock.monotonic() + CHECK_INTERVAL_S if is_needed else math.inf
            try:
                await self._check()
            except (FailedPrecondition, LimitReached) as exc:
                log.warning("scheduled backups have to wait", reason=str(exc))
                self._check_at_s, self._has_changed = self.clock.monotonic() + _RETRY_S, True
        if self._check_at_s < math.inf:
            self.wake_in(self._check_at_s - self.clock.monotonic())

    async def _check(self) -> None:
        store, now = self.store, timestamp(self.clock.now())
        has_changed, self._has_changed = self._has_changed, False
        with self.retries.contain(FailedObject("step", "failed restores")):
            if schedule.failed_restores(store.view):
                await store.update(_end_failed_restores, reason="failed restore")
        with self.retries.contain(FailedObject("step", "large backups")):
            if any(stopped_operations(store.view)):
                await store.update(_stop_large, reason="large backup stopped")
        # An error here fails the whole loop. The backups of a skipped volume would count as those of a removed
        # volume, and expire.
        if has_changed:
            for uid, name in set(backed_up_successors(store.view)):
                await store.update(partial(continue_as, uid, name), reason="successor")
        with self.retries.contain(FailedObject("step", "removal of backups")):
            await self._remove_backups(now, has_changed=has_changed)
        with self.retries.contain(FailedObject("step", "pruning")):
            await self._begin_prunings(now)
        await self._begin_backups(now)

    async def _remove_backups(self, now: datetime, *, has_changed: bool) -> None:
        """Removes the backups that have expired, or that have to make room on a full disk.

        Each step protects backups from the steps after it, so an error ends them all. Only the keep rules are
        applied to each volume apart, because a volume that is skipped there keeps all its backups.
        """
        store = self.store
        has_changed |= await self._follow_gaps(now)
        has_expired = has_changed and retention.expired_backups(store.view, self.retries.contain)
        if has_expired or retention.past_deployments(store.view, now):
            await store.update(self._expire, reason="backup retention")
        if evicted := evicted_backups(store.view, now):
            log.warning("old backups are deleted, as their hosts' disks are full", count=len(evicted))
            await store.update(evict, reason="backup eviction")
        await self._follow_removals()

    def _expire(self, tx: Transaction) -> None:
        expired = [
            *retention.expired_backups(tx.view, self.retries.contain),
            *retention.past_deployments(tx.view, tx.now),
        ]
        for backup in records.removed(tx.view, expired)[:MAX_CHANGES]:
            tx.update(backup)

    async def _begin_prunings(self, now: datetime) -> None:
        """Starts the prunings that are due. That comes before backups, or a volume that is backed up without a
        break would never be pruned.
        """
        store = self.store
        for _ in list(first_backups.unnoted(store.view, now)):
            await store.update(first_backups.note_next, reason="first backup")
        for backups in schedule.due_prunings(store.view, now, first_backups.waiting_ids(store.view, now)):
            repository = backups[0].repository
            with self.retries.contain(FailedObject("backups", repository.volume_id)):
                await store.update(partial(_begin_pruning, self._node_id, repository), reason="backup pruning")

    async def _begin_backups(self, now: datetime) -> None:
        store = self.store
        self._surveys.forget_removed(store.view)
        plan = self._plan(store.view, now)
        for volumes in plan.surveys.values():
            self._surveys.order(volumes)
        if plan.updates:
            with self.retries.contain(FailedObject("step", "results of surveys")):
                await store.update(self._store_surveys, reason="volumes surveyed")
        starts = list(plan.starts.values())
        while starts:
            start = starts.pop(0)
            volume = start.members[0].volume if isinstance(start, SetStart) else start.volume
            with self.retries.contain(FailedObject("volume", volume.id)):
                for volume_id in await store.update(
                    partial(self._begin_backup, volume.node_id), reason="scheduled backup"
                ):
                    self._surveys.found.pop(volume_id, None)
            if self.retries.has_failed(FailedObject("volume", volume.id)):
                # The next volume of its node takes its turn.
                starts = list(self._plan(store.view, now).starts.values())
        if plan.next_at is not None:
            due_s = self.clock.monotonic() + plan.next_at.timestamp() - self.clock.now()
            self._check_at_s = min(self._check_at_s, due_s)

    async def _follow_gaps(self, now: datetime) -> bool:
        """Suspends for a day the expiry of old backups of each volume whose scheduled backup is long overdue, as
        the clock may have jumped, and resumes it when that wait is over. Returns whether any volume has changed.
        """

        def follow(tx: Transaction) -> None:
            for volume in list(retention.after_gaps(tx.view, now))[:MAX_CHANGES]:
                tx.update(volume)

        has_changed = False
        while any(retention.after_gaps(self.store.view, now)):
            await self.store.update(follow, reason="gap in backups")
            has_changed = True
        return has_changed

    async def _follow_removals(self) -> None:
        """Updates the expiry of the backups whose volumes were removed or are back, and removes the backups that
        have expired.
        """
        now_s = self.clock.now()
        offset_s = now_s - self.clock.monotonic()
        has_jumped = offset_s - self._offset_s > MAX_SKEW_S
        changed = partial(
            retention.after_removals,
            now=timestamp(now_s),
            removed_uids=self._removed_uids,
            checked_at=min(self._followed_at, timestamp(now_s)),
            has_jumped=has_jumped,
        )

        def follow(tx: Transaction) -> None:
            for backup in list(changed(tx.view))[:MAX_CHANGES]:
                tx.update(backup)

        while any(changed(self.store.view)):
            await self.store.update(follow, reason="volume removed")
        self._removed_uids.clear()
        self._offset_s, self._followed_at = offset_s, timestamp(now_s)

    def _plan(self, view: View, now: datetime) -> BackupPlan:
        return plan_backups(view, now, self._surveys.found, self._surveys.slow, contain=self.retries.contain)

    def _store_surveys(self, tx: Transaction) -> None:
        for updated in self._plan(tx.view, tx.now).updates[:MAX_CHANGES]:
            tx.update(updated)

    def _begin_backup(self, node_id: str, tx: Transaction) -> tuple[str, ...]:
        """Starts the backup that is due on a node, and returns the IDs of its volumes. Returns no IDs if nothing
        is due any more.
        """
        start = self._plan(tx.view, tx.now).starts.get(node_id)
        if start is None:
            return ()
        if isinstance(start, SetStart):
            return create.begin_set(tx, start.members, start.max_pause_s).spec.volumes
        volume, survey, size_bytes = start
        if (noted := large.begun(tx.view, volume)) != volume:
            tx.update(noted)
            volume = tx.view.volumes.find(volume.id)
        max_pause_s = volume.settings.backup_max_pause_s if survey is None else defaults.max_pause_s(volume)
        op = create.begin(
            tx, volume, max_pause_s=max_pause_s, is_scheduled=True, survey=survey, size_bytes=size_bytes
        )
        return op.spec.volumes


def _matters(event: Event) -> bool:
    """Returns whether a change of a swarm object may affect which backups are due, expire or are pruned."""
    old, new = event.old, event.new
    if isinstance(old, Volume) and isinstance(new, Volume):
        # Each round of a standby changes ``replication``, which is no reason for a check.
        return old.replication == new.replication
    if isinstance(old, Node) and isinstance(new, Node):
        return old.status.state is not new.status.state or large.knows_disk(old) != large.knows_disk(new)
    return isinstance(event.obj, Backup | Cluster | Node | Operation | Volume)


def _end_failed_restores(tx: Transaction) -> None:
    """Deletes the ``Volume`` objects whose restore from a backup or an archive has failed. An object that has to
    keep tasks from starting on partial or empty data is marked as failed instead.
    """
    for volume in schedule.failed_restores(tx.view)[:MAX_CHANGES]:
        if schedule.must_stay(tx.view, volume):
            tx.update(replace(volume, restore=RestoreState.FAILED))
        else:
            tx.delete(volume)


def _stop_large(tx: Transaction) -> None:
    for op in list(stopped_operations(tx.view)):
        tx.update(op)


def _begin_pruning(leader_id: str, repository: Repository, tx: Transaction) -> None:
    for backups in schedule.due_prunings(tx.view, tx.now, first_backups.waiting_ids(tx.view, tx.now)):
        if backups[0].repository == repository:
            prune.begin(tx, backups, records.nearest_manager(tx.view, repository, leader_id))
