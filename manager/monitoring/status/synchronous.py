"""Finds the problems of volumes that have a synchronous standby (a DRBD copy on another node that gets every
write), for the status. Pure.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.types import NodeRole, NodeState, Volume
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.values.sizes import human_bytes
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import Group, groups_in
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.roles.nodes import standby_id
from pyswarm.manager.volume_data.synchronous.hosts import failover_obstacle, takes_quorum

_ALONE = "The volume still takes writes, but stores them on one host only, and cannot fail over."
#: Why a volume whose host is lost does not fail over.
_NO_FAILOVER = {
    Condition.STANDBY_OUTDATED: "its standby may lack acknowledged writes",
    Condition.STANDBY_DOWN: "the host of its standby is down too",
    Condition.STANDBY_RESTARTED: "its standby has restarted or lost its disk, and may lack acknowledged writes",
}


class _Finding(NamedTuple):
    """The texts, commands and severity of a problem of a volume with a synchronous standby. ``what`` follows the
    volume's name in the title, as in "is being resynchronized".
    """

    what: str
    cause: str
    remedy: str
    commands: tuple[str, ...] = ()
    last_resort: str = ""
    severity: Severity = Severity.WARNING


def synchronous_problems(view: View, lost_managers: Collection[str]) -> Iterator[tuple[Volume, Problem]]:
    """Yields each volume with a synchronous standby that has a problem, together with that problem. For example,
    the volume is unusable until a host returns, its standby lacks writes, or it would not fail over.

    An error means that nothing can be written to the volume. ``lost_managers`` are the IDs of the unreachable
    managers if their loss has cost the quorum, and otherwise empty.
    """
    groups = groups_in(view)
    for volume in view.volumes.values():
        if (status := volume.replication.sync_status) is None:
            continue
        found = _waiting_finding(view, volume, status) or _degraded_finding(view, volume, status)
        if found is None and status.condition is Condition.CURRENT:
            found = _no_quorum_finding(view, volume, lost_managers) or _at_risk_finding(
                view, groups.of_volume(volume)
            )
        if found is not None:
            yield volume, _problem(view, volume, status, found)


def service_notes(view: View, service_id: str) -> Iterator[str]:
    """Yields a note for ``service why`` about each volume of the service that has a synchronous standby, and whose
    own host is lost or cannot serve it at present.
    """
    for volume in view.volumes.values():
        status = volume.replication.sync_status
        is_used = any(claim.service_id == service_id for claim in volume.claims)
        if status is not None and is_used and (found := _waiting_finding(view, volume, status)) is not None:
            advice = (
                f" {found.last_resort.rstrip('.')}: {in_quotes(found.commands[0])}" if found.last_resort else ""
            )
            yield f"volume {volume.spec.name} {found.what}. {found.cause} {found.remedy}{advice}".rstrip(".")


def _problem(view: View, volume: Volume, status: SyncStatus, found: _Finding) -> Problem:
    hostname = hostname_of(view, volume)
    return Problem(
        severity=found.severity,
        kind="volume",
        subject_id=volume.id,
        aspect="standby",
        name=f"{hostname}/{volume.spec.name}",
        title=f"Volume {volume.spec.name} on {hostname} {found.what}",
        since=status.since if status.condition is not Condition.CURRENT else None,
        cause=found.cause,
        remedy=found.remedy,
        last_resort=found.last_resort,
        commands=found.commands,
    )


def _waiting_finding(view: View, volume: Volume, status: SyncStatus) -> _Finding | None:
    """Returns the description of the problem of a DRBD-replicated volume whose own host is lost or cannot serve it
    at present, or None if the volume is not in such a state.
    """
    primary, standby = hostname_of(view, volume), view.nodes.display_name(standby_id(volume))
    condition = status.condition
    if condition is Condition.FAILING_OVER:
        return _Finding(f"is failing over to {standby}", "Its standby has every write.", "Wait a few seconds.")
    if condition is Condition.PRIMARY_CONNECTED:
        cause = (
            f"The managers get no heartbeats from {primary}, but the standby is still connected to it, "
            "so tasks may still be running there."
        )
        return _Finding("does not fail over", cause, f"Start pyswarmd on {primary}, or shut that host down.")
    if condition is Condition.PRIMARY_ERROR:
        remedy = f"Run 'pyswarm doctor' on {primary}, and see 'journalctl -u pyswarmd' there."
        return _Finding("does not work", f"Its host says: {status.detail}.", remedy, severity=Severity.ERROR)
    if condition is Condition.BLOCKED:
        cause = f"Its standby on {standby} has every write, but {status.detail}."
        return _needs_user_finding(view, volume, cause, f"Bring {primary} back, or remove that obstacle.")
    if condition in _NO_FAILOVER:
        hosts = f"{primary} or {standby}" if condition is Condition.STANDBY_DOWN else primary
        why = _NO_FAILOVER[condition] if standby_id(volume) else "it has no standby"
        return _needs_user_finding(
            view, volume, f"Its host or its disk is lost, and {why}.", f"Bring {hosts} back."
        )
    if condition is Condition.PRIMARY_RESTARTED:
        cause = f"Its host has restarted, and only the standby on {standby} can tell whether writes are missing."
        return _needs_user_finding(
            view, volume, cause, f"Bring {standby} back, and let the two hosts reach each other."
        )
    if condition is Condition.RESTORED:
        cause = "The swarm was restored, and the volume may have failed over since."
        hosts = " and ".join(filter(None, (primary, standby)))
        return _needs_user_finding(view, volume, cause, f"Let {hosts} connect to the managers.")
    return None


def _needs_user_finding(view: View, volume: Volume, cause: str, remedy: str) -> _Finding:
    """Returns the error for a DRBD-replicated volume that is unusable because only a user may decide to go on
    without one of its two hosts. The error's ``last_resort`` and ``commands`` say how to do that, where it is
    possible.
    """
    last_resort, commands = "", tuple[str, ...]()
    if is_gone(view, volume.node_id):
        last_resort = "If that is impossible, see from which copy the volume can continue."
        commands = (command_line("pyswarm node failover --dry-run", view.nodes.ref_of(volume.node_id)),)
    elif standby_id(volume):
        last_resort = "Only if that is impossible, continue with the copy that is left, which may lack writes."
        commands = (command_line("pyswarm volume failover", volume_ref(view, volume)),)
    return _Finding("waits", cause, remedy, commands, last_resort, Severity.ERROR)


def _degraded_finding(view: View, volume: Volume, status: SyncStatus) -> _Finding | None:
    """Returns the warning for a volume that takes writes while its standby does not get them all, or None if the
    volume is not in such a state.
    """
    standby, condition = view.nodes.display_name(standby_id(volume)), status.condition
    inspect = (command_line("pyswarm volume inspect", volume_ref(view, volume)),)
    what, replaced = "has no current standby", "After 5 minutes, the swarm makes a new standby on another node."
    if condition is Condition.RESYNCHRONIZING:
        cause = f"The copy on {standby} lacks {human_bytes(status.out_of_sync_bytes)}. {_ALONE}"
        return _Finding("is being resynchronized", cause, "Wait until the copy is complete.", inspect)
    if condition is Condition.NO_HOST:
        cause = f"No node can hold the standby ({status.detail}). {_ALONE}"
        return _Finding(what, cause, "Repair one of these nodes, or add one.", (command_line("pyswarm node ls"),))
    if condition is Condition.STANDBY_ERROR:
        cause = f"Node {standby} says: {status.detail}. {_ALONE}"
        return _Finding(what, cause, f"Run 'pyswarm doctor' on {standby}. {replaced}", inspect)
    if condition is Condition.DEGRADED and is_gone(view, standby_id(volume)):
        return _Finding(what, f"Node {standby} is down. {_ALONE}", f"Bring {standby} back. {replaced}", inspect)
    if condition is Condition.DEGRADED:
        error = f" ({status.detail})" if status.detail else ""
        remedy = "If this lasts, run 'pyswarm doctor' on both hosts, and open WireGuard's UDP port between them."
        return _Finding(what, f"Its host is not connected to {standby}{error}. {_ALONE}", remedy, inspect)
    return None


def _no_quorum_finding(view: View, volume: Volume, lost_managers: Collection[str]) -> _Finding | None:
    """Returns a warning if the host of the volume or of its standby is among the managers whose loss has cost the
    quorum, and None otherwise.

    Without a leader the volume's stored state is not updated, so the volume may be unusable although it looks
    healthy.
    """
    for node_id, effect in _effects_without_quorum(volume):
        if node_id in lost_managers:
            hostname = view.nodes.display_name(node_id)
            cause = f"If the host {hostname} is lost, {effect} until the managers have a quorum."
            return _Finding("may be waiting", cause, "Bring back the managers.")
    return None


def _effects_without_quorum(volume: Volume) -> tuple[tuple[str, str], ...]:
    """Returns the IDs of the two nodes of a DRBD-replicated volume, each with a phrase for what its loss does to
    the volume while the managers have no quorum.
    """
    return (volume.node_id, "the volume does not fail over"), (standby_id(volume), "writes to the volume hang")


def _at_risk_finding(view: View, group: Group) -> _Finding | None:
    """Returns a warning if a volume's standby has every write, but would not help. The volume is the first of
    ``group``. Either something keeps that group from failing over, or the loss of one of the volume's two hosts
    would cost the quorum. Returns None otherwise.
    """
    volume = group.volumes[0]
    # The group's other volumes have findings of their own while their standbys are being set up.
    is_settled = all(standby_id(member) or not member.settings.is_synchronous for member in group.volumes)
    if is_settled and (obstacle := failover_obstacle(view, group)):
        others = (member for member in group.volumes if not member.settings.is_synchronous)
        commands = tuple(_sync_standby_command(view, member) for member in others if member.settings.size_bytes)
        if all(member.is_on_drbd for member in group.volumes):
            remedy = "Remove that obstacle."
        else:
            remedy = "Give every volume that is used with it a size and a synchronous standby."
        cause = f"Its standby is current, but {obstacle}."
        return _Finding("would not fail over by itself", cause, remedy, commands)
    for node_id, effect in _effects_without_quorum(volume):
        if takes_quorum(view, node_id):
            cause = f"Without {view.nodes.display_name(node_id)} the managers have no quorum, so {effect}."
            return _Finding(
                "needs three managers",
                cause,
                "Promote or add nodes until there are three managers.",
                _promote_commands(view),
            )
    return None


def _sync_standby_command(view: View, volume: Volume) -> str:
    return command_line("pyswarm volume update --standby sync", volume_ref(view, volume))


def _promote_commands(view: View) -> tuple[str, ...]:
    """Returns the command that promotes enough workers to have three managers, or no command if too few workers
    are ready.
    """
    needed = 3 - len(view.nodes.managers())
    ready = (node for node in view.nodes.values() if node.status.state is NodeState.READY)
    workers = sorted(
        (node for node in ready if node.spec.role is NodeRole.WORKER), key=lambda node: node.display_name
    )[:needed]
    if len(workers) != needed:
        return ()
    return (command_line("pyswarm node promote", *(view.nodes.ref_of(worker.id) for worker in workers)),)
