"""The operation that drains a node together with its data. Pure.

It moves away the volumes that keep service replicas on the node, one group (volumes that must be on one node)
after the other, copies the backups that only this node has, and then sets the node's availability to drain. Until
then the availability is unchanged, so that a task whose move fails can start there again.

A volume that no service uses stays, and the drain names it. Without its services, as after ``compose down``,
nothing says which hosts may have the volume, or which other volumes have to be on the same host.
"""

from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Node, NodeAvailability, Volume
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import binds
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import Group, group_of, groups_in
from pyswarm.manager.resources.volume_records.locations import is_per_node
from pyswarm.manager.resources.volume_records.naming import display_name, largest_first
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import copy, redundancy
from pyswarm.manager.volume_data.operations import move, steps
from pyswarm.manager.volume_data.operations.port_moves import move_port_hosts
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.operations.targets import best_target, require_movable

MOVING, COPYING = "moving volumes", "copying backups"
#: How many of the volumes that stay get a warning of their own.
_MAX_NAMED = 20


class Drain(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a drain operation stores between its steps."""

    node_id: str
    #: The id of the move or copy that was begun last.
    move_id: str = ""
    #: The target nodes that were tried for the volume that is being moved.
    tried: tuple[str, ...] = ()


def begin(tx: Transaction, node: Node) -> Operation:
    """Starts the operation that moves away the volumes which keep service replicas on a node, copies the backups
    that only this node has, and then drains the node.

    Raises FailedPrecondition, before anything changes, if for example one of these volumes cannot move to any
    node, or none of these backups can be copied. Each group of volumes is checked alone, so the drain can still
    run out of room later.
    """
    # The node's id locks the node as a volume's id does the volume.
    steps.require_idle(tx.view, node.id)
    for volume in _remaining_volumes(tx.view, node.id):
        group = group_of(tx.view, volume)
        require_movable(tx.view, group)
        best_target(tx.view, group)
    _next_batch(tx.view, node.id)
    spec = OperationSpec(kind=steps.DRAIN, name=tx.view.nodes.display_name(node.id), volumes=(node.id,))
    return steps.begin(tx, spec, Drain(node_id=node.id), MOVING)


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the step of a node's drain that begins the next move of volumes or copy of backups, or that drains
    the node at the end. Returns a wait while the last move or copy runs, or another operation is in the way.
    """
    drain = steps.data_of(op, Drain)
    if (last := view.operations.get(drain.move_id)) is not None and not last.state.ended:
        return WaitForChange(f"the {steps.title(last)}")
    if (other := _blocking_operation(view, drain.node_id)) is not None:
        return WaitForChange(f"the {steps.title(other)}")
    return Run((), lambda tx, _results: _begin_next_part(tx, op, drain))


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed drain, as each of its moves of volumes and copies of backups cleans up
    after itself.
    """
    return ()


def _begin_next_part(tx: Transaction, op: Operation, drain: Drain) -> Operation:
    """Begins the next move of volumes off a node that is being drained or, once no volume is left, the next copy
    of its backups. When neither is left, it drains the node. Returns the drain operation as it is to be stored.
    """
    last, remaining = tx.view.operations.get(drain.move_id), _remaining_volumes(tx.view, drain.node_id)
    op = replace(op, warnings=(*op.warnings, *(last.warnings if last is not None else ())))
    if last is not None and last.spec.kind == records.COPY and last.state is not OperationState.COMPLETED:
        raise _failure_of(last)
    if not remaining:
        return _take_backups(tx, op, Drain(node_id=drain.node_id))
    group = group_of(tx.view, remaining[0])
    tried: tuple[str, ...]
    if last is None or last.state is OperationState.COMPLETED:
        tried, target = (), best_target(tx.view, group)
    else:
        tried, target = drain.tried, _another_target(tx.view, group, last, drain.tried)
    begun = move.begin(tx, remaining[0], target, parent=op.id)
    return steps.advanced(op, MOVING, replace(drain, move_id=begun.id, tried=(*tried, target.id)))


def _take_backups(tx: Transaction, op: Operation, drain: Drain) -> Operation:
    """Begins the next copy of backups that only the node to be drained has, and returns the drain operation as it
    is to be stored. Once none is left, it assigns another node to the services that were kept on this one for
    their published ports, drains the node and completes the operation.
    """
    if _blocking_operation(tx.view, drain.node_id) is not None:
        return steps.advanced(op, COPYING, drain)
    if (batch := _next_batch(tx.view, drain.node_id)) is not None:
        return steps.advanced(op, COPYING, replace(drain, move_id=copy.begin(tx, batch, parent=op.id).id))
    op = replace(
        op, warnings=(*op.warnings, *move_port_hosts(tx, drain.node_id), *_data_left(tx.view, drain.node_id))
    )
    node = tx.view.nodes.find(drain.node_id)
    tx.update(replace(node, spec=replace(node.spec, availability=NodeAvailability.DRAIN)))
    return steps.completed(op)


def _data_left(view: View, node_id: str) -> Iterator[str]:
    """Yields a warning for each volume and path whose data stays on a drained node, the largest first. Caches and
    the volumes of global services, of which each host has its own, are left out.
    """
    hostname = view.nodes.display_name(node_id)
    left = [
        volume
        for volume in view.volumes.values()
        if volume.node_id == node_id
        and Dataset(volume).is_irreplaceable
        and not Dataset(volume).is_missing_on_host
        and (not volume.claims or any(claim.slot for claim in volume.claims))
    ]
    for volume in largest_first(view, left)[:_MAX_NAMED]:
        name = display_name(view, volume)
        command = quoted_command("pyswarm volume move", volume_ref(view, volume), "NODE")
        is_free = is_per_node(volume, view.services.get)
        reason = "its service has --volume-placement free" if is_free else "no deployed service uses it"
        yield f"{name} stays on {hostname}, as {reason}: move it with {command}"
    if len(left) > _MAX_NAMED:
        listing = quoted_command("pyswarm volume ls", option("--filter", f"node={view.nodes.ref_of(node_id)}"))
        yield f"{len(left) - _MAX_NAMED} more volumes stay on {hostname}: see {listing}"


def _next_batch(view: View, node_id: str) -> redundancy.Batch | None:
    """Returns the backups to copy next from the node, or None if none are left. Raises FailedPrecondition if there
    are backups that only this node has, and none of them can be copied.
    """
    backups, name = redundancy.only_on(view, node_id), view.nodes.display_name(node_id)
    if is_gone(view, node_id):
        if backups:
            raise FailedPrecondition(f"{name} is down, and only it has {records.summary(backups)}: start its host")
        return None
    if (batch := redundancy.batch_for_drain(view, node_id)) is None and backups:
        raise FailedPrecondition(
            f"only {name} has {records.summary(backups)}, and no other host has room for them: "
            "free some space, add a node, or remove them with 'pyswarm backup rm'"
        )
    return batch


def _blocking_operation(view: View, node_id: str) -> Operation | None:
    """Returns an operation that the drain has to wait for, or None.

    While the node has volumes to move, it is an operation on one of them. After that it is any copy of backups, a
    backup to this node's disk, or an operation that uses the backups which are copied next.
    """
    if remaining := _remaining_volumes(view, node_id):
        return next(filter(None, (steps.running_on(view, volume.id) for volume in remaining)), None)
    batch = redundancy.batch_for_drain(view, node_id)
    for op in steps.unfinished(view):
        uses_batch = batch is not None and batch.target.volume_id in records.uids_of([op])
        is_here = any(repository.node_id == node_id for repository in records.repositories_of([op]))
        if op.spec.kind == records.COPY or uses_batch or (op.spec.kind == records.BACKUP and is_here):
            return op
    return None


def _failure_of(part: Operation) -> FailedPrecondition:
    reason = f"failed: {part.error}" if part.error else "was cancelled"
    return FailedPrecondition(f"the {steps.title(part)} {reason}; the node was not drained")


def _another_target(view: View, group: Group, failed: Operation, tried: Sequence[str]) -> Node:
    """Returns the next node to try after a move has failed while its target was prepared, as only a target itself
    knows whether it has the room, or a volume of that name. Otherwise, or if no node is left, raises the move's
    error.
    """
    error = _failure_of(failed)
    if not failed.error or failed.stage is not Stage.PREPARING_TARGET:
        raise error
    try:
        return best_target(view, group, tried)
    except FailedPrecondition:
        raise error from None


def _remaining_volumes(view: View, node_id: str) -> list[Volume]:
    """Returns the node's volumes that still have to move before it is drained, sorted by name: those that keep
    replicas of services on this node, now or once the replicas mount them again.
    """
    groups = groups_in(view)
    found = []
    for volume in view.volumes.values():
        if volume.node_id != node_id:
            continue
        if any(binds(view, claim) for claim in volume.claims) or groups.of_volume(volume).slots:
            found.append(volume)
    return sorted(found, key=lambda volume: volume.spec.name)
