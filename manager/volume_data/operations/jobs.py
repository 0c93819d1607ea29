"""Has nodes do jobs on volumes, such as a copy or a backup (``agent.volumes.jobs``), and waits for their
results.
"""

import asyncio
from collections.abc import Callable, Sequence

from pyswarm.common.errors import FailedPrecondition, NotLeader, PyswarmError, Unavailable, error_from_code
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import one_line
from pyswarm.common.types.operation import JobOrder, NodeJobStatus, StreamEnd
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.volume_data.operations.numbering import NUMBERS_PER_ERA, counted_number
from pyswarm.manager.volume_data.operations.steps import Order
from pyswarm.proto.jobs import NOTHING
from pyswarm.proto.queries import RUN_JOB

#: How long a node may be unreachable by default, as during a reboot, before its job is given up.
UNREACHABLE_S = 300.0
RETRY_S = 0.5
#: How long to wait for the other jobs after one has failed. When a stream breaks, the node at its other end may
#: know why.
EXPLANATION_S = 3.0
_MAX_ERROR_CHARS = 400
#: How often ``skip_ahead`` skips at most, so that a node which refuses every sequence number cannot use them all
#: up.
_MAX_SKIPPED_ERAS = 1000

#: A callback that gets a job's position among the orders, its status, and what is waited for if its node does not
#: answer.
OnStatus = Callable[[int, NodeJobStatus, str], None]


class JobRunner:
    """Gives nodes jobs on volumes, such as a copy or a backup, and polls them until they end. It runs on the
    leader, whose node is ``node_id``, and raises NotLeader once this manager no longer leads.
    """

    def __init__(self, store: Store, queries: QueryBroker, clock: Clock, node_id: str) -> None:
        self._store = store
        self._queries = queries
        self._clock = clock
        self._node_id = node_id
        self._sequence = 0
        self._skipped_eras = 0
        self._sequence_at_skip = 0

    def next_sequence(self) -> int:
        """Returns a sequence number for jobs that belong to no stored operation, by which a node tells a new job
        from an older one. It is above this manager's earlier numbers, and usually above those of earlier leaders
        (``numbering.py``). ``skip_ahead`` is for the exceptions.
        """
        counted = counted_number(self._queries.term, self._store.view.index)
        self._sequence = max(self._sequence + 1, counted + self._skipped_eras * NUMBERS_PER_ERA)
        return self._sequence

    def skip_ahead(self, refused_sequence: int) -> None:
        """Makes the sequence numbers of future jobs for nodes (``next_sequence``) much higher, unless
        ``refused_sequence`` is from before the last skip, or the limit on skips is reached.

        Call it when a node refuses the job with that number because it has seen a higher number that nothing
        accounts for: from a clock that was ahead, or from an earlier restore of the same backup of the swarm.
        """
        # Several orders may be refused at once, and one skip answers them all.
        if refused_sequence > self._sequence_at_skip and self._skipped_eras < _MAX_SKIPPED_ERAS:
            self._skipped_eras += 1
            self._sequence_at_skip = self._sequence

    async def run(
        self,
        key: str,
        sequence: int,
        orders: Sequence[Order],
        *,
        on_status: OnStatus = lambda _position, _status, _waits_for: None,
        unreachable_s: float = UNREACHABLE_S,
    ) -> list[bytes]:
        """Runs the jobs in ``orders`` on their nodes at the same time, and returns their results in the same
        order. ``key`` names the work that they belong to, such as an operation.

        If a job fails, its error is raised with the name of its host. After a retryable error, the orders may be
        given again with a higher ``sequence``. When this call is cancelled or fails, the jobs continue until they
        are replaced, or their lease ends because nobody polls them.
        """
        pollers = [
            asyncio.ensure_future(self._follow(order, key, sequence, position, on_status, unreachable_s))
            for position, order in enumerate(orders)
        ]
        if not pollers:
            return []
        try:
            done, pending = await asyncio.wait(pollers, return_when=asyncio.FIRST_EXCEPTION)
            if pending:
                done, _ = await asyncio.wait(pollers, timeout=EXPLANATION_S)
            errors = []
            for poller in pollers:
                if poller in done and (error := poller.exception()) is not None:
                    errors.append(error)
            if errors:
                raise min(errors, key=lambda error: isinstance(error, Unavailable))
            return [poller.result() for poller in pollers]
        finally:
            for poller in pollers:
                poller.cancel()
            await asyncio.gather(*pollers, return_exceptions=True)

    async def _follow(
        self, order: Order, key: str, sequence: int, position: int, on_status: OnStatus, unreachable_s: float
    ) -> bytes:
        """Polls one job until it ends, and returns its result. If its node or its witness does not answer, it is
        retried for ``unreachable_s``.
        """
        status, heard_s, name = NodeJobStatus(), self._clock.monotonic(), order.node_id
        while not status.ended:
            node = self._store.view.nodes.get(order.node_id)
            if node is None:
                raise FailedPrecondition(f"node {name} was removed from the swarm")
            name, waits_for = node.display_name, ""
            try:
                if order.witness:
                    asked_name = self._store.view.nodes.display_name(order.witness)
                    # Under the same key, the empty job would be taken for the witness's own job in this step.
                    empty = Order.of(order.witness, NOTHING, None)
                    await self._queries.ask(order.witness, RUN_JOB, self._job_order(empty, f"{key}-witness", 0))
                asked_name = name
                status = await self._queries.ask(node.id, RUN_JOB, self._job_order(order, key, sequence))
                heard_s = self._clock.monotonic()
            except NotLeader:
                raise
            except PyswarmError as exc:
                if not exc.retryable or self._clock.monotonic() - heard_s >= unreachable_s:
                    raise FailedPrecondition(f"{asked_name}: {exc}") from exc
                waits_for = f"{asked_name}: {exc}"
            on_status(position, status, waits_for)
            if waits_for:
                await self._clock.sleep(RETRY_S)
        if status.error_code:
            # A node must not be able to make the leader believe that it has lost its leadership.
            is_retryable = error_from_code(status.error_code, "").retryable
            kind = Unavailable if is_retryable else FailedPrecondition
            raise kind(f"{name}: {one_line(status.error, _MAX_ERROR_CHARS)}", *status.causes)
        return status.result

    def _job_order(self, order: Order, key: str, sequence: int) -> JobOrder:
        stream = None
        if order.peer:
            addr = relay_for(self._store.view, (order.node_id, order.peer), self._node_id)
            stream = StreamEnd(addr=addr, id=f"{key}/{sequence}", peer=order.peer)
        return JobOrder(key=key, sequence=sequence, action=order.action, body=order.body, stream=stream)


def relay_for(view: View, ends: Sequence[str], leader_id: str) -> str:
    """Returns the address of the manager that relays a stream between the nodes ``ends``.

    A manager among these nodes is preferred, so that the data crosses the network only once. Otherwise it is the
    leader, the only manager that is known to work.
    """
    managers = {node.id: node.manager_status for node in view.nodes.managers()}
    for node_id in (*sorted(ends, key=lambda end: (end == leader_id, end)), leader_id):
        if (status := managers.get(node_id)) is not None and status.addr:
            return status.addr
    raise Unavailable("the leader's address is not known yet")
