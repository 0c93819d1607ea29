"""Tracks the tasks and reserved resources of every node for the scheduler, change by change."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, nullcontext

from msgspec.structs import replace

from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.types import Node, Resources, Task, TaskState
from pyswarm.common.types.node import GenericResource
from pyswarm.common.types.volume import TaskVolume
from pyswarm.manager.tasks.scheduler.failures import Failures
from pyswarm.manager.tasks.scheduler.generic import GenericStock
from pyswarm.manager.tasks.scheduler.requirements import host_ports
from pyswarm.manager.tasks.scheduler.routes import SwarmRoutes

#: The least number of node changes that are remembered. A ``NodeOrder`` that has missed a forgotten change checks
#: every node again.
MAX_TOUCHED = 20_000


#: The number of the service's tasks on a node, that of all tasks there, and the node's id.
Rank = tuple[int, int, str]


class NodeLoad:
    """A node together with its load: its number of tasks, and the resources and host ports that they reserve."""

    __slots__ = (
        "by_service",
        "generic",
        "host_ports",
        "id",
        "node",
        "placed",
        "reserved_cpus",
        "reserved_memory",
        "tasks",
        "volumes",
    )

    def __init__(self, node: Node) -> None:
        #: A copy of the node's ID. Ranking reads thousands of IDs, and few of the ``Node`` objects are in the
        #: processor's cache.
        self.id = node.id
        self.node = node
        #: The tasks that were placed on the node, by ID. ``ClusterLoad`` keeps them up to date.
        self.placed: Mapping[str, Task] = {}
        self.tasks = 0
        self.by_service: dict[str, int] = {}
        #: How many tasks publish each port in mode ``host``, those that still stop included.
        self.host_ports: Counter[HostPort] = Counter()
        self.generic = GenericStock()
        self.reserved_cpus = 0
        self.reserved_memory = 0
        #: By task, the volumes that may not exist yet.
        self.volumes: dict[str, tuple[TaskVolume, ...]] = {}

    def rank(self, service_id: str) -> Rank:
        """Returns the node's sort key for placing a task of the service. A node with a lower key is preferred.

        No two nodes have the same key. Adding tasks to a node must never lower its key, because the cached
        rankings (``NodeOrder``) notice such a change late.
        """
        return (self.by_service.get(service_id, 0) if service_id else 0, self.tasks, self.id)

    @property
    def free(self) -> Resources:
        """CPU and memory that no task reserves; may be negative after the node shrank."""
        total = self.node.description.resources
        return Resources(
            nano_cpus=total.nano_cpus - self.reserved_cpus,
            memory_bytes=total.memory_bytes - self.reserved_memory,
        )

    def free_for_volumes(self, wanted: Iterable[TaskVolume] = ()) -> int | None:
        """Returns how many bytes of the node's disk space for volumes stay free once the fixed-size volumes of its
        tasks and the ``wanted`` volumes are created.

        Returns None if the node has not reported its space.
        """
        space = self.node.description.volume_space
        if space is None:
            return None
        volumes = (*wanted, *(volume for volumes in self.volumes.values() for volume in volumes))
        new = {v.name: v.size_bytes for v in volumes if not v.has_data and v.name not in space.sizes}
        return space.free_bytes - sum(new.values())

    def free_generic(self, kind: str) -> int:
        """Returns how many of the node's generic resources of this kind are not given to any task."""
        return self.generic.free(kind, self.node.description.resources.generic_resources)

    def claim(self, wanted: Iterable[tuple[str, int]]) -> tuple[GenericResource, ...]:
        """Returns the node's generic resources that a task asking for ``wanted`` would get, without reserving
        them.
        """
        return self.generic.claim(wanted, self.node.description.resources.generic_resources)

    def still_has(self, claimed: Iterable[GenericResource]) -> bool:
        """Returns whether the node still offers all the named generic resources that a task was given."""
        offered = {r.named_resource_spec for r in self.node.description.resources.generic_resources}
        return all(r.named_resource_spec is None or r.named_resource_spec in offered for r in claimed)

    def add(self, task: Task, sign: int = 1) -> None:
        """Adds a task to the node's load (its counts of tasks, reserved resources, host ports and new volumes), or
        with ``sign=-1`` subtracts it. An ended task is ignored.
        """
        if task.status.state.ended:
            return
        reserved = task.spec.resources.reservations
        self.reserved_cpus += sign * reserved.nano_cpus
        self.reserved_memory += sign * reserved.memory_bytes
        if task.generic_resources:
            self.generic.add(task.generic_resources, sign)
        if sign < 0:
            self.volumes.pop(task.id, None)
        elif task.volumes:
            self.volumes[task.id] = task.volumes
        for key in host_ports(task):
            self.host_ports[key] += sign
            if not self.host_ports[key]:
                del self.host_ports[key]
        if task.is_wanted:
            self.tasks += sign
            if task.service_id:
                _count(self.by_service, task.service_id, sign)


