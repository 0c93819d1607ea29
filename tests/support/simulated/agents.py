"""The agents of simulated hosts: they run the leader's tasks, and answer its queries."""

import asyncio
import hashlib
import math
import random
from collections.abc import Callable
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.databases import (
    require_database_in_place,
)
from pyswarm.common.docker.image_volumes import added_volumes, keeps_image_volumes, with_declared, with_volumes
from pyswarm.common.docker.unnamed_data import (
    anonymous_paths,
    held_volumes,
    holder_among,
    reusable_volumes,
    task_keeps_unnamed_data,
)
from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError, Unavailable, causes_of
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import ContainerStatus, NodeState, Task, TaskState, timestamp
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import JobOrder, NodeJobStatus
from pyswarm.common.types.volume import TaskVolume
from pyswarm.common.volumes.epochs import epoch_label
from pyswarm.common.volumes.settings import engine_options
from pyswarm.manager.consensus.state import Event, Store, View
from pyswarm.manager.consensus.state.loop import StoreLoop
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.queries.broker import QUERY_TIMEOUT_S, NodeUnreachable
from pyswarm.manager.tasks.dispatcher.statuses import StatusReport, StatusWriter
from pyswarm.proto import queries
from pyswarm.proto.jobs import COPY_BACKUPS
from support.simulated.host import Container, Directory, Host
from support.simulated.jobs import Job
from support.swarm import SoleLeader

#: Images whose name begins with this have a ``VOLUME`` at ``IMAGE_PATH``.
IMAGE_WITH_VOLUME, IMAGE_PATH = "cache", "/var/cache"
#: Further images, each with its ``VOLUME``.
IMAGE_PATHS = {"pg:17": "/var/lib/postgresql/data", "pg:18": "/var/lib/postgresql", "app:1": "/a", "app:2": "/b"}
IMAGE_PATHS |= dict.fromkeys(("queue:1", "queue:2", "queue:files"), "/queue")
#: The only image that has files in its ``VOLUME``.
IMAGE_WITH_FILES = "queue:files"
_IMAGE_VARIABLES = {
    "pg:17": ["PGDATA=/var/lib/postgresql/data"],
    "pg:18": ["PGDATA=/var/lib/postgresql/18/docker"],
}
#: The containers of these images take ``_START_S`` to become ready, and exit with 0 after ``_RUN_S``.
SLOW_IMAGE, BRIEF_IMAGE = "slow:1", "brief:1"
_START_S, _RUN_S = 100.0, 40.0
#: How long a host is silent before its node counts as down.
DOWN_AFTER_S = 5.0
#: How long the order for a job, or its answer, is on its way at most.
JOB_DELAY_S = 0.5


class Application(Protocol):
    """The interface of the simulated application in the containers, which is told when a container starts and
    stops.
    """

    def started(self, host: Host, container: Container) -> None: ...
    def stopping(self, host: Host, container: Container) -> None: ...


