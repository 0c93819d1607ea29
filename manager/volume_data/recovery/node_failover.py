"""Carries out the confirmed plan for a lost node as an operation, whose parts are restores and failovers of
volumes. Pure.

- Groups of volumes that must be on one node do not wait for each other, except that only ``MAX_RESTORES`` restores
  run at once. Restores of large data have a limit of their own, so that no other restore waits for them.
- Within a group, the backups are restored one after the other, and the cache volumes start empty. Then the
  standbys take over together. Large data comes last, as some of the group's services may not need it. Only
  synchronous standbys wait for it, because they take over only with their whole group.
- A move of a group to its new node is interrupted, and has to clean up there before a backup is restored.
- If the lost node returns before any volume of a group has moved, the group stays on that node, unless its running
  part can no longer be cancelled.
- If a group's new node is lost too while a part runs, the group is given up, because the user must confirm another
  copy.
- A part that has completed is never undone. Running the failover again does the rest.
"""

import hashlib
from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition, PyswarmError, UpdateOutOfSequence
from pyswarm.common.types import Task
from pyswarm.common.types.host_loss import GroupPlan, HostLossPlan, LossOutcome, VolumePlan
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.consensus.state.taskhistory import given_up
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.former_writers import FormerWriters
from pyswarm.manager.resources.volume_records.mismatches import restore_warnings
from pyswarm.manager.resources.volume_records.mounts import finds_data, named_volumes, volume_id
from pyswarm.manager.tasks.orchestrator.features.recovery_order import start_in_order
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.operations import failover, steps
from pyswarm.manager.volume_data.operations.path_targets import making_room
from pyswarm.manager.volume_data.operations.port_moves import set_port_host
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.recovery.caches import start_empty

KIND = "node-failover"
_STEP = "continuing on other nodes"
#: How many restores run at once. More would only share the disks and links, and keep every service down for
#: longer.
MAX_RESTORES = 4


class _Group(msgspec.Struct, frozen=True, kw_only=True):
    plan: GroupPlan
    #: The ID of the restore or failover that was begun last for the group.
    part_id: str = ""


class _State(msgspec.Struct, frozen=True, kw_only=True):
    node_id: str
    #: The groups that have neither moved nor failed yet.
    groups: tuple[_Group, ...]
    #: The services that continue without any data of the node.
    stateless_ids: tuple[str, ...]
    #: What does not continue, and why.
    errors: tuple[str, ...]


def token_of(plan: HostLossPlan) -> str:
    """Returns a short hash of what a user confirms in the plan for a lost node: which backup or standby replaces
    each volume, and on which node.

    The hash needs no amount of lost writes. The volumes of a node that is down do not change, so the copy decides
    how much is lost.
    """
    moves = sorted(
        (volume.volume_id, volume.source, volume.backup_id, group.node_id, volume.is_current)
        for group in plan.groups
        for volume in group.volumes
        if group.problem is None
    )
    # A group without volumes stays on the node for its ports.
    moves += sorted(
        (group.service_ids[0], "ports", "", group.node_id, False) for group in plan.groups if not group.volumes
    )
    return hashlib.sha256(msgspec.msgpack.encode((plan.node_id, plan.is_down, moves))).hexdigest()[:16]


def running_for(view: View, node_id: str) -> Operation | None:
    """Returns the node's failover operation if one is in progress, and None otherwise."""
    op = steps.running_on(view, node_id)
    return op if op is not None and op.spec.kind == KIND and op.state is OperationState.RUNNING else None


