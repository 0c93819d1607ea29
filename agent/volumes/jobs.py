"""Runs jobs on this node, and tells the leader how far they are. A job is work on volumes that the leader orders
on one node, usually as a step of a long operation such as a backup or a move.

The leader repeats its order to run a job until the job has ended, and for an operation so does the next leader.
Nothing is stored here: after a restart of the daemon the same order starts the job again, so handlers have to be
idempotent.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cached_property
from typing import Any, Generic

import msgspec

from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.causes import ErrorCause
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PyswarmError, Unavailable, causes_of
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.operation import JobOrder, NodeJobStatus, StreamEnd
from pyswarm.proto import queries
from pyswarm.proto.jobs import NOTHING, JobKind, Request, Result
from pyswarm.proto.streams import ByteStream, connect_peer

log = get_logger("jobs")

#: The longest time for which an order waits for its job to end, before it is answered with the progress.
POLL_S = 1.0
#: The time after which a job that no leader has asked about is cancelled and forgotten.
LEASE_S = 180.0


class HeldResources(AsyncExitStack):
    """The resources that one step of a long operation, such as a backup, leaves open on this node for the next
    step, for example the temporary copy of a volume. ``value`` is an object that is handed on with them.

    Unless a later step closes them itself, they are closed when the leader orders the empty job ``NOTHING``, or
    has not asked about the operation for ``LEASE_S`` seconds.
    """

    value: object = None


class Job(Generic[Request]):
    """One running job as its handler sees it: the request, the progress and the byte stream to another node. A job
    is work on volumes that the leader has ordered on this node, usually as a step of a long operation such as a
    backup or a move. A job is interrupted by cancelling its handler's coroutine.
    """

    def __init__(self, order: JobOrder, of: type[Request], identity: Callable[[], TLSIdentity]) -> None:
        self._order = order
        self._of = of
        self._identity = identity
        self._done_bytes = self._total_bytes = 0
        self._stream: ByteStream | None = None
        self.held = HeldResources()
        #: What the job is waiting for, in words for the user that follow "waiting for".
        self.waits_for = ""

    @property
    def operation_id(self) -> str:
        """The ID of the long operation, such as a backup or a move, of which this job is a step. For a job outside
        any operation, it is the key by which the leader identifies the job.
        """
        return self._order.key

    @cached_property
    def request(self) -> Request:
        """The decoded arguments that the leader has sent for this job. Raises InvalidArgument if they cannot be
        decoded.
        """
        try:
            return queries.decode_body(self._order.body, self._of)
        except UNREADABLE_DATA as exc:
            raise InvalidArgument(f"the order cannot be read: {exc}") from exc

    def progress(self, done_bytes: int, total_bytes: int = 0) -> None:
        """Notes how far the job is. A total of 0 is unknown."""
        self._done_bytes, self._total_bytes = done_bytes, total_bytes

    @asynccontextmanager
    async def stream(self, end: StreamEnd | None = None) -> AsyncIterator[ByteStream]:
        """Opens and yields a byte stream to another node, relayed by a manager. ``end`` says how to connect, and
        defaults to the stream that the leader has named for this job; without either, InvalidArgument is raised.
        The stream's bytes count as the job's progress, unless the handler reports progress itself.
        """
        if (end := end or self._order.stream) is None:
            raise InvalidArgument("the order names no other node")
        async with connect_peer(self._identity(), end) as self._stream:
            yield self._stream

    def status(self) -> NodeJobStatus:
        """Returns the job's progress so far."""
        moved = self._stream.sent_bytes + self._stream.received_bytes if self._stream is not None else 0
        return NodeJobStatus(
            done_bytes=self._done_bytes or moved, total_bytes=self._total_bytes, waits_for=self.waits_for
        )


Handler = Callable[[Job[Request]], Awaitable[Result]]
#: Returns the encoded result.
_Work = Handler[Any, bytes]


class _Started:
    """The state that ``Jobs`` keeps of a job, from its start until it is forgotten."""

    def __init__(self, sequence: int, job: Job[Any]) -> None:
        self.sequence = sequence
        self.job = job
        self.asked_s = 0.0
        self.outcome: NodeJobStatus | None = None
        self.ended = asyncio.Event()
        self.replaced = asyncio.Event()


