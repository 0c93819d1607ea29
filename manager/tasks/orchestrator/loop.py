"""The loop that reconciles the tasks of every service with its spec.

A replicated or global service is *calm* if its last plan found that its tasks match its spec, and had nothing to
change. For a calm service usually only the slots that change are planned, so that one failed task out of ten
thousand costs as little as one out of ten. ``update_progress.py`` does the same for a rolling update.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.types import Node, NodeState, Service, Task, TaskState, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, View
from pyswarm.manager.consensus.state.containment import owner_of
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.commit import commit_steps, tasks_of
from pyswarm.manager.tasks.orchestrator.drain import drains_start_first, is_leaving
from pyswarm.manager.tasks.orchestrator.features.dependents import Dependents
from pyswarm.manager.tasks.orchestrator.features.order import (
    awaited_services,
    next_wait_end,
    plan_from_other_services,
    plan_service,
)
from pyswarm.manager.tasks.orchestrator.features.recovery_order import (
    gate_dependent,
    is_failing_dependent,
    is_new_recovery,
)
from pyswarm.manager.tasks.orchestrator.features.sidecar import owner_names
from pyswarm.manager.tasks.orchestrator.fitness import Fitness, overbooked
from pyswarm.manager.tasks.orchestrator.plan import plan_removed, plan_touched
from pyswarm.manager.tasks.orchestrator.plan_context import NONE_OMITTED, OmittedSlots
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active
from pyswarm.manager.tasks.orchestrator.timers import PlanTimers
from pyswarm.manager.tasks.orchestrator.update_progress import GROUP_WAIT_S, UpdateProgress
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds

#: A plan of a whole service, or of its rolling update, is made in a thread if it covers more tasks or slots than
#: this, as it would hold up the event loop.
LARGE_SERVICE_TASKS = 1_000

#: The keys of the slots to plan, as an ordered set. None stands for the whole service.
Slots = dict[int | str, None] | None


class Orchestrator(StoreLoop):
    """The leader's loop that creates and stops tasks so that each service matches its spec.

    It marks the services that a change in the store may affect, plans each marked service once, and commits the
    steps of many services together.
    """

    name = "orchestrator"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._dirty: dict[str, Slots] = {}
        self._calm: set[str] = set()
        self._updates: dict[str, UpdateProgress] = {}
        self._global: set[str] = set()
        self._timers = PlanTimers()
        #: By node ID, the IDs of the tasks whose reservations the node can no longer meet.
        self._overbooked: dict[str, frozenset[str]] = {}
        self._dependents = Dependents()
        #: By the ID of each sidecar service, the names of the services whose network namespace it or its tasks
        #: use.
        self._owners: dict[str, set[str]] = {}
        #: The IDs of the recovered services whose failing dependents have yet to be found.
        self._recovered: set[str] = set()
        self._leading_since_s = self._last_s = 0.0

    async def run(self) -> None:
        """Records when this manager became the leader, then creates and stops tasks in response to the store's
        changes, until it is cancelled.
        """
        self._leading_since_s = self._last_s = self.clock.now()
        await super().run()

    async def begin(self, view: View) -> None:
        tasks, services, nodes = list(view.tasks.values()), list(view.services.values()), list(view.nodes.values())
        self._dirty = dict.fromkeys(service.id for service in services)
        self._calm = set()
        self._updates = {}
        self._global = {service.id for service in services if service.spec.mode.is_global}
        self._timers = PlanTimers()
        self._dependents = Dependents()
        self._owners = {}
        self._recovered = set()
        for service in services:
            self._observe_service(service.id, None, service)
        self._dirty.update(dict.fromkeys(t.service_id for t in tasks if t.service_id))
        self._overbooked = {}
        for node in nodes:
            self._update_overbooked(node.id, node)
            await self.slices.pause()

    def retry(self, failed: Sequence[FailedObject]) -> None:
        view = self.store.view
        for kind, object_id in failed:
            if kind == "service":
                self._plan_afresh(object_id)
            elif kind == "node":
                self._node_changed(object_id, None, view.nodes.get(object_id))
        # A failed service may have missed its place in the index of dependents, or the recovery of a dependency.
        failed_ids = {obj.id for obj in failed}
        for service in view.services.values():
            if service.id in failed_ids or service.recovery is not None:
                self._observe_service(service.id, None, service)

    def _plan_afresh(self, service_id: str) -> None:
        """Queues a whole service, and forgets what its earlier plans have found."""
        self._updates.pop(service_id, None)
        self._mark(service_id)

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Service):
            self._service_changed(
                event.obj, old if isinstance(old, Service) else None, new if isinstance(new, Service) else None
            )
        elif isinstance(event.obj, Task):
            try:
                self._task_changed(
                    event.obj, old if isinstance(old, Task) else None, new if isinstance(new, Task) else None
                )
            except Exception as exc:  # noqa: BLE001 - unlike ``contain``, this costs nothing for each event
                self.retries.fail(owner_of(event.obj), exc)
                self._plan_afresh(event.obj.service_id)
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
        self._observe_service(service.id, old, new)
        self._mark_dependents(service.spec.name)
        with self.retries.contain(FailedObject("service", service.id)):
            for service_id in self._dependents.sharing_with(service):
                self._mark(service_id)

    def _observe_service(self, service_id: str, old: Service | None, new: Service | None) -> None:
        """Notes which services a service waits for, and whether it has just been recovered."""
        with self.retries.contain(FailedObject("service", service_id)):
            self._dependents.change(old, new)
            if new is not None and is_new_recovery(old, new, timestamp(self.clock.now())):
                self._recovered.add(service_id)

    def _task_changed(self, task: Task, old: Task | None, new: Task | None) -> None:
        if old is None or new is None or _dependency_fields(old) != _dependency_fields(new):
            self._mark_dependents(task.service_name)
        if not self._task_change_matters(old, new):
            self._mark_busy(task.service_id, task.slot_key)
            return
        progress = self._updates.get(task.service_id)
        if progress is not None and _is_expected_step(old, new):
            progress.mark_step_finished(task.slot)
            if progress.waits_for_group:
                self._timers.set(task.service_id, [task.slot], self.clock.monotonic() + GROUP_WAIT_S)
                return
        self._mark(task.service_id, task.slot_key)

    def _node_changed(self, node_id: str, old: Node | None, new: Node | None) -> None:
        former, present = _planning_fields(old), _planning_fields(new)
        if former == present and (old is None or new is None or old.status.state is new.status.state):
            return
        if old is None or new is None or old.description.resources != new.description.resources:
            self._update_overbooked(node_id, new)
        for service_id in self._global:
            self._mark(service_id, node_id)
        if former != present:
            # This order decides which service gets the last free room. The plan for the loss of a host assumes the
            # same order.
            for task in sorted(self.store.view.tasks.by_node(node_id), key=lambda task: task.service_id):
                self._mark(task.service_id, task.slot_key)

    def _update_overbooked(self, node_id: str, node: Node | None) -> None:
        """Recomputes which of the node's tasks no longer fit its resources."""
        evicted = None
        with self.retries.contain(FailedObject("node", node_id)):
            evicted = overbooked(node, self.store.view.tasks.by_node(node_id)) if node is not None else None
        if evicted:
            self._overbooked[node_id] = evicted
        else:
            self._overbooked.pop(node_id, None)

    def _mark(self, service_id: str, slot: int | str | None = None) -> None:
        """Queues a service, so that the loop checks whether it needs tasks created or stopped.

        If ``slot`` (a replica's number, or a node's ID for a global service) is given, and the service's last plan
        was calm (see ``Plan.calm``), only that slot is queued.
        """
        if not service_id:
            return  # a container that a user attached to a network
        self._mark_busy(service_id, slot)
        if slot is None or service_id not in self._calm:
            self._calm.discard(service_id)
            self._dirty[service_id] = None
            return
        slots = self._dirty.setdefault(service_id, {})
        if slots is not None:
            slots[slot] = None

    def _mark_busy(self, service_id: str, slot: int | str | None) -> None:
        """Makes the next plan of a service's rolling update cover this slot, but does not queue the service."""
        if isinstance(slot, int) and (progress := self._updates.get(service_id)) is not None:
            progress.mark_busy(slot)

    async def tick(self) -> None:
        if self._recovered:
            await self._gate_failing_dependents()
        for service_id, slot in self._timers.take(self.clock.monotonic()):
            self._mark(service_id, slot)
        while self._dirty:
            await self._commit(await self._plan_some())
        if (next_s := self._timers.next_s()) is not None:
            self.wake_in(next_s - self.clock.monotonic())

    async def _gate_failing_dependents(self) -> None:
        """Brings back the services without data that have failed for lack of a service that is now recovered."""
        view, recovered_ids = self.store.view, frozenset(self._recovered)
        found, object_of = [], partial(FailedObject, "service")
        for service in view.services.values():
            with self.retries.contain(object_of(service.id)):
                if is_failing_dependent(view, service, recovered_ids):
                    found.append(service.id)
        gate = partial(gate_dependent, recovered_ids=recovered_ids)
        for start in range(0, len(found), MAX_CHANGES):
            await self.retries.update_each(
                object_of, found[start : start + MAX_CHANGES], gate, reason="recovered dependency"
            )
        self._recovered -= recovered_ids

    async def _plan_some(self) -> list[Step]:
        """Plans the queued services until none is left or the planned changes fill a transaction, and returns
        these changes as steps to commit.
        """
        steps: list[Step] = []
        while self._dirty and len(steps) < MAX_CHANGES:
            service_id = next(iter(self._dirty))
            slots = self._dirty.pop(service_id)
            with self.retries.contain(FailedObject("service", service_id)):
                steps += await self._next_steps(service_id, slots)
            await self.slices.pause()
        return steps

    async def _next_steps(self, service_id: str, slots: Slots) -> Sequence[Step]:
        """Plans the queued slots of a service, sets the timers that the plan asks for, and returns its steps."""
        # A plan asks to be woken at a wall-clock time. It is converted to monotonic time, so that setting the
        # clock back does not make the wait longer.
        ahead_s = self.clock.monotonic() - self.clock.now()
        plan = self._plan_slots(service_id, slots) if slots is not None else None
        if plan is None:
            slots, plan = None, await self._plan(service_id)
        if plan.calm:
            self._calm.add(service_id)
        else:
            self._calm.discard(service_id)
        self._timers.set(service_id, slots, None if plan.wake_at_s is None else ahead_s + plan.wake_at_s)
        return plan.steps

    async def _plan(self, service_id: str) -> Plan:
        """Returns the changes that bring all tasks of a service closer to its spec, or that stop them if the
        service was removed.
        """
        view = self.store.view
        service = view.services.get(service_id)
        progress = self._updates.pop(service_id, None)
        if progress is not None and progress.service is service:
            numbers, omitted = progress.next_slots()
            tasks = [task for number in numbers for task in view.tasks.by_slot(service_id, number)]
            plan = await self._plan_tasks(progress.service, tasks, omitted)
            if self._keep_progress(progress, plan):
                return plan
        return await self._plan_whole(service_id)

    async def _plan_whole(self, service_id: str) -> Plan:
        """Returns the plan for a service or a removed service, made from all of its tasks."""
        view = self.store.view
        service = view.services.get(service_id)
        tasks = view.tasks.by_service(service_id)
        self._owners.pop(service_id, None)
        if service is None:
            return plan_removed(tasks)
        if names := owner_names(service, tasks):
            self._owners[service_id] = names
        plan = await self._plan_tasks(service, tasks, NONE_OMITTED)
        if service_id not in self._owners:
            self._keep_progress(UpdateProgress(service), plan)
        return plan

    def _keep_progress(self, progress: UpdateProgress, plan: Plan) -> bool:
        """Keeps the states of the plan's slots for the service's next plan. Returns False if the plan has none."""
        if plan.slot_states is None:
            return False
        progress.record(plan.slot_states)
        self._updates[progress.service.id] = progress
        return True

    async def _plan_tasks(self, service: Service, tasks: Sequence[Task], omitted: OmittedSlots) -> Plan:
        """Returns the plan for the slots that have these tasks. ``omitted`` counts the service's other slots."""
        view = self.store.view
        limited = any(version.template.placement.max_replicas for version in versions_of(service).running)
        nodes = _nodes_of(view, None if service.spec.mode.is_global or limited else tasks)
        (now_s, since_s), evicted = self._times(), self._overbooked_task_ids()
        if (of_features := plan_from_other_services(view, service, tasks, timestamp(now_s))) is not None:
            return of_features
        waiting = awaited_services(view, service, timestamp(now_s))
        plan = partial(
            plan_service,
            service,
            tasks,
            nodes,
            now_s,
            waiting,
            evicted,
            since_s,
            emptying=_emptying_node_ids(view, nodes, now_s),
            omitted=omitted,
        )
        slot_count = max(service.spec.replicas - omitted.total, service.spec.completions)
        # The function is pure, and is given immutable objects and private copies, so any thread may run it.
        made = plan() if max(len(tasks), slot_count) <= LARGE_SERVICE_TASKS else await asyncio.to_thread(plan)
        end = next_wait_end(view, service, timestamp(now_s)) if waiting else None
        if end is not None and (made.wake_at_s is None or end.timestamp() < made.wake_at_s):
            return replace(made, wake_at_s=end.timestamp())
        return made

    def _plan_slots(self, service_id: str, slots: Iterable[int | str]) -> Plan | None:
        """Returns the plan for only these slots of a service that matched its spec when it was last planned, or
        None if the whole service has to be planned.
        """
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
        platforms = (PlatformNeeds.of_service(version.spec) for version in versions_of(service).running)
        if service.spec.mode.is_global and not all(
            needs.are_met_by(n) for needs in platforms for n in nodes.values()
        ):
            # Whether such a node gets a task depends on whether any other node can run the image.
            return None
        now_s, since_s = self._times()
        return plan_touched(
            service,
            keys,
            tasks,
            nodes,
            now_s,
            self._overbooked_task_ids(),
            since_s,
            emptying=_emptying_node_ids(view, nodes, now_s),
        )

    def _times(self) -> tuple[float, float]:
        """Returns the current wall-clock time, and the time at which this manager became the leader.

        If the clock was set back, the leadership counts as beginning now.
        """
        now_s = self.clock.now()
        if now_s < self._last_s:
            self._leading_since_s = now_s
        self._last_s = now_s
        return now_s, self._leading_since_s

    def _mark_dependents(self, name: str) -> None:
        """Queues for planning the services that wait for the named service as a dependency, and those that run in
        its network namespace.
        """
        sidecars = (service_id for service_id, names in self._owners.items() if name in names)
        for service_id in (*self._dependents.of(name), *sidecars):
            self._mark(service_id)

    def _overbooked_task_ids(self) -> frozenset[str]:
        """Returns the IDs of all tasks whose node no longer has the resources that they reserve."""
        return frozenset().union(*self._overbooked.values())

    async def _commit(self, steps: list[Step]) -> None:
        # The change that made a step outdated may not trigger a plan by itself, so the skipped step's slots or
        # service are marked again.
        for step in await commit_steps(self.store, steps, "orchestrator", self.retries):
            tasks = tasks_of(step)
            for task in tasks:
                self._mark(task.service_id, task.slot_key)
            if step.service is not None and not tasks:
                self._mark(step.service.id)
        for service_id in {step.service.id for step in steps if step.service is not None}:
            if self.retries.has_failed(FailedObject("service", service_id)):
                # The progress of its update counts on steps that were not stored.
                self._updates.pop(service_id, None)

    def _task_change_matters(self, old: Task | None, new: Task | None) -> bool:
        """Returns whether a change of a task requires its slot to be planned again.

        Most changes are only a task's progress towards running, and need no plan. The changes that a rolling
        update itself makes are ignored too, because a plan leaves nothing more to do.
        """
        view, task = self.store.view, new or old
        service = view.services.get(task.service_id) if task is not None else None
        if service is None or service.id in self._owners:
            return True
        if old is None or new is None or old.desired_state is not new.desired_state:
            is_removed = new is not None and new.desired_state is TaskState.REMOVE
            if (
                new is not None
                and (is_removed or service.spec.mode.is_global)
                and is_canary(service, new.slot_key)
            ):
                return True  # a scale-down, or the drain of a global task's node, may require another canary
            return not is_active(service) or (new is not None and _was_stopped_from_outside(new))
        if (old.domain_port, old.domain_target) != (new.domain_port, new.domain_target):
            return True  # the plan that sets it does nothing else
        if old.stop_reason != new.stop_reason:
            return True  # a user has started a slot that was not restarted
        return self._status_change_matters(service, old, new)

    def _status_change_matters(self, service: Service, old: Task, new: Task) -> bool:
        """Returns whether a change of a task's observed status requires its slot to be planned again, for example
        because the task has failed, or because an update waits for it to run.
        """
        if old.status.state.ended is not new.status.state.ended:
            # If the update stopped the task, its end matters only to a held task of the same slot.
            is_awaited = any(t.desired_state is TaskState.READY for t in self._siblings(new))
            return new.is_wanted or is_awaited or not is_active(service)
        if new.replaces and new.status.state in (TaskState.READY, TaskState.RUNNING):
            # The replaced task waits until its successor is prepared, and other slots wait until the successor
            # runs.
            return old.status.state is not new.status.state
        if (new.waits_for_address and not old.waits_for_address) or (new.lacks_node and not old.lacks_node):
            return is_active(service)
        if old.is_placed is not new.is_placed:
            return self._placement_matters(service, new)
        if new.status.state is TaskState.RUNNING and old.status.state is not TaskState.RUNNING:
            # An update waits for its tasks to run, and a task that leaves its node waits for its replacement.
            return service.update_status is not None or bool(self._siblings(new))
        return old.status.is_paused != new.status.is_paused and is_active(service)

    def _placement_matters(self, service: Service, task: Task) -> bool:
        """Returns whether a task's slot has to be planned again now that the scheduler has given the task a node.

        That is so if the task cannot stay on that node, or if another task of the slot is still meant to run but
        has no node or a node that is down.
        """
        view = self.store.view
        # The task's node may have changed while the placement was being committed.
        node = view.nodes.get(task.node_id)
        if node is None:
            return True
        version = versions_of(service).for_slot(task.slot_key)
        if Fitness(service, {node.id: node}, self._overbooked.get(node.id, ()), version).lost_because(task):
            return True
        # A task on a node that is down may have been kept until this replacement was placed.
        return any(_is_down(view.nodes.get(t.node_id)) for t in self._siblings(task))

    def _siblings(self, task: Task) -> list[Task]:
        """Returns the other tasks in the task's slot that have not been told to stop."""
        slot = self.store.view.tasks.by_slot(task.service_id, task.slot_key)
        return [t for t in slot if t.is_wanted and t.id != task.id]


