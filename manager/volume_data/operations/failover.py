"""The failover that a user asks for: turns the standbys (replicas on another node) of a group's volumes into the
volumes, and gives the group to their node. Pure.

A *group* is the volumes and the service replicas that must be on one node. The rules:

1. The volumes of a group fail over together, so all their standbys must be on one node that is up. But if the
   volume's node is up and only its data is missing or outdated there, the volumes without a copy on the target
   stay. A node's failover may also leave volumes behind that it restores afterwards (``later_ids``).
2. Synchronous (DRBD) standbys go first, and ``manager.volume_data.synchronous`` hands their volumes over. The
   other copies are promoted one by one, and their volumes change their node in one transaction.
3. The former node is not asked before these other copies are promoted, as it is usually down.
   ``manager.volume_data.standby`` deals with its outdated data once it answers.
4. If the former node works and all standbys have every write, the group is moved instead, which loses no write.
5. If a volume's own host is up and waits in vain for its synchronous standby, the failover lets that host
   continue.
6. A failover cannot be cancelled, and interrupts the operations on its volumes, except another failover to a
   standby. The move of rule 4 is an ordinary move.
"""

import math
from collections.abc import Container, Iterable, Sequence
from datetime import datetime

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.replication import FailoverPlan, FailoverVolume
from pyswarm.common.types.synchronous import Intent
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.copies import newest_copy, volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset, has_current_standby, is_gone
from pyswarm.manager.resources.volume_records.groups import Group, group_of, why_left_behind
from pyswarm.manager.resources.volume_records.mismatches import restore_warnings
from pyswarm.manager.resources.volume_records.outdated import with_own_copy
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.changed_secrets import secret_warnings
from pyswarm.manager.volume_data.operations import move, steps, switchover
from pyswarm.manager.volume_data.operations.handover import hand_over
from pyswarm.manager.volume_data.operations.replicas import age_s, promote_order, promoted
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.operations.targets import TargetCapacity, require_open
from pyswarm.proto import jobs as actions

KIND = "failover"


class _Failover(msgspec.Struct, frozen=True):
    """The state that a failover operation stores between its steps."""

    target_id: str
    volume_ids: tuple[str, ...]
    #: The new epochs of the volumes that were promoted so far.
    epochs: tuple[int, ...] = ()
    #: The volumes with a synchronous standby, which are not among ``volume_ids``.
    synchronous_ids: tuple[str, ...] = ()


def plan(view: View, volume: Volume, now: datetime, later_ids: Container[str] = ()) -> FailoverPlan:
    """Returns what a failover of the volume and its group would do, for the user to confirm. Raises
    FailedPrecondition if no failover is possible.
    """
    if waiting := _waiting_for_standby(view, volume, now):
        return FailoverPlan(
            source=hostname_of(view, volume),
            target=view.nodes.display_name(volume.replication.any_standby_id),
            source_is_up=True,
            volumes=tuple(FailoverVolume(name=member.spec.name, is_synchronous=True) for member in waiting),
            stays=True,
            token=token_of(volume, volume.node_id),
        )
    group, target = _group_and_target(view, volume, later_ids)
    volumes = _volumes_to_promote(view, group, volume, later_ids)
    copies = ((member, at) for member in volumes if (at := _copied_at(member)))
    return FailoverPlan(
        source=hostname_of(view, volume),
        target=target.description.hostname,
        source_is_up=not is_gone(view, volume.node_id),
        volumes=tuple(_described(member, now) for member in volumes),
        obstacle=TargetCapacity(view, [target]).obstacle(group, target.id),
        mismatches=(
            *restore_warnings(view, {member.uid for member in volumes}),
            *secret_warnings(callers_view(view), copies),
        ),
        token=token_of(volume, target.id, [member.id for member in volumes if has_current_standby(member)]),
    )


def _copied_at(volume: Volume) -> datetime | None:
    """Returns the time whose data the volume's standby has, or None if it lacks no write or that is unknown."""
    if volume.is_on_drbd:
        return None if has_current_standby(volume) else switchover.state_of(volume).outdated_at
    return None if volume.replication.newer_node_id else volume.replication.copied_at


def _described(volume: Volume, now: datetime) -> FailoverVolume:
    name = volume.spec.name
    if not volume.is_on_drbd:
        return FailoverVolume(name=name, age_s=None if volume.replication.newer_node_id else age_s(volume, now))
    outdated_at = switchover.state_of(volume).outdated_at
    since_s = math.ceil((now - outdated_at).total_seconds()) if outdated_at is not None else None
    return FailoverVolume(name=name, age_s=since_s, is_synchronous=True, is_current=has_current_standby(volume))