def begin(tx: Transaction, plan: HostLossPlan, token: str) -> Operation:
    """Stores and returns the operation that fails a node over by ``plan``. If a failover of the node is in
    progress, returns that operation instead, unless the confirmed plan moves something that it does not.

    ``token`` is the hash of the plan that the user has confirmed, or empty. Raises UpdateOutOfSequence if it
    belongs to another plan, and FailedPrecondition if the node is up.
    """
    running = running_for(tx.view, plan.node_id)
    if running is not None and not (token == token_of(plan) and _does_more(tx.view, plan, running)):
        return running
    ref = tx.view.nodes.ref_of(plan.node_id)
    if not is_gone(tx.view, plan.node_id):
        raise FailedPrecondition(
            f"{plan.hostname} is up, and a failover would lose its latest writes: move its services and data "
            f"with {quoted_command('pyswarm node update --availability drain --move-data', ref)}, or "
            "switch it off first"
        )
    if token not in ("", token_of(plan)):
        raise UpdateOutOfSequence(f"the plan for {plan.hostname} has changed since it was shown: try again")
    for group in plan.groups:
        if group.problem is None:
            set_port_host(tx, group.service_ids, group.node_id)
            if not group.volumes:
                start_in_order(tx, group.service_ids)
    stateless_ids = []
    for service in plan.services:
        is_complete = service.outcome is LossOutcome.CONTINUES and service.problem is None
        if is_complete or (service.outcome is LossOutcome.FAILOVER and not service.volumes):
            stateless_ids.append(service.service_id)
    errors = [f"{', '.join(service.name for service in plan.blocked)} cannot continue"] if plan.blocked else []
    errors += [
        f"{_volume_names(g)} cannot continue" for g in plan.groups if g.problem is not None and not g.service_ids
    ]
    state = _State(
        node_id=plan.node_id,
        groups=tuple(_Group(plan=group) for group in plan.groups if group.problem is None),
        stateless_ids=tuple(stateless_ids),
        errors=tuple(errors),
    )
    # The node's id locks the node as a volume's id does the volume. A drain of it cannot succeed any more.
    spec = OperationSpec(kind=KIND, name=plan.hostname, volumes=(plan.node_id,))
    uids = {volume.uid for volume in tx.view.volumes.values() if volume.node_id == plan.node_id}
    op = steps.begin(tx, spec, state, _STEP, preempt=True, warnings=restore_warnings(tx.view, uids))
    tx.update(replace(op, result=" ".join(_service_names(tx.view, plan))))
    return tx.view.operations.find(op.id)


def _does_more(view: View, plan: HostLossPlan, running: Operation) -> bool:
    """Returns whether a new plan does more than the running failover: it moves a volume that the running failover
    has given up or can no longer move, or it moves a service that stays on the host for its ports.
    """
    groups = (group.plan for group in steps.data_of(running, _State).groups)
    covered = {
        volume.volume_id for group in groups if not is_gone(view, group.node_id) for volume in group.volumes
    }
    planned = {volume.volume_id for group in plan.groups if group.problem is None for volume in group.volumes}
    has_port_hosts_to_change = any(group.problem is None and not group.volumes for group in plan.groups)
    return plan.is_down and (has_port_hosts_to_change or not planned <= covered)


def _service_names(view: View, plan: HostLossPlan) -> list[str]:
    """Returns the names of the services that must run after the failover, which become the operation's result.

    The services of earlier failovers of this host are included. They are in no plan any more, but may still not be
    running.
    """
    earlier = (op for op in view.operations.values() if op.spec.kind == KIND and plan.node_id in op.spec.volumes)
    names = {name for op in earlier for name in op.result.split()} | {service.name for service in plan.services}
    names -= {service.name for service in plan.services if service.is_idle}
    return sorted(names & {service.spec.name for service in view.services.values() if service.stopped is None})


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a node's failover. In this order, it marks the node's replicated tasks without data
    as orphaned, advances the first group of volumes that can go on, waits for a running restore or failover of a
    volume, or ends the operation.
    """
    state = steps.data_of(op, _State)
    if _lost_tasks(view, state):
        return Run((), lambda tx, _results: _give_up_tasks(tx, op, state))
    parts = (view.operations.get(group.part_id) for group in state.groups)
    running = [part for part in parts if part is not None and not part.state.ended]
    restoring_ids = {
        locked for part in running if part.spec.kind == records.RESTORE for locked in part.spec.volumes
    }
    planned = (volume for group in state.groups for volume in group.plan.volumes)
    restoring = [volume for volume in planned if volume.volume_id in restoring_ids]
    for group in state.groups:
        if (step := _step_of(view, op, state, group, restoring)) is not None:
            return step
    moves = (_blocking_move(view, group) for group in state.groups)
    if awaited := [*running, *filter(None, moves)]:
        return WaitForChange(f"the {steps.title(awaited[0])}")
    ended = steps.aborted(op, "; ".join(state.errors)) if state.errors else steps.completed(op, op.result)
    return Run((), lambda _tx, _results: ended)


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs, because each restore or failover of a volume that a node's failover has begun
    cleans up after itself.
    """
    return ()