def _is_expected_step(old: Task | None, new: Task | None) -> bool:
    """Returns whether a task has done what it was told to: it is now prepared or running, or it has stopped."""
    if old is None or new is None or old.desired_state is not new.desired_state:
        return False
    return old.status.state is not new.status.state and new.status.state is new.desired_state


def _was_stopped_from_outside(task: Task) -> bool:
    """Returns whether the task was stopped for one of a few reasons that arise outside the orchestrator, such as a
    failover or a decision of the scheduler.
    """
    is_orphaned = task.status.state is TaskState.ORPHANED
    causes = (DecisionCause.VOLUME_ADOPTED, DecisionCause.SIDECAR_UNFIT, DecisionCause.GROUP_ELSEWHERE)
    return is_orphaned or task.stop_cause in causes


def _nodes_of(view: View, tasks: Iterable[Task] | None) -> dict[str, Node]:
    """Returns the nodes of the given tasks by ID, or all nodes if ``tasks`` is None.

    Copying all nodes for each of many services would be most of the work of planning.
    """
    if tasks is None:
        return {node.id: node for node in view.nodes.values()}
    task_nodes: Mapping[str, Node | None] = {task.node_id: view.nodes.get(task.node_id) for task in tasks}
    return {node_id: node for node_id, node in task_nodes.items() if node is not None}


