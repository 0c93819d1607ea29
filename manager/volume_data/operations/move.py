"""The operation that moves a volume to another node, with the volumes that must be on one node with it. Pure.

1. The target first gets the tasks' images, unless the move stands in for a failover. The volumes are then copied
   in rounds while their tasks run, and once more while the tasks are stopped.
2. Until the ``Volume`` objects name the new node, the data on the source node is the valid one. It is removed
   last, and a bind-mounted host path is never removed.
3. A volume with a synchronous standby (a DRBD replica) is not copied. The target is made its standby, and the two
   hosts then exchange their roles.
"""

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Stage, TaskCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.recorded_paths import innermost
from pyswarm.common.errors import FailedPrecondition, PyswarmError, causes_of
from pyswarm.common.ids import new_id
from pyswarm.common.types import Node, Task, TaskState, Volume
from pyswarm.common.types.move import MovedVolume, MoveRound
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.synchronous import Intent
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.settings import BTRFS
from pyswarm.manager.access.registries import with_credentials
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.resources.volume_records.outdated import with_own_copy
from pyswarm.manager.resources.volume_records.relocation import move_record, relocated
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.actions import OF_ITS_VOLUME
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.operations import replicas, steps, switchover
from pyswarm.manager.volume_data.operations.path_targets import making_room, note_inner_copies
from pyswarm.manager.volume_data.operations.restorability import recorded_inside
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange, advanced, result_of
from pyswarm.manager.volume_data.operations.targets import (
    require_movable,
    require_open,
    require_target,
)
from pyswarm.proto import jobs as actions

#: The tasks are stopped once a round has sent at most this much or more than half as much as the round before, or
#: after ``MAX_ROUNDS``.
SMALL_ROUND_BYTES = 32 * 2**20
MAX_ROUNDS = 6


