"""Compares the copies of volumes that a node has with what the swarm has stored. This is how the outdated data of
a host that returns after a failover is set aside, and how a swarm that was restored from a backup learns of later
failovers.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.text import one_line
from pyswarm.common.types import Volume, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.replication import Replica, ReplicaOrder, Replication
from pyswarm.common.types.volume import OutdatedCopy
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.moved_out import (
    can_move_out,
    is_used_by_compose,
)
from pyswarm.manager.resources.volume_records.outdated import (
    can_set_aside,
    forget_copy,
    is_overwritten,
    note_copy,
    outdated_copies,
)
from pyswarm.manager.resources.volume_records.successors import continue_as, succeeded_by
from pyswarm.manager.volume_data.operations.steps import Order, result_of, running_on
from pyswarm.manager.volume_data.standby.decisions import ReplicaAction, ReplicaStep, steps_for
from pyswarm.manager.volume_data.standby.orders import ReplicaOrders, update_state, volume_of
from pyswarm.manager.volume_data.standby.rounds import Rounds
from pyswarm.proto import jobs as actions
from pyswarm.proto.queries import FOREIGN_USE

log = get_logger("standby")

_JOBS: dict[ReplicaAction, actions.JobKind[ReplicaOrder, Any]] = {
    ReplicaAction.SET_ASIDE: actions.SET_ASIDE,
    ReplicaAction.FORGET: actions.FORGET_REPLICA,
    ReplicaAction.DROP: actions.DROP_REPLICA,
    ReplicaAction.RELEASE: actions.RELEASE_REPLICA,
    ReplicaAction.UNDO_PROMOTION: actions.UNDO_PROMOTION,
}
_KEY = "replicas"
_PART = "standby.copies"
_MAX_NAME_CHARS = 255
_MAX_REMOVED = 10_000


class ReplicaInventory:
    """Lists the copies of volumes that a node has, and acts on each as ``decisions.steps_for`` says. For example,
    it has the copy deleted or renamed, or records it as the volume's standby or as newer than the volume.
    """

    def __init__(self, store: Store, orders: ReplicaOrders, rounds: Rounds, queries: QueryBroker) -> None:
        self._store = store
        self._orders = orders
        self._rounds = rounds
        self._queries = queries
        #: The uids of the latest volumes that users have removed while this manager led.
        self._removed: dict[str, None] = {}

    def note_removed(self, uid: str) -> None:
        """Remembers that a user has removed the volume, so that its standby is deleted and not kept as a last
        copy.
        """
        remember(self._removed, uid, None, _MAX_REMOVED)

    async def check(self, node_id: str) -> bool:
        """Asks the node for its copies of volumes, and carries out what is decided for each. An error in carrying
        out the decision for one copy is raised only after the other copies were tried. Returns False if such an
        error was unexpected, and has been reported instead.
        """
        newer: set[str] = set()
        errors: list[PyswarmError] = []
        attempts: list[Containment] = []

        @contextmanager
        def apart(volume_ref: str) -> Iterator[None]:
            attempts.append(Containment(_PART, FailedObject("volume", volume_ref), passing=(PyswarmError,)))
            try:
                with attempts[-1]:
                    yield
            except PyswarmError as exc:
                errors.append(exc)

        expected = [v for v in self._store.view.volumes.values() if v.replication.standby_node_id == node_id]
        replicas = await self._replicas(node_id, _KEY)
        for replica in replicas:
            if succeeded_by(self._store.view, replica.uid, replica.name) is not None:
                await self._store.update(partial(continue_as, replica.uid, replica.name), reason="successor")
            needs_original = replica.is_unused or _is_unwanted_copy(
                replica, volume_of(self._store.view, replica.uid)
            )
            original = await self._original(replica, node_id) if needs_original else None
            has_original = original is not None and (original.is_intact or original.is_restored)
            volume = volume_of(self._store.view, replica.uid)
            if volume is not None and replica.is_live and replica.epoch > volume.replication.epoch:
                newer.add(volume.id)
            target_id, was_removed = self._rounds.targets.get(replica.uid, ""), replica.uid in self._removed
            # An error above fails the whole check. Without this copy in ``newer``, tasks would start on old data.
            with apart(replica.uid):
                for step in steps_for(
                    self._store.view,
                    node_id,
                    replica,
                    volume,
                    target_id,
                    was_removed=was_removed,
                    original=original,
                    is_original_missing=needs_original and not has_original,
                ):
                    await self._carry_out(step, node_id, replica, volume)
        outdated = [
            (volume, copy) for volume, copy in outdated_copies(self._store.view) if copy.node_id == node_id
        ]
        for volume, copy in outdated:
            with apart(volume.id):
                await self._set_aside(volume, copy)
        for volume in list(self._store.view.volumes.values()):
            if volume.replication.newer_node_id == node_id and volume.id not in newer:
                await update_state(self._store, volume, lambda v: replace(v.replication, newer_node_id=""))
        listed_uids = {replica.uid for replica in replicas}
        for volume in expected:
            if volume.uid not in listed_uids:
                await self._forget_standby(volume, node_id)
        if errors:
            raise errors[0]
        return all(attempt.failure is None for attempt in attempts)

    async def _forget_standby(self, volume: Volume, node_id: str) -> None:
        """Stores that the node no longer has the volume's standby, so that no failover counts on it. ``volume`` is
        the record from before the node was asked.
        """

        def without(stored: Volume) -> Replication:
            # A round or an operation may have changed the copies since the node has listed them.
            is_unchanged = stored.replication.copied_at == volume.replication.copied_at
            if is_unchanged and running_on(self._store.view, stored.id) is None:
                return _without_copy(stored.replication, node_id)
            return stored.replication

        await update_state(self._store, volume, without)

    async def _set_aside(self, volume: Volume, copy: OutdatedCopy) -> None:
        """Has a node rename the outdated copy of a volume that a failover has left there, and then deletes the
        swarm's entry for that copy. If the name there stands for current data by now, only the entry is deleted.
        Does nothing while the node cannot rename the copy, or Docker Compose may use it.
        """
        if can_set_aside(self._store.view, volume, copy):
            if await self._may_have_moved_out(volume, copy.node_id):
                return
            order = ReplicaOrder(
                uid=volume.uid, name=volume.spec.name, epoch=copy.epoch + 1, set_aside=copy.set_aside
            )
            (result,) = await self._orders.run(_KEY, [Order.of(copy.node_id, actions.SET_ASIDE_BY_NAME, order)])
            await self._note_unsent(volume, copy.node_id, result)
        elif not is_overwritten(self._store.view, volume, copy):
            return
        await self._store.update(lambda tx: forget_copy(tx, volume.uid, copy), reason="outdated copy")

    async def _may_have_moved_out(self, volume: Volume, node_id: str) -> bool:
        """Returns whether the node's outdated copy of the volume may be in use by Docker Compose, because the
        project has left the swarm. Such a copy must not be renamed, as Compose has to find it under its name.
        """
        view = self._store.view
        if not can_move_out(view, volume):
            return False
        uses = await self._queries.ask(node_id, FOREIGN_USE, [volume.spec.name])
        return is_used_by_compose(volume, uses, view.services.get)

    async def _note_unsent(self, volume: Volume, node_id: str, result: bytes) -> None:
        if name := one_line(result_of(actions.SET_ASIDE, result), _MAX_NAME_CHARS):
            unsent = f"{self._store.view.nodes.ref_of(node_id)}/{name}"
            await update_state(self._store, volume, lambda v: replace(v.replication, unsent=unsent))

    async def _replicas(self, node_id: str, key: str) -> list[Replica]:
        (listed,) = await self._orders.run(key, [Order.of(node_id, actions.LIST_REPLICAS, None)])
        return result_of(actions.LIST_REPLICAS, listed)

    async def _original(self, replica: Replica, node_id: str) -> Replica | None:
        """Asks the volume's own node for the original of ``replica``, a copy on the node ``node_id``, and returns
        its report. Returns None if the volume is unknown, or if its node is ``node_id``, is down or removed, or
        has no mountable copy.
        """
        volume = volume_of(self._store.view, replica.uid)
        if volume is None or volume.node_id == node_id or is_gone(self._store.view, volume.node_id):
            return None
        # With the usual key, this would interrupt the check of that node.
        found = await self._replicas(volume.node_id, f"{_KEY}-for-{node_id}")
        return next((copy for copy in found if copy.uid == replica.uid and copy.is_live), None)

    async def _carry_out(self, step: ReplicaStep, node_id: str, replica: Replica, volume: Volume | None) -> None:
        if volume is not None and step.action is ReplicaAction.ADOPT_EPOCH:
            await update_state(self._store, volume, lambda v: replace(v.replication, epoch=replica.epoch))
            return
        if volume is not None and step.action is ReplicaAction.ADOPT_STANDBY:
            at = timestamp(replica.copied_at_s)
            await update_state(
                self._store, volume, lambda v: replace(v.replication, standby_node_id=node_id, copied_at=at)
            )
            return
        if volume is not None and step.action is ReplicaAction.REPORT_NEWER:
            if not volume.replication.newer_node_id:
                log.warning("a node has a newer copy of a volume", volume=volume.spec.name, node=node_id)
                await update_state(self._store, volume, lambda v: replace(v.replication, newer_node_id=node_id))
            return
        if volume is not None and step.action is ReplicaAction.SET_ASIDE:
            # Once the copy is stored, it is treated like any other outdated copy, and no task starts on it.
            copy = OutdatedCopy(node_id=node_id, epoch=replica.epoch)
            if replica.name == volume.spec.name and can_set_aside(self._store.view, volume, copy):
                await self._store.update(
                    lambda tx: note_copy(tx, volume.id, replace(copy, seen_at=tx.now)), reason="outdated copy"
                )
                return
        if volume is not None and step.action is ReplicaAction.UNDO_PROMOTION:
            await update_state(self._store, volume, lambda v: _without_copy(v.replication, node_id))
        epoch = volume.replication.epoch if volume is not None else 0
        order = ReplicaOrder(uid=replica.uid, name=replica.name, epoch=epoch, target_id=step.target_id)
        (result,) = await self._orders.run(_KEY, [Order.of(node_id, _JOBS[step.action], order)])
        if volume is not None and step.action is ReplicaAction.SET_ASIDE:
            await self._note_unsent(volume, node_id, result)


def _is_unwanted_copy(replica: Replica, volume: Volume | None) -> bool:
    """Returns whether the replica is a standby copy with data, of a volume that should have no asynchronous
    standby. That happens, for example, in a swarm that was restored from before the standby was set.
    """
    return (
        volume is not None
        and not volume.settings.has_asynchronous_standby
        and not replica.is_live
        and bool(replica.copied_at_s)
    )


def _without_copy(state: Replication, node_id: str) -> Replication:
    """Returns a volume's replication state without its asynchronous standby if that is on the node. It is for a
    standby that is gone or was turned into a mountable volume.
    """
    return replace(state, standby_node_id="", copied_at=None) if state.standby_node_id == node_id else state