class Jobs:
    """Runs the jobs that the leader orders on this node. A job is work on volumes, usually a step of a long
    operation such as a backup or a move. Jobs with the same key, which is usually the operation's ID, run one at a
    time. ``identity`` returns the node's current TLS identity.
    """

    def __init__(self, clock: Clock, identity: Callable[[], TLSIdentity]) -> None:
        self._clock = clock
        self._identity = identity
        self._handlers: dict[str, tuple[type[Any], _Work]] = {}
        self._started: dict[str, _Started] = {}
        self._tasks = TaskGroupOwner("jobs")
        self.register(NOTHING, _nothing)

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler of the query by which the leader starts and polls jobs."""
        handlers.register(queries.RUN_JOB, self.run)

    def register(self, action: JobKind[Request, Result], handler: Handler[Request, Result]) -> None:
        """Registers ``handler`` as the function that runs when the leader orders a job of the kind ``action``,
        such as making a backup. An error of the handler is reported to the leader: a retryable one as Unavailable,
        so that the leader may repeat the job, and any other as a failure.
        """

        async def work(job: Job[Request]) -> bytes:
            return queries.encode_body(await handler(job), action.result)

        self._handlers[action.name] = (action.request, work)

    async def stop(self) -> None:
        """Cancels all jobs."""
        await self._tasks.stop()

    async def run(self, order: JobOrder) -> NodeJobStatus:
        """Starts the job that the leader has ordered, unless it was started before, waits briefly for its end, and
        returns its status. If this node has a job with the same ``order.key`` already, an order with a higher
        ``sequence`` replaces that job, and one with a lower ``sequence`` raises Unavailable.
        """
        started = self._started.get(order.key)
        if started is not None and started.sequence > order.sequence:
            raise Unavailable("this node has a later order for the operation", ErrorCause.LATER_ORDER)
        if started is None or started.sequence < order.sequence:
            started = self._start(order, started)
        started.asked_s = self._clock.monotonic()
        await wait_at_most(started.ended, self._clock, POLL_S)
        return started.outcome or started.job.status()

    def _start(self, order: JobOrder, former: _Started | None) -> _Started:
        if order.action not in self._handlers:
            raise FailedPrecondition(f'this node cannot do "{order.action}": upgrade it')
        of, handler = self._handlers[order.action]
        started = self._started[order.key] = _Started(order.sequence, Job(order, of, self._identity))
        self._tasks.spawn(self._supervise(order, handler, started, former), order.action)
        return started

    async def _supervise(self, order: JobOrder, handler: _Work, own: _Started, former: _Started | None) -> None:
        """Runs the job ``own``, after cancelling and waiting for ``former``, the previous job of the same
        operation, whose open resources it takes over. Cancels ``own`` when a later job replaces it, or when the
        leader has not asked about it for ``LEASE_S`` seconds.
        """
        if former is not None:
            former.replaced.set()
            await former.ended.wait()
            own.job.held, former = former.job.held, None
        work = self._tasks.spawn(_outcome(order.action, handler, own.job), order.action)
        work.add_done_callback(lambda _: _end(own, work))
        while not own.replaced.is_set() and (left_s := own.asked_s + LEASE_S - self._clock.monotonic()) > 0:
            await wait_at_most(own.replaced, self._clock, left_s)
        work.cancel()
        await own.ended.wait()
        if self._started[order.key] is own:
            del self._started[order.key]
            await own.job.held.aclose()


def _end(started: _Started, work: asyncio.Task[NodeJobStatus]) -> None:
    cancelled = NodeJobStatus(ended=True, error="the job was interrupted", error_code=Unavailable.code)
    started.outcome = cancelled if work.cancelled() else work.result()
    started.ended.set()


async def _outcome(action: str, handler: _Work, job: Job[Any]) -> NodeJobStatus:
    """Runs a job's handler, and returns the final status with its result or its error."""
    result, error, code = b"", "", ""
    causes: tuple[ErrorCause, ...] = ()
    try:
        result = await handler(job)
    except PyswarmError as exc:
        log.info("a job has failed", action=action, operation=job.operation_id, reason=str(exc))
        error, code = str(exc), Unavailable.code if exc.retryable else exc.code
        causes = causes_of(exc)
    except OSError as exc:
        log.warning("a job has failed", action=action, operation=job.operation_id, reason=str(exc))
        error, code, causes = str(exc), FailedPrecondition.code, causes_of(exc)
    except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes the job's outcome
        FAILURES.report(f"agent.job-{action}", exc)
        error, code = "internal error of the agent", PyswarmError.code
    return msgspec.structs.replace(
        job.status(), ended=True, result=result, error=error, error_code=code, causes=causes
    )


async def _nothing(job: Job[None]) -> None:
    """Handles the empty job, by which the leader ends the work of a failed or cancelled operation on this node:
    closes the resources, such as temporary copies of volumes, that the operation's earlier jobs have left open.
    Like any job, the empty job has cancelled its predecessor by starting.
    """
    await job.held.aclose()
