"""The loop that assigns tasks to nodes. ``plan.py`` has the rules of placement."""

import math
from collections.abc import Sequence
from enum import Enum, auto
from functools import cache, partial
from itertools import groupby

from msgspec.structs import replace

from pyswarm.common.causes import Caused, DecisionCause, TaskCause
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.sidecars import has_network
from pyswarm.common.types import Cluster, Network, Node, Service, Task, TaskState, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.task import TaskEvent
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.containment import owner_of
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.consensus.state.taskhistory import MAX_EVENTS, PLACED, STOPPED, with_history_event
from pyswarm.manager.resources.volume_records import VolumeIndex, keep
from pyswarm.manager.resources.volume_records.copies import remedies
from pyswarm.manager.resources.volume_records.outdated import outdated_paths
from pyswarm.manager.resources.volume_records.start_gate import StartGate
from pyswarm.manager.resources.volume_records.stopped import stopped_volumes, why_held
from pyswarm.manager.tasks.scheduler.filters import facts_of
from pyswarm.manager.tasks.scheduler.group_nodes import group_nodes_in
from pyswarm.manager.tasks.scheduler.homes import usable_home
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.owners import Owners
from pyswarm.manager.tasks.scheduler.plan import (
    TaskPlacement,
    has_precedence,
    is_waiting,
    plan_placements,
    with_error,
)
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

#: How long the scheduler waits for further changes before it plans, because tasks that are placed together are
#: spread better.
DEBOUNCE_S = 0.05
#: The longest total wait before planning, even if changes keep coming.
MAX_DEBOUNCE_S = 1.0
#: The error of a task whose placement is too large to store, because every volume that it claims is stored with
#: the placement.
TOO_LARGE = "its volumes have too many labels and options to be recorded"
SIDECAR_UNFIT = Caused("a sidecar cannot run on its node", DecisionCause.SIDECAR_UNFIT)
#: The reason of a task that leaves its node, because a Traefik proxy and the services behind it must share another
#: node.
GROUP_ELSEWHERE = Caused("its group is on another node", DecisionCause.GROUP_ELSEWHERE)


class _Outcome(Enum):
    """What has become of the scheduler's decision about a task."""

    STORED = auto()
    #: The task, its owner or the node has changed, so the task needs a new decision.
    OUTDATED = auto()
    #: Only a later change of the store lets the task start, and that change requests a round itself.
    WAITS = auto()


