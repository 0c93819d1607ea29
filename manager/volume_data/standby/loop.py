"""The leader's loop that sends each volume's changes to its asynchronous standby at intervals, and checks the
copies of volumes that nodes have.
"""

import asyncio
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from pyswarm.common.errors import NotLeader, OutcomeUnknown, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Node, NodeState, Volume, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.outdated import can_set_aside, is_overwritten, outdated_copies
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.standby import decisions
from pyswarm.manager.volume_data.standby.inventory import ReplicaInventory
from pyswarm.manager.volume_data.standby.metrics import StandbyMetrics
from pyswarm.manager.volume_data.standby.orders import ReplicaOrders, update_state
from pyswarm.manager.volume_data.standby.rounds import Rounds

log = get_logger("standby")

#: How often the ages of standbys are checked, and a node with a later epoch is asked whether it still has that
#: copy.
CHECK_INTERVAL_S = 5.0
RETRY_FIRST_S, RETRY_MAX_S = 2.0, 60.0
#: The id, uid and epoch of each volume of a set. Its rounds start again when any of them changes.
_Key = tuple[tuple[str, str, int], ...]


class StandbyLoop(StoreLoop):
    """Keeps asynchronous standbys up to date, and checks the copies that nodes have. It runs one asyncio task for
    each set of volumes that are replicated together, and one for each node that has to be checked.
    """

    name = "standby"

    def __init__(
        self, store: Store, clock: Clock, jobs: JobRunner, queries: QueryBroker, collectors: CollectorRegistry
    ) -> None:
        super().__init__(store, clock)
        orders = ReplicaOrders(jobs)
        self._rounds = Rounds(store, clock, orders, StandbyMetrics(store, clock, collectors))
        self._inventory = ReplicaInventory(store, orders, self._rounds, queries)
        self._tasks = TaskGroupOwner("standby")
        self._replicating: dict[_Key, asyncio.Task[None]] = {}
        self._checking: dict[str, asyncio.Task[None]] = {}
        #: The nodes that have to be checked.
        self._unchecked: set[str] = set()
        #: Whether this leader has seen a volume with a ``uid``, or an outdated copy. Until then no node is asked.
        self._has_seen_volumes = False
        self._due_s = 0.0

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await self._tasks.stop()
            self._replicating, self._checking = {}, {}

    async def begin(self, view: View) -> None:
        self._due_s = 0.0
        self._unchecked = {node.id for node in view.nodes.values()}

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due_s = 0.0

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Volume) and event.obj.uid:
            self._due_s = 0.0
            if isinstance(old, Volume) and _is_replicated(old):
                self._volume_changed(old, new if isinstance(new, Volume) else None)
        elif isinstance(new, Node) and not (isinstance(old, Node) and _can_be_asked(old) == _can_be_asked(new)):
            self._unchecked.add(new.id)
            self._due_s = 0.0
            copied = (v for v in self.store.view.volumes.values() if v.settings.has_asynchronous_standby)
            if any(new.id in (v.node_id, v.replication.standby_node_id) for v in copied):
                self._check_all()
        elif isinstance(new, Operation) and new.state.ended:
            # The check finds the copies that were skipped while the operation ran, and what a move has left on its
            # target.
            volumes = filter(None, map(self.store.view.volumes.get, new.spec.volumes))
            if len(new.spec.volumes) > 1 or any(map(_is_replicated, volumes)):
                self._check_all()

    def _volume_changed(self, old: Volume, new: Volume | None) -> None:
        if new is None:
            moved = any(volume.uid == old.uid for volume in self.store.view.volumes.values())
            # If its node is gone or has lost the volume, the standby is the last copy.
            if not moved and not Dataset(old).is_lost(self.store.view):
                self._inventory.note_removed(old.uid)
        if new is None or _placement(old) != _placement(new):
            self._check_all()

    def _check_all(self) -> None:
        self._unchecked = {node.id for node in self.store.view.nodes.values()}
        self._due_s = 0.0

    async def tick(self) -> None:
        if self.clock.monotonic() < self._due_s:
            return
        self._due_s = self.clock.monotonic() + CHECK_INTERVAL_S
        identified = [volume for volume in self.store.view.volumes.values() if volume.uid]
        await self._run_rounds([volume for volume in identified if volume.settings.has_asynchronous_standby])
        for volume in filter(_is_replicated, identified):
            with self.retries.contain(FailedObject("volume", volume.id)):
                await self._keep_state(volume)
        if identified or self._has_seen_volumes or any(outdated_copies(self.store.view)):
            self._has_seen_volumes = True
            self._check_nodes()
            self.wake_in(CHECK_INTERVAL_S)

    async def _run_rounds(self, volumes: list[Volume]) -> None:
        sets = decisions.copied_together(self.store.view, volumes)
        wanted = {tuple((v.id, v.uid, v.replication.epoch) for v in members): members for members in sets}
        ended = [key for key, task in self._replicating.items() if key not in wanted or task.done()]
        for task in [self._replicating.pop(key) for key in ended]:
            task.cancel()
            await asyncio.wait([task])
        for key in sorted(wanted.keys() - self._replicating.keys()):
            rounds = partial(self._rounds.run, {v.id: v.uid for v in wanted[key]})
            self._replicating[key] = self._tasks.keep(rounds, "rounds", FailedObject("volume", wanted[key][0].id))

    async def _keep_state(self, volume: Volume) -> None:
        """Updates a volume's stored replication state, and stops its tasks while another node has a newer copy."""
        await update_state(self.store, volume, self._present_state)
        if volume.replication.newer_node_id:
            if any(task.is_wanted for task in tasks_using(self.store.view, volume)):
                await self.store.update(lambda tx: _stop_tasks(tx, volume), reason="outdated volume")
            if volume.replication.newer_node_id not in self._checking:
                self._unchecked.add(volume.replication.newer_node_id)

    def _present_state(self, volume: Volume) -> Replication:
        state = volume.replication
        if state.newer_node_id not in self.store.view.nodes:
            state = replace(state, newer_node_id="")
        if not volume.settings.has_asynchronous_standby:
            return replace(state, standby_node_id="", copied_at=None, is_late=False, error="")
        return replace(state, is_late=decisions.is_late(volume, timestamp(self.clock.now())))

    def _with_outdated_copies(self) -> set[str]:
        """Returns the IDs of the nodes with an outdated copy of a volume, left by a failover, that can be renamed
        or forgotten now.

        That may become possible without a change of the node's state, when a node proves that it is a former host
        which has joined again.
        """
        view = self.store.view
        return {
            copy.node_id
            for volume, copy in outdated_copies(view)
            if can_set_aside(view, volume, copy) or is_overwritten(view, volume, copy)
        }

    def _check_nodes(self) -> None:
        self._checking = {node_id: task for node_id, task in self._checking.items() if not task.done()}
        self._unchecked |= self._with_outdated_copies() - self._checking.keys()
        for node_id in sorted(self._unchecked - self._checking.keys()):
            check = partial(self._check, node_id)
            self._checking[node_id] = self._tasks.keep(check, "inventory", FailedObject("node", node_id))

    async def _check(self, node_id: str) -> None:
        retry, complaint = Backoff(RETRY_FIRST_S, RETRY_MAX_S), ""
        while node_id in self._unchecked:
            self._unchecked.discard(node_id)
            if (node := self.store.view.nodes.get(node_id)) is None or not _can_be_asked(node):
                return
            try:
                if await self._inventory.check(node_id):
                    continue
            except (NotLeader, OutcomeUnknown):
                return
            except PyswarmError as exc:
                if str(exc) != complaint:
                    log.warning("cannot put a node's copies of volumes in order", reason=(complaint := str(exc)))
            except Exception:
                self._unchecked.add(node_id)
                raise
            self._unchecked.add(node_id)
            await self.clock.sleep(retry.next_s())


def _is_replicated(volume: Volume) -> bool:
    return bool(volume.settings.has_asynchronous_standby) or volume.replication != Replication()


def _placement(volume: Volume) -> tuple[object, ...]:
    """Returns the fields of a volume that decide which copies of it are wanted, so that a change of them can be
    detected.
    """
    state = volume.replication
    return (
        volume.uid,
        volume.settings.has_asynchronous_standby,
        state.epoch,
        state.standby_node_id,
        state.newer_node_id,
    )


def _can_be_asked(node: Node) -> bool:
    return node.status.state is NodeState.READY


def _stop_tasks(tx: Transaction, volume: Volume) -> None:
    for task in tasks_using(tx.view, volume):
        replace_tasks(
            tx, task.service_id, task.slot, volume.node_id, "another node has a newer copy of its volume"
        )