class ClusterLoad:
    """The scheduler's in-memory model of all nodes, and of the tasks that are placed on each node.

    The tasks of a node that is not known yet are remembered until the node appears. ``touched`` lists the nodes
    that have changed in any other way than by getting more tasks. A cached filter result for a node stays valid
    until the node is listed there, except that its load may have grown.
    """

    def __init__(self, nodes: Iterable[Node] = (), tasks: Iterable[Task] = ()) -> None:
        self._loads: dict[str, NodeLoad] = {}
        self._tasks: dict[str, dict[str, Task]] = {}
        self._of_service: dict[str, dict[str, int]] = {}
        #: By the ID of each running task that an update is about to replace: its successor, and the ID of the
        #: running task's node.
        self._successors: dict[str, tuple[Task, str]] = {}
        self.failures = Failures()
        self.routes = SwarmRoutes()
        self.touched = ChangedNodes()
        for node in nodes:
            self.observe_node(node.id, node)
        for task in tasks:
            self.observe_task(None, task)

    @property
    def loads(self) -> Mapping[str, NodeLoad]:
        """Each node with its number of tasks and its reserved resources, by node ID."""
        return self._loads

    def find(self, node_id: str) -> Node | None:
        """Returns the node with this ID, or None if it is not known."""
        load = self._loads.get(node_id)
        return load.node if load is not None else None

    def of_service(self, service_id: str) -> Mapping[str, int]:
        """Returns the number of the service's tasks by node ID, for the nodes that have any.

        Tasks that have ended or were told to stop do not count. Neither does a task whose replacement an update is
        preparing, unless the service has a maximum per node.
        """
        return self._of_service.get(service_id, _NONE)

    def observe_node(self, node_id: str, node: Node | None) -> None:
        """Updates the scheduler's model of the nodes after a node was added, changed, or removed (``node`` is
        None).
        """
        load = self._loads.get(node_id)
        self.routes.observe_node(self.find(node_id), node)
        if node is not None and load is not None:
            load.node = node
        elif node is not None:
            load = self._loads[node_id] = NodeLoad(node)
            load.placed = self._tasks.setdefault(node_id, {})
            for task in load.placed.values():
                self._add(node_id, task)
        elif load is not None:
            for task in self._tasks.get(node_id, {}).values():
                self._add(node_id, task, -1)
            del self._loads[node_id]
            if not load.placed:
                del self._tasks[node_id]
            self.failures.forget_node(node_id)
        self.touched.note(node_id)

    def observe_task(self, old: Task | None, new: Task | None) -> None:
        """Updates the nodes' task counts and reserved resources after a task was created (``old`` is None),
        changed, or deleted (``new`` is None). A task that has just failed or was rejected is noted as a failure on
        its node.

        A task that is created for a certain node counts only once the scheduler has placed it.
        """
        if new is None:
            if old is not None and old.node_id:
                self.unplace(old.id, old.node_id)
            return
        if not new.is_placed:
            return
        tasks = self._tasks.setdefault(new.node_id, {})
        counted = tasks.get(new.id)
        tasks[new.id] = new
        if counted is None:
            self._add(new.node_id, new)
        elif _weight(counted) != _weight(new):
            self._add(new.node_id, counted, -1)
            self._add(new.node_id, new)
            self.touched.note(new.node_id)
        failed = new.status.state in _FAILED_STATES
        if failed and (counted is None or not counted.status.state.ended):
            self.failures.note(new, new.updated_at.timestamp())

    def observe_successor(self, task: Task, predecessor: Task) -> None:
        """Records that ``task`` is being prepared by an update, and starts only when it takes over from the
        running task ``predecessor``.

        The predecessor then keeps its resources, but no longer counts in its node's numbers of tasks, unless the
        service has a maximum per node.
        """
        if self.predecessor_of(task) is None:
            with self._recounted(predecessor.id, predecessor.node_id):
                self._successors[predecessor.id] = task, predecessor.node_id

    def forget_successor(self, task: Task) -> None:
        """Records that ``task`` no longer waits to take over from the running task that it replaces, so that this
        task counts in its node's numbers of tasks again. It undoes ``observe_successor``.
        """
        successor, node_id = self._successors.get(task.replaces, (None, ""))
        if successor is not None and successor.id == task.id:
            with self._recounted(task.replaces, node_id):
                del self._successors[task.replaces]

    def predecessor_of(self, task: Task) -> Task | None:
        """Returns the running task from which ``task`` is to take over, or None if no such task is recorded."""
        successor, node_id = self._successors.get(task.replaces, (None, ""))
        if successor is None or successor.id != task.id:
            return None
        return self._tasks.get(node_id, {}).get(task.replaces)

    @contextmanager
    def _recounted(self, task_id: str, node_id: str) -> Iterator[None]:
        """Takes a task out of its node's load during the ``with`` block, and adds it again afterwards. The block
        may change whether the task has a prepared replacement, which affects how the task counts.
        """
        counted = self._tasks.get(node_id, {}).get(task_id)
        with self.without(counted) if counted is not None else nullcontext():
            yield
        self.touched.note(node_id)

    @contextmanager
    def without(self, task: Task) -> Iterator[None]:
        """Leaves a placed task out of its node's load for the duration of the ``with`` block."""
        self._add(task.node_id, task, -1)
        try:
            yield
        finally:
            self._add(task.node_id, task)

    def place(self, task: Task, node_id: str, claimed: tuple[GenericResource, ...] = ()) -> None:
        """Adds a task that is about to be assigned to a node to that node's load, with its ``claimed`` generic
        resources.
        """
        if claimed:
            task = replace(task, generic_resources=claimed)
        self._tasks.setdefault(node_id, {})[task.id] = task
        self._add(node_id, task)

    def unplace(self, task_id: str, node_id: str) -> None:
        """Removes a task from a node's load, because its assignment was not stored or the task was deleted."""
        tasks = self._tasks.get(node_id)
        counted = tasks.pop(task_id, None) if tasks is not None else None
        if counted is None:
            return
        if not tasks and node_id not in self._loads:
            del self._tasks[node_id]
        self._add(node_id, counted, -1)
        self.touched.note(node_id)

    def tasks_on(self, node_id: str) -> Iterable[Task]:
        """Returns the tasks that were placed on a node, including those that have ended."""
        return self._tasks.get(node_id, {}).values()

    def _add(self, node_id: str, task: Task, sign: int = 1) -> None:
        load = self._loads.get(node_id)
        if load is None:
            return
        successor, _ = self._successors.get(task.id, (None, ""))
        if successor is not None and not any(own.spec.placement.max_replicas for own in (task, successor)):
            # Like a task that is stopping, a task with a successor keeps its resources but does not count in the
            # spread. It does count for a maximum per node, because it stays if its successor fails.
            task = replace(task, desired_state=TaskState.SHUTDOWN)
        load.add(task, sign)
        if task.service_id and task.is_wanted and not task.status.state.ended:
            nodes = self._of_service.setdefault(task.service_id, {})
            _count(nodes, node_id, sign)
            if not nodes:
                del self._of_service[task.service_id]


