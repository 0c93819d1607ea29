"""Keeps asynchronous standbys up to date in rounds. Each round sends the changes of one volume, or of the volumes
that one task writes, to their replicas on another node.
"""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, NotLeader, OutcomeUnknown, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Volume, timestamp
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.volume_data.operations.replicas import replica_order, round_orders, set_orders
from pyswarm.manager.volume_data.operations.steps import Order, result_of
from pyswarm.manager.volume_data.standby import decisions
from pyswarm.manager.volume_data.standby.metrics import StandbyMetrics
from pyswarm.manager.volume_data.standby.orders import ReplicaOrders, update_states
from pyswarm.proto import jobs as actions

log = get_logger("standby")

#: The time from the start of one round to the start of the next. A round that takes longer is followed by the next
#: at once.
INTERVAL_S = 30.0
RETRY_FIRST_S = 2.0
#: For how long a node that cannot take a copy is left out.
REFUSED_S = 60.0
_POLL_S = 1.0


class Rounds:
    """Runs the replication rounds of asynchronous standbys, and remembers their target nodes. A round sends a
    volume's changes to its standby.
    """

    def __init__(self, store: Store, clock: Clock, orders: ReplicaOrders, metrics: StandbyMetrics) -> None:
        self._store = store
        self._clock = clock
        self._orders = orders
        self._metrics = metrics
        #: By the volume's uid, the node that its rounds go to.
        self.targets: dict[str, str] = {}
        #: By the volume's uid and a node: until when that node is left out, and why.
        self._refused: dict[str, dict[str, tuple[float, str]]] = {}

    async def run(self, uids: dict[str, str]) -> None:
        """Sends the changes of these volumes to their standbys together, at intervals, until it is cancelled, a
        volume has moved or was removed, or this manager no longer leads. ``uids`` has the ``uid`` of each volume
        by its ID.
        """
        retry = Backoff(RETRY_FIRST_S, INTERVAL_S)
        try:
            while len(volumes := list(filter(None, map(self._store.view.volumes.get, uids)))) == len(uids):
                began_s = self._clock.monotonic()
                try:
                    await self._attempt(volumes)
                except (NotLeader, OutcomeUnknown):
                    return
                except PyswarmError as exc:
                    await self._failed(volumes, str(exc))
                    await self._clock.sleep(retry.next_s())
                else:
                    retry.reset()
                    await self._clock.sleep(max(began_s + INTERVAL_S - self._clock.monotonic(), 0.0))
        finally:
            for uid in uids.values():
                self.targets.pop(uid, None)
                self._refused.pop(uid, None)

    async def _failed(self, volumes: Sequence[Volume], error: str) -> None:
        self._metrics.rounds.labels("failed").inc(len(volumes))
        for volume in volumes:
            if error != volume.replication.error:
                log.warning("a standby cannot be updated", volume=volume.spec.name, reason=error)
        with suppress(PyswarmError):
            await update_states(self._store, volumes, lambda stored: replace(stored.replication, error=error))

    async def _attempt(self, volumes: Sequence[Volume]) -> None:
        """Chooses the node for the volumes' standbys, waits while their replication has to pause, as for an
        operation, and sends their changes once. A pause that begins meanwhile interrupts the transfer.
        """
        target_id = self._choose(volumes)
        while self._is_paused(volumes, target_id):
            await self._clock.sleep(_POLL_S)
        await until_first_ends(self._round(volumes, target_id), self._until_paused(volumes, target_id))

    async def _until_paused(self, volumes: Sequence[Volume], target_id: str) -> None:
        while not self._is_paused(volumes, target_id):
            await self._clock.sleep(_POLL_S)

    def _is_paused(self, volumes: Sequence[Volume], target_id: str) -> bool:
        view = self._store.view
        return any(decisions.is_paused(view, view.volumes.find(volume.id), target_id) for volume in volumes)

    def _choose(self, volumes: Sequence[Volume]) -> str:
        view, now_s, volume = self._store.view, self._clock.monotonic(), volumes[0]
        refused = {}
        for member in group_of(view, volume).volumes:
            for node_id, (until_s, reason) in self._refused.get(member.uid, {}).items():
                if now_s < until_s:
                    refused[node_id] = reason
        target_id = decisions.choose_target(view, volume, self._now(), self.targets, refused)
        if not target_id:
            for member in volumes:
                self.targets.pop(member.uid, None)
            general = (
                "no other active node meets the constraints of its services, can run their images, "
                "and has no volume of that name"
            )
            raise FailedPrecondition(next(iter(refused.values()), general))
        self.targets |= {member.uid: target_id for member in volumes}
        return target_id

    async def _prepare(self, key: str, volume: Volume, target_id: str) -> None:
        """Has the target node prepare to receive the volume's standby copy. A node that refuses is not chosen for
        that volume for ``REFUSED_S``, and its error is raised. Also raises FailedPrecondition if the volume's node
        is down, or the target still has an old copy that must be kept.
        """
        if is_gone(self._store.view, volume.node_id):
            # The copy would stay empty, and take the room that the volume's recovery needs.
            raise FailedPrecondition("the volume's node is down")
        if volume.replication.epoch:
            # The inventory of a node that has just returned may come later than this round.
            (listed,) = await self._orders.run(key, [Order.of(target_id, actions.LIST_REPLICAS, None)])
            copies = result_of(actions.LIST_REPLICAS, listed)
            if any(decisions.may_have_other_writes(target_id, copy, volume) for copy in copies):
                raise FailedPrecondition("its outdated copy has not been set aside yet")
        try:
            prepare = Order.of(target_id, actions.PREPARE_REPLICA, replica_order(volume, target_id))
            await self._orders.run(key, [prepare])
        except FailedPrecondition as exc:
            until_s = self._clock.monotonic() + REFUSED_S
            self._refused.setdefault(volume.uid, {})[target_id] = (until_s, str(exc))
            raise

    async def _round(self, volumes: Sequence[Volume], target_id: str) -> None:
        key = f"standby-{volumes[0].uid}"
        for volume in volumes:
            if target_id != volume.replication.standby_node_id:
                await self._prepare(key, volume, target_id)
        # The snapshots are taken after this, so the copies are never older than users are told.
        began_at = self._now()
        transfers: list[tuple[Order, ...]] = [round_orders(volumes[0], target_id, int(began_at.timestamp()))]
        if len(volumes) > 1:
            snapshots, *transfers = set_orders(volumes, target_id, int(began_at.timestamp()), new_id())
            await self._orders.run(key, snapshots)
        sent = [(await self._orders.run(key, orders))[0] for orders in transfers]
        self._metrics.rounds.labels("completed").inc(len(volumes))
        self._metrics.sent_bytes.inc(sum(result_of(actions.SEND_REPLICA, result) for result in sent))

        def copied(stored: Volume) -> Replication:
            if not stored.settings.has_asynchronous_standby:
                return stored.replication
            is_late = self._now() - began_at > decisions.LATE_AFTER
            return replace(
                stored.replication, standby_node_id=target_id, copied_at=began_at, is_late=is_late, error=""
            )

        await update_states(self._store, volumes, copied)

    def _now(self) -> datetime:
        return timestamp(self._clock.now())
