"""Network attachments of standalone containers, made with ``docker run`` or ``docker network connect``.

The leader reserves the address as for any task; the task that represents the attachment runs nothing. The agent
finds the container by its address in the engine, so a container that is stopped, or whose host restarts, keeps its
attachment. When the container is removed or disconnected, the address is released.
"""

import asyncio
from contextlib import suppress
from itertools import accumulate

from pyswarm.agent.engine import Attachment, ContainerInfo, EngineEvent, EngineUnavailable
from pyswarm.agent.network.networks import UnknownNetwork
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.db import DropTask, TaskRecord
from pyswarm.agent.tasks.driver import TaskDriver
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.nodes.control import CREATE_OR_CONNECT_TIMEOUT_S
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import TaskState

log = get_logger("agent")

#: How long an address stays reserved for a container that has not been created yet. The gateway reports when the
#: engine has answered, so this time passes only if the gateway has died.
UNUSED_S = CREATE_OR_CONNECT_TIMEOUT_S + 30.0
RETRY_S = 1.0
#: The delays before further checks after an event, because the engine reports a change a moment before its
#: container list shows it. The first delay is short, because somebody may be waiting for a new container.
RECHECK_DELAYS_S = (0.05, 0.5)


class AttachmentManager(TaskDriver):
    """Manages the connection of one standalone container to an overlay network, which the swarm represents by a
    task that runs nothing. It sets up the network, watches for the container, and ends the task, which releases
    the address, when the container is gone.
    """

    def __init__(self, record: TaskRecord, context: NodeContext, *, allowed: bool) -> None:
        super().__init__(record, context, allowed=allowed)
        self._expects_container = True  # Whether a container may still get the address.
        self._ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._since_s = context.clock.monotonic()
        seen = record.status.container_status
        self._container_id = seen.container_id if seen is not None else ""
        # The ID of the container for which a caller of ``ready`` waits; empty for a new container, None before the
        # call.
        self._awaited: str | None = None
        #: When the checks after the last event are due. They are times and not delays, so that an inspection for
        #: another reason does not use one up.
        self._rechecks_due_s: list[float] = []
        #: The address and its network. They are kept here, because the network may be forgotten before the
        #: attachment.
        self._attachment: Attachment | None = None
        if not self.state.ended:
            context.networks.use(record.task)
            with suppress(UnknownNetwork):
                self._attachment = context.networks.attachments(record.task)[0]
            if self._container_id:
                # This precedes the first inspection, so that the container has service discovery on all its
                # networks from the start.
                context.networks.introduce(record.task, self._placeholder(self._container_id))

    # --- commands ---

    def request_inspection(self) -> None:
        """Makes the loop in ``run`` inspect the standalone container, which may have changed."""
        self.changed.set()

    def engine_event(self, event: EngineEvent) -> None:
        """Wakes the loop in ``run`` after an event of the engine, so that it checks the container's state now and
        after each of the ``RECHECK_DELAYS_S``.

        Events of other containers are ignored once the container's ID is known. Until then, any event may mean
        that the container was created.
        """
        if self._container_id in ("", event.container_id):
            now_s = self._context.clock.monotonic()
            self._rechecks_due_s = [now_s + delay_s for delay_s in accumulate(RECHECK_DELAYS_S)]
            self.changed.set()

    def give_up(self) -> None:
        """Ends the wait for a standalone container, because the request to create or connect the container is
        over. The reserved address is released unless a container has it.
        """
        self._expects_container = False
        self.changed.set()

    async def ready(self, container_id: str) -> None:
        """Waits until the overlay network is set up on this host for a standalone container. An empty
        ``container_id`` stands for a container that is yet to be created. Raises the error that makes the setup
        fail, or Unavailable if the reserved address is released first.
        """
        self._awaited = container_id
        self.changed.set()
        await asyncio.shield(self._ready)

    # --- the loop ---

    async def run(self) -> None:
        """Keeps the status of the task that represents a standalone container's connection to an overlay network
        up to date, until the task has ended and the managers have deleted it.
        """
        while True:
            self.changed.clear()
            if self.state.ended and self._dropped:
                self._context.journal.save(DropTask(self.task.id))
                self._context.on_forgotten(self.task.id)
                return
            wait_s: float | None = None
            if not self.state.ended:
                try:
                    wait_s = await self._inspect()
                except PyswarmError as exc:
                    wait_s = RETRY_S
                    self._handle_error(exc)
            await wait_at_most(self.changed, self._context.clock, wait_s)

    def _handle_error(self, exc: PyswarmError) -> None:
        """Handles an error in setting up or checking a standalone container's connection to an overlay network.

        If the connection was not ready yet and has no container, an error that is not retryable fails its task. In
        all other cases the task stays, and the loop tries again.
        """
        if self._ready.done() or self._container_id:  # A container that has the attachment keeps it.
            if not isinstance(exc, EngineUnavailable):
                log.warning(
                    "a container's network attachment is not ready yet", task=self.task.id, reason=str(exc)
                )
        elif not exc.retryable:
            self._refuse(exc)
            self.set_status(transitions.failed(self.record.status, str(exc), self.now()))

    def _refuse(self, exc: PyswarmError) -> None:
        """Makes the callers of ``ready``, who wait for the container's network to be set up, raise ``exc``. Does
        nothing if that wait has already succeeded or failed.
        """
        if not self._ready.done():
            self._ready.set_exception(exc)
            self._ready.exception()  # This marks the exception as retrieved, because there may be no waiter.

    async def _inspect(self) -> float | None:
        """Sets up the overlay network, looks for the standalone container that has the reserved address, and
        updates the status of the task that represents this connection. It ends the task if the managers want that,
        or if the container is gone or was not created in time.

        Returns the seconds until the next check, or None to wait for an event.
        """
        context, task = self._context, self.task
        if self._allowed and transitions.must_end(self._desired, dropped=self._dropped):
            await self.disconnect()
            self._end(TaskState.SHUTDOWN)
            return None
        await context.networks.bring_up(task)
        attachment = self._attachment = context.networks.attachments(task)[0]
        # This is read first, because the container may be created while the engine's answer is on its way.
        expects_container = self._expects_container
        asked_s = context.clock.monotonic()
        container = await context.engine.attached(attachment.network.name, attachment.addr)
        left_s = self._since_s + UNUSED_S - context.clock.monotonic()
        had_container = self.record.status.container_status is not None
        if container is None and (had_container or not expects_container or left_s <= 0):
            self._end(TaskState.COMPLETE)
            return None
        if container is not None:
            self._container_id = container.id
            context.networks.introduce(task, container)
            self.note_macs(container)
            self.set_status(transitions.attached(self.record.status, container, self.now()))
            if not container.running:
                await context.engine.reconnect(container.id)
        elif self._awaited is not None:
            context.networks.introduce(task, self._placeholder(self._awaited))
        if self._awaited is not None and not self._ready.done():
            await context.networks.require_isolation(task)
            self._ready.set_result(None)
        self._rechecks_due_s = [due_s for due_s in self._rechecks_due_s if due_s > asked_s]
        if self._rechecks_due_s:
            return max(0.0, self._rechecks_due_s[0] - context.clock.monotonic())
        return None if container is not None else left_s

    def _placeholder(self, container_id: str) -> ContainerInfo:
        """Returns a placeholder ContainerInfo for a container that has not been seen on the network yet."""
        return ContainerInfo(id=container_id, name=self.task.name, task_id=self.task.id)

    async def disconnect(self) -> None:
        """Disconnects the standalone container that has this task's reserved address, if there is one, from the
        overlay network.
        """
        attachment = self._attachment
        if attachment is None:
            return
        container = await self._context.engine.attached(attachment.network.name, attachment.addr)
        if container is not None:
            await self._context.engine.disconnect(attachment.network.name, container.id)

    # --- status ---

    def _end(self, state: TaskState) -> None:
        self._refuse(Unavailable("the network attachment was released"))
        self.set_status(transitions.entered(self.record.status, state, self.now()))

    def _ended(self) -> None:
        self.changed.set()
