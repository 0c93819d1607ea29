"""Chooses the backup or standby (a copy on another node that is ready to take over) that could replace a lost
volume, and writes the commands and advice for using it. Pure.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.command_lines import command_line, in_quotes, quoted_command
from pyswarm.common.types import Volume
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.trash_refs import trash_ref
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import (
    CURRENT,
    DataCondition,
    Dataset,
    RecoveryCopy,
    has_current_standby,
    is_gone,
)
from pyswarm.manager.resources.volume_records.groups import group_of, left_behind
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stranded import hostname_of, is_missing_since_restore


def newest_copy(view: View, volume: Volume, without: str = "") -> RecoveryCopy | None:
    """Returns the volume's newest usable backup or standby that is in S3 or on a node that is not gone, or None.
    Copies on the node with the id ``without`` are left out, as if that node were lost.
    """
    return next(
        (
            copy
            for copy in Dataset(volume).copies(view)
            if not copy.node_id or (copy.node_id != without and not is_gone(view, copy.node_id))
        ),
        None,
    )


def volume_ref(view: View, volume: Volume) -> str:
    """Returns how a suggested command names the volume: ``HOST/NAME``, or ``HOST:/PATH`` for a path.

    The node's id stands in for a host name that may mean another node by the time that the command is typed.
    """
    host = volume.node_id if is_gone(view, volume.node_id) else view.nodes.ref_of(volume.node_id)
    return on_host(host, volume.spec.name)


def recovery_command(view: View, volume: Volume, copy: RecoveryCopy) -> str:
    """Returns the command line that recovers a lost volume from ``copy``, a backup or a standby. For a backup of a
    volume whose node is gone, the command is ``backup recover``, which names that node instead of the backup.
    """
    if copy.backup is None:
        return command_line("pyswarm volume failover", volume_ref(view, volume))
    if is_gone(view, volume.node_id):
        return command_line("pyswarm backup recover", volume.node_id)
    return command_line("pyswarm volume restore --replace", copy.backup.original_id, volume_ref(view, volume))


def move_command(view: View, volume: Volume, node_id: str) -> str:
    """Returns the ``volume move`` command line that brings a volume to a node."""
    return command_line("pyswarm volume move", volume_ref(view, volume), view.nodes.ref_of(node_id))


def removal_command(view: View, volume: Volume) -> str:
    """Returns the ``volume rm`` command line that gives up a volume, so that its tasks start with an empty
    volume.
    """
    data = Dataset(volume)
    needs_force = is_gone(view, volume.node_id) or (data.is_missing_on_host and volume.replication.any_standby_id)
    return command_line(
        "pyswarm volume rm --force" if needs_force else "pyswarm volume rm", volume_ref(view, volume)
    )


def remedies(view: View, volume: Volume, fitting_node_id: str = "") -> str:
    """Returns advice, with commands, for a user whose tasks cannot get to the volume.

    The advice is to move the volume or, if its node is gone or no longer has it, to continue from a backup or
    another copy. Starting with an empty volume is offered last, except for a host path that is not lost, whose
    record cannot be removed while a service uses it. The move names a placeholder for its target, unless
    ``fitting_node_id`` is a node on which the tasks could run. No task waits for a copy that is set aside, so the
    advice for such a copy on a node that is gone is only how to forget it.
    """
    if is_gone(view, volume.node_id) and (mark := set_aside_of(volume)) is not None:
        copy = newest_copy(view, volume)
        saved = f"; backup {copy.backup.original_id} has its data" if copy and copy.backup else ""
        return (
            f"it is a set-aside copy of {mark.name}, and no service uses it{saved}; if you no longer need it, "
            f"have the swarm forget it with {in_quotes(removal_command(view, volume))}"
        )
    removal = f"start empty with {in_quotes(removal_command(view, volume))}"
    if not Dataset(volume).is_lost(view):
        if volume.left_out:
            return move_by_hand(volume)
        target = view.nodes.ref_of(fitting_node_id) if fitting_node_id else "NODE"
        move = f"move it with {quoted_command('pyswarm volume move', volume_ref(view, volume), target)}"
        return move if is_path(volume.spec.name) else f"{move}, or {removal}"
    if ways := [f"{what} with {in_quotes(command)}" for what, command in recoveries(view, volume)]:
        return ", or ".join([*ways, removal])
    return f"it has no standby or backup{' within reach' if Dataset(volume).copies(view) else ''}; {removal}"


def recoveries(view: View, volume: Volume) -> list[tuple[str, str]]:
    """Returns the ways in which a volume can get its data back when it is lost, or when another node has a newer
    copy. Each way is a description, such as "continue from its newest backup", and a command line. A volume of the
    same name on another node comes before the standby or backup, because that volume may have the newest data.
    """
    name = volume.spec.name
    if (newer := view.nodes.get(volume.replication.newer_node_id)) is not None:
        # No other recovery is accepted while that newer copy exists.
        what = f"{_step_before_failover(view, volume)}continue from its newer copy on {newer.description.hostname}"
        what += _losses_of_group(view, volume, newer.id)
        return [(what, later_epoch_command(view, volume))]
    data = Dataset(volume)
    found_on = [node_id for node_id in volume.found_on if data.is_missing_on_host and not is_gone(view, node_id)]
    ways = []
    if volume.found_in_trash and data.condition(view) is DataCondition.MISSING:
        undelete = "pyswarm volume undelete --replace" if volume.node_id in found_on else "pyswarm volume undelete"
        ways.append(
            ("bring it back from the trash", command_line(undelete, trash_ref(name, volume.found_in_trash)))
        )
    for node_id in found_on:
        if node_id != volume.node_id:
            candidate = replace(volume, node_id=node_id, removed_node=None)
            what = f"if {on_host(hostname_of(view, candidate), name)} has its data, as after a move, use that"
            ways.append((what, _adopt_command(view, candidate)))
    if (copy := newest_copy(view, volume)) is not None:
        what = f"continue from {'its standby' if copy.backup is None else 'its newest backup'}"
        if copy.at != CURRENT:
            what += f" (which loses the writes since {copy.at:%Y-%m-%d %H:%M} UTC)"
        if copy.backup is None:
            what += _losses_of_group(view, volume, copy.node_id)
            what = _step_before_failover(view, volume) + what
        command = node_failover_command(view, volume)
        if copy.backup is not None and is_missing_since_restore(view.nodes.get(volume.node_id)):
            command = recovery_command(view, volume, copy)
        elif not command and (move := _move_before_node_failover(view, volume)):
            what = f"bring its volumes together with {in_quotes(move)} and then {what}"
            command = command_line("pyswarm node failover", volume.node_id)
        ways.append((what, command or recovery_command(view, volume, copy)))
    if volume.absent_inner_disk and data.condition(view) is DataCondition.MISSING:
        ways.append((f"continue without the disk at {volume.absent_inner_disk}", _adopt_command(view, volume)))
    elif volume.node_id in found_on:
        ways.append(("if you have put its data into the new volume there, use that", _adopt_command(view, volume)))
    return ways


def _losses_of_group(view: View, volume: Volume, target_id: str) -> str:
    """Returns the end of a sentence that names the other volumes which lose writes, because they fail over to the
    node ``target_id`` with this volume. Empty if there are none, or if they are all lost with their node anyway.
    """
    if is_gone(view, volume.node_id):
        return ""
    names = sorted(
        other.spec.name
        for other in group_of(view, volume).beside_first
        if other.id != volume.id
        and other.replication.any_standby_id == target_id
        and not (other.replication.newer_node_id or has_current_standby(other))
    )
    if not names:
        return ""
    subject = "which" if len(names) == 1 else "each of which"
    return f", together with {', '.join(names)} ({subject} loses the writes that its standby lacks)"


def _step_before_failover(view: View, volume: Volume) -> str:
    """Returns the beginning of an advice for a volume whose failover is refused until another volume is given up,
    or an empty text.
    """
    if (other := _member_without_copy(view, volume)) is None:
        return ""
    lost, removal = other.spec.name, in_quotes(removal_command(view, other))
    if Dataset(other).copies(view):
        return f"bring back a host with a copy of {lost} or give {lost} up with {removal}, and then "
    return f"give up {lost}, which has no copy, with {removal} and then "


def later_epoch_advice(view: View, volume: Volume) -> str:
    """Returns the advice to continue with the newer copy which another node has of the volume."""
    command = in_quotes(later_epoch_command(view, volume))
    return f"{_step_before_failover(view, volume)}continue there with {command}"


def later_epoch_command(view: View, volume: Volume) -> str:
    """Returns the command line that continues with the newer copy which another node has of the volume.

    That is ``volume failover``. If other volumes of its group have no copy on that node, ``node failover`` is
    preferred where it can be used, because only that command also restores backups.
    """
    states = (member.replication for member in group_of(view, volume).beside_first)
    has_all = all((s.newer_node_id or s.any_standby_id) == volume.replication.newer_node_id for s in states)
    of_node = "" if has_all else node_failover_command(view, volume)
    return of_node or command_line("pyswarm volume failover", volume_ref(view, volume))


def _member_without_copy(view: View, volume: Volume) -> Volume | None:
    """Returns a volume that has to be on one node with this volume and was lost with the same node, and that needs
    a standby or backup to fail over, but has none within reach. None if there is no such volume, or if the node is
    not lost.
    """
    if not is_gone(view, volume.node_id):
        return None
    others = group_of(view, volume).beside_first
    return next((other for other in others if _needs_copy(other) and newest_copy(view, other) is None), None)


def _needs_copy(lost: Volume) -> bool:
    """Returns whether a lost volume needs a backup or a standby to fail over. It does not if the volume is a
    cache, or if another node has a newer copy of it.
    """
    return not (lost.replication.newer_node_id or lost.settings.is_cache)


def node_failover_command(view: View, volume: Volume) -> str:
    """Returns the ``node failover`` command line for the volume's lost node. Empty if the node is not gone, or if
    that command is known not to recover this volume, for example because a volume that has to be on one node with
    it has no copy.
    """
    if not _can_fail_over_with_node(view, volume):
        return ""
    # The command brings a group together on one node, and moves neither standbys nor volumes that are not lost.
    members = group_of(view, volume).volumes
    in_place = {member.node_id for member in members if not Dataset(member).is_lost(view)}
    if in_place and len(in_place | _standby_node_ids(view, members)) > 1:
        return ""
    return command_line("pyswarm node failover", volume.node_id)


def _can_fail_over_with_node(view: View, volume: Volume) -> bool:
    """Returns whether ``node failover`` can recover the volume, provided that the standbys and the remaining
    volumes of its group are on the same node.
    """
    if not is_gone(view, volume.node_id) or set_aside_of(volume) or list(left_behind(view, volume)):
        return False
    return all(_copies_of_lost(view, group_of(view, volume).volumes))


def _copies_of_lost(view: View, volumes: Iterable[Volume]) -> list[RecoveryCopy | None]:
    """Returns the newest backup or standby, or None, of each of the volumes that is lost and needs a copy."""
    return [
        newest_copy(view, volume) for volume in volumes if Dataset(volume).is_lost(view) and _needs_copy(volume)
    ]


def _standby_node_ids(view: View, volumes: Iterable[Volume]) -> set[str]:
    """Returns the IDs of the nodes with the standbys from which those of the volumes that are lost continue."""
    return {copy.node_id for copy in _copies_of_lost(view, volumes) if copy and copy.backup is None}


def _move_before_node_failover(view: View, volume: Volume) -> str:
    """Returns the ``volume move`` command line that has to precede ``node failover``, because a volume that is
    used together with this lost volume is up on another node than the standby that will take over.

    Empty if no move would help, or if all lost volumes have a standby there, so that ``volume failover`` works.
    """
    if not _can_fail_over_with_node(view, volume):
        return ""
    group = group_of(view, volume)
    standby_node_ids = _standby_node_ids(view, group.volumes)
    if len(standby_node_ids) != 1:
        return ""
    (node_id,) = standby_node_ids
    if all(member.replication.any_standby_id == node_id for member in group.beside_first):
        return ""
    for member in group.volumes:
        if not Dataset(member).is_lost(view) and member.node_id != node_id:
            return move_command(view, member, node_id)
    return ""


def _adopt_command(view: View, volume: Volume) -> str:
    """Returns the ``volume adopt`` command line for the volume."""
    return command_line("pyswarm volume adopt", volume_ref(view, volume))


def move_by_hand(volume: Volume) -> str:
    """Returns the advice for a database's path that is left out, and that the swarm therefore cannot move."""
    name = next((claim.service_name for claim in volume.claims), "SERVICE")
    release = quoted_command(
        "pyswarm service update --volume-placement free --constraint-add node.hostname==NODE", name
    )
    return f"it {volume.left_out}, so stop the service, copy the path to NODE yourself, and run {release}"