class ChangedNodes:
    """A bounded log of the IDs of changed nodes, in order. Each reader remembers the position up to which it has
    read.
    """

    def __init__(self) -> None:
        self._ids: list[str] = []
        self._first = 0

    @property
    def end(self) -> int:
        """The position in the log after its newest entry."""
        return self._first + len(self._ids)

    def note(self, node_id: str) -> None:
        """Appends the ID of a changed node, and drops the oldest entries if the log is too long."""
        self._ids.append(node_id)
        if len(self._ids) > 2 * MAX_TOUCHED:
            del self._ids[:MAX_TOUCHED]
            self._first += MAX_TOUCHED

    def since(self, position: int) -> list[str] | None:
        """Returns the node IDs logged from ``position`` on, or None if some of them have been dropped."""
        return self._ids[position - self._first :] if position >= self._first else None


_NONE: Mapping[str, int] = {}
_FAILED_STATES = (TaskState.FAILED, TaskState.REJECTED)


def _weight(task: Task) -> tuple[bool, bool]:
    """Returns whether the task has ended, and whether it is still meant to run. These two facts decide how the
    task counts in its node's load.
    """
    return task.status.state.ended, task.is_wanted


def _count(counts: dict[str, int], key: str, sign: int) -> None:
    left = counts.get(key, 0) + sign
    if left:
        counts[key] = left
    else:
        counts.pop(key, None)