class Network(QueryBroker):
    """Takes the leader's queries to the hosts. An answer is lost if its host fails meanwhile."""

    def __init__(self, store: Store, clock: Clock, hosts: list[Host], rng: random.Random) -> None:
        self.raft: Any = SoleLeader()
        super().__init__(store, self.raft, clock, is_reachable=lambda _node_id: True)
        self._hosts, self._rng = hosts, rng
        self.failures: list[BaseException] = []
        self._jobs: dict[tuple[str, str], tuple[int, NodeJobStatus]] = {}
        #: When each job that takes time was first ordered, by its key and sequence.
        self._began_s: dict[tuple[str, int], float] = {}

    def reach(self, node_id: str) -> Host:
        node = self._store.view.nodes.get(node_id)
        host = next((host for host in self._hosts if host.node_id == node_id and host.is_up), None)
        if host is None or node is None or node.status.is_away:
            raise NodeUnreachable("the node is down")
        host.trash_s = self._store.view.cluster.spec.pyswarm.volume_trash_s
        return host

    async def ask(
        self, node_id: str, query: Any, request: Any, extra_s: float = 0.0, at_most_s: float = math.inf
    ) -> Any:
        self.reach(node_id)
        if query in (queries.FOREIGN_USE, queries.MARK_MOVED_PATHS):
            # The leader asks this at intervals. Drawing its delays would change what every seed stands for.
            return self._answer(self.reach(node_id), query, request)
        if query is queries.INSPECT_PATHS and (inspection_s := self.reach(node_id).inspection_s):
            timeout_s = min(QUERY_TIMEOUT_S + extra_s, at_most_s)
            await self._clock.sleep(min(inspection_s, timeout_s))
            if inspection_s > timeout_s:
                raise NodeUnreachable("the node does not answer")
        limit_s = JOB_DELAY_S if query is queries.RUN_JOB else 0.01
        await self._clock.sleep(self._rng.uniform(0, limit_s))
        answer = self._answer(self.reach(node_id), query, request)
        await self._clock.sleep(self._rng.uniform(0, limit_s))
        host = self.reach(node_id)
        if query is queries.RUN_JOB:
            host.unreported.pop(request.key, None)
        return answer

    def _answer(self, host: Host, query: Any, request: Any) -> Any:
        answers: dict[str, Callable[[Any], Any]] = {
            queries.LIST_VOLUMES.name: host.list_volumes,
            queries.REMOVE_VOLUME.name: host.remove_volume,
            queries.PRUNE_VOLUMES.name: host.prune_volumes,
            queries.INSPECT_PATHS.name: host.inspect_paths,
            queries.FOREIGN_USE.name: host.foreign_use,
            queries.INSPECT_BINDS.name: lambda paths: [host.path_state(path) for path in paths],
            queries.NODE_PROOFS.name: lambda _: list(host.proofs),
            queries.RUN_JOB.name: lambda order: self._run(host, order),
            queries.LIST_TRASH.name: lambda _: host.list_trash(),
            queries.UNDELETE_VOLUME.name: host.undelete_volume,
            queries.PURGE_TRASH.name: host.purge_trash,
            queries.MARK_MOVED_PATHS.name: host.moved_away.update,
        }
        if query.name not in answers:
            raise InvalidArgument(f"unknown query {query.name}")
        return answers[query.name](request)

    def _run(self, host: Host, order: JobOrder) -> NodeJobStatus:
        sequence, status = self._jobs.get((host.node_id, order.key), (-1, NodeJobStatus()))
        if order.sequence < sequence:
            raise Unavailable("there is a later order", ErrorCause.LATER_ORDER)
        if order.sequence > sequence:
            job = Job(host, order, self.reach)
            if duration_s := job.duration_s():
                began_s = self._began_s.setdefault((order.key, order.sequence), self._clock.monotonic())
                if (share := (self._clock.monotonic() - began_s) / duration_s) < 1:
                    # restic reports no progress of a copy.
                    total_bytes = 0 if order.action == COPY_BACKUPS.name else job.total_bytes()
                    return NodeJobStatus(done_bytes=int(share * total_bytes), total_bytes=total_bytes)
            try:
                status = NodeJobStatus(ended=True, result=job.run())
            except PyswarmError as exc:
                status = NodeJobStatus(ended=True, error=str(exc), error_code=exc.code, causes=causes_of(exc))
            except Exception as exc:  # noqa: BLE001 - the leader's loops would only log it
                self.failures.append(exc)
                status = NodeJobStatus(ended=True, error=str(exc), error_code=InvalidArgument.code)
            self._jobs[host.node_id, order.key] = order.sequence, status
        return status

    async def use_store(self, repository: Repository, request: StoreRequest, body: bytes) -> bytes:
        """Answers a request to a backup store from a simulated host's disk, in place of
        ``RepositoryRelay.send``.
        """
        await self._clock.sleep(self._rng.uniform(0, 0.01))
        host = self.reach(repository.node_id)
        snapshots = host.repositories.get(repository.directory)
        match request.verb, request.type:
            case "list", kind:
                names = host.records if kind == "records" else snapshots or ()
                return msgspec.json.encode([{"name": name} for name in names])
            case "size", "config" if snapshots is not None:
                return b"1"
            case "get", "records" if request.name in host.records:
                return host.records[request.name]
            case "put", "records":
                host.records[request.name] = body
            case "delete", "records":
                host.records.pop(request.name, None)
            case _:
                raise NotFound("no such file")
        return b""