class Scheduler(StoreLoop):
    """The leader's loop that assigns pending tasks to nodes, which takes them from PENDING to ASSIGNED.

    A task that fits on no node gets an error that says why, and is tried again when something changes.
    """

    name = "scheduler"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._volumes = VolumeIndex()
        self._snapshot = SchedulerSnapshot(ClusterLoad(), volumes=self._volumes)
        self._waiting: dict[str, Task] = {}
        #: The IDs of the tasks with precedence that the allocator has yet to make pending. A plan waits for them.
        self._arriving: set[str] = set()
        #: The names of the services whose tasks sidecars waited for in the last plan.
        self._awaited_owners: set[str] = set()
        #: The times of the first and the last change that no plan has considered yet. The first is None if there
        #: is no such change.
        self._first_s: float | None = None
        self._last_s = 0.0

    async def begin(self, view: View) -> None:
        nodes, tasks = list(view.nodes.values()), list(view.tasks.values())
        cluster = ClusterLoad(nodes)
        self._volumes = VolumeIndex(
            view.volumes.values(),
            view.services.values(),
            lambda volume, node_id: remedies(self.store.view, volume, node_id),
            lambda node_id: self.store.view.nodes.ref_of(node_id),
        )
        self._snapshot = SchedulerSnapshot(
            cluster,
            policy_of(view.cluster),
            self._volumes,
            networks=view.networks.values(),
        )
        self._waiting, self._arriving = {}, set()
        for task in tasks:
            cluster.observe_task(None, task)
            self._observe_successor(task, is_gone=False)
            if is_waiting(task):
                self._waiting[task.id] = task
            await self.slices.pause()
        self._plan_soon()

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._first_s = -math.inf

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(event.obj, Task):
            self._observe_task(old if isinstance(old, Task) else None, new if isinstance(new, Task) else None)
        elif isinstance(event.obj, Node):
            self._snapshot.cluster.observe_node(event.obj.id, new if isinstance(new, Node) else None)
            self._plan_soon()
        elif isinstance(event.obj, Volume):
            self._volumes.observe_volume(
                old if isinstance(old, Volume) else None, new if isinstance(new, Volume) else None
            )
            self._plan_waiting()
        elif isinstance(event.obj, Service):
            self._volumes.observe_service(event.obj.id, new if isinstance(new, Service) else None)
            self._plan_waiting()
        elif isinstance(event.obj, Network):
            self._snapshot.networks = {network.id: network for network in self.store.view.networks.values()}
            if isinstance(old, Network) and isinstance(new, Network) and old.isolation != new.isolation:
                self._plan_waiting()
        elif isinstance(event.obj, Operation | Backup):
            self._plan_waiting()
        elif isinstance(new, Cluster):
            if self._snapshot.use_policy(policy_of(new)):
                self._plan_soon()
            if isinstance(old, Cluster) and _removed_copies(old) != _removed_copies(new):
                self._plan_waiting()

    def _observe_task(self, old: Task | None, new: Task | None) -> None:
        self._snapshot.cluster.observe_task(old, new)
        task = new if new is not None else old
        if task is None:
            return
        self._observe_successor(task, is_gone=new is None)
        if new is not None and new.status.state is TaskState.NEW and new.is_wanted and has_precedence(new):
            self._arriving.add(task.id)
        else:
            self._arriving.discard(task.id)
        if task.service_name in self._awaited_owners:
            self._plan_waiting()
        if new is not None and is_waiting(new):
            if new.id not in self._waiting or old is None or old.status.err == new.status.err:
                self._plan_soon()
            self._waiting[new.id] = new
            return
        self._waiting.pop(task.id, None)
        makes_room = new is None or new.status.state.ended or not new.is_wanted
        if makes_room and self._waiting and task.is_placed:
            self._plan_soon()

    def _observe_successor(self, task: Task, *, is_gone: bool) -> None:
        if not task.replaces:
            return
        predecessor = self.store.view.tasks.get(task.replaces)
        if is_gone or not task.is_successor or predecessor is None:
            self._snapshot.cluster.forget_successor(task)
        else:
            self._snapshot.cluster.observe_successor(task, predecessor)

    def _plan_waiting(self) -> None:
        """Requests another round of scheduling if any tasks are waiting for a node.

        Call it after a change that may affect where a task's data is, or whether the task must run on the node
        with its data.
        """
        if self._waiting:
            self._plan_soon()

    def _plan_soon(self) -> None:
        self._last_s = self.clock.monotonic()
        if self._first_s is None:
            self._first_s = self._last_s

    async def tick(self) -> None:
        if self._first_s is None:
            return
        due_s = self._first_s + MAX_DEBOUNCE_S
        if not self._arriving:
            due_s = min(due_s, self._last_s + DEBOUNCE_S)
        left_s = due_s - self.clock.monotonic()
        if left_s > 0:
            self.wake_in(left_s)
            return
        self._first_s = None
        # An error in these three fails the whole loop. Without them, a task could start apart from its data.
        self._snapshot.groups = group_nodes_in(self.store.view)
        self._snapshot.outdated = outdated_paths(self.store.view)
        self._snapshot.owners = Owners(self.store.view.services, self.store.view.tasks)
        self._snapshot.find_home = partial(usable_home, self.store.view, self._snapshot.cluster, self.clock.now())
        waiting, batch = self._split_blocked()
        self._awaited_owners = {task.spec.pyswarm.network_service for task in waiting} - {""}
        for placement in plan_placements(waiting, self._snapshot, self.clock.now(), self.retries.contain):
            if placement is not None:
                batch.append(placement)
            if len(batch) >= MAX_CHANGES:
                if not await self._commit(batch):
                    return
                batch = []
            await self.slices.pause()
        await self._commit(batch)

    def _split_blocked(self) -> tuple[list[Task], list[TaskPlacement]]:
        """Returns the waiting tasks that may be placed now, and the new errors to store for the tasks that may
        not.

        A task may not be placed while its volume must not be used, for example during a move to another node or a
        failover.
        """
        stopped = stopped_volumes(self.store.view)

        def reason(task: Task) -> str:
            # A new task of a group has no claim yet.
            nodes = self._snapshot.nodes_for(task) if stopped and not task.node_id else None
            return why_held(stopped, task, min(nodes or [task.node_id]))

        reasons = []
        for owner, tasks in groupby(self._waiting.values(), owner_of):
            with self.retries.contain(owner):
                reasons += [(task, reason(task)) for task in tasks]
        held = (with_error(task, Caused(why, TaskCause.HELD)) for task, why in reasons if why)
        return [task for task, why in reasons if not why], list(filter(None, held))

    async def _commit(self, batch: Sequence[TaskPlacement]) -> bool:
        """Stores a batch of scheduling decisions (a node or an error for each task), and returns False if any
        assignment to a node was outdated, and otherwise True.

        Assignments that were not stored are taken back in the scheduler's model of the nodes. Another round of
        scheduling is requested for those that were outdated.
        """
        gate_for = cache(lambda tx: StartGate(tx.view))
        outcomes: dict[str, _Outcome] = {}

        def carry_out(tx: Transaction, placement: TaskPlacement) -> bool:
            outcome = outcomes[placement.task.id] = _carry_out(tx, placement, gate_for(tx))
            return outcome is _Outcome.STORED

        unstored = await self.retries.update_each(
            lambda placement: owner_of(placement.task),
            batch,
            carry_out,
            reason="scheduler",
            instead=self._replace_too_large,
        )
        if self.retries.is_failing:
            self._take_back_failed(batch)
        is_current = True
        for placement in (p for p in unstored if p.node_id):
            self._snapshot.unplace(placement.task, placement.node_id)
            if outcomes[placement.task.id] is _Outcome.OUTDATED:
                # The change that has outdated the assignment has yet to be handled, and wakes the loop.
                self._plan_soon()
                is_current = False
        return is_current

    def _take_back_failed(self, batch: Sequence[TaskPlacement]) -> None:
        """Takes back, in the scheduler's model of the nodes, the assignments that an error has kept out."""
        for placement in batch:
            if placement.node_id and self.retries.has_failed(owner_of(placement.task)):
                stored = self.store.view.tasks.get(placement.task.id)
                if stored is None or not stored.is_placed:
                    self._snapshot.unplace(placement.task, placement.node_id)

    def _replace_too_large(self, placement: TaskPlacement) -> Sequence[TaskPlacement]:
        """Takes back a task's assignment to a node that is too large for one transaction, and returns the error to
        store for the task instead.

        Returns nothing if the task has that error already, or if ``placement`` assigned no node.
        """
        if not placement.node_id:
            return ()
        self._snapshot.unplace(placement.task, placement.node_id)
        return list(filter(None, [with_error(placement.task, TOO_LARGE)]))


