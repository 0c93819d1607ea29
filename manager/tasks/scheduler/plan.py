"""Assigns a node to each pending task.

1. A task gets only a node that passes all its filters (``filters.py``). A task whose volumes have data gets only
   the node with that data, unless its service is global or has ``--volume-placement free``. A stack's job
   gets only a node with its stack's volume.
2. Tasks of one spec are placed one after the other, each on the node that ranks first. The ranking considers the
   spread over labels, if the service asks for it, then the fewest tasks of the service, then the fewest tasks.
   Nodes on which the service keeps failing come last, as far as the spread allows. Some nodes are tried before the
   ranking, such as a node that has an unused volume of a name that the task mounts.
3. A task of a global service, or a task that ``swarm rebalance`` has created, has its node already, and is only
   confirmed there.
4. A group is a set of slots (replicas) that must be on one node, for example because they share volumes. Groups
   are placed before the other tasks that need a node. If neither volumes nor ports tie a group to a node yet, its
   first task gets a node that can run the whole group, and the other tasks follow it.
5. A sidecar follows the task whose network namespace it uses. If the sidecar cannot run on that task's node
   although the node takes tasks, and the group can run elsewhere, that task is stopped.
6. A Traefik proxy forms a group with the services behind it, which may already be running. Their tasks on other
   nodes are replaced so that they follow, unless data keeps them there or they cannot run on the group's node.
7. A task that is to take over from a running task, and fits on no node beside it, goes to that task's node if it
   fits once that task has ended.
8. A restart that fits on no node is tried once where its slot has run, if only a route rules that node out.
9. A task with a memory limit gets a node without the memory cgroup only if no other node can take the task.
10. A task that an update cannot do without is placed before other waiting tasks, which would otherwise take the
    room that the update has freed for that task.
11. A replica outside Compose projects goes to its *home*, the node with its anonymous volumes or the paths that it
    has written to, if it fits there once its former tasks have ended. It does not wait for that node otherwise,
    and leaves a node that keeps failing to create or start its containers. It also leaves a node on which it keeps
    crashing, once the crashes have cost it its volumes.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, nullcontext

import msgspec

from pyswarm.common.causes import Caused, DecisionCause, TaskCause, caused
from pyswarm.common.nodes.engine_support import lacks_memory_cgroup
from pyswarm.common.types import Node, Task, TaskSpec, TaskState
from pyswarm.common.types.node import GenericResource
from pyswarm.common.types.task import MADE_BY_UPDATE
from pyswarm.manager.consensus.state.containment import Contain, no_containment, owner_of
from pyswarm.manager.resources.volume_records.groups import Group, Slot
from pyswarm.manager.tasks.scheduler.choose import Chooser, IndexChooser, SpreadChooser
from pyswarm.manager.tasks.scheduler.filters import (
    NodeFilters,
    ReadyFilter,
    count,
    explain,
    explain_all,
    no_suitable_node,
)
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements
from pyswarm.manager.tasks.scheduler.routes import may_still_have_networks
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.spread import levels_of

_HAS_DATA = "the data of its volumes is on this node"
_HAS_PORTS = "clients expect its ports on this node"

#: The batches of equal tasks, by what the tasks have in common apart from their spec. The key begins with whether
#: their volumes let them go to any node.
_Kinds = dict[tuple[bool, tuple[object, ...]], list[list[Task]]]


class TaskPlacement(msgspec.Struct, frozen=True):
    """The scheduler's decision about one task: its node, or in ``err`` the reason why it has none.

    ``why`` and ``detail`` say why the task got that node. ``claimed`` are the generic resources that it is given,
    and ``node`` is the node as it was when it was chosen. ``owner`` is the task whose network namespace a sidecar
    joins. A decision with an ``owner`` but no node stops the owner, so that both can go elsewhere. ``followers``
    are tasks on other nodes that must share a node with this task, and are replaced.
    """

    task: Task
    node_id: str = ""
    err: str = ""
    why: str = ""
    detail: str = ""
    claimed: tuple[GenericResource, ...] = ()
    node: Node | None = None
    owner: Task | None = None
    followers: tuple[Task, ...] = ()
    err_cause: TaskCause | None = None
    why_cause: DecisionCause | None = None


def is_waiting(task: Task) -> bool:
    """Returns whether a task is ready to be scheduled: it is pending, has not been told to stop, and has its
    network addresses.
    """
    return (
        task.status.state is TaskState.PENDING
        and task.is_wanted
        and ((not task.spec.networks and not task.mesh_network_id) or len(task.networks) >= len(task.network_ids))
    )


def has_precedence(task: Task) -> bool:
    """Returns whether an update has created the task, and cannot go on while the task has no node."""
    return task.reason == MADE_BY_UPDATE and not task.may_lack_node


def plan_placements(
    waiting: Iterable[Task], snapshot: SchedulerSnapshot, now_s: float, contain: Contain = no_containment
) -> Iterator[TaskPlacement | None]:
    """Yields the scheduler's decision for each waiting task, and counts each placed task in the snapshot at once.
    ``contain`` encloses the work for the tasks of each service.

    Also yields None, for example for a task whose stored error stays the same. So only one task's work lies
    between two results, and the caller can give way to the event loop however many tasks cannot be placed.
    """
    kinds: _Kinds = {}
    homes: dict[str, NodeLoad] = {}
    in_order = sorted(waiting, key=lambda task: not has_precedence(task))
    for owner, of_owner in itertools.groupby(in_order, owner_of):
        with contain(owner):
            for task in of_owner:
                if task.node_id and not task.spec.pyswarm.network_service:
                    yield _confirm(task, snapshot)
                else:
                    if (home := snapshot.find_home(task)) is not None:
                        homes[task.id] = home
                    _add_to_batch(task, home, kinds, snapshot)
                    yield None
    batches = []
    for (is_free, _), lists in kinds.items():
        for tasks in lists:
            with contain(owner_of(tasks[0])):
                # Tasks with data go first, so that no task that could run anywhere takes their room. A
                # stack's jobs follow its services, whose volumes they need.
                is_job = snapshot.volumes.is_of_stack_job(tasks[0])
                batches.append(((_batch_order(tasks[0], snapshot), is_free, is_job), tasks))
    for _, tasks in sorted(batches, key=lambda batch: batch[0]):
        with contain(owner_of(tasks[0])):
            yield from _place_alike(tasks, homes, snapshot, now_s)


def _add_to_batch(task: Task, home: NodeLoad | None, kinds: _Kinds, snapshot: SchedulerSnapshot) -> None:
    """Adds a task to the batch of the tasks that have the same requirements, or begins a new batch."""
    # A task without a service is a batch by itself.
    owner = task.service_id or task.id
    # The swarm's log driver may have changed between two tasks of one spec.
    logs = task.log_driver.name if task.log_driver is not None else ""
    volumes = snapshot.volumes.to_create(task)
    kind = (owner, task.spec_version, task.ports, task.mesh_network_id, logs, volumes, has_precedence(task))
    # A replica that has to leave its home counts as free, so that it takes no room from a replica that can stay.
    can_stay = home is not None and _fits_after_stops(task, home, snapshot)
    is_free = snapshot.volumes.nodes_for(task) is None and not can_stay
    lists = kinds.setdefault((is_free, kind), [])
    alike = next((tasks for tasks in lists if _is_alike(tasks[0].spec, task.spec)), None)
    if alike is None:
        lists.append([task])
    else:
        alike.append(task)


def _batch_order(task: Task, snapshot: SchedulerSnapshot) -> tuple[bool, bool, tuple[Slot, ...], bool]:
    """Returns the sort key that decides in which order batches of equal tasks are placed. ``task`` is a batch's
    first task.

    Groups go first, each in one piece, so that no other task takes the resources that were counted for them. Among
    groups, those with volumes go first, because they cannot go to another node. Sidecars come after their owners.
    """
    group = snapshot.groups.group_of(task)
    place = (True, True, ()) if group is None else (False, not group.volumes, group.slots[:1])
    return (*place, bool(task.spec.pyswarm.network_service))


def _is_alike(spec: TaskSpec, other: TaskSpec) -> bool:
    # Tasks of a service in the store share their spec, so usually this is the same object.
    return spec is other or spec == other


def _confirm(task: Task, snapshot: SchedulerSnapshot) -> TaskPlacement | None:
    """Places a task that was created for a certain node on that node. If it does not fit there, it may take the
    place of the running task that it replaces.

    Otherwise the result has the error to store for the task, or is None if the task has that error already.
    """
    load = snapshot.cluster.loads.get(task.node_id)
    requirements = snapshot.requirements_of(task, snapshot.nodes_for(task))
    filters = NodeFilters(requirements, snapshot.policy)
    failed = filters.failed(load) if load is not None else None
    if load is not None and failed is None:
        why = "it has fewer tasks" if task.slot else "a task of this service runs on each node that is fit"
        return _assign(task, load, snapshot, requirements, why)
    return _last_resort(task, snapshot) or _unplaced(task, explain({failed: 1} if failed is not None else {}))


def _place_alike(
    tasks: list[Task], homes: Mapping[str, NodeLoad], snapshot: SchedulerSnapshot, now_s: float
) -> Iterator[TaskPlacement | None]:
    """Yields the scheduler's decision (a node or an error) for each task in a batch of tasks with the same spec,
    or None for a task for which nothing has to be stored. ``homes`` has the replicas' homes by task ID.
    """
    requirements = snapshot.requirements_of(tasks[0])
    #: The choosers, by whether they take only nodes with the memory cgroup.
    choosers: dict[bool, Chooser] = {}
    unfit: frozenset[str] = frozenset()
    #: The error once no node is left. It also applies to the remaining tasks, which have the same requirements.
    err = ""

    def choose(task: Task, *, needs_memory_cgroup: bool) -> TaskPlacement | None:
        if (chooser := choosers.get(needs_memory_cgroup)) is None:
            wanted = msgspec.structs.replace(requirements, needs_memory_cgroup=needs_memory_cgroup)
            chooser = choosers[needs_memory_cgroup] = _chooser(tasks, wanted, snapshot, now_s)
        load = chooser.take()
        return None if load is None else _assign(task, load, snapshot, requirements, _describe_fit(chooser))

    for task in tasks:
        if task.spec.pyswarm.network_service and snapshot.owners is not None:
            yield _join_owner(task, snapshot.owners.task_for(task), snapshot)
            continue
        nodes = snapshot.nodes_for(task)
        if nodes is not None:
            why = _HAS_DATA if snapshot.groups.port_host(task) is None else _HAS_PORTS
            yield _follow_data(task, snapshot.requirements_of(task, nodes), snapshot, why)
            continue
        if (group := snapshot.groups.group_of(task)) is not None:
            yield _place_first_of_group(task, group, homes.get(task.id), snapshot, now_s)
            continue
        # A plugin may attach a volume to one node at a time, and engines mount it when they create a container.
        if requirements.volume_drivers and (placement := _place_on_predecessor(task, snapshot)):
            yield placement
            continue
        if err:
            yield _last_resort(task, snapshot) or _unplaced(task, err)
            continue
        kept = snapshot.volumes.preferred(task)
        if kept and not kept <= unfit:
            load = _best_of(kept, task, requirements, snapshot)
            if load is not None:
                why = "a volume of that name which nobody claims is on this node"
                yield _assign(task, load, snapshot, requirements, why)
                continue
            unfit |= kept
        if (home := homes.get(task.id)) is not None:
            if placement := _place_at_home(task, home, requirements, snapshot):
                yield placement
                continue
            # Other tasks may have taken the room since the batches were formed.
            if _fits_after_stops(task, home, snapshot):
                yield with_error(task, "its former task has yet to stop on the node that has its data")
                continue
        if requirements.engine.uses_memory_cgroup and (
            placement := choose(task, needs_memory_cgroup=True)
            or _place_on_predecessor(task, snapshot, needs_memory_cgroup=True)
        ):
            yield placement
            continue
        if placement := choose(task, needs_memory_cgroup=False):
            yield placement
            continue
        err = choosers[False].explain()
        yield _last_resort(task, snapshot) or _unplaced(task, err)


def _place_at_home(
    task: Task, home: NodeLoad, requirements: TaskRequirements, snapshot: SchedulerSnapshot
) -> TaskPlacement | None:
    """Places a task on the node ``home``, beside the running task that it replaces or in that task's room. Returns
    None if it does not fit.
    """
    if NodeFilters(requirements, snapshot.policy).failed(home) is None:
        return _assign(task, home, snapshot, requirements, "its replica has left data on this node")
    predecessor = snapshot.cluster.predecessor_of(task)
    return _place_on_predecessor(task, snapshot) if predecessor and predecessor.node_id == home.id else None


def _fits_after_stops(task: Task, home: NodeLoad, snapshot: SchedulerSnapshot) -> bool:
    """Returns whether a task fits on the node ``home`` once the tasks of its slot that are stopping there have
    ended. A task that hangs does not count.
    """
    with ExitStack() as stack:
        for other in home.placed.values():
            is_of_slot = (other.service_id, other.slot) == (task.service_id, task.slot)
            if is_of_slot and not other.is_wanted and not other.status.is_stuck:
                stack.enter_context(snapshot.cluster.without(other))
        return NodeFilters(snapshot.requirements_of(task), snapshot.policy).failed(home) is None


def _place_first_of_group(
    task: Task, group: Group, home: NodeLoad | None, snapshot: SchedulerSnapshot, now_s: float
) -> TaskPlacement | None:
    """Chooses a node that can run the task's whole group, and places the task there as the group's first.

    If there is no such node, the result has the error for the task, or is None if the task has that error already.
    """

    def best_first() -> Iterator[NodeLoad]:
        avoided = snapshot.cluster.failures.avoided(task, now_s)
        loads, present = snapshot.cluster.loads.values(), snapshot.groups.proxy_nodes(group, snapshot.cluster)
        yield from sorted(
            loads,
            key=lambda load: (
                load.id not in present,
                load is not home,
                ignores_memory_limits(group, load.node),
                avoided.get(load.id, 0),
                load.rank(task.service_id),
            ),
        )

    if err := snapshot.groups.choose(task, group, lambda: snapshot.filters_for(group), best_first()):
        return with_error(task, err)
    requirements = snapshot.requirements_of(task, snapshot.nodes_for(task))
    return _follow_data(task, requirements, snapshot, "this node can run all tasks of its group")


def _join_owner(
    task: Task, owner: Task | str | Caused[TaskCause], snapshot: SchedulerSnapshot
) -> TaskPlacement | None:
    """Places a sidecar's task on the node of ``owner``, the task whose network namespace it joins.

    ``owner`` may instead be the text that says why there is no such task. If the sidecar does not fit on the node,
    the result has an error, or asks to stop the owner so that both can go elsewhere. None means that nothing has
    to be stored.
    """
    if not isinstance(owner, Task):
        return with_error(task, owner) if owner else None
    if (load := snapshot.cluster.loads.get(owner.node_id)) is None:
        return None
    requirements = snapshot.requirements_of(task, snapshot.volumes.nodes_for(task))
    filters, predecessor = NodeFilters(requirements, snapshot.policy), snapshot.cluster.predecessor_of(task)
    with snapshot.cluster.without(predecessor) if predecessor is not None else nullcontext():
        if (failed := filters.failed(load)) is None:
            placement = _assign(task, load, snapshot, requirements, f"it uses the network of task {owner.id}")
            return msgspec.structs.replace(placement, owner=owner)
    if not isinstance(failed, ReadyFilter) and _fits_only_elsewhere(task, load, snapshot):
        return TaskPlacement(task, owner=owner)
    causes = [f"it needs the node of task {owner.name}", snapshot.data_reason(task), failed.explain(1)]
    return _unplaced(task, no_suitable_node(list(filter(None, causes))))


def _fits_only_elsewhere(task: Task, load: NodeLoad, snapshot: SchedulerSnapshot) -> bool:
    """Returns whether a sidecar's task, together with the replicas that must share its node, does not fit on the
    node ``load``, but fits on another node that their volumes allow.

    Replacing the task whose network namespace the sidecar uses then moves them all there.
    """
    group = snapshot.groups.group_of(task)
    if group is None or task.node_id:
        return False
    loads, homes = snapshot.cluster.loads, {volume.node_id for volume in group.volumes}
    if len(homes) > 1:
        return False
    filters = snapshot.filters_for(group)
    fitting = {
        node_id for node_id in homes or loads if node_id in loads and filters.failed(loads[node_id]) is None
    }
    return bool(fitting) and load.id not in fitting


def _last_resort(task: Task, snapshot: SchedulerSnapshot) -> TaskPlacement | None:
    """Places a task that fits nowhere on the node of the task that it replaces or restarts, or returns None."""
    return _place_on_predecessor(task, snapshot) or _restart_despite_route(task, snapshot)


def _restart_despite_route(task: Task, snapshot: SchedulerSnapshot) -> TaskPlacement | None:
    """Places a restart on a node that only a route rules out, and that may still have the task's networks.

    Returns None if the task is no restart, or if there is no such node.
    """
    if not task.restarts:
        return None
    requirements = snapshot.requirements_of(task, snapshot.nodes_for(task))
    if not requirements.subnets:
        return None
    loads = (load for load in snapshot.cluster.loads.values() if task.node_id in ("", load.id))
    node_ids = [load.id for load in loads if may_still_have_networks(load.placed.values(), task)]
    load = _best_of(node_ids, task, msgspec.structs.replace(requirements, subnets=()), snapshot)
    if load is None:
        return None
    return _assign(task, load, snapshot, requirements, "this node may still have its networks")


def _place_on_predecessor(
    task: Task, snapshot: SchedulerSnapshot, *, needs_memory_cgroup: bool = False
) -> TaskPlacement | None:
    """Places a task on the node of the running task that it replaces, if it fits there once that task has ended.

    Returns None if the task replaces no running task, or does not fit.
    """
    predecessor = snapshot.cluster.predecessor_of(task)
    load = snapshot.cluster.loads.get(predecessor.node_id) if predecessor is not None else None
    if predecessor is None or load is None or (needs_memory_cgroup and lacks_memory_cgroup(load.node.description)):
        return None
    requirements = snapshot.requirements_of(task, snapshot.nodes_for(task))
    is_counted = predecessor.is_wanted and not predecessor.status.state.ended
    if is_counted and predecessor.spec.placement.max_replicas == requirements.max_replicas:
        # The exchange adds no replica to the node, which a canary with a higher limit may have filled since.
        requirements = msgspec.structs.replace(requirements, max_replicas=0)
    with snapshot.cluster.without(predecessor):
        if NodeFilters(requirements, snapshot.policy).failed(load) is not None:
            return None
        why = Caused(f"it takes the room of task {predecessor.id}", DecisionCause.TAKES_ROOM)
        return _assign(task, load, snapshot, requirements, why)


def _unplaced(task: Task, err: str) -> TaskPlacement | None:
    """Returns what ``with_error`` does, for an error which says that no node is suitable."""
    return with_error(task, Caused(err, TaskCause.NO_SUITABLE_NODE))


def with_error(task: Task, reason: str | Caused[TaskCause]) -> TaskPlacement | None:
    """Returns the scheduler's decision to store the ``reason`` why the task has no node, or None if the task has
    that error already.
    """
    err, cause = caused(reason)
    return TaskPlacement(task, err=err, err_cause=cause) if task.status.err != err else None


def _chooser(
    tasks: list[Task], requirements: TaskRequirements, snapshot: SchedulerSnapshot, now_s: float
) -> Chooser:
    cluster = snapshot.cluster
    avoided = cluster.failures.avoided(tasks[0], now_s)
    levels = levels_of(tasks[0].spec.placement)
    # The first task of a service goes to the best node of all, whatever the preferences are.
    if levels and (len(tasks) > 1 or cluster.of_service(requirements.service_id)):
        return SpreadChooser(requirements, cluster, avoided, NodeFilters(requirements, snapshot.policy), levels)
    return IndexChooser(requirements, cluster, avoided, snapshot.index, len(tasks))


def _follow_data(
    task: Task,
    requirements: TaskRequirements,
    snapshot: SchedulerSnapshot,
    why: str,
) -> TaskPlacement | None:
    """Places a task on the least loaded suitable node among ``requirements.data_nodes``, the nodes to which for
    example its data ties it. If none fits, it may take the place of the running task that it replaces.

    Otherwise the result has the error to store for the task, or is None if the task has that error already.
    ``why`` goes into the task's history.
    """
    node_ids = requirements.data_nodes or frozenset()
    # If a stack has the volume on several nodes, its job returns to the volume of its last run if it can.
    former_ids = node_ids & snapshot.volumes.preferred(task) if snapshot.volumes.is_of_stack_job(task) else ()
    load = _best_of(former_ids, task, requirements, snapshot) if former_ids else None
    if load := load or _best_of(node_ids, task, requirements, snapshot):
        return _assign(task, load, snapshot, requirements, why)
    return _last_resort(task, snapshot) or _unplaced(task, _data_reason(task, requirements, snapshot))


def _best_of(
    node_ids: Iterable[str], task: Task, requirements: TaskRequirements, snapshot: SchedulerSnapshot
) -> NodeLoad | None:
    """Returns the least loaded of the given nodes that meets the task's requirements, or None if none does. The
    number of the service's own tasks counts first, unless a node would ignore the task's memory limit.
    """
    filters = NodeFilters(requirements, snapshot.policy)
    loads = snapshot.cluster.loads
    ranks = [loads[node_id].rank(task.service_id) for node_id in node_ids if node_id in loads]
    ranks.sort()
    if requirements.engine.uses_memory_cgroup:
        ranks.sort(key=lambda rank: lacks_memory_cgroup(loads[rank[-1]].node.description))
    # Ranking a node is cheaper than filtering it, and the best node usually passes.
    return next((loads[rank[-1]] for rank in ranks if filters.failed(loads[rank[-1]]) is None), None)


def _data_reason(task: Task, requirements: TaskRequirements, snapshot: SchedulerSnapshot) -> str:
    """Returns the ``no suitable node`` message for a task that is tied to a node, for example by its data or by
    its group.

    The message says what ties the task, and which filters rule that node out, apart from the filter for nodes that
    are down, paused or drained. Without such an explanation, it lists the filters' causes for all nodes.
    """
    if causes := causes_of_tied_task(task, requirements, snapshot):
        return no_suitable_node(causes)
    return explain_all(NodeFilters(requirements, snapshot.policy), snapshot.cluster.loads.values())


def causes_of_tied_task(task: Task, requirements: TaskRequirements, snapshot: SchedulerSnapshot) -> list[str]:
    """Returns what ties a task to a node, and then what rules that node out, unless the node is only down, paused
    or drained. The result is empty if nothing ties the task, or if the tie does not matter because no node at all
    meets the task's constraints or has its image's platform.
    """
    loads, filters = snapshot.cluster.loads, NodeFilters(requirements, snapshot.policy)
    failed = {filters.failed(loads[node_id]) for node_id in requirements.data_nodes or () if node_id in loads}
    obstacles = [f for f in filters.in_order if f in failed and not isinstance(f, ReadyFilter)]
    if any(f.selects_nodes and not any(map(f.check, loads.values())) for f in obstacles):
        return []
    reason = snapshot.data_reason(task)
    return [reason, *(f.explain(1) for f in obstacles)] if reason else []


def _assign(
    task: Task,
    load: NodeLoad,
    snapshot: SchedulerSnapshot,
    requirements: TaskRequirements,
    why: str | Caused[DecisionCause],
) -> TaskPlacement:
    """Counts the task on the node ``load`` in the snapshot, and returns the decision to store, with ``why`` for
    the task's history.

    The decision also names the task's generic resources, and the tasks on other nodes that must follow it because
    they share a Traefik proxy.
    """
    own = load.by_service.get(task.service_id, 0)
    of_service = f"{count_tasks(own)} of the service and " if task.service_id else ""
    detail = f"it had {of_service}{count_tasks(load.tasks)} in all"
    claimed = load.claim(requirements.generic) if requirements.generic else ()
    snapshot.place(task, load.id, claimed)
    try:
        followers = tuple(
            other
            for other in list(snapshot.groups.elsewhere(task, load.id, snapshot.cluster))
            if NodeFilters(snapshot.requirements_of(other), snapshot.policy).failed(load) is None
        )
    except Exception:
        # The scheduler goes on with the other services, for which this task must take no room.
        snapshot.unplace(task, load.id)
        raise
    text, cause = caused(why)
    return TaskPlacement(task, load.id, "", text, detail, claimed, load.node, followers=followers, why_cause=cause)


def _describe_fit(chooser: Chooser) -> str:
    """Returns the text for a task's history that says how many nodes fit, and why the others did not."""
    nodes = len(chooser.cluster.loads)
    if chooser.fit >= nodes:
        return f"all of {count(nodes)} fit"
    reasons = "; ".join(f.explain(number) for f, number in chooser.ruled_out.items() if number)
    return f"{chooser.fit} of {count(nodes)} fit ({reasons})"


def count_tasks(number: int) -> str:
    """Returns ``1 task`` or ``N tasks``."""
    return f"{number} task" if number == 1 else f"{number} tasks"
