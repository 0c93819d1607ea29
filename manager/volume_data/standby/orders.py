"""Has nodes do the jobs for asynchronous standbys, such as sending a volume's changes, and stores the volumes'
replication state. Unlike the steps of long operations, these jobs are not stored for the next leader.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition, causes_of
from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order

#: A node that does not answer for so long fails the order, which is given again later.
UNREACHABLE_S = 10.0


class ReplicaOrders:
    """Has nodes do jobs for the standby copies of volumes, with sequence numbers by which they replace the jobs of
    earlier leaders.
    """

    def __init__(self, jobs: JobRunner) -> None:
        self._jobs = jobs

    async def run(self, key: str, orders: Sequence[Order]) -> list[bytes]:
        """Has nodes do the jobs in ``orders`` for the standby copies of volumes, and returns their encoded
        results. On each node, a job replaces any earlier job with the same ``key``.
        """
        sequence = self._jobs.next_sequence()
        try:
            return await self._jobs.run(key, sequence, orders, unreachable_s=UNREACHABLE_S)
        except FailedPrecondition as exc:
            if ErrorCause.LATER_ORDER in causes_of(exc):
                self._jobs.skip_ahead(sequence)  # The caller's next attempt then has a higher number.
            raise


def volume_of(view: View, uid: str) -> Volume | None:
    """Returns the volume with that ``uid``, or None."""
    return next((volume for volume in view.volumes.values() if volume.uid == uid), None)


async def update_state(store: Store, volume: Volume, change: Callable[[Volume], Replication]) -> None:
    """Stores the replication state that ``change`` returns for the volume, unless the volume has changed its node
    or its epoch since it was read.
    """
    await update_states(store, [volume], change)


async def update_states(store: Store, volumes: Sequence[Volume], change: Callable[[Volume], Replication]) -> None:
    """Stores the replication state that ``change`` returns for each volume, in one transaction. A volume that has
    changed its node or its epoch since it was read is skipped.
    """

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
