"""The leader's loop that deletes old tasks from the store, and marks the tasks of lost nodes as orphaned.
``plan_reaper.py`` has the rules.
"""

import heapq
from collections.abc import Sequence

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Cluster, ClusterSpec, Node, Service, Task
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, View
from pyswarm.manager.consensus.state.tables import SlotKey
from pyswarm.manager.tasks.orchestrator.actions import Step
from pyswarm.manager.tasks.orchestrator.commit import commit_steps, tasks_of
from pyswarm.manager.tasks.orchestrator.plan_reaper import orphaned_at_s, plan_reap
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished


class TaskReaper(StoreLoop):
    """The leader's loop that deletes old task records, and marks the tasks of lost nodes as orphaned.

    It checks a slot whenever one of its tasks is created, gets a node, is told to stop, or ends, among other
    occasions.
    """

    name = "reaper"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._dirty: dict[SlotKey, None] = {}
        #: A heap of the nodes that are down, each with the time at which its tasks are orphaned.
        self._due: list[tuple[float, str]] = []

    async def begin(self, view: View) -> None:
        self._dirty, self._due = {}, []
        tasks, nodes = list(view.tasks.values()), list(view.nodes.values())
        self._mark(tasks)
        for node in nodes:
            self._note_down(None, node)

    def retry(self, failed: Sequence[FailedObject]) -> None:
        for kind, object_id in failed:
            if kind == "service":
                self._mark(self.store.view.tasks.by_service(object_id))
            else:
                self._dirty["", object_id] = None

    def handle(self, event: Event) -> None:
        obj, old, new = event.obj, event.old, event.new
        if isinstance(obj, Task):
            if (
                not isinstance(old, Task)
                or not isinstance(new, Task)
                or _reaping_fields(old) != _reaping_fields(new)
            ):
                self._mark([obj])
        elif isinstance(obj, Service) and (new is None or _has_finished_update(old, obj)):
            self._mark(self.store.view.tasks.by_service(obj.id))
        elif isinstance(obj, Node):
            if new is None:
                self._mark(self.store.view.tasks.by_node(obj.id))
            self._note_down(old if isinstance(old, Node) else None, new if isinstance(new, Node) else None)
        elif isinstance(obj, Cluster) and (not isinstance(old, Cluster) or _limit(old) != _limit(obj)):
            self._mark(list(self.store.view.tasks.values()))

    def _note_down(self, old: Node | None, new: Node | None) -> None:
        """Schedules the orphaning of a node's tasks, if the node has gone down."""
        at_s = orphaned_at_s(new) if new is not None else None
        if new is not None and at_s is not None and (old is None or orphaned_at_s(old) != at_s):
            heapq.heappush(self._due, (at_s, new.id))

    async def tick(self) -> None:
        now_s = self.clock.now()
        while self._due and self._due[0][0] <= now_s:
            node_id = heapq.heappop(self._due)[1]
            self._mark(self.store.view.tasks.by_node(node_id))
        await self._reap()
        if self._due:
            self.wake_in(self._due[0][0] - self.clock.now())

    async def _reap(self) -> None:
        while self._dirty:
            for step in await commit_steps(self.store, await self._plan_some(), "task reaper", self.retries):
                self._mark(tasks_of(step))

    async def _plan_some(self) -> list[Step]:
        steps: list[Step] = []
        while self._dirty and len(steps) < MAX_CHANGES:
            key = next(iter(self._dirty))
            del self._dirty[key]
            view = self.store.view
            service_id = key[0]
            tasks = _tasks_in(view, key)
            task_nodes = {task.node_id: view.nodes.get(task.node_id) for task in tasks}
            nodes = {node_id: node for node_id, node in task_nodes.items() if node is not None}
            service, limit = view.services.get(service_id), _limit(view.cluster)
            owner = FailedObject("service", service_id) if service_id else FailedObject("task", str(key[1]))
            with self.retries.contain(owner):
                steps.extend(plan_reap(tasks, service, nodes, limit, self.clock.now()))
            await self.slices.pause()
        return steps

    def _mark(self, tasks: list[Task]) -> None:
        self._dirty.update(dict.fromkeys(map(_key_of, tasks)))


def _has_finished_update(old: object, service: Service) -> bool:
    """Returns whether a change has ended the service's update, and has not begun another."""
    was_updating = isinstance(old, Service) and is_unfinished(old) and old.spec_version == service.spec_version
    return was_updating and not is_unfinished(service)


def _key_of(task: Task) -> SlotKey:
    """Returns the key of the task's slot: the service's ID, and the slot's number or node.

    A container that a user attached to a network has no slot, so its key is made of the task's ID.
    """
    return (task.service_id, task.slot_key) if task.service_id else ("", task.id)


def _tasks_in(view: View, key: SlotKey) -> list[Task]:
    service_id, slot = key
    if service_id:
        return view.tasks.by_slot(service_id, slot)
    task = view.tasks.get(str(slot))
    return [task] if task is not None else []


def _reaping_fields(task: Task) -> tuple[object, ...]:
    """Returns the task's desired state, whether it has ended, its node, and whether it has used data. When one of
    these changes, the tasks of its replica are checked again for deletion.
    """
    has_used_mounts = bool(task.spec.container_spec.mounts) and task.status.running_since is not None
    return (task.desired_state, task.status.state.ended, task.node_id, task.unnamed_volumes, has_used_mounts)


def _limit(cluster: Cluster | None) -> int:
    return (cluster.spec if cluster is not None else ClusterSpec()).task_history_limit