class Agents(StoreLoop):
    """Runs the store's tasks on the simulated hosts, and reports their states. Also marks nodes as ready or down,
    as the dispatcher does from heartbeats.

    ``wake_in(0)`` tells it that a host has changed.
    """

    name = "agents"

    def __init__(self, store: Store, clock: Clock, hosts: list[Host], application: Application) -> None:
        super().__init__(store, clock)
        self._hosts, self._application = hosts, application
        self._writer = StatusWriter(store, clock)
        self._silent_since_s: dict[str, float] = {}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._writer.run())
            await super().run()

    async def begin(self, view: View) -> None:
        """Does nothing, as the hosts hold all state."""

    def handle(self, event: Event) -> None:
        """Ignores the event, as each tick checks everything."""

    async def tick(self) -> None:
        up = {host.node_id: host for host in self._hosts if host.is_up and host.node_id in self.store.view.nodes}
        for node in list(self.store.view.nodes.values()):
            await self._note_heartbeat(node.id, is_heard=node.id in up)
        reports = {}
        for node_id, host in up.items():
            assigned = {t.id: t for t in self.store.view.tasks.by_node(node_id) if t.is_placed}
            assigned = {task_id: task for task_id, task in assigned.items() if not task.status.state.ended}
            if not host.is_up or host.node_id != node_id:
                continue
            for task_id in [each for each in host.containers if each not in assigned]:
                _remove(host, task_id)
            self._trash_left_volumes(host)
            for task in sorted(assigned.values(), key=lambda task: task.is_wanted):
                if (report := self._advance(host, task)) is not None:
                    reports[task.id] = report
        await self._writer.report(reports)

    async def _note_heartbeat(self, node_id: str, *, is_heard: bool) -> None:
        now_s = self.clock.monotonic()
        if is_heard:
            self._silent_since_s.pop(node_id, None)
        elif (left_s := self._silent_since_s.setdefault(node_id, now_s) + DOWN_AFTER_S - now_s) > 0:
            self.wake_in(left_s)
            return
        state = NodeState.READY if is_heard else NodeState.DOWN

        def build(tx: Any) -> None:
            if (node := tx.view.nodes.get(node_id)) is not None:
                tx.update(replace(node, status=node.status.turned(state, "", tx.now)))

        if (node := self.store.view.nodes.get(node_id)) is not None and node.status.state is not state:
            await self.store.update(build)

    def _advance(self, host: Host, task: Task) -> StatusReport | None:
        container, error = host.containers.get(task.id), ""
        if not task.is_wanted:
            if container is not None and container.is_running:
                if self._is_still_stopping(host, container):
                    return None
                self._application.stopping(host, container)
            _remove(host, task.id)
            state = TaskState.SHUTDOWN
        elif container is None and task.status.state.rank >= TaskState.READY.rank:
            state, error = TaskState.FAILED, "its container is gone"
        elif container is None:
            error = _refusal(host, task)
            state = TaskState.REJECTED if error else TaskState.READY
            container = None if error else _create(host, task)
        elif not container.is_running and (error := _moved_path(host, task)):
            _remove(host, task.id)
            state = TaskState.REJECTED
        else:
            is_due = task.desired_state is TaskState.RUNNING or _is_due_job(task)
            if is_due and host.can_start and not container.is_running:
                self._take_over(host, container)
                container.is_running, container.started_s = True, self.clock.monotonic()
                self._application.started(host, container)
            state = self._state_of(container) if container.is_running else TaskState.READY
        last = container or host.kept_containers.get(task.id)
        written = dict(last.written) if last is not None else {}
        noted = {**held_volumes(task), **added_volumes(task.spec)}
        if state is task.status.state and written.items() <= noted.items():
            return None
        status = replace(
            task.status,
            timestamp=timestamp(self.clock.now()),
            state=state,
            err=error,
            container_status=ContainerStatus(pid=int(state is TaskState.STARTING), exit_code=int(bool(error))),
            image_volumes=written,
            declared_paths=_declared_paths(task) if state is TaskState.RUNNING else None,
        )
        return StatusReport(status)

    def _take_over(self, host: Host, container: Container) -> None:
        """Gives a container that is about to start the anonymous volumes of its replica's former task."""
        task = container.task
        in_slot = self.store.view.tasks.by_slot(task.service_id, task.slot_key)
        holder = holder_among(other for other in in_slot if other.id in host.kept_containers)
        if holder is None or holder.id in host.containers:
            return
        image, own = task.spec.container_spec.image, added_volumes(task.spec)
        empty_paths = [] if image == IMAGE_WITH_FILES else own.keys() - container.written.keys()
        is_new_image = image != holder.spec.container_spec.image
        reused = reusable_volumes(task, holder, empty_paths, is_new_image=is_new_image)
        for path in reused:
            del host.volumes[own[path]]
        container.task, container.written = with_volumes(task, own | reused), container.written | reused

    def _trash_left_volumes(self, host: Host) -> None:
        """Removes the ended containers of the tasks that are deleted or whose volumes are left behind."""
        for task_id, container in list(host.kept_containers.items()):
            task = self.store.view.tasks.get(task_id)
            is_left = task is None or (task.unnamed_volumes is not None and task.unnamed_volumes.is_left_behind)
            if is_left and task_id not in host.containers:
                del host.kept_containers[task_id]
                for name in container.written.values():
                    host.trash_left(name)

    def _state_of(self, container: Container) -> TaskState:
        """Returns the state of a task whose container was started."""
        image, ran_s = container.task.spec.container_spec.image, self.clock.monotonic() - container.started_s
        left_s = {SLOW_IMAGE: _START_S, BRIEF_IMAGE: _RUN_S}.get(image, 0) - ran_s
        if left_s > 0:
            self.wake_in(left_s)
            return TaskState.STARTING if image == SLOW_IMAGE else TaskState.RUNNING
        return TaskState.COMPLETE if image == BRIEF_IMAGE else TaskState.RUNNING

    def _is_still_stopping(self, host: Host, container: Container) -> bool:
        now_s = self.clock.monotonic()
        if container.stopping_since_s is None:
            container.stopping_since_s = now_s
        left_s = container.stopping_since_s + host.stop_s - now_s
        if left_s > 0:
            self.wake_in(left_s)
        return left_s > 0


