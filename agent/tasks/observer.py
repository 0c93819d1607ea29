"""Derives a task's status from its container, as the engine shows it."""

from collections.abc import Container
from contextlib import suppress

from pyswarm.agent.engine import (
    ContainerInfo,
    EngineError,
    NoSuchContainer,
)
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.driver import TaskDriver
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.lost_networks import lost_networks
from pyswarm.agent.tasks.traits import registry_digests, traits_of
from pyswarm.agent.tasks.watches.all import Watches
from pyswarm.agent.tasks.watches.port_readiness import (
    describe_closed,
)
from pyswarm.common.services.domain_bypass import BYPASS_REMEDY, DEFAULT_HTTP_PORT
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.task import ContainerTraits


class ContainerObserver:
    """Inspects the container of one task, remembers what it has seen, and sets the task's status from that."""

    def __init__(
        self, driver: TaskDriver, context: NodeContext, watches: Watches, image_volumes: ImageVolumes
    ) -> None:
        self._driver = driver
        self._context = context
        self._watches = watches
        self._image_volumes = image_volumes
        #: The container as the engine last showed it.
        self.shown: ContainerInfo | None = None
        #: The same container, but set only once the agent has acted on its state.
        self.seen: ContainerInfo | None = None
        #: Whether it is certain that the container has never run, so that another container can take its place.
        self.is_unstarted = driver.state.rank < TaskState.STARTING.rank
        #: Whether the container may have changed since it was last inspected.
        self.is_outdated = not driver.state.ended
        #: See the fields of these names in ``TaskStatus``.
        self.image_port = 0
        self.image_digests: tuple[str, ...] | None = None
        self.traits: ContainerTraits | None = None
        self._starting_since_s: float | None = None

    @property
    def _task(self) -> Task:
        return self._driver.task

    @property
    def _status(self) -> TaskStatus:
        return self._driver.record.status

    async def observe(self) -> None:
        """Inspects the task's container, and updates the task's status."""
        container = await self.inspect()
        # A container that is gone before its start is left to the step that starts it.
        if container is not None or not self.is_unstarted:
            await self.update_status(container)

    async def inspect(self) -> ContainerInfo | None:
        """Inspects the task's container by its name. If no container has that name, it returns None, after
        removing the task's container by its ID in case a user has renamed it.
        """
        try:
            return await self._context.engine.inspect(self._task.container_name)
        except NoSuchContainer:
            await self._end_renamed()
            return None

    async def _end_renamed(self) -> None:
        """Stops and removes the task's container by its recorded ID, in case a user has renamed it. It would
        otherwise write to the volumes of the next task.

        Under another name, only the ID tells the container from a user's container with the same labels.
        """
        if (recorded := self._status.container_status) is not None and recorded.container_id:
            await self._context.engine.stop(recorded.container_id, self._task.stop_grace_s)
            await self._context.engine.remove(recorded.container_id)

    async def update_status(self, container: ContainerInfo | None) -> None:
        """Updates the task's status from its container's current state; None means that the container is gone.

        A running container is also registered with the overlay, gets its bandwidth limits, and is checked for
        whether it is still on its networks. A starting task that has ports to wait for becomes RUNNING only once
        it listens on them or that wait times out. The routing mesh is told about the container before the task
        becomes RUNNING.
        """
        self.shown = container
        if container is not None and container.started:
            self.is_unstarted = False
            await self._report_image_digests(container)
        if container is not None and container.running and not transitions.has_exited(self._status):
            container = self._watches.health.with_result(container)
            self._context.networks.introduce(self._task, container)
            await self._context.networks.limit(self._task, container)
            await self.report_image_port()
            self._report_traits(container)
        status = await self.status_of(container)
        if container is not None and container.running and self._status.state is TaskState.STARTING:
            status = await self._status_of_start(status, container)
        if lost := self.lost_networks(container):
            status = transitions.disconnected(status, lost, self._driver.now())
        elif (
            container is not None
            and status.state is TaskState.RUNNING
            and self._status.state is TaskState.STARTING
        ):
            # Published ports must work before anybody hears that the task runs.
            await self._context.networks.let_in(self._task, container)
        if container is not None:
            self._driver.note_macs(container)
        self.seen = None if container is None else self._with_slow_start(container)
        self._driver.set_status(status)

    async def _status_of_start(self, observed: TaskStatus, container: ContainerInfo) -> TaskStatus:
        """Returns the status of a starting task whose container runs: a status that says which port or health
        check is awaited, or else the ``observed`` status.
        """
        if observed.is_out_of_service:
            return observed
        if observed.state is TaskState.STARTING:
            explains_wait = self._task.may_start_slowly and not container.paused
            return transitions.awaiting_health(observed, container) if explains_wait else observed
        readiness = self._watches.ports
        ports = readiness.awaited(container)
        if ports and (missing := await readiness.missing(container.pid, ports)):
            if container.paused:
                return transitions.with_pause(self._status, self._driver.now(), paused=True)
            port, is_overdue = await describe_closed(container.pid, missing), readiness.has_timed_out
            return transitions.awaiting_port(self._status, port, container, is_overdue=is_overdue)
        await self._watches.listening.examine(container.pid)
        return observed

    async def status_of(self, container: ContainerInfo | None) -> TaskStatus:
        """Returns the task's status that follows from its container's state. Only a container that ended by itself
        completes its task; a container that a user or the engine stopped fails it, unless the task had to end
        anyway.
        """
        name, cause = self._task.container_name, ""
        await self._image_volumes.scan(container)
        if container is not None and container.running:
            return transitions.observed(self._status, container, name, self._driver.now())
        status = transitions.without_exit_mark(self._status)
        if container is not None:
            container = self._with_slow_start(container)
        if container is not None and transitions.needs_cause(status, container):
            cause = await self._context.engine.interruption(name)
        if container is None or not cause:
            return transitions.observed(status, container, name, self._driver.now())
        has_exited_unasked = transitions.has_exited(self._status)
        if self._driver.must_end and not has_exited_unasked:
            # The agent itself may have sent the signal, before it or the engine was restarted.
            return transitions.stopped(status, container, self._driver.now())
        return transitions.interrupted(status, container, cause, self._driver.now())

    def _with_slow_start(self, container: ContainerInfo) -> ContainerInfo:
        """Returns the container as still starting if it is unhealthy, and its task has time left to start. No
        timer marks the end of that time, because ``Worker.audit`` has every starting task inspected.
        """
        if not (self._task.may_start_slowly and self._status.state is TaskState.STARTING and container.started):
            return container
        now_s = self._context.clock.monotonic()
        if self._starting_since_s is None:
            self._starting_since_s = now_s
        return transitions.with_slow_start(container, now_s - self._starting_since_s)

    def lost_networks(self, container: ContainerInfo | None) -> list[str]:
        """Returns the names of the networks from which the running container was disconnected; empty if its task
        has to end anyway.
        """
        if self._driver.must_end:
            return []
        return lost_networks(self._task, container, self._context.networks)

    @property
    def needs_image_port(self) -> bool:
        """Whether the HTTPS proxy serves the task's service under a domain name for which the user gave no
        container port, and the port has not been taken from the image yet.
        """
        return self._task.domain_port == 0 and not self.image_port

    async def report_image_port(self, forbidden: Container[int] = ()) -> None:
        """Tells the managers to which container port the HTTPS proxy is to send requests, if the user gave the
        service a domain name without a port: the image's only exposed TCP port, or else port 80.

        Raises EngineError if that port is ``forbidden``. The port is not reported then, because the managers would
        take it for a bypass that is open already.
        """
        if self.needs_image_port:
            ports = await self._context.engine.image_ports(self._task.container_name)
            port = ports[0] if len(ports) == 1 else DEFAULT_HTTP_PORT
            if port in forbidden:
                raise EngineError(
                    f"the image serves the domain on port {port}, and publishing that port would bypass the "
                    f"domain's protection: {BYPASS_REMEDY}"
                )
            self.image_port = port
            self._driver.report_again()

    async def _report_image_digests(self, container: ContainerInfo) -> None:
        """Tells the managers once which of a registry's images the container runs, if the task's spec does not
        say so.
        """
        task = self._task
        if self.image_digests is not None or task.build_architecture or "@" in task.spec.container_spec.image:
            return
        # The task does not depend on the answer, and its next inspection asks again.
        with suppress(EngineError):
            references = await self._context.engine.image_digests(container.image_id)
            self.image_digests = registry_digests(task, container.image_id, references)
            if self.image_digests and self.image_digests != task.status.image_digests:
                self._driver.report_again()

    def _report_traits(self, container: ContainerInfo) -> None:
        """Determines the container's traits once: whether it has both an exposed port and a health check, and
        whether it has a volume from its image whose data matters. It reports them if the task is running and the
        managers have other values.
        """
        if self.traits is None:
            self.traits = traits_of(self._task, container)
            # A task that starts is about to be reported anyway.
            if self._status.state is TaskState.RUNNING and self.traits != self._task.status.traits:
                self._driver.report_again()