def _emptying_node_ids(view: View, nodes: Mapping[str, Node], now_s: float) -> frozenset[str]:
    """Returns the IDs of those ``nodes`` that are being drained with ``--drain-order start-first``, and on which
    the tasks with data must keep running until the other tasks have left.
    """
    drained = (node.id for node in nodes.values() if drains_start_first(node))
    return frozenset(
        node_id for node_id in drained if is_leaving(view.tasks.by_node(node_id), view.services.get, now_s)
    )


def _is_down(node: Node | None) -> bool:
    """Returns whether the node is down or was removed."""
    return node is None or node.status.state is NodeState.DOWN


def _dependency_fields(task: Task) -> tuple[TaskState, bool, bool, bool]:
    """Returns what services that depend on the task's service may wait for: the task's state, whether it is meant
    to run, has a running container, and may get traffic. Comparing two results detects a relevant change.
    """
    return task.status.state, task.is_wanted, task.status.has_process, task.is_serving


def _planning_fields(node: Node | None) -> tuple[object, ...]:
    """Returns the fields of a node that the orchestrator's plans for the node's existing tasks depend on, so that
    a change can be detected.

    These fields decide whether tasks stay on the node, and whether their replacements have to wait for them.
    """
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
        set(node.foreign_images),
        about.engine.labels,
        about.resources,
    )