async def take_snapshot(view: View, visible: View, slices: Slices) -> SchedulerSnapshot:
    """Builds the scheduler's model of the nodes, their tasks and the volumes from the store, for explanations and
    for plans outside the scheduler's loop.

    Explanations name only the tasks in ``visible``, the part of the store that the user may see. ``slices`` gives
    way to the event loop meanwhile.
    """
    cluster = ClusterLoad(list(view.nodes.values()))
    for task in list(view.tasks.values()):
        cluster.observe_task(None, task)
        await slices.pause()
    snapshot = SchedulerSnapshot(
        cluster,
        policy_of(view.cluster),
        VolumeIndex(
            view.volumes.values(),
            view.services.values(),
            lambda volume, node_id: remedies(view, volume, node_id),
            view.nodes.ref_of,
        ),
        visible=visible.tasks,
        networks=view.networks.values(),
    )
    snapshot.groups, snapshot.outdated = group_nodes_in(view), outdated_paths(view)
    return snapshot


def _removed_copies(cluster: Cluster) -> tuple[object, ...]:
    """Returns the cluster object's lists of removed volumes and of removed standby copies of volumes. The data
    that these have left on nodes may keep tasks from being placed.
    """
    return cluster.removed_volumes, cluster.removed_standbys


def policy_of(cluster: Cluster | None) -> Policy:
    """Returns the swarm's policy, which lists the permissions that services may use, such as bind mounts. Returns
    the default policy if there is no swarm yet.
    """
    return cluster.spec.pyswarm.policy if cluster is not None else Policy()


