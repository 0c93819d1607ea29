"""Checks that there was a cause for every task that is made, placed or told to end.

A scheduler or orchestrator that keeps changing its mind does nothing wrong at any one moment. The error only shows
when earlier events are remembered: a task was made again although none had ended, or was taken from a node that is
fine.
"""

from collections import Counter
from typing import TypeVar

from pyswarm.common.causes import DecisionCause
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.colocation import follows
from pyswarm.common.services.host_ports import in_the_way
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    SECOND_NS,
    Node,
    NodeAvailability,
    NodeState,
    Service,
    Task,
    TaskSpec,
    TaskState,
    Volume,
)
from pyswarm.common.types.task import MADE_BY_REBALANCE
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, View
from pyswarm.manager.consensus.state.taskhistory import update_despite_pause
from pyswarm.manager.resources.volume_records import named_volumes
from pyswarm.manager.resources.volume_records.lasting_data import runs_database
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.move import MOVED, NOT_MOVED
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.tasks.scheduler.requirements import host_ports

#: A slot: its service, and its number or, for a global service, its node.
Key = tuple[str, int | str]
TASKS_OF_A_SLOT = 2
_STOPPED_FROM_OUTSIDE = (DecisionCause.VOLUME_ADOPTED, DecisionCause.GROUP_ELSEWHERE, DecisionCause.SIDECAR_UNFIT)