def _waiting_for_standby(view: View, volume: Volume, now: datetime) -> list[Volume]:
    """Returns the volumes whose own host is up but waits in vain for their synchronous standby, among ``volume``
    and the other volumes of its group. Empty unless ``volume`` is one of them.
    """
    together = group_of(view, volume).beside_first if switchover.waits_for_standby(view, volume, now) else ()
    return [member for member in together if switchover.waits_for_standby(view, member, now)]


def token_of(volume: Volume, target_id: str, current_ids: Iterable[str] = ()) -> str:
    """Returns the token by which a user's confirmation names one failover. It consists of the volume's ``uid``,
    its epoch, the target node, and the volumes that lose no write (``current_ids``).
    """
    return "/".join((volume.uid, str(volume.replication.epoch), target_id, *sorted(current_ids)))


def begin(tx: Transaction, object_id: str, token: str, later_ids: Container[str] = ()) -> Operation:
    """Starts the failover of the volume ``object_id`` and of the other volumes of its group, which fails other
    operations on these volumes. If their node works and their standbys have every write, it starts an ordinary
    move instead.

    With a ``token``, it raises FailedPrecondition unless the failover is still the one that ``plan`` has
    described.
    """
    volume = _volume(tx.view, object_id)
    found = plan(tx.view, volume, tx.now, later_ids)
    if token not in ("", found.token):
        raise FailedPrecondition(f"volume {volume.spec.name} or its standby has moved meanwhile: try again")
    if found.stays:
        return _begin_on_own_host(tx, volume)
    group, target = _group_and_target(tx.view, volume, later_ids)
    volumes = _volumes_to_promote(tx.view, group, volume, later_ids)
    if all(member.is_current for member in found.volumes) and all(
        switchover.is_working(tx.view, v) for v in volumes
    ):
        # Without a clean unmount, writes that were not flushed would be lost for nothing.
        return move.begin(tx, volume, target, is_failover=True)
    ids = tuple(member.id for member in volumes)
    spec = OperationSpec(
        kind=KIND,
        name=on_host(found.source, volume.spec.name),
        labels=volume.spec.labels,
        volumes=(*ids, *(volume_id(target.id, member.spec.name) for member in volumes)),
    )
    synchronous = [member for member in volumes if member.is_on_drbd]
    copied_ids = tuple(member.id for member in volumes if not member.is_on_drbd)
    state = _Failover(target.id, copied_ids, synchronous_ids=tuple(member.id for member in synchronous))
    op = steps.begin(tx, spec, state, f"promoting the copy on {found.target}", preempt=True)
    for member in synchronous:
        switchover.request(tx, member, Intent.PROMOTE if has_current_standby(member) else Intent.FORCE)
    target_ref = tx.view.nodes.ref_of(target.id)
    warnings = tuple(
        f"volume {member.spec.name} has no standby on {found.target} and stays on {found.source}: tasks that need "
        f"both wait for {quoted_command('pyswarm volume move', volume_ref(tx.view, member), target_ref)}"
        for member in group.beside_first
        if member.id not in ids and member.id not in later_ids and not Dataset(member).is_missing_on_host
    )
    warnings += restore_warnings(tx.view, {member.uid for member in volumes})
    tx.update(replace(op, is_committed=True, warnings=warnings))
    return tx.view.operations.find(op.id)


def _begin_on_own_host(tx: Transaction, volume: Volume) -> Operation:
    """Starts the failover in which the volume's own host continues without the standby that it has waited for."""
    volumes, hostname = _waiting_for_standby(tx.view, volume, tx.now), hostname_of(tx.view, volume)
    ids = tuple(member.id for member in volumes)
    spec = OperationSpec(
        kind=KIND, name=on_host(hostname, volume.spec.name), labels=volume.spec.labels, volumes=ids
    )
    for member in volumes:
        switchover.keep(tx, member)
    op = steps.begin(tx, spec, _Failover(volume.node_id, ()), f"continuing on {hostname}", preempt=True)
    tx.update(replace(op, is_committed=True))
    return tx.view.operations.find(op.id)


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a failover. It waits until the synchronous (DRBD) standbys have taken over, and
    then has the target node turn its copies of the other volumes into the volumes, one job each. After the last
    job, these volumes change their node together.
    """
    state = steps.data_of(op, _Failover)
    if (wait := switchover.wait_until_switched(view, state.synchronous_ids)) is not None:
        return wait
    if not state.volume_ids:
        return Run((), lambda _tx, _results: steps.completed(op))

    def then(tx: Transaction, results: Sequence[bytes]) -> Operation:
        done = replace(state, epochs=(*state.epochs, steps.result_of(actions.PROMOTE_REPLICA, results[0])))
        if len(done.epochs) < len(done.volume_ids):
            return steps.advanced(op, op.step, done)
        for object_id, epoch in zip(done.volume_ids, done.epochs, strict=True):
            volume = _volume(tx.view, object_id)
            _require_movable(tx.view, volume, done.target_id)
            volume = replace(volume, outdated=with_own_copy(tx, volume, op))
            hand_over(tx, volume, done.target_id, promoted(volume.replication, done.target_id, epoch))
        return steps.completed(op)

    return Run([promote_order(_volume(view, state.volume_ids[len(state.epochs)]), state.target_id)], then)


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed failover, as nothing is undone: a node reports a copy that it has
    already turned into the volume as newer, and the next failover uses it.
    """
    return ()