def _lost_tasks(view: View, state: _State) -> list[Task]:
    """Returns the lost node's unfinished tasks that the failover marks as orphaned, so that nothing waits for
    them, such as the next run of a job. These are the tasks without named volumes of the replicated services that
    continue without the node's data, and the databases on a file server for which a continuing service waits.
    Returns none if the node is back.

    The failover ends tasks with volumes only when their volumes are handed over. If the node returned before that,
    their successors would start beside them.
    """
    if not is_gone(view, state.node_id):
        return []
    lost = []
    for task in view.tasks.by_node(state.node_id):
        is_stateless_replica = task.service_id in state.stateless_ids and task.slot
        if is_stateless_replica and task.is_placed and not task.status.state.ended and not named_volumes(task):
            lost.append(task)
    continuing_ids = set(state.stateless_ids).union(*(group.plan.service_ids for group in state.groups))
    for waiting, writer in FormerWriters(view).waiting_for_node(state.node_id):
        if waiting.service_id in continuing_ids and writer not in lost and not _awaits_handover(view, writer):
            lost.append(writer)
    return lost


def _awaits_handover(view: View, task: Task) -> bool:
    """Returns whether the task's replacement needs a volume that is still recorded on the task's node."""
    service = view.services.get(task.service_id)
    if service is None or not task.slot or not finds_data(service.spec, task):
        return False
    return any(volume_id(task.node_id, spec.name) in view.volumes for spec in named_volumes(task))


def _give_up_tasks(tx: Transaction, op: Operation, state: _State) -> Operation:
    for task in _lost_tasks(tx.view, state)[: MAX_CHANGES - 1]:
        tx.update(given_up(task, tx.now, "its node has failed over"))
    return steps.advanced(op, _STEP)


def _step_of(
    view: View, op: Operation, state: _State, group: _Group, restoring: Sequence[VolumePlan]
) -> Run | None:
    """Returns the next step of a node's failover for one group of volumes, or None while the group has to wait.
    ``restoring`` are the volumes whose restores are running.
    """
    part = view.operations.get(group.part_id)
    left = [volume for volume in group.plan.volumes if volume.volume_id in view.volumes]
    # A node that is back has newer data than any copy. But once a volume has moved, the rest of its group must
    # follow.
    stays = len(left) == len(group.plan.volumes) and not is_gone(view, state.node_id)
    without = partial(_without_group, op, state, group)

    def on_error(error: PyswarmError) -> Operation:
        return without(str(error))

    if part is not None and not part.state.ended:
        if stays and part.state is OperationState.RUNNING and not part.is_committed:
            return Run((), lambda tx, _results: _cancel(tx, op, group))
        if is_gone(view, group.plan.node_id):
            return Run((), lambda tx, _results: _abandon(tx, op, state, group))
        return None
    if not left:
        return _end_group(without, "")
    if stays:
        return _end_group(without, f"{op.spec.name} is back, and keeps it")
    if part is not None and part.state is not OperationState.COMPLETED:
        return _end_group(without, part.error or f"the {steps.title(part)} was cancelled")
    if (move := _blocking_move(view, group)) is not None:
        is_running = move.state is OperationState.RUNNING
        return Run((), lambda tx, _results: _interrupt(tx, op, move.id)) if is_running else None
    volume = _next_volume(view, left)
    if volume.is_cache:
        room = making_room(view, op, group.plan.node_id, [volume.name], on_error)
        return room or Run((), lambda tx, _results: _start_empty(tx, op, group, volume), on_error=on_error)
    alike = [other for other in restoring if bool(other.large_bytes) == bool(volume.large_bytes)]
    if volume.backup_id and len(alike) >= MAX_RESTORES:
        return None
    return Run((), lambda tx, _results: _begin_part(tx, op, state, group, volume), on_error=on_error)


def _next_volume(view: View, left: Sequence[VolumePlan]) -> VolumePlan:
    """Returns which of a group's volumes that are still on the lost node is brought back next."""
    if not any(view.volumes.find(volume.volume_id).is_on_drbd for volume in left):
        left = [volume for volume in left if not volume.large_bytes] or left
    return min(left, key=lambda volume: (volume.source == "standby", volume.large_bytes, volume.is_cache))


def _blocking_move(view: View, group: _Group) -> Operation | None:
    """Returns the unfinished move that was bringing one of a group's lost volumes to the node on which a backup of
    that volume is to be restored. Returns None if there is no such move, or if that node is lost too.
    """
    node_id = group.plan.node_id
    for volume in group.plan.volumes:
        other = steps.running_on(view, volume.volume_id) if volume.backup_id else None
        is_move_there = (
            other and other.spec.kind == "move" and volume_id(node_id, volume.name) in other.spec.volumes
        )
        if is_move_there and not is_gone(view, node_id):
            return other
    return None