class VolumeMove(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a move operation stores between its steps."""

    source_id: str
    target_id: str
    volumes: tuple[MovedVolume, ...]
    #: Which of the volumes is next in this round or step.
    position: int = 0
    #: The bytes that each round has sent, including the present one.
    rounds: tuple[int, ...] = (0,)
    #: The epochs of promoted btrfs copies, by name.
    epochs: dict[str, int] = {}
    #: The names of the volumes with a synchronous standby, which are not among ``volumes``.
    synchronous: tuple[str, ...] = ()
    #: The paths that are copied as parts of other paths, and are not among ``volumes`` either.
    inner: tuple[str, ...] = ()
    #: Whether the target has yet to get the images of the volumes' tasks.
    needs_images: bool = False

    @property
    def names(self) -> list[str]:
        """The names of all volumes and paths that move."""
        return [*(moved.name for moved in self.volumes), *self.synchronous, *self.inner]


def begin(
    tx: Transaction, volume: Volume, target: Node, parent: str = "", *, is_failover: bool = False
) -> Operation:
    """Starts the move of a volume to ``target``, with the other volumes on its node that must stay together with
    it. Raises an error if the move is not possible: usually FailedPrecondition, or AlreadyExists if the target has
    a volume with one of their names. With ``is_failover``, the move does not wait for the tasks' images.
    """
    group = group_of(tx.view, volume)
    volumes = group.beside_first
    for member in volumes:
        steps.require_idle(tx.view, member.id)
    require_movable(tx.view, group)
    require_target(tx.view, group, target)
    switchover.require_movable(tx.view, volumes, target)
    copied, synchronous = [v for v in volumes if not v.is_on_drbd], [v for v in volumes if v.is_on_drbd]
    for member in copied:
        tx.update(replace(member, uid=member.uid or new_id()))
    switchover.aim_at(tx, synchronous, target.id)
    names, source = [member.spec.name for member in volumes], tx.view.nodes.display_name(volume.node_id)
    spec = OperationSpec(
        kind="move",
        name=f"{on_host(source, ','.join(names))} to {tx.view.nodes.display_name(target.id)}",
        labels=volume.spec.labels,
        volumes=tuple(volume_id(node_id, name) for node_id in (volume.node_id, target.id) for name in names),
        parent=parent,
    )
    inner = tuple(name for name in names if is_path(name) and innermost(set(names) - {name}, name))
    move = VolumeMove(
        source_id=volume.node_id,
        target_id=target.id,
        volumes=tuple(_as_asked(member) for member in copied if member.spec.name not in inner),
        inner=inner,
        needs_images=not is_failover,
        synchronous=tuple(member.spec.name for member in synchronous),
    )
    return steps.begin(tx, spec, move, Stage.CATCHING_UP if synchronous else Stage.MEASURING)


def _as_asked(volume: Volume) -> MovedVolume:
    labels = volume.spec.labels if is_path(volume.spec.name) else {}
    return MovedVolume(
        name=volume.spec.name, labels=labels, mount_point=volume.mount_point, inner_disks=volume.inner_disks
    )


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a move, or what it waits for."""
    move = steps.data_of(op, VolumeMove)
    if op.stage is (Stage.PREPARING_TARGET if move.volumes else Stage.CATCHING_UP) and move.needs_images:
        return _provide_images(view, op, move)
    decide = {
        Stage.CATCHING_UP: _catch_up,
        Stage.MEASURING: _measure,
        Stage.PREPARING_TARGET: _prepare,
        Stage.COPYING: _copy,
        Stage.FINISHING: _copy,
        Stage.STOPPING_TASKS: _demote,
        Stage.PROMOTING: _await_promotion,
        Stage.SWITCHING_TO_COPY: _install,
        Stage.STARTING_ON_TARGET: _await_tasks,
        Stage.REMOVING_SOURCE: _remove_source,
    }[steps.stage_of(op)]
    return decide(view, op, move)


def cleanup(view: View, op: Operation) -> Sequence[Order]:
    """Returns the job, if one is needed, that removes from a move's target node the copies which no task can mount
    yet. Unused btrfs copies are removed later, by the loop that looks after standbys.
    """
    move = steps.data_of(op, VolumeMove)
    has_copies = move.volumes and op.stage not in (Stage.CATCHING_UP, Stage.MEASURING)
    return [_order_for_all(move.target_id, actions.DISCARD_MOVE, move)] if has_copies else []


def needs_another_round(rounds: Sequence[int]) -> bool:
    """Returns whether another round of copying while the tasks run is worth it, to shorten their downtime. It is
    if the last round was large, was the first or sent at most half as much as the round before, and ``MAX_ROUNDS``
    is not reached. ``rounds`` has the bytes that each round has sent.
    """
    is_shrinking = len(rounds) < 2 or rounds[-1] <= rounds[-2] // 2
    return rounds[-1] > SMALL_ROUND_BYTES and is_shrinking and len(rounds) < MAX_ROUNDS


def _order_for_all(node_id: str, action: actions.JobKind[actions.MovedVolumes, Any], move: VolumeMove) -> Order:
    return Order.of(node_id, action, move.volumes)


def _source(view: View, move: VolumeMove, name: str) -> Volume:
    volume = view.volumes.get(volume_id(move.source_id, name))
    if volume is None:
        raise FailedPrecondition(f"volume {name} was removed")
    return volume


def _catch_up(view: View, op: Operation, move: VolumeMove) -> Run | WaitForChange:
    def then(tx: Transaction, _results: Sequence[bytes]) -> Operation:
        if move.volumes:
            return advanced(op, Stage.MEASURING)
        return advanced(
            op, Stage.STOPPING_TASKS, stops=tuple(volume.id for volume in _checked_sources(tx.view, move))
        )

    volumes = [_source(view, move, name) for name in move.synchronous]
    return switchover.wait_until_current(view, volumes, move.target_id, op.created_at) or Run((), then)


def _demote(_view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the step of a move that asks the source node to unmount the volumes which DRBD replicates, so that
    their standbys on the target can take over.
    """

    def then(tx: Transaction, _results: Sequence[bytes]) -> Operation:
        volumes = [volume for volume in _checked_sources(tx.view, move) if volume.spec.name in move.synchronous]
        if switchover.wait_until_current(tx.view, volumes, move.target_id, op.created_at):
            raise FailedPrecondition("the standby has fallen behind meanwhile: try again")
        for volume in volumes:
            switchover.request(tx, volume, Intent.DEMOTE)
        return advanced(op, Stage.PROMOTING)

    return Run((), then)


def _await_promotion(view: View, op: Operation, move: VolumeMove) -> Run | WaitForChange:
    ids = [volume_id(move.source_id, name) for name in move.synchronous]
    wait = switchover.wait_until_switched(view, ids)
    if wait is None:
        following = (
            advanced(op, Stage.SWITCHING_TO_COPY, is_committed=True)
            if move.volumes
            else advanced(op, Stage.STARTING_ON_TARGET, stops=())
        )
        return Run((), lambda _tx, _results: following)
    # The source may never unmount, so the move can be cancelled until it has.
    if not op.is_committed and switchover.state_of(view.volumes.find(ids[0])).intent is Intent.PROMOTE:
        return Run((), lambda _tx, _results: advanced(op, Stage.PROMOTING, is_committed=True))
    return wait


def _measure(_view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the job in which the source describes the volumes to copy. Their sizes and file systems are then
    stored.
    """

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        found = result_of(actions.MEASURE_MOVE, results[0])
        if [moved.name for moved in found] != [moved.name for moved in move.volumes]:
            raise FailedPrecondition("the source has described other volumes")
        volumes = tuple(_with_trusted_fields(moved, _source(tx.view, move, moved.name)) for moved in found)
        for moved in volumes:
            volume = _source(tx.view, move, moved.name)
            settings = replace(
                volume.settings, size_bytes=moved.size_bytes, file_system=moved.file_system or BTRFS
            )
            tx.update(replace(volume, settings=settings))
        return advanced(op, Stage.PREPARING_TARGET, replace(move, volumes=volumes))

    return Run([_order_for_all(move.source_id, actions.MEASURE_MOVE, move)], then)


def _with_trusted_fields(moved: MovedVolume, record: Volume) -> MovedVolume:
    """Returns the source node's description of a volume to move, with the labels and mount point that the managers
    have stored (``record``), and with no driver option but a quota. That node is not trusted with what decides
    about access: labels name the stack, and options may name a device.
    """
    options = {} if moved.size_bytes else _quota(moved)
    return replace(
        moved,
        labels=record.spec.labels,
        options=options,
        mount_point=record.mount_point,
        inner_disks=record.inner_disks,
    )


def _quota(moved: MovedVolume) -> dict[str, str]:
    """Returns a moved volume's driver options reduced to ``size``, the one option that is passed on to the target
    for an ordinary Docker volume.
    """
    return {key: value for key, value in moved.options.items() if key == "size"}


def _provide_images(view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the job in which the target gets the images of the tasks that will follow the volumes. If the job
    fails, the move fails before it has stopped a task.
    """
    slots = {slot for name in move.names for slot in group_of(view, _source(view, move, name)).slots}
    tasks = []
    for slot in sorted(slots):
        for task in view.tasks.by_slot(*slot):
            if task.is_wanted and not task.status.state.ended:
                tasks.append(with_credentials(view, task))
    return Run(
        [Order.of(move.target_id, actions.PROVIDE_IMAGES, tasks)] if tasks else (),
        lambda _tx, _results: advanced(op, op.step, replace(move, needs_images=False)),
    )


def _prepare(view: View, op: Operation, move: VolumeMove) -> Run:
    return making_room(view, op, move.target_id, move.names) or Run(
        [_order_for_all(move.target_id, actions.PREPARE_MOVE, move)],
        lambda _tx, _results: advanced(op, Stage.COPYING),
    )


def _copy(view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the jobs that copy the next volume in the present round. After the round's last volume, it decides
    whether another round runs before the tasks stop.
    """
    moved, is_last = move.volumes[move.position], op.stage is Stage.FINISHING
    orders: Sequence[Order]
    if moved.file_system == BTRFS:
        orders = replicas.round_orders(_source(view, move, moved.name), move.target_id)
    else:
        body = MoveRound(volume=moved, is_first=len(move.rounds) == 1, is_last=is_last)
        orders = (
            Order.of(move.source_id, actions.SEND_MOVE, body, peer=move.target_id),
            Order.of(move.target_id, actions.RECEIVE_MOVE, body, peer=move.source_id),
        )

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        sent = result_of(actions.SEND_REPLICA if moved.file_system == BTRFS else actions.SEND_MOVE, results[0])
        rounds = (*move.rounds[:-1], move.rounds[-1] + sent)
        if move.position + 1 < len(move.volumes):
            return advanced(op, op.step, replace(move, position=move.position + 1, rounds=rounds))
        volumes = _checked_sources(tx.view, move)
        next_round = replace(move, position=0, rounds=(*rounds, 0))
        if is_last:
            return advanced(
                op,
                Stage.STOPPING_TASKS if move.synchronous else Stage.SWITCHING_TO_COPY,
                next_round,
                is_committed=not move.synchronous,
            )
        if needs_another_round(rounds):
            return advanced(op, Stage.COPYING, next_round)
        # The files of a path with a record of its own are copied with the path that contains it.
        inner = []
        for volume in volumes:
            inner += recorded_inside(tx.view, move.source_id, volume.spec.name)
        stops = tuple(dict.fromkeys(volume.id for volume in (*volumes, *inner)))
        return advanced(op, Stage.FINISHING, next_round, stops=stops)

    return Run(orders, then)


def _checked_sources(view: View, move: VolumeMove) -> list[Volume]:
    """Returns the source volumes of a move. Raises FailedPrecondition if they can no longer move as planned, as
    when their tasks could not follow them.
    """
    volumes = [_source(view, move, name) for name in move.names]
    for volume in volumes:
        group = group_of(view, volume)
        require_movable(view, group)
        require_open(group, view.nodes.find(move.target_id))
        if added := [other for other in group.beside_first if other not in volumes]:
            raise FailedPrecondition(f"volume {added[0].spec.name} has to move as well now: move them again")
        if (taken := view.volumes.get(volume_id(move.target_id, volume.spec.name))) and taken.claims:
            raise FailedPrecondition(f"a task has begun to use a volume {volume.spec.name} on the target")
    return volumes


def _install(view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the job that turns the next copy on a move's target node into a volume that tasks can mount. After
    the last copy, the ``Volume`` objects of all copied volumes change their node.
    """
    moved = move.volumes[move.position]
    if moved.file_system == BTRFS:
        order = replicas.promote_order(_source(view, move, moved.name), move.target_id, moved.set_aside)
    else:
        order = Order.of(move.target_id, actions.INSTALL_MOVE, moved)

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        epochs = dict(move.epochs)
        if moved.file_system == BTRFS:
            epochs[moved.name] = result_of(actions.PROMOTE_REPLICA, results[0])
        if move.position + 1 < len(move.volumes):
            return advanced(op, Stage.SWITCHING_TO_COPY, replace(move, position=move.position + 1, epochs=epochs))
        for name in (*move.inner, *(copied.name for copied in move.volumes)):
            _switch(tx, _source(tx.view, move, name), move.target_id, epochs.get(name, 0))
        # Tasks that share only a network namespace with the volumes' tasks have run until now.
        for slot in group_of(tx.view, tx.view.volumes.find(volume_id(move.target_id, moved.name))).slots:
            replace_tasks(tx, *slot, move.source_id, op.spec.kind + OF_ITS_VOLUME)
        return advanced(op, Stage.STARTING_ON_TARGET, stops=())

    return Run([order], then)


def _switch(tx: Transaction, volume: Volume, target_id: str, epoch: int) -> None:
    """Stores that a moved volume is now on the node ``target_id``. If a btrfs copy has taken over, ``epoch`` is
    the new value of the counter that tells which copy is the valid one, and otherwise it is 0. Raises
    FailedPrecondition if a task has started on the volume since its last copy.
    """
    if tasks_using(tx.view, volume):
        raise FailedPrecondition(f"a task has started on volume {volume.spec.name} after the last copy")
    replication = replicas.promoted(volume.replication, target_id, epoch) if epoch else volume.replication
    moved = replace(relocated(volume, target_id), has_data=True, replication=replication)
    if is_path(volume.spec.name):
        note_inner_copies(tx, volume, target_id)
        moved = replace(moved, outdated=with_own_copy(tx, volume))
    move_record(tx, volume, moved)


def _await_tasks(view: View, op: Operation, move: VolumeMove) -> Run | WaitForChange:
    """Returns a wait until the tasks of the moved volumes have started on the target, and then the step that leads
    to the removal of the source. A task that cannot start only causes a warning. If no task has started and the
    target is up, the target first checks that it has the volumes that were copied, and the move fails if it does
    not.
    """
    copies = (view.volumes.get(volume_id(move.target_id, name)) for name in move.names)
    warnings, has_started = [], False
    slots = {slot for volume in copies if volume is not None for slot in group_of(view, volume).slots}
    for slot in sorted(slots):
        tasks = [t for t in view.tasks.by_slot(*slot) if t.node_id != move.source_id]
        tasks = [t for t in tasks if t.is_wanted or t.created_at >= op.created_at]
        if any(t.status.state in _STARTED for t in tasks):
            has_started = True
            continue
        if not any(t.is_wanted for t in tasks):
            continue
        name = f"{tasks[0].service_name}.{tasks[0].slot_name}"
        obstacle = (
            "its node is down"
            if is_gone(view, move.target_id)
            else next(filter(None, map(_why_not_started, tasks)), "")
        )
        if not obstacle:
            return WaitForChange(f"task {name}")
        warnings.append(
            f"{name} does not run yet: {obstacle}; see "
            f"{quoted_command('pyswarm service why', tasks[0].service_name)}"
        )

    def on_unusable_copy(error: PyswarmError) -> Operation:
        old = on_host(view.nodes.display_name(move.source_id), move.volumes[0].name)
        return steps.aborted(
            op, f"the copy cannot be used ({error}); {old} was kept, see 'pyswarm volume ls'", causes_of(error)
        )

    # A task that has started proves that the copies are still there. Without its target, the source stays anyway.
    needs_check = bool(move.volumes) and not has_started and not is_gone(view, move.target_id)
    on_target = replace(
        move, volumes=tuple(replace(moved, mount_point="", inner_disks=()) for moved in move.volumes)
    )
    return Run(
        [_order_for_all(move.target_id, actions.MEASURE_MOVE, on_target)] if needs_check else (),
        lambda _tx, _results: advanced(op, Stage.REMOVING_SOURCE, warnings=(*op.warnings, *warnings)),
        on_error=on_unusable_copy,
    )


_STARTED = (TaskState.RUNNING, TaskState.COMPLETE)


def _why_not_started(task: Task) -> str:
    """Returns what keeps a task from starting. It is an empty text if nothing does, or if the task only waits for
    an operation on its volume, such as this move.
    """
    if task.waiting_for:
        return task.waiting_for
    is_held = TaskCause.HELD in task.status.causes or TaskCause.OWNER_HELD in task.status.causes
    return "" if is_held else task.status.err


def _remove_source(view: View, op: Operation, move: VolumeMove) -> Run:
    """Returns the last step of a move, which removes the named volumes that were copied from the source, while
    the target answers. If it cannot, the move completes with a warning.
    """
    source, target = view.nodes.display_name(move.source_id), view.nodes.display_name(move.target_id)
    removed = replace(move, volumes=tuple(moved for moved in move.volumes if not is_path(moved.name)))
    names = [moved.name for moved in removed.volumes]
    left = (on_host(source, moved.name) for moved in move.volumes if is_path(moved.name))
    op = replace(op, warnings=(*op.warnings, *(f"{ref} is outdated now, and was not deleted" for ref in left)))
    done = steps.completed(op, on_host(target, move.names[0]))
    if not names:
        is_staged = bool(move.volumes) and not is_gone(view, move.target_id)
        return Run(cleanup(view, op) if is_staged else (), lambda _tx, _results: done, lambda _reason: done)

    def kept(reason: str) -> Operation:
        host = view.nodes.ref_of(move.source_id)
        removal = quoted_command("pyswarm volume rm", *(on_host(host, name) for name in names))
        warning = f"the old copy may remain ({reason}); if {target} is up, remove it with {removal}"
        return replace(done, warnings=(*op.warnings, warning))

    if is_gone(view, move.source_id) or is_gone(view, move.target_id):
        down = source if is_gone(view, move.source_id) else target
        return Run((), lambda _tx, _results: kept(f"{down} is down"))
    if any(volume_id(move.source_id, name) in view.volumes for name in names):
        return Run((), lambda _tx, _results: kept("another task uses it"))
    orders = [
        _order_for_all(move.source_id, actions.REMOVE_MOVED, removed)._replace(witness=move.target_id),
        _order_for_all(move.target_id, actions.DISCARD_MOVE, move),
    ]
    return Run(orders, lambda _tx, _results: done, on_error=lambda error: kept(str(error)))
