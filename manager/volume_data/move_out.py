"""The leader's loop that makes the swarm forget the volumes and bind-mounted host paths which Docker Compose has
taken back from it.

``volume_records/moved_out.py`` has the rules.
"""

from collections.abc import Sequence
from functools import partial

from pyswarm.common.errors import NotLeader, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Node, Service, Volume
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records import moved_out
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.moved_out import NodeData
from pyswarm.manager.volume_data.backups.keeping.last_backups import keep_last_backups
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order, running_on
from pyswarm.manager.volume_data.standby.orders import ReplicaOrders
from pyswarm.proto.jobs import DISOWN_REPLICA
from pyswarm.proto.queries import FOREIGN_USE

log = get_logger("volumes")

INTERVAL_S = 10.0
_TIMEOUT_S = 3.0


class MoveOutLoop(StoreLoop):
    """Deletes the swarm's records of volumes and paths that Docker Compose has taken back. While nodes have data
    that no service mounts, it asks them at intervals whether Compose uses that data.
    """

    name = "move-out"

    def __init__(self, store: Store, clock: Clock, jobs: JobRunner, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._orders = ReplicaOrders(jobs)
        self._queries = queries
        self._is_due = False
        self._next_check_s = 0.0

    async def begin(self, view: View) -> None:
        self._is_due, self._next_check_s = True, 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._is_due, self._next_check_s = True, 0.0

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Service | Volume):
            self._is_due = True
        if isinstance(old, Node) and isinstance(new, Node) and old.status.is_away and not new.status.is_away:
            self._is_due, self._next_check_s = True, 0.0

    async def tick(self) -> None:
        if self._is_due and self.clock.monotonic() >= self._next_check_s:
            self._next_check_s = self.clock.monotonic() + INTERVAL_S
            unmounted = moved_out.unmounted_data(self.store.view)
            self._is_due = bool(unmounted)
            await self._check(unmounted)
        if self._is_due:
            self.wake_in(self._next_check_s - self.clock.monotonic())

    async def _check(self, unmounted: list[NodeData]) -> None:
        view = self.store.view
        requests: dict[str, list[str]] = {}
        for node_id, volume in unmounted:
            if not is_gone(view, node_id):
                requests.setdefault(node_id, []).append(volume.spec.name)
        replies = (await self._queries.ask_all(FOREIGN_USE, requests, at_most_s=_TIMEOUT_S)).replies
        for data in unmounted:
            with self.retries.contain(FailedObject("volume", data.volume.id)):
                if moved_out.is_used_by_compose(data.volume, replies.get(data.node_id, {}), view.services.get):
                    await self._move_out(data)

    async def _move_out(self, data: NodeData) -> None:
        if await self._disown(data) and await self.store.update(
            partial(_let_go, data=data), reason="volume moved out"
        ):
            log.info("a volume has moved out to Docker Compose", volume=data.volume.spec.name, node=data.node_id)

    async def _disown(self, data: NodeData) -> bool:
        """Has a node delete the replication state that it has saved for data that Docker Compose has taken back,
        or it would report that data as outdated again.

        This concerns only the former copy of a volume that has a file system of its own and is now on another
        node. Nothing is done for other data. Returns False if the node's job has failed, and else True.
        """
        volume = data.volume
        if not volume.settings.size_bytes or data.node_id == volume.node_id:
            return True
        order = ReplicaOrder(uid=volume.uid, name=volume.spec.name)
        try:
            await self._orders.run(self.name, [Order.of(data.node_id, DISOWN_REPLICA, order)])
        except NotLeader:
            raise
        except PyswarmError as exc:
            log.warning("cannot let go of a volume yet", volume=volume.spec.name, reason=str(exc))
            return False
        return True


def _let_go(tx: Transaction, data: NodeData) -> bool:
    """Deletes what the swarm has stored about a volume or path that Docker Compose has taken back, but keeps its
    last backups. Returns False if that has to wait, or the data is no longer unused by the swarm.
    """
    view = tx.view
    # The swarm may have changed while the node was asked.
    if data not in moved_out.unmounted_data(view):
        return False
    record = moved_out.record_to_release(view, data)
    if record is not None and (moved_out.must_wait(view, record, tx.now) or running_on(view, record.id)):
        return False
    moved_out.forget_copies(tx, data)
    if record is not None:
        keep_last_backups(tx, record.id)
        moved_out.release(tx, record.id, data)
    return True
