"""Frees a volume for work that is no operation, such as its removal."""

from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.volume_data.operations import steps

#: The node may be away, and then its part does not matter.
_MAX_WAIT_S = 10.0
_POLL_S = 0.1


async def preempt(store: Store, clock: Clock, volume_id: str) -> None:
    """Cancels the volume's preemptible operation, and waits until its node has let go of the files."""

    def cancel(tx: Transaction) -> None:
        if (op := steps.preemptible_on(tx.view, volume_id)) is not None and not op.is_committed:
            tx.update(steps.aborted(op, ""))

    async def ended() -> None:
        while (op := steps.preemptible_on(store.view, volume_id)) is not None and not op.is_committed:
            await clock.sleep(_POLL_S)

    if steps.preemptible_on(store.view, volume_id) is not None:
        await store.update(cancel, reason="preemption")
        await until_first_ends(ended(), clock.sleep(_MAX_WAIT_S))
