"""The reconciliation loop of one volume that DRBD replicates to a second host: it reads the state of this host's
copy, reports it, and takes the next step towards the state that the managers want.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.decisions import DrbdStep, may_start_task, next_step, release_step
from pyswarm.agent.volumes.drbd.steps import DrbdSteps, NotYet
from pyswarm.common.errors import PyswarmError, VolumeInUse
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, describe
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.synchronous import DrbdConnection, DrbdCopy, SyncOrder, SyncReport

log = get_logger("volumes")

#: How often the copy is read during a resynchronization, while tasks stop, and otherwise. DRBD has no event for
#: the progress of a resynchronization, or for the end of a container.
_PROGRESS_POLL_S, _TASKS_POLL_S, _IDLE_POLL_S = 2.0, 0.5, 30.0
_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.2, 5.0
_PART = "agent.synchronous-copy"
#: The steps that hang if the device freezes meanwhile. They run in a task of their own.
_FILE_SYSTEM_STEPS = (DrbdStep.MOUNT, DrbdStep.UNMOUNT, DrbdStep.EVICT, DrbdStep.GROW)
#: The steps that are taken even while another step hangs, as only they can end the freeze.
_THAWING_STEPS = (DrbdStep.SAVE_ROLES, DrbdStep.CONNECT, DrbdStep.DISCONNECT, DrbdStep.DETACH, DrbdStep.RESUME_IO)


class VolumeLoop:
    """Brings this host's DRBD copy of one volume, step by step, to the state that the managers have ordered.
    ``on_report`` is called whenever ``report`` has changed.
    """

    def __init__(
        self, node_id: str, steps: DrbdSteps, clock: Clock, tasks: TaskGroupOwner, on_report: Callable[[], None]
    ) -> None:
        self._node_id = node_id
        self.steps = steps
        self.files = steps.files
        self._clock = clock
        self._tasks = tasks
        self._on_report = on_report
        self.order: SyncOrder | None = None
        #: None until the copy was read.
        self.report: SyncReport | None = None
        #: Whether the loop has failed since it last read the copy. No task starts on the volume meanwhile.
        self._is_state_unknown = False
        self._woken = asyncio.Event()
        self._running: asyncio.Task[None] | None = None
        self._failure: tuple[DrbdStep, str] | None = None
        self._backoffs = defaultdict[DrbdStep, Backoff](lambda: Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S))
        self._due_s: dict[DrbdStep, float] = {}
        self._releasing = asyncio.Lock()
        #: Exists during ``released``, and is done once the resource is down.
        self._release: asyncio.Future[None] | None = None

    def take_order(self, order: SyncOrder | None) -> None:
        """Sets the managers' order, which describes the wanted state of this host's DRBD copy, and wakes the loop
        that works towards it. None means that the managers have no order for the volume.
        """
        if _goal(order) != _goal(self.order):
            self._forget_repetitions()
        self.order = order
        self.wake()

    def wake(self) -> None:
        """Wakes the reconciliation loop, so that it reads the state of this host's DRBD copy again."""
        self._woken.set()

    @property
    def is_writable(self) -> bool:
        """Whether the volume is mounted through DRBD, and may be used."""
        if self._is_state_unknown or self._release is not None:
            return False
        if (report := self.report) is None or not report.copy.metadata_generation:
            return False
        return may_start_task(self._node_id, self.order, report.copy)

    @asynccontextmanager
    async def released(self) -> AsyncIterator[None]:
        """Takes the DRBD resource down, and keeps the loop from taking any step during the block. Raises
        VolumeInUse if the resource cannot be taken down.
        """
        async with self._releasing:
            self._release = asyncio.get_running_loop().create_future()
            self._forget_repetitions()
            self.wake()
            try:
                await self._release
                yield
            finally:
                self._release = None
                self.wake()

    async def run(self) -> None:
        """Reads the state of this host's DRBD copy, reports it, and takes the next step towards the state that the
        managers want, again and again until it is cancelled.
        """
        volume = FailedObject("volume", self.files.name)
        while True:
            self._woken.clear()
            try:
                delay_s = await self._advance()
            except (PyswarmError, OSError) as exc:
                log.warning("a synchronous copy cannot be read", volume=self.files.name, reason=str(exc))
                FAILURES.note(_PART, exc, volume)
                self._end_release(str(exc))
                delay_s = _RETRY_LONGEST_S
            except Exception as exc:
                # No step is resumed. The next run reads the copy and decides afresh, as a new daemon does.
                self._is_state_unknown = True
                self._end_release(describe(exc)[0])
                raise
            else:
                FAILURES.succeeded(_PART, volume)
            if delay_s:
                await wait_at_most(self._woken, self._clock, delay_s)

    async def _advance(self) -> float:
        """Runs one iteration of the reconciliation loop: reads and reports the state of this host's DRBD copy, and
        takes at most one step, such as connecting or mounting. Returns the seconds to wait before the next call.
        """
        order, release = self.order, self._release
        if release is not None and release.done():
            return _IDLE_POLL_S
        is_busy = self._running is not None and not self._running.done()
        copy = await self.steps.read()
        if is_busy and not copy.is_suspended:
            return _IDLE_POLL_S
        if release is not None:
            step = release_step(copy)
        else:
            step = next_step(self._node_id, order, self._with_error(copy)) if order is not None else DrbdStep.WAIT
        if step is DrbdStep.WAIT:
            self._failure = None
        self._publish(order, copy)
        if release is not self._release or _goal(order) != _goal(self.order):
            return 0
        if is_busy and step not in _THAWING_STEPS:
            return _IDLE_POLL_S
        if step in (DrbdStep.WAIT, DrbdStep.WAIT_FOR_TASKS):
            return self._rest(step, copy)
        # A step that succeeds can be due again at once, as when DRBD drops each connection.
        if (left_s := self._due_s.get(step, 0) - self._clock.monotonic()) > 0:
            return left_s
        if step in _FILE_SYSTEM_STEPS:
            self._running = self._tasks.spawn(self._take(step, order), step)
            self._running.add_done_callback(lambda _: self.wake())
            return _IDLE_POLL_S
        await self._take(step, order)
        return 0

    def _rest(self, step: DrbdStep, copy: DrbdCopy) -> float:
        """Returns the seconds until the DRBD copy is read again, when there is no step to take. Unless ``step``
        says to wait for tasks to stop, it also wakes any caller of ``released``, which waits for the DRBD resource
        to be down.
        """
        if step is DrbdStep.WAIT_FOR_TASKS:
            return _TASKS_POLL_S
        self._end_release()
        if copy.connection is not DrbdConnection.CONNECTING:
            self._forget_repetitions()
        is_resynchronizing = copy.connection is DrbdConnection.CONNECTED and copy.out_of_sync_bytes
        return _PROGRESS_POLL_S if is_resynchronizing else _IDLE_POLL_S

    async def _take(self, step: DrbdStep, order: SyncOrder | None) -> None:
        """Carries out a step, notes whether it has failed, and sets the time from which it may be repeated."""
        name, is_release = self.files.name, self._release is not None
        try:
            await self.steps.take(step, order or SyncOrder())
        except NotYet as exc:
            log.debug("a synchronous copy waits", volume=name, step=step.value, reason=str(exc))
        except (PyswarmError, OSError) as exc:
            if is_release:
                self._end_release(str(exc))
            elif self._failure != (step, str(exc)):
                self._failure = (step, str(exc))
                log.warning(
                    "a step of a synchronous copy has failed", volume=name, step=step.value, reason=str(exc)
                )
        else:
            log.info("a synchronous copy has taken a step", volume=name, step=step.value)
            if self._failure is not None and self._failure[0] is step:
                self._failure = None
        finally:
            self._due_s[step] = self._clock.monotonic() + self._backoffs[step].next_s()

    def _with_error(self, copy: DrbdCopy) -> DrbdCopy:
        return replace(copy, error=self._failure[1] if self._failure is not None else "")

    def _publish(self, order: SyncOrder | None, copy: DrbdCopy) -> None:
        report = SyncReport(
            uid=self.files.uid,
            name=self.files.name,
            counter=order.state.counter if order is not None else 0,
            copy=self._with_error(copy),
        )
        was_unknown, self._is_state_unknown = self._is_state_unknown, False
        if report != self.report or was_unknown:
            self.report = report
            self._on_report()

    def _end_release(self, error: str = "") -> None:
        """Wakes the caller of the context manager ``released`` that waits for the DRBD resource to be down, if
        there is one. That caller then enters its block, or gets VolumeInUse if there is an ``error``.
        """
        if self._release is None or self._release.done():
            return
        if error:
            self._release.set_exception(VolumeInUse(f"volume {self.files.name} is in use ({error})"))
        else:
            self._release.set_result(None)

    def _forget_repetitions(self) -> None:
        self._backoffs.clear()
        self._due_s.clear()


def _goal(order: SyncOrder | None) -> object:
    """Returns the fields that say which state the managers' order wants for a DRBD volume, so that two orders can
    be compared, or None without an order. The order's sequence number ``counter`` is left out, because it also
    rises whenever the managers grant an attempt to connect.
    """
    return order and (order.state.roles, order.state.intent, order.state.is_restored, order.size_bytes)