def _carry_out(tx: Transaction, placement: TaskPlacement, gate: StartGate) -> _Outcome:
    """Writes the scheduler's decision about one task to the transaction, unless the decision is outdated.

    The decision assigns a node, stores an error, or stops the task whose network namespace a sidecar cannot join.
    If the gate before a start refuses the node, only the gate's message is stored.
    """
    task = tx.view.tasks.get(placement.task.id)
    if task is None or task.version != placement.task.version:
        return _Outcome.OUTDATED
    owner = tx.view.tasks.get(placement.owner.id) if placement.owner is not None else None
    if owner is not None and is_waiting(owner):
        # The round that places the owner also places its sidecar.
        return _Outcome.WAITS
    if placement.owner is not None and (owner is None or not has_network(owner)):
        return _Outcome.OUTDATED
    if owner is not None and not placement.node_id:
        _stop_for(tx, owner, task, SIDECAR_UNFIT)
        return _Outcome.STORED
    if not placement.node_id:
        _store_error(tx, task, placement.err, placement.err_cause)
        return _Outcome.STORED
    node = tx.view.nodes.get(placement.node_id)
    if node is not placement.node and facts_of(node) != facts_of(placement.node):
        return _Outcome.OUTDATED
    if refusal := gate.refusal(task, placement.node_id):
        _store_error(tx, task, refusal)
        return _Outcome.WAITS
    confirmed = "scheduler confirmed task can run on preassigned node"
    message = confirmed if task.node_id else "scheduler assigned task to node"
    status = replace(task.status.with_message(message).with_error(""), timestamp=tx.now, state=TaskState.ASSIGNED)
    event = TaskEvent(
        at=tx.now,
        event=PLACED,
        why=placement.why,
        detail=placement.detail,
        spec_version=task.spec_version,
        cause=placement.why_cause,
    )
    placed = replace(
        task,
        node_id=placement.node_id,
        status=status,
        generic_resources=placement.claimed,
        network_container=owner.container_name if owner is not None else "",
        history=(*task.history, event)[-MAX_EVENTS:],
    )
    tx.update(placed)
    keep(tx, placed, placement.node_id)
    for follower in placement.followers:
        if (other := tx.view.tasks.get(follower.id)) is not None and other.is_wanted:
            _stop_for(tx, other, task, GROUP_ELSEWHERE)
    return _Outcome.STORED


def _store_error(tx: Transaction, task: Task, err: str, cause: TaskCause | None = None) -> None:
    if task.status.err != err:
        status = task.status.with_error(err, *filter(None, [cause]))
        tx.update(replace(task, status=replace(status, timestamp=tx.now)))


def _stop_for(tx: Transaction, task: Task, cause: Task, reason: Caused[DecisionCause]) -> None:
    """Tells ``task`` to shut down because of the task ``cause``, and notes the reason in its history.

    The orchestrator then fills the slot again.
    """
    task = with_history_event(task, TaskEvent(at=tx.now, event=STOPPED, why=reason.text, detail=cause.name))
    tx.update(replace(task.with_stop_reason(reason), desired_state=TaskState.SHUTDOWN))
