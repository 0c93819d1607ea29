"""Cancels a preemptible operation on a volume, such as a backup by the swarm's default schedule, to make way for
work that is not an operation itself, such as the volume's removal.
"""

from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.volume_data.operations import steps

#: How long to wait for the cancelled operation to end. Its node may be down, and then its cleanup does not matter.
_MAX_WAIT_S = 10.0
_POLL_S = 0.1


async def preempt(store: Store, clock: Clock, volume_id: str) -> None:
    """Cancels the volume's preemptible operations (those that no user has asked for, such as a backup by the
    default schedule), and waits ``_MAX_WAIT_S`` at most until its node has stopped using the files. An operation
    that is too far along to be cancelled is left alone.
    """

    def cancel(tx: Transaction) -> None:
        for op in steps.preemptible_on(tx.view, volume_id):
            if not op.is_committed:
                tx.update(steps.aborted(op, ""))

    async def ended() -> None:
        while any(not op.is_committed for op in steps.preemptible_on(store.view, volume_id)):
            await clock.sleep(_POLL_S)

    if steps.preemptible_on(store.view, volume_id):
        await store.update(cancel, reason="preemption")
        await until_first_ends(ended(), clock.sleep(_MAX_WAIT_S))