def _interrupt(tx: Transaction, op: Operation, move_id: str) -> Operation:
    tx.update(steps.aborted(tx.view.operations.find(move_id), f"it was interrupted by the {steps.title(op)}"))
    return steps.advanced(op, _STEP)


def _end_group(without: Callable[[str], Operation], error: str) -> Run:
    return Run((), lambda _tx, _results: without(error))


def _without_group(op: Operation, state: _State, group: _Group, error: str) -> Operation:
    """Returns a node's failover operation with a group of volumes removed from its remaining work, and with the
    group's ``error`` recorded if there is one.
    """
    errors = (*state.errors, f"{_volume_names(group.plan)}: {error}") if error else state.errors
    groups = tuple(other for other in state.groups if other != group)
    return steps.advanced(op, _STEP, replace(state, groups=groups, errors=errors))


def _cancel(tx: Transaction, op: Operation, group: _Group) -> Operation:
    tx.update(steps.aborted(tx.view.operations.find(group.part_id), ""))
    return steps.advanced(op, _STEP)


def _abandon(tx: Transaction, op: Operation, state: _State, group: _Group) -> Operation:
    """Aborts the running restore or failover for a group of volumes whose new node is lost too, and returns the
    node's failover operation without that group. Another copy may lose more writes, so the user has to run and
    confirm the failover again.
    """
    failover = quoted_command("pyswarm node failover", tx.view.nodes.ref_of(state.node_id))
    error = f"{group.plan.hostname} is down too; run {failover} again"
    part = tx.view.operations.find(group.part_id)
    # The part's cleanup waits for the lost node, so the part releases its volumes for the next failover.
    lost_ids = {volume.volume_id for volume in group.plan.volumes}
    spec = replace(
        part.spec, volumes=tuple(locked_id for locked_id in part.spec.volumes if locked_id not in lost_ids)
    )
    tx.update(replace(steps.aborted(part, f"{group.plan.hostname} is down"), spec=spec))
    return _without_group(op, state, group, error)


def _start_empty(tx: Transaction, op: Operation, group: _Group, planned: VolumePlan) -> Operation:
    """Hands a cache volume over to its new node without its data, and returns the node's failover operation at its
    next step.

    The handover is stored as a completed operation of its own. It needs no job on a node, but interrupts other
    operations on the volume.
    """
    name = on_host(op.spec.name, planned.name)
    spec = OperationSpec(kind=failover.KIND, name=name, volumes=(planned.volume_id,), parent=op.id)
    tx.update(steps.completed(steps.begin(tx, spec, planned, "starting empty", preempt=True)))
    start_empty(tx, tx.view.volumes.find(planned.volume_id), group.plan.node_id)
    return steps.advanced(op, _STEP)


def _begin_part(tx: Transaction, op: Operation, state: _State, group: _Group, planned: VolumePlan) -> Operation:
    """Begins the operation that brings one volume back as a part of its node's failover, from a backup or from its
    standby, and returns the node's failover at its next step. An operation that does this already is adopted
    instead.
    """
    lost, node_id = tx.view.volumes.find(planned.volume_id), group.plan.node_id
    # If an earlier command has begun the same work on the same node, the failover adopts that operation.
    part = steps.running_on(tx.view, lost.id)
    if (
        part is None
        or part.spec.kind not in (records.RESTORE, failover.KIND)
        or volume_id(node_id, lost.spec.name) not in part.spec.volumes
    ):
        if planned.backup_id:
            part = restore.begin_recovery(tx, lost, planned.backup_id, node_id)
        else:
            current_ids = [other.volume_id for other in group.plan.volumes if other.is_current]
            large_ids = [other.volume_id for other in group.plan.volumes if other.large_bytes]
            part = failover.begin(tx, lost.id, failover.token_of(lost, node_id, current_ids), large_ids)
    tx.update(replace(part, spec=replace(part.spec, parent=op.id)))
    groups = tuple(replace(other, part_id=part.id) if other == group else other for other in state.groups)
    return steps.advanced(op, _STEP, replace(state, groups=groups))


def _volume_names(group: GroupPlan) -> str:
    return f"volume {', '.join(volume.display_name or volume.name for volume in group.volumes)}"
