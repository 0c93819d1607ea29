"""Nodes with agents that run tasks in memory, for tests of the leader's loops in virtual time."""

import heapq
import itertools
from collections import Counter
from collections.abc import Callable

from msgspec.structs import replace

from pyswarm.common.docker.secrets_configs import file_keys
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.types import (
    ContainerStatus,
    EngineDescription,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeExtras,
    NodeState,
    NodeStatus,
    Resources,
    Task,
    TaskState,
    timestamp,
)
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.tasks.dispatcher.liveness import described
from pyswarm.manager.tasks.dispatcher.statuses import next_status
from pyswarm.manager.tasks.scheduler.requirements import host_ports

_ANY = Resources()


class FakeAgents(StoreLoop):
    """Simulates all agents of a cluster: runs the store's tasks in memory, and reports their states.

    The image decides what a container does. ``crash`` fails when started, ``once`` completes, and ``missing`` is
    rejected. ``unhealthy`` is started but never found healthy, and ends for that reason after ``health_s``. All
    others run until they are told to stop.

    ``containers`` are the containers that really run, whatever the store says. Two containers with one address, or
    with one port of their host, fail the test.
    """

    name = "agents"

    def __init__(self, store: Store, clock: Clock, *, start_s: float = 0.0, stop_s: float = 0.0) -> None:
        super().__init__(store, clock)
        self.start_s = start_s
        self.stop_s = stop_s
        #: How long it takes to prepare a task that is held, and the images that cannot be had.
        self.pull_s = 0.0
        self.missing = {"missing"}
        self.cut: set[str] = set()
        #: How long containers of an image run before they fail.
        self.lifetimes: dict[str, float] = {}
        #: Versions of secrets and configs with which containers fail when started.
        self.bad_files: set[str] = set()
        #: Tasks whose containers cannot be ended.
        self.hung: set[str] = set()
        self.containers: dict[str, Task] = {}
        self.running: Counter[str] = Counter()
        self.most_running: Counter[str] = Counter()
        self.health_s = 2.0
        #: The tasks that have an address in a network, or a port of a host.
        self._held: dict[tuple[str, str | HostPort], str] = {}
        self._due: list[tuple[float, int, str]] = []
        self._order = itertools.count()
        self._since: dict[str, tuple[TaskState, float]] = {}

    async def add_node(self, name: str, resources: Resources = _ANY, hostname: str = "") -> Node:
        """Adds a ready node to the store, and returns it."""
        node = Node(
            id=f"node-{name}",
            description=NodeDescription(
                hostname=hostname or name, resources=resources, engine=EngineDescription(live_restore=True)
            ),
            status=NodeStatus(state=NodeState.READY),
        )
        await self.store.update(lambda tx: tx.create(node))
        return node

    async def set_state(self, node_id: str, state: NodeState) -> None:
        """Sets a node's state, as the dispatcher does when heartbeats stop or come back."""

        now = timestamp(self.clock.now())
        await self._change(node_id, lambda n: replace(n, status=n.status.turned(state, "", now)))

    async def set_availability(
        self, node_id: str, availability: NodeAvailability, order: str = "stop-first"
    ) -> None:
        """Sets a node's availability and drain order in the store, as ``node update`` does."""
        extras = NodeExtras(drain_order=order)
        await self._change(
            node_id,
            lambda n: replace(n, spec=replace(n.spec, availability=availability, pyswarm=extras)),
        )

    async def set_labels(self, node_id: str, **labels: str) -> None:
        """Does the same as ``node update``: sets these labels and removes all others."""
        await self._change(node_id, lambda n: replace(n, spec=replace(n.spec, labels=labels)))

    async def set_resources(self, node_id: str, resources: Resources) -> None:
        """Changes the resources of the node's host."""
        await self._change(node_id, lambda n: replace(n, description=replace(n.description, resources=resources)))

    async def _change(self, node_id: str, changed: Callable[[Node], Node]) -> None:
        await self.store.update(lambda tx: tx.update(changed(tx.view.nodes.find(node_id))))

    async def lose(self, node_id: str) -> None:
        """Cuts the network to a node: it counts as down, and its containers go on unseen."""
        self.cut.add(node_id)
        await self.set_state(node_id, NodeState.DOWN)

    async def heal(self, node_id: str) -> None:
        """Brings a node back, with its engine."""
        self.cut.discard(node_id)
        await self._tell_of_engine(node_id, "")

    async def lose_engine(self, node_id: str) -> None:
        """Takes away a node's engine: its containers go on, but cannot be started or ended."""
        self.cut.add(node_id)
        await self._tell_of_engine(node_id, "cannot connect")

    async def _tell_of_engine(self, node_id: str, error: str) -> None:
        now = timestamp(self.clock.now())
        said = {"engine_error": error, "engine_lost": bool(error)}
        await self._change(node_id, lambda n: described(n, replace(n.description, **said), now))

    def destroy(self, node_id: str) -> None:
        """Destroys a host and everything that ran on it."""
        self.cut.add(node_id)
        for task_id in [t.id for t in self.containers.values() if t.node_id == node_id]:
            self.stop(task_id)

    async def begin(self, view: View) -> None:
        for task in list(view.tasks.values()):
            self._advance(task)

    def handle(self, event: Event) -> None:
        if isinstance(event.obj, Task):
            if event.new is None:
                assert event.obj.id not in self.containers or event.obj.node_id not in self.cut, (
                    f"task {event.obj.id} was forgotten while it ran on a node that is cut off"
                )
                self.stop(event.obj.id)
            else:
                self._advance(event.obj)
        elif isinstance(event.obj, Node) and event.new is not None:
            for task in self.store.view.tasks.by_node(event.obj.id):
                self._advance(task)

    def _advance(self, task: Task) -> None:
        if task.is_placed and not task.status.state.ended:
            heapq.heappush(self._due, (self.clock.monotonic(), next(self._order), task.id))

    async def tick(self) -> None:
        reports: dict[str, TaskState] = {}
        while self._due and self._due[0][0] <= self.clock.monotonic():
            task = self.store.view.tasks.get(heapq.heappop(self._due)[2])
            if task is None or task.node_id in self.cut or task.status.state.ended:
                continue
            state = self._next(task)
            if state is not None and state is not task.status.state:
                reports[task.id] = state
            if len(reports) >= MAX_CHANGES:
                await self.report(reports)
                reports = {}
            await self.slices.pause()
        if reports:
            await self.report(reports)
        if self._due:
            self.wake_in(self._due[0][0] - self.clock.monotonic())

    def _next(self, task: Task) -> TaskState | None:
        if not task.is_wanted:
            if task.id in self.hung:
                return None
            if not self._elapsed(task, TaskState.SHUTDOWN, self.stop_s if task.id in self.containers else 0.0):
                return None
            self.stop(task.id)
            return TaskState.SHUTDOWN
        image = task.spec.container_spec.image.removesuffix(":latest")
        if image in self.missing:
            return TaskState.REJECTED
        if task.desired_state is TaskState.READY:
            is_prepared = task.status.state is TaskState.READY or self._elapsed(task, TaskState.READY, self.pull_s)
            return TaskState.READY if is_prepared else None
        if task.id not in self.containers:
            health_s = self.health_s if image == "unhealthy" else 0.0
            if not self._elapsed(task, TaskState.RUNNING, self.start_s + health_s):
                return TaskState.STARTING if health_s else None
            if image in ("crash", "unhealthy") or self._has_bad_file(task):
                return TaskState.FAILED
            self._start(task)
            return TaskState.RUNNING
        if image in self.lifetimes and self._elapsed(task, TaskState.FAILED, self.lifetimes[image]):
            self.stop(task.id)
            return TaskState.FAILED
        if image == "once":
            self.stop(task.id)
            return TaskState.COMPLETE
        return TaskState.RUNNING

    def _has_bad_file(self, task: Task) -> bool:
        return any(file_id in self.bad_files for _, file_id in file_keys(task.spec.container_spec))

    def _start(self, task: Task) -> None:
        self.containers[task.id] = task
        for key in self._alone(task):
            holder = self._held.setdefault(key, task.id)
            assert holder == task.id, f"{key} is there twice: {holder} and {task.id}"
        self.running[task.service_id] += 1
        self.most_running[task.service_id] = max(self.most_running[task.service_id], self.running[task.service_id])

    def stop(self, task_id: str) -> None:
        """Removes a container."""
        task = self.containers.pop(task_id, None)
        if task is not None:
            self.running[task.service_id] -= 1
            for key in self._alone(task):
                del self._held[key]

    def _alone(self, task: Task) -> list[tuple[str, str | HostPort]]:
        """Returns the task's addresses and host ports, which only one container can have at a time."""
        addresses = [(attached.network_id, attached.addr) for attached in task.networks]
        return [*addresses, *((task.node_id, port) for port in host_ports(task))]

    async def fail(self, task_id: str) -> None:
        """Ends a container, which its agent reports."""
        self.stop(task_id)
        await self.report({task_id: TaskState.FAILED})

    def _elapsed(self, task: Task, towards: TaskState, needed_s: float) -> bool:
        now_s = self.clock.monotonic()
        known = self._since.get(task.id)
        if known is None or known[0] is not towards:
            known = self._since[task.id] = (towards, now_s)
        if now_s - known[1] >= needed_s - 1e-9:
            return True
        heapq.heappush(self._due, (known[1] + needed_s, next(self._order), task.id))
        return False

    async def report(self, reports: dict[str, TaskState]) -> None:
        """Stores what agents report about their tasks."""
        now = timestamp(self.clock.now())

        def build(tx: Transaction) -> None:
            for task_id, state in reports.items():
                task = tx.view.tasks.get(task_id)
                if task is None or state is task.status.state:
                    continue
                failed = state in (TaskState.FAILED, TaskState.REJECTED)
                status = replace(
                    task.status,
                    timestamp=now,
                    state=state,
                    err=f"it {state.value}" if failed else "",
                    container_status=ContainerStatus(exit_code=1 if failed else 0),
                )
                if (stored := next_status(task, status, tx.now)) is not None:
                    tx.update(replace(task, status=stored))

        await self.store.update(build)
