"""The leader's loop for volumes with a synchronous standby (a DRBD replica): it decides and stores the roles of
their two hosts, and tells these hosts.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import one_line
from pyswarm.common.types import Cluster, Node, Service, Volume, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.synchronous import FenceRequest, FenceVerdict, SyncOrder, SyncReport
from pyswarm.manager.consensus.leading.leadership import RaftLeadership, not_leader
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.groups import Group, Groups, groups_in
from pyswarm.manager.volume_data.roles import decisions
from pyswarm.manager.volume_data.roles.nodes import standby_id
from pyswarm.manager.volume_data.standby.decisions import REPLACE_AFTER
from pyswarm.manager.volume_data.standby.orders import volume_of
from pyswarm.manager.volume_data.synchronous import records
from pyswarm.manager.volume_data.synchronous.conditions import status_of
from pyswarm.manager.volume_data.synchronous.hosts import StandbyHostChoice, choose_standby
from pyswarm.manager.volume_data.synchronous.orders import is_deleted, orders_by_node
from pyswarm.manager.volume_data.synchronous.reports import NodeReports
from pyswarm.proto.queries import ORDER_COPIES

CHECK_INTERVAL_S = 3.0
#: How often orders are sent again, as an agent does not keep them when it restarts, and how soon after a retryable
#: error.
REPEAT_S, RETRY_S = 10.0, 0.5
#: For how long a node whose copy has failed does not get that volume again.
AVOID_S = 3600.0
_MAX_ERROR_CHARS = 300


class SynchronousLoop(StoreLoop):
    """Manages the volumes with a synchronous standby. It chooses their hosts, decides and stores which is the
    primary, answers a host's requests to write without its peer or to connect, and tells the hosts their roles.

    It does nothing while the swarm has no such volume, no standby of a removed volume is left to delete, and no
    node reports a copy.
    """

    name = "synchronous"

    def __init__(self, store: Store, raft: RaftLeadership, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._raft = raft
        self._queries = queries
        self.reports = NodeReports()
        self._tasks = TaskGroupOwner(self.name)
        self._is_running = self._is_in_use = False
        self._due_s = 0.0
        self._orders: dict[str, list[SyncOrder]] = {}
        #: For each node with orders, the event that has them sent at once.
        self._resend: dict[str, asyncio.Event] = {}
        #: By uid and node id: until when the node is avoided.
        self._failed: dict[tuple[str, str], float] = {}
        #: By uid, the generation for which the volume's tasks were restarted. An old report must not restart them
        #: again.
        self._restarted: dict[str, int] = {}

    async def run(self) -> None:
        self._is_running = True
        try:
            await super().run()
        finally:
            self._is_running = False
            await self._tasks.stop()
            self._orders, self._resend = {}, {}
            self.reports.clear()

    # --- what agents call ---

    def report(self, node_id: str, reports: Sequence[SyncReport]) -> None:
        """Accepts a node's report of all its DRBD copies of volumes, and wakes the loop if anything has changed.
        Raises NotLeader unless the loop runs.
        """
        self._require_running()
        cleaned = [
            replace(r, copy=replace(r.copy, error=one_line(r.copy.error, _MAX_ERROR_CHARS))) for r in reports
        ]
        if self.reports.put(node_id, cleaned, self.clock.monotonic()):
            self._due_s = 0.0
            self.wake_in(0)
            if node_id in self._resend and not all(report.counter for report in reports):
                self._resend[node_id].set()

    async def fence(self, node_id: str, request: FenceRequest) -> FenceVerdict:
        """Decides in one transaction whether a node may write to a DRBD volume without its peer, or connect to the
        peer, and returns the verdict. Raises NotLeader if this manager does not lead, and the errors of
        ``Store.update``.
        """
        self._require_running()
        # A refusal changes nothing, so no commit would show that another manager leads by now.
        await self._raft.read_barrier()

        def build(tx: Transaction) -> FenceVerdict:
            volume = volume_of(tx.view, request.uid)
            state, verdict = decisions.fence(volume.replication.synchronous if volume else None, node_id, request)
            if volume is not None and state is not None:
                records.put(tx, volume, state)
            return verdict

        return await self.store.update(build, reason="fence")

    def _require_running(self) -> None:
        """Raises NotLeader unless this loop runs. Only then is it certain that a swarm which was restored from a
        backup has marked its volumes' DRBD roles as unconfirmed.
        """
        if not self._is_running:
            raise not_leader(self._raft)

    # --- the loop ---

    async def begin(self, view: View) -> None:
        self._due_s = 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due_s = 0.0

    def handle(self, event: Event) -> None:
        obj, old = event.obj, event.old
        if isinstance(obj, Volume):
            is_due = self._is_in_use or bool(self.reports) or _is_concerned(obj)
        elif isinstance(obj, Cluster):
            is_due = _has_removed(obj)
        else:
            is_due = (self._is_in_use or bool(self.reports)) and isinstance(obj, Node | Service | Operation)
        if is_due:
            self._due_s = 0.0
        if isinstance(obj, Node) and event.new is None:
            self.reports.put(obj.id, (), self.clock.monotonic())
        elif (
            isinstance(obj, Node) and isinstance(old, Node) and old.status != obj.status and obj.id in self._resend
        ):
            self._resend[obj.id].set()

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._due_s:
            self._due_s = self.clock.monotonic() + CHECK_INTERVAL_S
            view = self.store.view
            self._is_in_use = any(map(_is_concerned, view.volumes.values())) or _has_removed(view.cluster)
            if not self._is_in_use:
                self._due_s = math.inf
            if self._is_in_use or self.reports:
                await self._reconcile()
            self._send(orders_by_node(self.store.view, self.reports))
        if self._due_s < math.inf:
            self.wake_in(self._due_s - self.clock.monotonic())

    async def _reconcile(self) -> None:
        """Takes the next step for each group of volumes. After an error for one volume, its whole group keeps its
        stored roles, as the volumes of a group have to fail over together.

        An error in the rediscovery or in the orders fails the whole loop, because a node could be told to delete
        or release a copy that was skipped.
        """
        await self._update(self._rediscover)
        for volume in list(filter(_is_concerned, self.store.view.volumes.values())):
            with self.retries.contain(_as_failed(volume)):
                await self._update_volume(
                    volume, lambda tx, stored: records.adopt(tx, stored, self.reports, self._raft.term)
                )
        promised, chosen = self._promised(), list[tuple[list[Volume], StandbyHostChoice]]()
        uids: set[str] = set()
        for group, volumes in list(_groups(self.store.view)):
            uids.update(volume.uid for volume in volumes)
            if any(self.retries.has_failed(_as_failed(volume)) for volume in volumes):
                continue
            with self.retries.contain(_as_failed(volumes[0])):
                choice = self._choose(group, volumes, promised)
                await self._advance(volumes, choice)
                chosen.append((volumes, choice))
        # The orders go out before the statuses are stored, which must not delay the failover of any group.
        self._send(orders_by_node(self.store.view, self.reports))
        view = self.store.view
        groups = Groups(list(view.services.values()), list(view.volumes.values()), view.tasks.by_slot)
        for volumes, choice in chosen:
            for volume in volumes:
                with self.retries.contain(_as_failed(volume)):
                    if (stored := _present(self.store.view, volume)) is not None:
                        await self._restart_tasks(stored)
                    await self._keep_status(volume, groups, choice)
        with self.retries.contain(FailedObject("step", "removed standbys")):
            await self._update(self._forget_removed)
        self._restarted = {uid: generation for uid, generation in self._restarted.items() if uid in uids}

    async def _update(self, build: Callable[[Transaction], None]) -> None:
        await self.store.update(build, reason="synchronous standby")

    async def _update_volume(self, volume: Volume, change: Callable[[Transaction, Volume], None]) -> None:
        def build(tx: Transaction) -> None:
            if (stored := _present(tx.view, volume)) is not None:
                change(tx, stored)

        await self._update(build)

    def _rediscover(self, tx: Transaction) -> None:
        volumes = {volume.uid: volume for volume in tx.view.volumes.values()}
        for node_id, report in self.reports.all():
            if report.uid in volumes and (volume := _present(tx.view, volumes[report.uid])) is not None:
                records.rediscover(tx, volume, node_id, report)
            elif (predecessor := records.predecessor_of(tx.view, report, self.reports)) is not None:
                records.continue_as(tx, predecessor, report)

    def _promised(self) -> Counter[str]:
        """Returns, by node ID, the bytes of the standbys that the node was given but has not created yet."""
        promised = Counter[str]()
        for volume in self.store.view.volumes.values():
            if node_id := standby_id(volume):
                report = self.reports.get(node_id, volume.uid)
                promised[node_id] += 0 if report and report.copy.has_image else volume.settings.size_bytes
        return promised

    def _choose(self, group: Group, volumes: Sequence[Volume], promised: Counter[str]) -> StandbyHostChoice:
        if not (wanted := [volume for volume in volumes if volume.settings.is_synchronous]):
            return StandbyHostChoice()
        now_s = self.clock.monotonic()
        self._failed = {key: until_s for key, until_s in self._failed.items() if until_s > now_s}
        for volume in wanted:
            if self.reports.lasting_error(standby_id(volume), volume.uid, now_s, REPLACE_AFTER.total_seconds()):
                self._failed[volume.uid, standby_id(volume)] = now_s + AVOID_S
            elif (state := volume.replication.synchronous) is not None and state.is_current:
                self._failed.pop((volume.uid, standby_id(volume)), None)
        failed = {node_id for uid, node_id in self._failed if any(volume.uid == uid for volume in wanted)}
        now = timestamp(self.clock.now())
        choice = choose_standby(self.store.view, group, wanted, now, failed=failed, promised=promised)
        promised[choice.node_id] += sum(v.settings.size_bytes for v in wanted if standby_id(v) != choice.node_id)
        return choice

    async def _advance(self, volumes: Sequence[Volume], choice: StandbyHostChoice) -> None:
        def build(tx: Transaction) -> None:
            present = [stored for volume in volumes if (stored := _present(tx.view, volume)) is not None]
            members = list(filter(_has_active_record, present))
            if members and len(present) == len(volumes):
                records.advance(tx, members, self.reports, choice.node_id)

        await self._update(build)

    async def _restart_tasks(self, volume: Volume) -> None:
        report = self.reports.get(volume.node_id, volume.uid)
        generation = report.copy.roles.generation if report is not None else 0
        running = records.waits_for_tasks(volume, report) and self._restarted.get(volume.uid) != generation
        if tasks := records.tasks_to_restart(self.store.view, volume, running=running):
            await self._update(lambda tx: records.restart(tx, tasks))
            if running:
                self._restarted[volume.uid] = generation

    async def _keep_status(self, volume: Volume, groups: Groups, choice: StandbyHostChoice) -> None:
        def keep(tx: Transaction, stored: Volume) -> None:
            status = status_of(tx.view, groups.of_volume(stored), self.reports, choice, tx.now, now_s)
            tx.update(replace(stored, replication=replace(stored.replication, sync_status=status)))

        now_s = self.clock.monotonic()
        await self._update_volume(volume, keep)

    def _forget_removed(self, tx: Transaction) -> None:
        if (cluster := tx.view.cluster) is not None:
            left = (
                removed
                for removed in cluster.removed_standbys
                if removed.node_id in tx.view.nodes
                and not is_deleted(removed, self.reports.get(removed.node_id, removed.uid))
            )
            tx.update(replace(cluster, removed_standbys=tuple(left)))

    def _send(self, orders: dict[str, list[SyncOrder]]) -> None:
        before, self._orders = self._orders, orders
        for node_id in orders.keys() - self._resend.keys():
            self._resend[node_id] = asyncio.Event()
            self._tasks.keep(partial(self._keep_sending, node_id), "orders")
        for node_id, resend in self._resend.items():
            if before.get(node_id) != orders.get(node_id):
                resend.set()

    async def _keep_sending(self, node_id: str) -> None:
        resend = self._resend[node_id]
        while (orders := self._orders.get(node_id)) is not None:
            resend.clear()
            wait_s = REPEAT_S
            try:
                await self._queries.ask(node_id, ORDER_COPIES, orders)
            except PyswarmError as exc:
                node = self.store.view.nodes.get(node_id)
                if exc.retryable and node is not None and not node.status.is_away:
                    wait_s = RETRY_S
            await wait_at_most(resend, self.clock, wait_s)
        del self._resend[node_id]


def _as_failed(volume: Volume) -> FailedObject:
    return FailedObject("volume", volume.id)


def _is_concerned(volume: Volume) -> bool:
    return volume.settings.is_synchronous or volume.is_on_drbd or volume.replication.sync_status is not None


def _has_active_record(volume: Volume) -> bool:
    """Returns whether the volume has stored DRBD roles that the leader has to look after: it is on DRBD, or its
    hosts have not confirmed the roles since a restore of the swarm.
    """
    state = volume.replication.synchronous
    return state is not None and (volume.is_on_drbd or state.is_restored)


def _has_removed(cluster: Cluster | None) -> bool:
    return cluster is not None and bool(cluster.removed_standbys)


def _present(view: View, volume: Volume) -> Volume | None:
    """Returns the ``Volume`` object as it is stored now, or None if the volume has moved or was removed."""
    stored = view.volumes.get(volume.id)
    return stored if stored is not None and stored.uid == volume.uid else None


def _groups(view: View) -> Iterator[tuple[Group, list[Volume]]]:
    """Yields each group in which volumes have, are to get or are giving up a synchronous standby, with those
    volumes. A group whose volumes are on several nodes is yielded once for each node.
    """
    groups, seen = groups_in(view), set[str]()
    for volume in sorted(filter(_is_concerned, view.volumes.values()), key=lambda volume: volume.id):
        if volume.id not in seen:
            group = groups.of_volume(volume)
            volumes = [member for member in group.beside_first if _is_concerned(member) and member.id not in seen]
            seen.update(member.id for member in volumes)
            yield group, volumes