def _volume(view: View, object_id: str) -> Volume:
    if (volume := view.volumes.get(object_id)) is None:
        raise FailedPrecondition("the volume was moved or removed meanwhile")
    return volume


def _group_and_target(view: View, volume: Volume, later_ids: Container[str]) -> tuple[Group, Node]:
    """Returns the group that fails over with the volume, and the node that gets it. Raises FailedPrecondition if
    the failover is not possible.
    """
    group, name = group_of(view, volume), volume.spec.name
    target_id = _target_id_of(volume)
    if not target_id:
        raise FailedPrecondition(_no_standby(volume))
    target = view.nodes.get(target_id)
    if target is None or target.status.is_away:
        where = f"{target.description.hostname}, which is down" if target else "a node that was removed"
        raise FailedPrecondition(f"the standby of volume {name} is on {where}: bring it back or restore a backup")
    for member in _volumes_to_promote(view, group, volume, later_ids):
        if (op := steps.running_on(view, member.id)) is not None and op.spec.kind == KIND:
            raise FailedPrecondition(f"the {steps.title(op)} is in progress")
        if _target_id_of(member) != target_id:
            raise FailedPrecondition(
                f"volume {member.spec.name} is used together with {name}, but has no standby on "
                f"{target.description.hostname}: {_remedy(view, member)}"
            )
        _require_movable(view, member, target_id)
        if member.is_on_drbd:
            switchover.require_promotable(view, member)
    require_open(group, target)
    return group, target


def _volumes_to_promote(view: View, group: Group, volume: Volume, later_ids: Container[str]) -> Sequence[Volume]:
    """Returns the volumes that fail over with ``volume``. Usually these are all that its ``group`` has on the
    volume's node, except those in ``later_ids``.

    If that node is up, but has lost this volume or another node has a newer version of it, the volumes without a
    copy on the same target stay. They cannot be moved together with this volume, but can be moved afterwards.
    """
    data = Dataset(volume)
    if is_gone(view, volume.node_id) or not (data.is_missing_on_host or volume.replication.newer_node_id):
        return [member for member in group.beside_first if member.id not in later_ids]
    return [member for member in group.beside_first if _target_id_of(member) == _target_id_of(volume)]


def _remedy(view: View, volume: Volume) -> str:
    if is_gone(view, volume.node_id) and (copy := newest_copy(view, volume)) and copy.backup:
        return f"{quoted_command('pyswarm node failover', volume.node_id)} restores its backup beside the standby"
    ref = volume_ref(view, volume)
    return f"give it one, or give it up with {quoted_command('pyswarm volume rm --force', ref)}"


def _require_movable(view: View, volume: Volume, target_id: str) -> None:
    name = volume.spec.name
    if why := why_left_behind(view, volume):
        raise FailedPrecondition(f"{why}: remove its mount")
    other = view.volumes.get(volume_id(target_id, name))
    # The copy of a later epoch is stored once a user has named it, as for a backup.
    if other is not None and (
        any(c.service_id and c.slot for c in other.claims) or not volume.replication.newer_node_id
    ):
        hostname = hostname_of(view, other)
        raise FailedPrecondition(
            f"{hostname} has a volume {name} already: run "
            f"{quoted_command('pyswarm volume rm', on_host(view.nodes.ref_of(target_id), name))}"
        )


def _target_id_of(volume: Volume) -> str:
    """Returns the ID of the node that a failover would give the volume to: the node that has a newer version of it
    from another failover, or else the node of its standby. Empty if there is neither.
    """
    return volume.replication.newer_node_id or volume.replication.any_standby_id


def _no_standby(volume: Volume) -> str:
    name, error = volume.spec.name, volume.replication.error
    if volume.settings.standby:
        return f"the standby of volume {name} has no complete copy yet" + (f": {error}" if error else "")
    return f"volume {name} has no standby: restore a backup instead"