class Auditor(StoreLoop):
    """Follows the store from the start, through all leaders, and fails the test at the first decision about a task
    that has no cause.
    """

    name = "auditor"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._forget_all()

    def _forget_all(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.services: dict[str, Service] = {}
        self._slots: dict[Key, dict[str, Task]] = {}
        self._of_node: dict[str, dict[str, Task]] = {}
        self._of_service: dict[str, dict[str, Task]] = {}
        self._touched: set[str] = set()
        #: The tasks that an update has passed over for lack of a node. They may get a node at any time.
        self._stranded: set[str] = set()
        #: By slot: tasks that ended by themselves, and restarts, each of which needs one.
        self._deaths: Counter[Key] = Counter()
        self._restarts: Counter[Key] = Counter()
        #: The times of the restarts since the slot got a task for another reason, or from another spec.
        self._in_a_row: dict[Key, tuple[TaskSpec, list[float]]] = {}
        #: Tasks that had to leave a node, and those made because of a node.
        self._left: Counter[Key] = Counter()
        self._moved: Counter[Key] = Counter()
        self._updates: Counter[tuple[Key, tuple[int, int | None]]] = Counter()
        #: On which node a slot keeps the data of a volume.
        self._data: dict[tuple[Key, str], str] = {}

    async def begin(self, view: View) -> None:
        self._forget_all()
        self.nodes = {node.id: node for node in view.nodes.values()}
        self.services = {service.id: service for service in view.services.values()}
        for task in view.tasks.values():
            if not task.service_id:
                continue  # containers that users attach are not decided upon
            self._keep_task(task, task)
            # Earlier events are not known, so each of these tasks may be the cause of one more.
            self._deaths[key_of(task)] += 1
            self._left[key_of(task)] += 1

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Volume) and new is None:
            gone = event.obj.node_id, event.obj.spec.name
            self._data = {slot: node for slot, node in self._data.items() if (node, slot[1]) != gone}
        elif isinstance(event.obj, Node):
            _keep(self.nodes, event.obj.id, new if isinstance(new, Node) else None)
        elif isinstance(event.obj, Service):
            _keep(self.services, event.obj.id, new if isinstance(new, Service) else None)
            self._touched.add(event.obj.id)
        elif isinstance(event.obj, Task) and event.obj.service_id:
            before, now = old if isinstance(old, Task) else None, new if isinstance(new, Task) else None
            if before is None and now is not None:
                self._task_made(now)
            elif before is not None and now is not None:
                self._task_changed(before, now)
            self._keep_task(event.obj, now)
            self._touched.add(event.obj.service_id)

    def _keep_task(self, task: Task, now: Task | None) -> None:
        if task.may_lack_node and task.lacks_node:
            self._stranded.add(task.id)
        for index in (
            self._slots.setdefault(key_of(task), {}),
            self._of_node.setdefault(task.node_id, {}),
            self._of_service.setdefault(task.service_id, {}),
        ):
            _keep(index, task.id, now)

    def active(self, key: Key, but: str = "") -> list[Task]:
        """Returns the slot's tasks that are wanted and have not ended, except the task whose ID is ``but``."""
        slot = self._slots.get(key, {})
        return [t for t in slot.values() if t.id != but and t.is_wanted and not t.status.state.ended]

    def _task_made(self, task: Task) -> None:
        key, service = key_of(task), self.services.get(task.service_id)
        assert len(self.active(key)) < TASKS_OF_A_SLOT, f"a slot gets a task too many: {task}"
        if service is None:  # the service was deleted meanwhile, and its tasks with it
            return
        if task.reason == act.RESTART:
            self._restarted(key, task, service)
            return
        self._in_a_row.pop(key, None)
        if task.reason == act.UPDATE:
            # A task of the stable version beside canaries has an older version than its update.
            version = task.spec_version, None if service.canaries is None else service.spec_version
            self._updates[key, version] += 1
            # With start-first the new task may be lost before it runs. Then the old one still has to be replaced.
            times = self._updates[key, version]
            assert times <= 1 + self._left[key], f"updated to one version {times} times: {task}"
        elif task.reason == MADE_BY_REBALANCE:
            assert [t.id for t in self.active(key)] == [task.replaces], f"moves no single task: {task}"
        elif task.reason.startswith("node ") and task.cause is not DecisionCause.NODE_FITS:
            self._moved[key] += 1
            assert self._moved[key] <= self._left[key] + 1, f"moved, though it did not have to leave: {task}"
        else:
            is_for_volume = task.cause is DecisionCause.VOLUME_ADOPTED or task.reason.endswith(act.OF_ITS_VOLUME)
            is_new = task.reason == act.SCALE or task.cause is DecisionCause.NODE_FITS
            assert is_for_volume or is_new or task.reason == act.NETWORK_ENDED, task.reason
            assert not self.active(key), f"made for a slot that has one: {task}"

    def _restarted(self, key: Key, task: Task, service: Service) -> None:
        self._restarts[key] += 1
        assert self._restarts[key] <= self._deaths[key], f"restarted, though nothing ended: {task}"
        before = task.past_failures[-1:] if update_despite_pause(service, task) else ()
        if any(failure.status.state is TaskState.REJECTED for failure in before):
            return  # the attempt to keep the old settings during a paused update has not started
        policy = versions_of(service).for_slot(task.slot_key).template.restart_policy
        assert policy.condition != "none", f"restarted against its policy: {task}"
        now_s = self.clock.monotonic()
        spec, row = self._in_a_row.get(key, (task.spec, []))
        row = [*row, now_s] if spec == task.spec else [now_s]
        self._in_a_row[key] = task.spec, row
        since_s = now_s - policy.window_ns / SECOND_NS if policy.window_ns else 0.0
        attempts = sum(1 for at_s in row if at_s >= since_s)
        assert not policy.max_attempts or attempts <= policy.max_attempts, f"restarted {attempts} times: {task}"

    def _task_changed(self, old: Task, new: Task) -> None:
        key = key_of(new)
        if new.is_placed and not old.is_placed and not new.status.state.ended:
            self._placed(key, new)
        if new.status.state.ended and not old.status.state.ended and new.status.state is not TaskState.ORPHANED:
            self._deaths[key] += new.is_wanted
        if old.is_wanted and not new.is_wanted:
            self._told_to_end(key, new)
        elif old.desired_state is TaskState.READY and new.desired_state is not TaskState.READY:
            self._released(new)

    def _released(self, task: Task) -> None:
        if task.reason == act.RESTART:
            version = versions_of(self.services[task.service_id]).for_slot(task.slot_key)
            delay_s = version.template.restart_policy.effective_delay_s
            age_s = self.clock.now() - task.created_at.timestamp()
            # A task from the future is not held: the clock was set back.
            assert age_s < 0 or age_s >= delay_s - 1e-3, f"too early: {task}"

    def _told_to_end(self, key: Key, task: Task) -> None:
        why, others = task.stop_reason, self.active(key, but=task.id)
        if why.startswith("node "):
            self._left[key] += 1
            self._had_to_leave(task, why)
        elif why == act.UPDATE:
            assert self._may_be_updated(task, others), f"an update took what runs before the new one did: {task}"
        elif why in (MOVED, NOT_MOVED):
            assert why == NOT_MOVED or any(t.is_serving for t in others), f"moved before the new one ran: {task}"
        elif why == act.UPDATE_PAUSED:
            self._left[key] += 1
            assert rollback.is_halted(self.services[task.service_id]), f"its update is not paused: {task}"
        elif why == act.CANARY_GIVES_WAY:
            assert not task.is_placed, f"a canary with a node gave way: {task}"
        elif why == act.SURPLUS or why == act.COMPLETED:
            self._left[key] += 1
            assert others or why == act.COMPLETED, f"there is no other: {task}"
        elif why == act.SCALED_DOWN:
            assert self._slots_over(task), f"scaled down below what is asked for: {task}"
        elif why == act.SERVICE_REMOVED:
            assert task.service_id not in self.services
        elif task.stop_cause is DecisionCause.SERVICE_STOPPED:
            assert self.services[task.service_id].stopped is not None
        elif task.stop_cause in (DecisionCause.ENDED, DecisionCause.NOT_RESTARTED):
            assert task.status.state.ended, f"said to have ended, but did not: {task}"
        elif why == act.NETWORK_ENDED or task.stop_cause in _STOPPED_FROM_OUTSIDE:
            self._left[key] += 1
        elif not why.endswith(act.OF_ITS_VOLUME):
            assert why == act.NEXT_RUN, f"no reason to end: {task}"

    def _had_to_leave(self, task: Task, why: str) -> None:
        node = self.nodes.get(task.node_id)
        if why == act.NODE_REMOVED or node is None:
            assert node is None, f"its node is there: {task}"
        elif why == act.NODE_DOWN:
            assert node.status.state is NodeState.DOWN, f"its node is not down: {task}"
        elif why.startswith(act.NODE_DRAINED):
            assert node.spec.availability is NodeAvailability.DRAIN, f"its node is not drained: {task}"
        elif why == act.NODE_UNFIT:
            assert not self._meets(self.services[task.service_id], node), f"its node is fit: {task}"
        else:
            assert why == act.NODE_TOO_SMALL, why

    def _may_be_updated(self, task: Task, others: list[Task]) -> bool:
        service = self.services[task.service_id]
        # With a maximum per node there may be no place for a task beside it.
        alone = host_ports(task) or versions_of(service).for_slot(task.slot_key).template.placement.max_replicas
        alone = alone or runs_database(service.spec, task)
        first = rollback.config_of(service).order == "start-first" and not alone
        return (
            not first
            or task.status.state is not TaskState.RUNNING
            or any(other.status.state is TaskState.RUNNING for other in others)
        )

    def _slots_over(self, task: Task) -> bool:
        slots = {t.slot for t in self._of_service[task.service_id].values() if t.is_wanted}
        return len(slots) > self.services[task.service_id].spec.replicas

    def _meets(self, service: Service, node: Node) -> bool:
        if service.spec.mode.is_global and not PlatformNeeds.of_service(service.spec).are_met_by(node):
            return False
        return constraints.fits(constraints.parse(service.spec.task_template.placement.constraints), node)

    def _placed(self, key: Key, task: Task) -> None:
        service, node = self.services.get(task.service_id), self.nodes[task.node_id]
        placement = task.spec.placement
        on_node = self._of_node.get(node.id, {}).values()
        there = [t for t in on_node if t.id != task.id and t.is_placed and not t.status.state.ended]
        limit = placement.max_replicas
        # An exchange under the same maximum adds no replica to a node that a canary may have filled.
        is_exchange = any(
            t.id == task.replaces and t.is_wanted and t.spec.placement.max_replicas == limit for t in there
        )
        # It starts only after the task that it replaces has ended.
        there = [t for t in there if t.id != task.replaces]
        of_service = sum(1 for t in there if t.service_id == task.service_id and t.is_wanted)
        assert not limit or of_service < limit or is_exchange, f"too many on a node: {task}"
        assert constraints.fits(constraints.parse(placement.constraints), node), f"on an unfit node: {task}"
        taken = {port for t in there for port in host_ports(t)}
        assert not in_the_way(taken, host_ports(task)), f"its port is taken: {task}"
        named = {name for t in there for name in _names(t)}
        assert not named.intersection(_names(task)), f"another task has it: {task}"
        if service is not None and follows(service.spec.pyswarm):
            for volume in named_volumes(task) if task.slot else ():
                data = self._data.setdefault((key, volume.name), node.id)
                if data not in self.nodes:
                    self._data[key, volume.name] = node.id
                else:
                    assert data == node.id, f"its data is on {data}: {task}"

    async def tick(self) -> None:
        for service_id in self._touched:
            service = self.services.get(service_id)
            if service is not None and rollback.is_active(service):
                self._updates_few_at_once(service)
        self._touched.clear()

    def _updates_few_at_once(self, service: Service) -> None:
        limit = rollback.config_of(service).parallelism
        tasks = [t for t in self._of_service.get(service.id, {}).values() if t.id not in self._stranded]
        under_way = {t.slot_key for t in tasks if t.is_wanted and _is_half_updated(service, t)}
        assert not limit or len(under_way) <= limit, f"updated at once: {sorted(map(str, under_way))}"


def key_of(task: Task) -> Key:
    """Returns the key of a task's slot: the service's ID, and the slot's number or node."""
    return task.service_id, task.slot_key


def _is_half_updated(service: Service, task: Task) -> bool:
    of_this_update = task.reason == act.UPDATE and task.spec_version == service.spec_version
    # A global service's task waits as long as its node takes no tasks, without making others wait.
    return of_this_update and task.status.state.rank < TaskState.RUNNING.rank and bool(task.slot or task.is_placed)


def _names(task: Task) -> list[tuple[str, str]]:
    found = (resource.named_resource_spec for resource in task.generic_resources)
    return [(named.kind, named.value) for named in found if named is not None]


T = TypeVar("T")


def _keep(where: dict[str, T], object_id: str, obj: T | None) -> None:
    if obj is None:
        where.pop(object_id, None)
    else:
        where[object_id] = obj
