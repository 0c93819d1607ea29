"""Runs all tasks of this node: starts a ``TaskManager``, which controls one container, for each service task that
the leader assigns, and removes the containers, networks and secret files that belong to no task.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence, Set

import msgspec

from pyswarm.agent.engine import Attachment, ContainerInfo, Engine, EngineEvent
from pyswarm.agent.host.usage.sampler import SampledContainer
from pyswarm.agent.images.task_images import TaskImages
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.network.dataplane import DataPlane
from pyswarm.agent.network.networks import JoinedNetworks
from pyswarm.agent.network.proxy_assignments import AssignedProxy
from pyswarm.agent.secrets.files import TaskFiles
from pyswarm.agent.tasks.anonymous_volumes import ended_holder
from pyswarm.agent.tasks.assignments import Assignment, RemovedObject, UnreadableObject, object_of
from pyswarm.agent.tasks.attachments import AttachmentManager
from pyswarm.agent.tasks.binds import BindSources
from pyswarm.agent.tasks.bursts import are_in_burst, is_routine
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.db import (
    DatabaseContents,
    DropNetwork,
    DropTask,
    PutNetwork,
    PutTask,
    TaskJournal,
    TaskRecord,
)
from pyswarm.agent.tasks.manager import TaskManager
from pyswarm.agent.tasks.reports import StatusReports
from pyswarm.agent.tasks.sidecars import SharedNetworks
from pyswarm.agent.tasks.transitions import may_be_outdated, stopped
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.single_files import SingleFiles
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, LONGEST_PAUSE_S, MAX_ERROR_CHARS, Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.text import one_line
from pyswarm.common.types import Config, Finding, Network, NodeDescription, Secret, Task, TaskStatus, timestamp
from pyswarm.common.types.failures import REMOVAL_PART, FailedObject, Failure
from pyswarm.common.types.proxy import CERTIFICATE_KIND, SETTINGS_KIND, ProxyCertificate, ProxySettings

log = get_logger("agent")

#: The grace period when the worker itself stops a container, whose task and own grace period may be unknown.
_GRACE_S = 10.0
_ASSIGNMENTS, _NEW_TASKS = "agent.assignments", "agent.new-tasks"


class UnremovedObjects(msgspec.Struct, frozen=True):
    """The names of the containers and networks that could not be removed when this node left the swarm."""

    containers: list[str]
    networks: list[str]


class Worker:
    """Runs this node's tasks as the leader assigns them. Until the leader has first sent the full list of this
    node's tasks, it watches their containers, but does not act on the tasks' desired states, which may be
    outdated.

    An assignment that cannot be applied changes nothing, and is tried again until the leader replaces it.
    """

    def __init__(
        self,
        *,
        node_id: str,
        engine: Engine,
        images: SwarmImages,
        overlay: DataPlane,
        journal: TaskJournal,
        clock: Clock,
        tasks: TaskGroupOwner,
        metrics: AgentMetrics,
        reports: StatusReports,
        files: TaskFiles,
        logs: LogFeed,
        volumes: HostVolumes,
        task_use: TaskUseRecord,
        describe: Callable[[], NodeDescription],
        swarm_socket: str,
    ) -> None:
        self._node_id = node_id
        self._engine = engine
        self._clock = clock
        self._journal = journal
        self._tasks = tasks
        self._reports = reports
        self._managers: dict[str, TaskManager | AttachmentManager] = {}
        #: The stored tasks that have no manager yet, or whose manager could not be created.
        self._unmanaged: dict[str, TaskRecord] = {}
        self._failed: dict[FailedObject, Assignment] = {}
        self._is_retrying = False
        #: The journal's number of the last assignment that was queued for storing.
        self._mark = 0
        metrics.count_tasks(lambda: [manager.state for manager in list(self._managers.values())])
        images.removal.protect_tasks(lambda: [manager.task for manager in self._managers.values()])
        self._attaching: dict[str, asyncio.Event] = {}
        self._known_networks: set[str] = set()
        self._allowed = False
        self._engine_up = asyncio.Event()
        self._reconciling = asyncio.Lock()
        self._reconciled = False  # Whether the last reconciliation has succeeded.
        self._networks = JoinedNetworks(engine, overlay, clock, tasks, lambda: describe().routes)
        self._files = files
        self._proxy = AssignedProxy(overlay.configure_proxy)
        self._context = NodeContext(
            engine=engine,
            images=TaskImages(engine, images),
            networks=self._networks,
            shared_networks=SharedNetworks(),
            files=files,
            logs=logs,
            binds=BindSources(),
            volumes=TaskVolumes(engine, volumes),
            single_files=SingleFiles(volumes),
            task_use=task_use,
            journal=journal,
            clock=clock,
            metrics=metrics,
            describe=describe,
            accept_queues=overlay.accept_queues,
            wait_engine=self._wait_engine,
            ended_holder=self._ended_holder,
            on_status=self._status_changed,
            on_forgotten=self._forgotten,
            swarm_socket=swarm_socket,
        )

    @property
    def statuses(self) -> dict[str, TaskStatus]:
        """The last observed status of each task."""
        return {task_id: manager.record.status for task_id, manager in self._managers.items()}

    @property
    def hanging_removal(self) -> Failure | None:
        """The failure to report for the first ended task whose removal hangs, or None if there is no such task."""
        for manager in self._managers.values():
            if isinstance(manager, TaskManager) and manager.hang and manager.state.ended:
                detail = one_line(f"{manager.task.name}: {manager.hang}", MAX_ERROR_CHARS)
                error = "an ended task cannot be removed"
                since = manager.record.status.timestamp
                return Failure(process="daemon", part=REMOVAL_PART, error=error, detail=detail, since=since)
        return None

    @property
    def observed_tasks(self) -> dict[str, tuple[Task, TaskStatus]]:
        """Each task with its last observed status, by task ID."""
        return {task_id: (manager.task, manager.record.status) for task_id, manager in self._managers.items()}

    def are_in_burst(self, unreported_ids: Set[str]) -> bool:
        """Returns whether all of these tasks, whose reports are queued, are part of a burst (``bursts.py``)."""
        tasks = [(manager.task, manager.record.status) for manager in self._managers.values()]
        return are_in_burst(unreported_ids, tasks)

    def running_containers(self) -> list[SampledContainer]:
        """Returns the running containers of services' tasks, for sampling their usage."""
        containers = []
        for manager in self._managers.values():
            if isinstance(manager, TaskManager) and (container := manager.running_container) is not None:
                containers.append(SampledContainer(container.id, container.pid, manager.task.service_id))
        return containers

    def host_ports(self) -> set[HostPort]:
        """Returns the ports that this node's tasks have in mode ``host``, according to the tasks or their
        statuses. Tasks that have not started yet or have ended count too.
        """
        ports = set()
        for manager in self._managers.values():
            for port in (*manager.task.ports, *manager.record.status.port_status):
                if port.publish_mode == "host":
                    ports.add(HostPort.of(port))
        return ports

    # --- from the database ---

    def load(self, contents: DatabaseContents) -> None:
        """Resumes the tasks and networks that were stored before the agent's restart, and queues the statuses that
        are not marked as ``reported`` for sending to the leader. The tasks' desired states are not acted on before
        the leader has sent the full list of this node's tasks (``complete``).

        Every status that this agent has observed is sent again, even if a leader has accepted it. That restores
        details that the managers have lost, such as a task's health, and the leader ignores what it already knows.
        """
        for network in contents.networks:
            self._known_networks.add(network.id)
            self._networks.know(network)
        self._unmanaged = {record.task.id: record for record in contents.records}
        for record in contents.records:
            with Containment("agent.stored-tasks", FailedObject("task", record.task.id)):
                if record.status.container_status is not None and not record.status.state.ended:
                    # Its networks stay even if it gets no manager.
                    self._networks.resume(record.task, record.status.container_status.pid)
                self._context.task_use.add(record.task)
        self._manage_stored(list(self._unmanaged))

    # --- from the leader ---

    async def complete(self, assignments: Iterable[Assignment]) -> None:
        """Applies the leader's full list of this node's tasks, networks, secrets, configs and proxy settings, and
        removes from this node whatever is not in it. From the first call on, tasks may be started and stopped.
        """
        objects = list(assignments)
        assigned = {object_of(item) for item in objects}
        known = [
            *(FailedObject("task", task_id) for task_id in (*self._managers, *self._unmanaged)),
            *(FailedObject("network", network_id) for network_id in self._known_networks),
            *(FailedObject(*key) for key in self._files.known),
            *self._failed,
        ]
        removals = [RemovedObject(*key) for key in dict.fromkeys(known) if key not in assigned]
        self._proxy.clear()
        await self._apply([*objects, *removals])
        first, self._allowed = not self._allowed, True
        if first:
            counts = Counter(key.kind for key in assigned)
            log.info("first full set of assignments", tasks=counts["task"], networks=counts["network"])
        if self._engine_up.is_set():
            # The reconciliation is not awaited, because assignments must keep flowing while an engine is slow.
            self._tasks.spawn(self._reconcile(), "reconcile")
        else:
            self._allow()

    async def incremental(self, assignments: Iterable[Assignment]) -> None:
        """Applies the leader's additions, updates and removals of this node's tasks, networks, secrets, configs
        and proxy settings.
        """
        await self._apply(assignments)

    async def _apply(self, assignments: Iterable[Assignment]) -> None:
        """Applies these assignments, and those that have failed before. A new task begins to run once it is
        stored, or storing fails.
        """
        items = [(object_of(item), item) for item in assignments]
        replaced = {key for key, _ in items}
        for key, item in [*(entry for entry in self._failed.items() if entry[0] not in replaced), *items]:
            self._failed[key] = item
            with Containment(_ASSIGNMENTS, key):
                self._take(item)
                del self._failed[key]
        self._proxy.commit()
        task_ids = list(self._unmanaged)
        # A task is stored before the agent acts on it, so that the agent knows of every container it creates. A
        # full disk must not hold up later assignments, because those that remove tasks free space.
        await self._journal.durable_or_failing(self._mark)
        self._manage_stored(task_ids)

    def _take(self, item: Assignment) -> None:
        """Passes an object that the leader assigns or removes, such as a task, network or secret, to the part of
        the agent that it concerns, and queues tasks and networks for the task database.
        """
        match item:
            case Network():
                self._known_networks.add(item.id)
                self._networks.know(item)
                self._mark = self._journal.save(PutNetwork(item))
            case Secret() | Config():
                self._files.know(item)  # Secrets and configs are not written to the journal.
            case ProxySettings() | ProxyCertificate():
                self._proxy.know(item)
            case Task() if item.id in self._managers:
                self._mark = self._journal.save(PutTask(self._reassign(item)))
            case Task():
                stored = self._unmanaged.get(item.id) or TaskRecord(task=item, status=item.status, reported=True)
                record = msgspec.structs.replace(stored, task=item)
                self._mark = self._journal.save(PutTask(record))
                self._unmanaged[item.id] = record
            case RemovedObject():
                self._remove_object(item)
            case UnreadableObject():
                raise InvalidArgument(f"cannot read the {item.kind} that the leader has sent: {item.reason}")

    def _remove_object(self, item: RemovedObject) -> None:
        match item:
            case RemovedObject("task", task_id):
                self._reports.forget(task_id)
                if (manager := self._managers.get(task_id)) is not None:
                    manager.drop()
                elif (record := self._unmanaged.pop(task_id, None)) is not None:
                    # The next audit removes its container, if it has one.
                    FAILURES.succeeded(_NEW_TASKS, FailedObject("task", task_id))
                    self._journal.save(DropTask(task_id))
                    self._networks.release(record.task)
                    self._files.release(record.task)
            case RemovedObject("network", network_id):
                self._known_networks.discard(network_id)
                self._networks.forget(network_id)
                self._mark = self._journal.save(DropNetwork(network_id))
            case RemovedObject("secret" | "config" as kind, object_id):
                self._files.forget(kind, object_id)
            case RemovedObject(kind, name) if kind in (SETTINGS_KIND, CERTIFICATE_KIND):
                self._proxy.forget(kind, name)
            case _:
                log.warning("unknown kind of assignment", kind=item.kind)

    def _manage_stored(self, task_ids: Iterable[str]) -> None:
        """Gives each of these stored tasks a manager, unless it has been removed or has got one meanwhile. Has
        everything tried again later that has failed so far.
        """
        for task_id in task_ids:
            if (record := self._unmanaged.get(task_id)) is not None:
                with Containment(_NEW_TASKS, FailedObject("task", task_id)):
                    self._manage(record)
        if (self._failed or self._unmanaged) and not self._is_retrying:
            self._is_retrying = True
            self._tasks.keep(self._retry_failed, "assignment-retries")

    async def _retry_failed(self) -> None:
        while self._failed or self._unmanaged:
            await self._clock.sleep(LONGEST_PAUSE_S)
            await self._apply(())
        self._is_retrying = False

    def _reassign(self, task: Task) -> TaskRecord:
        """Passes a new version of a known task to the object that runs the task, and returns the task's updated
        database record. The status is reported again if the leader's version has an earlier state, or lacks the
        container's MAC addresses.
        """
        manager = self._managers[task.id]
        manager.assign(task)
        if task.status.state.rank < manager.state.rank or manager.report.macs:
            self._status_changed(task.id)
        return manager.record

    def _manage(self, record: TaskRecord) -> None:
        """Creates and starts the object that runs one task: a TaskManager for a service's task, or an
        AttachmentManager for a task that represents a standalone container's connection to an overlay network.
        """
        kind = AttachmentManager if record.task.is_attachment else TaskManager
        manager = kind(record, self._context, allowed=self._allowed)
        self._managers[record.task.id] = manager
        del self._unmanaged[record.task.id]
        if (event := self._attaching.get(record.task.id)) is not None:
            event.set()
        self._tasks.keep(manager.run, "task", FailedObject("task", record.task.id))
        if not record.reported:
            self._status_changed(record.task.id)

    # --- from the engine ---

    async def engine_up(self) -> None:
        """Records that the engine has become available, restores the networks, and has all containers checked,
        because anything may have changed meanwhile.
        """
        self._engine_up.set()
        await self._reconcile()
        for manager in self._managers.values():
            manager.request_inspection()

    def engine_down(self) -> None:
        """Records that the engine does not answer, so that tasks wait for it before they retry a failed step."""
        self._engine_up.clear()

    async def _wait_engine(self) -> None:
        await self._engine_up.wait()

    def engine_event(self, event: EngineEvent) -> None:
        """Passes an event of the engine to the TaskManager that runs the container's task. An event that names no
        task goes to the objects that watch standalone containers on overlay networks. A ``disconnect`` event also
        has the task's container that it concerns inspected.
        """
        manager = self._managers.get(event.task_id)
        if isinstance(manager, TaskManager):
            manager.engine_event(event.action)
        elif not event.task_id:
            for attachment in self._attachments():
                attachment.engine_event(event)
            if event.action == "disconnect":
                self._inspect_task_of(event.container_id)

    def _inspect_task_of(self, container_id: str) -> None:
        """Has the running container with this ID inspected by the TaskManager that runs its task. The engine's
        network events name only the container's ID, and not its task.
        """
        for manager in self._managers.values():
            container = manager.running_container if isinstance(manager, TaskManager) else None
            if container is not None and container.id == container_id:
                manager.request_inspection()

    async def repair_networks(self, network_ids: Sequence[str]) -> list[Finding]:
        """Makes the networks again that the engine has lost, as ``JoinedNetworks.repair`` does."""
        return await self._networks.repair(network_ids)

    # --- users' own containers ---

    def _attachments(self) -> list[AttachmentManager]:
        return [manager for manager in self._managers.values() if isinstance(manager, AttachmentManager)]

    async def attached(self, task_id: str, container_id: str = "") -> Attachment:
        """Waits until the leader has sent the task ``task_id``, which reserves an overlay address for a standalone
        container, and its network is set up here. Returns the address and the network.

        ``container_id`` is the container that will use the address, or empty if the container is yet to be
        created. Raises the error that makes the setup fail.
        """
        arrived = self._attaching[task_id] = asyncio.Event()
        try:
            while not isinstance(manager := self._managers.get(task_id), AttachmentManager):
                await arrived.wait()
        finally:
            del self._attaching[task_id]
        await manager.ready(container_id)
        return self._networks.attachments(manager.task)[0]

    def is_internal(self, network_id: str) -> bool:
        """Returns whether a network is known and internal, which means that it has no connection to the outside of
        the cluster.
        """
        return self._networks.is_internal(network_id)

    def detach(self, task_id: str) -> None:
        """Releases the overlay address that the task ``task_id`` reserves for a standalone container, unless a
        container has the address by now. Does nothing if the task is unknown.
        """
        if isinstance(manager := self._managers.get(task_id), AttachmentManager):
            manager.give_up()

    def check_address(self, addr: str) -> None:
        """Has the standalone containers inspected for which the overlay address ``addr`` is reserved, so that the
        address is released if they no longer have it. The engine sends no event when a stopped container is
        disconnected.
        """
        for manager in self._attachments():
            if any(network.addr.partition("/")[0] == addr for network in manager.task.networks):
                manager.request_inspection()

    async def _reconcile(self) -> None:
        """Sets up the networks of this node's tasks again. If the leader has sent the full list of this node's
        tasks, it then lets the tasks start and stop, and removes the containers and networks that belong to no
        task.
        """
        async with self._reconciling:
            self._reconciled = False
            try:
                restored = await self._networks.restore()
                if self._allowed:
                    self._allow()
                    await self.audit()
                    await self._networks.sweep()
                self._reconciled = restored
            except PyswarmError as exc:
                # The next audit tries again.
                log.warning("cannot reconcile this node's containers yet", reason=str(exc))
            finally:
                self._allow()

    def _allow(self) -> None:
        """Lets all tasks start and stop their containers, if the leader has sent the full list of this node's
        tasks.
        """
        if self._allowed:
            for manager in self._managers.values():
                manager.allow()

    async def audit(self) -> None:
        """Compares the engine's containers with this node's tasks, and has the tasks inspected whose status may be
        outdated. It also checks the tasks' ports. Raises when the engine does not answer.

        Once the leader has sent the full list of this node's tasks, it also removes containers and secret files
        without a task, and stops the containers of ended tasks. This is needed because events can be lost, and a
        container may appear after the managers have ended its task.
        """
        found = await self._engine.containers(self._node_id)
        by_task_id = {container.task_id: container for container in found}
        for task_id, manager in self._managers.items():
            listed = by_task_id.get(task_id)
            with Containment("agent.audit", FailedObject("task", task_id)):
                is_disconnected = isinstance(manager, TaskManager) and manager.is_disconnected(listed)
                if is_disconnected or may_be_outdated(manager.record.status, listed):
                    manager.request_inspection()
        if not self._reconciled and not self._reconciling.locked():
            self._tasks.spawn(self._reconcile(), "reconcile")
        if self._allowed:
            await self._clean_up(found, by_task_id.keys())
        with Containment("agent.port-faults", None):
            await self._check_ports({container.task_id for container in found if container.is_paused_for_backup})

    async def _check_ports(self, paused_ids: Set[str]) -> None:
        """Reads the listening sockets of all running tasks, and has each task's watch judge them. The tasks in
        ``paused_ids`` are not judged, because a backup keeps them from accepting connections.
        """
        watches = {
            manager.port_faults: 0 if task_id in paused_ids else manager.port_faults.pid
            for task_id, manager in self._managers.items()
            if isinstance(manager, TaskManager)
        }
        pids = [pid for pid in watches.values() if pid]
        queues = await self._context.accept_queues(pids) if pids else {}
        for watch, pid in watches.items():
            watch.note(queues.get(pid))

    async def _clean_up(self, found: Sequence[ContainerInfo], task_ids: Set[str]) -> None:
        """Removes the containers and the files of secrets and configs that belong to no task, and stops the
        containers of ended tasks. ``found`` are the engine's containers of this node, and ``task_ids`` are the IDs
        of their tasks.
        """
        # The containers come first. While the files are swept, a task may end and remove its container, which
        # would then look like an orphan in ``found``.
        for container in found:
            owner = self._managers.get(container.task_id)
            if owner is None:
                if container.task_id in self._unmanaged or FailedObject("task", container.task_id) in self._failed:
                    continue  # Its task is still assigned.
                log.info("removing an orphaned container", container=container.name, task=container.task_id)
                self._tasks.spawn(self._remove(container, cut_off=True), "remove-container")
            elif container.running and owner.state.ended:
                # For example, its task was declared orphaned while this host was away.
                log.info("stopping a container of an ended task", container=container.name)
                self._tasks.spawn(self._stop(container, cut_off=True), "stop-container")
        # A container that runs keeps its files, even if it should not run.
        running = {container.task_id for container in found if container.running}
        exited = [self._managers[task_id] for task_id in task_ids - running if task_id in self._managers]
        await self._files.sweep(running, [manager.task for manager in exited if manager.state.ended])
        unended = {task_id for task_id, manager in self._managers.items() if not manager.state.ended}
        self._context.single_files.sweep(running | unended)

    async def _remove(self, container: ContainerInfo, *, cut_off: bool) -> bool:
        """Stops and removes a container, and returns whether that succeeded. With ``cut_off``, it is disconnected
        from the cluster's networks first.
        """
        if not await self._stop(container, cut_off=cut_off):
            return False
        try:
            if isinstance(manager := self._managers.get(container.task_id), TaskManager):
                await manager.image_volumes.remove_container(manager.task, self._context.volumes)
            else:
                await self._engine.remove(container.id)
        except PyswarmError as exc:
            log.warning("cannot remove a container", container=container.name, reason=str(exc))
            return False
        return True

    async def _stop(self, container: ContainerInfo, *, cut_off: bool) -> bool:
        """Stops a container, and returns whether that succeeded. With ``cut_off``, it is disconnected from the
        cluster's networks first.
        """
        try:
            if cut_off:
                # Its addresses may belong to others by now.
                await self._engine.cut_off(container.name)
            await self._engine.stop(container.id, _GRACE_S)
        except PyswarmError as exc:
            log.warning("cannot stop a container", container=container.name, reason=str(exc))
            return False
        return True

    # --- from the task managers ---

    def _ended_holder(self, task: Task) -> Task | None:
        return ended_holder(task, [(manager.task, manager.state) for manager in self._managers.values()])

    def _status_changed(self, task_id: str) -> None:
        manager = self._managers[task_id]
        report = manager.report
        self._reports.put(task_id, report, is_routine=not report.macs and is_routine(manager.task, report.status))

    def _forgotten(self, task_id: str) -> None:
        self._managers.pop(task_id, None)
        self._reports.forget(task_id)

    # --- leaving ---

    async def remove_everything(self) -> UnremovedObjects:
        """Stops and removes the containers of all tasks, and removes all cluster networks from this host, for a
        node that leaves the swarm. Standalone containers are only disconnected. Returns the names of the
        containers and networks that could not be removed.
        """
        self._allowed = False
        containers = await self._engine.containers(self._node_id)
        removed = await asyncio.gather(*(self._remove(container, cut_off=False) for container in containers))
        for attachment in self._attachments():
            # Users' containers stay, but their networks could not be removed while they are connected.
            try:
                await attachment.disconnect()
            except PyswarmError as exc:
                log.warning(
                    "cannot disconnect a container from a network", task=attachment.task.name, reason=str(exc)
                )
        return UnremovedObjects(
            containers=[container.name for container, gone in zip(containers, removed, strict=True) if not gone],
            networks=await self._networks.leave_all(),
        )

    async def remove_files(self) -> None:
        """Removes all secrets, configs and mounts of single files from this host, even if containers use them."""
        await self._files.remove_all()
        self._context.single_files.sweep()

    async def leave_overlay(self) -> None:
        """Removes the overlay's devices and leaves the routing mesh, which works without the engine."""
        await self._networks.leave_overlay()

    def final_statuses(self) -> dict[str, TaskStatus]:
        """Returns the status to report for each task after its container was removed: SHUTDOWN, unless the task is
        in a later state.
        """
        now = timestamp(self._clock.now())
        return {task_id: stopped(status, None, now) for task_id, status in self.statuses.items()}
