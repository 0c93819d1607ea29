"""Gives the orders of standbys to nodes. Unlike those of operations, they are not stored."""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Volume
from pyswarm.common.types.operation import HAS_LATER_ORDER
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order

#: A node that does not answer for so long fails the order, which is given again later.
UNREACHABLE_S = 10.0


class ReplicaOrders:
    """Numbers orders so that they replace those of earlier leaders."""

    def __init__(self, jobs: JobRunner) -> None:
        self._jobs = jobs

    async def run(self, key: str, orders: Sequence[Order]) -> list[bytes]:
        """The results of the jobs, which replace earlier ones with that key."""
        sequence = self._jobs.next_sequence()
        try:
            return await self._jobs.run(key, sequence, orders, unreachable_s=UNREACHABLE_S)
        except FailedPrecondition as exc:
            if str(exc).endswith(HAS_LATER_ORDER):
                self._jobs.skip_ahead(sequence)  # for the caller's next attempt
            raise


def volume_of(view: View, uid: str) -> Volume | None:
    """The volume with that identity."""
    return next((volume for volume in view.volumes.values() if volume.uid == uid), None)


async def update_state(store: Store, volume: Volume, change: Callable[[Volume], Replication]) -> None:
    """Stores a change of the volume's replication, unless the volume has changed its node or epoch since."""
    await update_states(store, [volume], change)


async def update_states(store: Store, volumes: Sequence[Volume], change: Callable[[Volume], Replication]) -> None:
    """As ``update_state``, in one transaction."""

    def changed(view: View) -> Iterator[Volume]:
        for volume in volumes:
            stored = view.volumes.get(volume.id)
            if stored is None or (stored.uid, stored.replication.epoch) != (volume.uid, volume.replication.epoch):
                continue
            if (state := change(stored)) != stored.replication:
                yield replace(stored, replication=state)

    def build(tx: Transaction) -> None:
        for new in list(changed(tx.view)):
            tx.update(new)

    if list(changed(store.view)):
        await store.update(build, reason="standby")