def _is_due_job(task: Task) -> bool:
    """Returns whether the task is a job's and is to run. Only the jobs of the brief image start."""
    return task.desired_state is TaskState.COMPLETE and task.spec.container_spec.image == BRIEF_IMAGE


def _remove(host: Host, task_id: str) -> None:
    """Removes a task's container, together with the volumes of its image that were never written to."""
    if (container := host.containers.pop(task_id, None)) is not None:
        for name in added_volumes(container.task.spec).values():
            if name not in container.written.values():
                host.volumes.pop(name, None)


def _declared_paths(task: Task) -> tuple[str, ...] | None:
    """Returns the ``VOLUME`` lines of the task's image, or None if the task's data may be lost."""
    spec = task.spec.container_spec
    if not keeps_image_volumes(task.service_labels, spec):
        return None
    path = IMAGE_PATH if spec.image.startswith(IMAGE_WITH_VOLUME) else IMAGE_PATHS.get(spec.image)
    return (path,) if path else ()


def _with_image_volume(task: Task) -> Task:
    container = task.spec.container_spec
    if task_keeps_unnamed_data(task) and container.image in IMAGE_PATHS:
        declared = [IMAGE_PATHS[container.image]]
        require_database_in_place(task, declared, _IMAGE_VARIABLES.get(container.image, ()))
        anonymous = anonymous_paths(container, declared)
        names = {path: hashlib.sha256(f"{task.id}{path}".encode()).hexdigest() for path in anonymous}
        return with_volumes(task, names | added_volumes(task.spec))
    paths = _declared_paths(task)
    return with_declared(task, paths) if paths else task


def _moved_path(host: Host, task: Task) -> str:
    for volume in task.volumes:
        if (mark := host.moved_away.get(volume.name)) is not None and mark.is_after(volume.recorded_at):
            return f"{volume.name} has moved to {mark.hostname}"
    return ""


def _refusal(host: Host, task: Task) -> str:
    if host.rejects_tasks:
        return "the engine cannot create containers"
    try:
        _with_image_volume(task)
    except PyswarmError as exc:
        return str(exc)
    if error := _moved_path(host, task):
        return error
    lost = (volume.name for volume in task.volumes if volume.has_data and not host.has(volume.name))
    foreign = (v.name for v in task.volumes if v.is_labelled and host.volumes.get(v.name, Directory()).is_foreign)
    unmounted = (
        v.name
        for v in task.volumes
        if v.mount_point and host.inspect_paths([v.name])[0].absent_disk(v.mount_point, v.inner_disks)
    )
    return next((f"volume {name} is missing" for name in (*lost, *foreign, *unmounted)), "")


def _create(host: Host, task: Task) -> Container:
    kept, task = added_volumes(task.spec), _with_image_volume(task)
    spec = task.spec.container_spec
    mounts = tuple(replace(m, source=m.source.replace("{{.Task.Slot}}", str(task.slot))) for m in spec.mounts)
    task = replace(task, spec=replace(task.spec, container_spec=replace(spec, mounts=mounts)))
    known = {volume.name: volume for volume in task.volumes}
    for mount in task.spec.container_spec.mounts:
        labels = mount.volume_options.labels if mount.volume_options is not None else {}
        wanted = known.get(mount.source, TaskVolume())
        if wanted.epoch:
            labels = labels | epoch_label(wanted.uid, wanted.epoch, wanted.name)
        new = Directory(labels=labels, size_bytes=wanted.size_bytes, options=engine_options(local_options(mount)))
        host.volumes.setdefault(mount.source, new).is_unused = False
    container = host.containers[task.id] = Container(task, written=kept)
    if container.has_unnamed_data:
        host.kept_containers[task.id] = container
    return container
