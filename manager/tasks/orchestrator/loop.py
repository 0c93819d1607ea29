"""The loop that reconciles the tasks of every service with its spec.

A service that is as it should be is calm. From then on only the slots in which something happens are planned, so
that one failed task out of ten thousand costs as little as one out of ten.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial

from pyswarm.common.compatibility import features
from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.stop_reasons import GROUP_ELSEWHERE, SIDECAR_UNFIT
from pyswarm.common.types import Node, NodeState, Service, Task, TaskState, timestamp
from pyswarm.manager.access.users.isolation import find_dependency
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, View
from pyswarm.manager.resources.fileversions.following import followed, newer_versions
from pyswarm.manager.resources.volume_records.sidecars import owner_name, same_stack
from pyswarm.manager.tasks.orchestrator.actions import VOLUME_ADOPTED, Plan, RollBack, Step
from pyswarm.manager.tasks.orchestrator.commit import commit_steps, tasks_of
from pyswarm.manager.tasks.orchestrator.drain import drains_start_first, is_leaving
from pyswarm.manager.tasks.orchestrator.fitness import Fitness, overbooked
from pyswarm.manager.tasks.orchestrator.plan import plan_removed, plan_service, plan_touched
from pyswarm.manager.tasks.orchestrator.plan_dependencies import is_gated, listens, waits_for
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active
from pyswarm.manager.tasks.orchestrator.plan_sidecar import plan_sidecar
from pyswarm.manager.tasks.orchestrator.timers import PlanTimers
from pyswarm.manager.tasks.orchestrator.version_order import dependency_gone_back, waits_for_versions

#: A service with more tasks than this is planned in a thread, as it would hold up the event loop.
LARGE_SERVICE_TASKS = 1_000

#: Keys of slots; None stands for the whole service.
Slots = dict[int | str, None] | None


class Dependents:
    """Knows which services wait for others, by the names of the others and by the secrets and configs they
    share.

    An index that is kept up to date change by change. Services that wait for nothing are not in it.
    """

    def __init__(self, services: Iterable[Service] = ()) -> None:
        self._waiting: defaultdict[str, set[str]] = defaultdict(set)
        self._ordered: dict[str, frozenset[FileKey]] = {}
        for service in services:
            self.change(None, service)

    def change(self, old: Service | None, new: Service | None) -> None:
        """Takes in that a service was made, changed or removed."""
        if old is not None and listens(old):
            for dependency in old.spec.pyswarm.depends_on:
                self._waiting[dependency.service].discard(old.id)
                if not self._waiting[dependency.service]:
                    del self._waiting[dependency.service]
        if new is not None and listens(new):
            for dependency in new.spec.pyswarm.depends_on:
                self._waiting[dependency.service].add(new.id)
        if old is not None:
            self._ordered.pop(old.id, None)
        if new is not None and new.spec.pyswarm.depends_on and (versions := newer_versions(new)):
            self._ordered[new.id] = frozenset(versions)

    def sharing_with(self, service: Service) -> Collection[str]:
        """The ids of the services with dependencies that last got a version of something this one follows."""
        files = followed(service.spec.task_template)
        return [service_id for service_id, own in self._ordered.items() if not own.isdisjoint(files)]

    def of(self, name: str) -> Collection[str]:
        """The ids of the services that wait for the one of this name."""
        return self._waiting.get(name, ())


class Orchestrator(StoreLoop):
    """Marks services that changes may concern, plans each once, and commits the steps of many together."""

    name = "orchestrator"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._dirty: dict[str, Slots] = {}
        self._calm: set[str] = set()
        self._global: set[str] = set()
        self._wakes = PlanTimers()
        #: By node, the tasks for which it became too small.
        self._overbooked: dict[str, frozenset[str]] = {}
        self._dependents = Dependents()
        #: The names of the services whose network a service or its tasks use, by its id.
        self._owners: dict[str, set[str]] = {}
        self._leading_since_s = self._last_s = 0.0

    async def run(self) -> None:
        """Records when leadership began, then follows the store."""
        self._leading_since_s = self._last_s = self.clock.now()
        await super().run()

    async def begin(self, view: View) -> None:
        tasks, services, nodes = list(view.tasks.values()), list(view.services.values()), list(view.nodes.values())
        self._dirty = dict.fromkeys(service.id for service in services)
        self._calm = set()
        self._global = {service.id for service in services if service.spec.mode.is_global}
        self._wakes = PlanTimers()
        self._dependents = Dependents(services)
        self._owners = {}
        self._dirty.update(dict.fromkeys(t.service_id for t in tasks if t.service_id))
        self._overbooked = {}
        for node in nodes:
            self._note_room(node.id, node)
            await self.slices.pause()

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Service):
            self._service_changed(
                event.obj, old if isinstance(old, Service) else None, new if isinstance(new, Service) else None
            )
        elif isinstance(event.obj, Task):
            if not (isinstance(old, Task) and isinstance(new, Task)) or _counts(old) != _counts(new):
                self._mark_dependents(event.obj.service_name)
            if self._matters(old if isinstance(old, Task) else None, new if isinstance(new, Task) else None):
                self._mark(event.obj.service_id, event.obj.slot_key)
        elif isinstance(event.obj, Node):
            self._node_changed(
                event.obj.id, old if isinstance(old, Node) else None, new if isinstance(new, Node) else None
            )

    def _service_changed(self, service: Service, old: Service | None, new: Service | None) -> None:
        if new is not None and new.spec.mode.is_global:
            self._global.add(service.id)
        else:
            self._global.discard(service.id)
        self._mark(service.id)
        self._dependents.change(old, new)
        self._mark_dependents(service.spec.name)
        for service_id in self._dependents.sharing_with(service):
            self._mark(service_id)

    def _node_changed(self, node_id: str, old: Node | None, new: Node | None) -> None:
        former, present = _judged(old), _judged(new)
        if former == present and (old is None or new is None or old.status.state is new.status.state):
            return
        if old is None or new is None or old.description.resources != new.description.resources:
            self._note_room(node_id, new)
        for service_id in self._global:
            self._mark(service_id, node_id)
        if former != present:
            # This order decides who gets the last room, and the plan for the loss of a host counts on it.
            for task in sorted(self.store.view.tasks.by_node(node_id), key=lambda task: task.service_id):
                self._mark(task.service_id, task.slot_key)

    def _note_room(self, node_id: str, node: Node | None) -> None:
        evicted = overbooked(node, self.store.view.tasks.by_node(node_id)) if node is not None else None
        if evicted:
            self._overbooked[node_id] = evicted
        else:
            self._overbooked.pop(node_id, None)

    def _mark(self, service_id: str, slot: int | str | None = None) -> None:
        """Has a service planned, or only one of its slots if the service is calm."""
        if not service_id:
            return  # a container that a user attached to a network
        if slot is None or service_id not in self._calm:
            self._calm.discard(service_id)
            self._dirty[service_id] = None
            return
        slots = self._dirty.setdefault(service_id, {})
        if slots is not None:
            slots[slot] = None

    async def tick(self) -> None:
        for service_id, slot in self._wakes.take(self.clock.monotonic()):
            self._mark(service_id, slot)
        while self._dirty:
            await self._commit(await self._plan_some())
        if (next_s := self._wakes.next_s()) is not None:
            self.wake_in(next_s - self.clock.monotonic())

    async def _plan_some(self) -> list[Step]:
        """Plans marked services until their steps fill a transaction."""
        steps: list[Step] = []
        while self._dirty and len(steps) < MAX_CHANGES:
            service_id = next(iter(self._dirty))
            slots = self._dirty.pop(service_id)
            # Plans ask for a time of day. If the clock is set back meanwhile, that must not make the wait longer.
            ahead_s = self.clock.monotonic() - self.clock.now()
            plan = self._plan_slots(service_id, slots) if slots is not None else None
            if plan is None:
                slots, plan = None, await self._plan(service_id)
            (self._calm.add if plan.calm else self._calm.discard)(service_id)
            self._wakes.set(service_id, slots, None if plan.wake_at_s is None else ahead_s + plan.wake_at_s)
            steps.extend(plan.steps)
            await self.slices.pause()
        return steps

    async def _plan(self, service_id: str) -> Plan:
        view = self.store.view
        service = view.services.get(service_id)
        tasks = view.tasks.by_service(service_id)
        self._owners.pop(service_id, None)
        if service is None:
            return plan_removed(tasks)
        if steps := self._plan_sidecar(service, tasks):
            return Plan(steps)
        limited = service.spec.task_template.placement.max_replicas > 0
        nodes = _nodes_of(view, None if service.spec.mode.is_global or limited else tasks)
        (now_s, since_s), evicted = self._times(), self._evicted()
        if dependency := dependency_gone_back(view, service, timestamp(now_s)):
            return Plan(
                (Step(service, (RollBack(f"update rolled back: its dependency {dependency} went back"),)),)
            )
        waiting = waits_for(service, partial(self._find, service))
        if not waiting and not is_gated(service):
            waiting = waits_for_versions(view, service)
        plan = partial(
            plan_service,
            service,
            tasks,
            nodes,
            now_s,
            waiting,
            evicted,
            since_s,
            is_upgraded=self._is_upgraded(),
            emptying=_emptying(view, nodes, now_s),
        )
        if max(len(tasks), service.spec.replicas, service.spec.completions) <= LARGE_SERVICE_TASKS:
            return plan()
        # The function is pure, and is given immutable objects and private copies, so any thread may run it.
        return await asyncio.to_thread(plan)

    def _plan_sidecar(self, service: Service, tasks: Sequence[Task]) -> tuple[Step, ...]:
        used = (task.spec.pyswarm.network_service for task in tasks if task.is_wanted)
        if not (names := {owner_name(service.spec), *used} - {""}):
            return ()
        self._owners[service.id] = names
        view = self.store.view
        owners = (
            each for each in map(view.services.by_name, names) if each and same_stack(service.spec.labels, each)
        )
        return plan_sidecar(service, tasks, [task for each in owners for task in view.tasks.by_service(each.id)])

    def _plan_slots(self, service_id: str, slots: Iterable[int | str]) -> Plan | None:
        """The plan for these slots alone; None if the whole service has to be planned."""
        view = self.store.view
        service = view.services.get(service_id)
        if service is None or service_id in self._owners:
            return None
        keys = list(slots)
        tasks = [task for key in keys for task in view.tasks.by_slot(service_id, key)]
        nodes = _nodes_of(view, tasks)
        for key in keys:
            if isinstance(key, str) and (node := view.nodes.get(key)) is not None:
                nodes[key] = node
        now_s, since_s = self._times()
        return plan_touched(
            service,
            keys,
            tasks,
            nodes,
            now_s,
            self._evicted(),
            since_s,
            is_upgraded=self._is_upgraded(),
            emptying=_emptying(view, nodes, now_s),
        )

    def _is_upgraded(self) -> bool:
        return self.store.can_store(features.PREPARED_REPLACEMENTS)

    def _times(self) -> tuple[float, float]:
        """The time, and when this manager began to lead. If its clock was set back, it counts as leading since
        now."""
        now_s = self.clock.now()
        if now_s < self._last_s:
            self._leading_since_s = now_s
        self._last_s = now_s
        return now_s, self._leading_since_s

    def _find(self, dependent: Service, name: str) -> tuple[Service, Sequence[Task]] | None:
        view = self.store.view
        service = find_dependency(view, dependent.spec, name)
        return (service, view.tasks.by_service(service.id)) if service is not None else None

    def _mark_dependents(self, name: str) -> None:
        sidecars = (service_id for service_id, names in self._owners.items() if name in names)
        for service_id in (*self._dependents.of(name), *sidecars):
            self._mark(service_id)

    def _evicted(self) -> frozenset[str]:
        return frozenset().union(*self._overbooked.values())

    async def _commit(self, steps: list[Step]) -> None:
        # The change that made a step void may need no plan by itself, so what the step was about is planned again.
        for step in await commit_steps(self.store, steps, "orchestrator"):
            tasks = tasks_of(step)
            for task in tasks:
                self._mark(task.service_id, task.slot_key)
            if step.service is not None and not tasks:
                self._mark(step.service.id)

    def _matters(self, old: Task | None, new: Task | None) -> bool:
        """Whether a decision may depend on a task's change. Most changes are only steps on its way to running.

        While a service is updated, each plan is one of the whole service, so the changes that its own steps cause
        are left out then: a plan leaves nothing to do.
        """
        view, task = self.store.view, new or old
        service = view.services.get(task.service_id) if task is not None else None
        if service is None or service.id in self._owners:
            return True
        if old is None or new is None or old.desired_state is not new.desired_state:
            # No plan stops a task for these reasons, or gives it up as a failover does.
            return not is_active(service) or (
                new is not None
                and (
                    new.stop_reason in (VOLUME_ADOPTED, SIDECAR_UNFIT, GROUP_ELSEWHERE)
                    or new.status.state is TaskState.ORPHANED
                )
            )
        if (old.domain_port, old.domain_target) != (new.domain_port, new.domain_target):
            return True  # the plan that sets it does nothing else
        if old.stop_reason != new.stop_reason:
            return True  # a user has started a slot that was not restarted
        if old.status.state.ended is not new.status.state.ended:
            # If the update told it to end, only a held task of its slot waits for that.
            is_awaited = any(t.desired_state is TaskState.READY for t in self._siblings(new))
            return new.is_wanted or is_awaited or not is_active(service)
        if new.replaces and new.status.state in (TaskState.READY, TaskState.RUNNING):
            # The task that it replaces waits until it is prepared, and those of other slots until it runs.
            return old.status.state is not new.status.state
        if new.waits_for_address and not old.waits_for_address:
            return is_active(service)
        if old.is_placed is not new.is_placed:
            # Its node may have changed while the placement was on its way.
            node = view.nodes.get(new.node_id)
            if node is None:
                return True
            if Fitness(service, {node.id: node}, self._overbooked.get(node.id, ())).lost_because(new):
                return True
            # A task on a node that is down may have gone on until this one was placed.
            return any(_is_down(view.nodes.get(t.node_id)) for t in self._siblings(new))
        if new.status.state is TaskState.RUNNING and old.status.state is not TaskState.RUNNING:
            # An update waits for its tasks to run, and a task that leaves its node waits for its replacement.
            return service.update_status is not None or bool(self._siblings(new))
        return old.status.is_paused != new.status.is_paused and is_active(service)

    def _siblings(self, task: Task) -> list[Task]:
        """The other tasks of the slot that are wanted."""
        slot = self.store.view.tasks.by_slot(task.service_id, task.slot_key)
        return [t for t in slot if t.is_wanted and t.id != task.id]


def _nodes_of(view: View, tasks: Iterable[Task] | None) -> dict[str, Node]:
    """The nodes that these tasks are on, or all nodes for None. Copying all nodes for each of many services would
    be most of the work."""
    if tasks is None:
        return {node.id: node for node in view.nodes.values()}
    task_nodes: Mapping[str, Node | None] = {task.node_id: view.nodes.get(task.node_id) for task in tasks}
    return {node_id: node for node_id, node in task_nodes.items() if node is not None}


def _emptying(view: View, nodes: Mapping[str, Node], now_s: float) -> frozenset[str]:
    drained = (node.id for node in nodes.values() if drains_start_first(node))
    return frozenset(each for each in drained if is_leaving(view.tasks.by_node(each), view.services.get, now_s))


def _is_down(node: Node | None) -> bool:
    return node is None or node.status.state is NodeState.DOWN


def _counts(task: Task) -> tuple[TaskState, bool, bool]:
    """The parts of a task for which services may wait that depend on the task's service."""
    return task.status.state, task.is_wanted, task.is_serving


def _judged(node: Node | None) -> tuple[object, ...]:
    """The parts of a node that decide whether tasks stay on it, and whether others have to wait for them."""
    if node is None:
        return ()
    about = node.description
    return (
        node.status.state is NodeState.DOWN,
        node.runs_on,
        node.status.addr,
        node.spec,
        about.hostname,
        about.platform,
        about.engine.labels,
        about.resources,
    )
