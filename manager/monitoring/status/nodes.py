"""Describes the problems of nodes and of the managers' quorum, for the status. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from pyswarm.common.causes import NodeCause
from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.nodes.disk_space import has_no_inodes, is_full, is_nearly_full, lacks_inodes
from pyswarm.common.nodes.reboots import is_rebooting
from pyswarm.common.security.credentials import is_locked
from pyswarm.common.services.project_texts import names_or_projects
from pyswarm.common.text import abridged, one_line
from pyswarm.common.types import Node, NodeAvailability, NodeRole, NodeState, Volume
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.usage import NodeUsage
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.clock_skew import MAX_SKEW_S, usual_offset_s
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import MAX_NAMED, sentence
from pyswarm.manager.resources.volume_records.copies import newest_copy, removal_command
from pyswarm.manager.resources.volume_records.dataset import only_project
from pyswarm.manager.resources.volume_records.index import why_closed
from pyswarm.manager.resources.volume_records.losses import last_copies_on
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
    largest_first,
)
from pyswarm.manager.resources.volume_records.stranded import (
    down_since,
    is_missing_since_restore,
    is_needed,
    rejoined_as,
)
from pyswarm.manager.tasks.dispatcher.liveness import is_down_on_purpose
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import redundancy
from pyswarm.manager.volume_data.recovery.loss_wording import Advice, advice_for

LEADER_PROBLEM_ID = "swarm/leader"
INACTIVE_PROBLEM_ID = "swarm/inactive"
_MAX_PATH_CHARS = 200


class NoLeader(NamedTuple):
    """Says why a manager computes the status from its own copy of the store instead of getting the leader's
    status.

    ``since`` is when the manager lost its leader. ``is_elected`` is true if there is a leader, but that leader
    gave no status. ``disk_trouble`` says why the manager ``node_id``, which computes the status,
    cannot write its Raft log.
    """

    cause: str
    since: datetime | None
    is_elected: bool = False
    disk_trouble: str = ""
    node_id: str = ""


def leader_problem(
    no_leader: NoLeader, unreachable: Sequence[Node], all_managers: Sequence[Node], *, autolock: bool
) -> Problem:
    """Returns the problem that a manager reports when it gets no status from a leader: there is no leader, the
    quorum is lost, this manager is cut off or cannot write to its disk, or the leader does not answer.

    It is always an error, because a leader that does not answer for a status does not store changes either.
    """
    managers = len(all_managers)
    title, cause = "The swarm has no leader", sentence(no_leader.cause)
    remedy = (
        "Wait a few seconds for an election. If this lasts, run 'pyswarm doctor' on each manager: "
        "a manager whose disk is full cannot vote."
    )
    last_resort = ""
    if no_leader.disk_trouble:
        name = next((node.display_name for node in all_managers if node.id == no_leader.node_id), "")
        title, cause = f"Manager {name} cannot store changes", sentence(no_leader.disk_trouble)
        remedy = f"Free up space on its disk, or repair the disk. 'pyswarm doctor' on {name} checks it."
    elif no_leader.is_elected:
        title = "The leader does not answer in time"
        cause += " Tasks keep running, but changes may fail, and failed tasks may not be replaced."
        remedy = "If this lasts, run 'pyswarm doctor' on each manager, and look for a full disk or a high load."
    elif unreachable and 2 * len(unreachable) >= managers:
        title = "The swarm has lost its quorum"
        consequence = " Tasks keep running, but nothing can be changed or restarted."
        needed = managers // 2 + 1 - (managers - len(unreachable))
        names = abridged(sorted(node.display_name for node in unreachable), MAX_NAMED)
        some = names if needed == len(unreachable) else f"at least {needed} of {names}"
        remedy = f"Bring back {some}: start the host and pyswarmd, or repair its network."
        condition = "that is impossible"
        if 2 * len(unreachable) > managers:
            # The unreachable managers may have a quorum among themselves. This manager cannot tell that from their
            # being down.
            own = sorted(node.display_name for node in all_managers if node not in unreachable)
            subject = "Managers" if len(own) > 1 else "Manager"
            title = f"{subject} {abridged(own, MAX_NAMED)} cannot reach the other managers"
            consequence = " Tasks keep running. If the others are down, nothing can be changed or restarted."
            remedy += " If 'pyswarm status' on those hosts shows a leader, only this side is cut off."
            condition = "the other managers are gone for good, and not just cut off"
        cause += consequence
        if autolock:
            remedy += " Run 'pyswarm swarm unlock' on each manager that has restarted."
        last_resort = (
            f"Only if {condition}, run this on one of the remaining managers to make it the only manager."
        )
    return Problem(
        severity=Severity.ERROR,
        kind="swarm",
        subject_id="leader",
        name="",
        title=title,
        since=no_leader.since,
        cause=cause,
        remedy=remedy,
        last_resort=last_resort,
        commands=(command_line("pyswarm swarm init --force-new-cluster"),) if last_resort else (),
    )


def inactive_problem(view: View, inactive: Iterable[Node]) -> Problem:
    """Returns one error for all the drained or paused nodes for which services are waiting."""
    ordered = sorted(inactive, key=lambda node: node.display_name)
    names, is_one = abridged([node.display_name for node in ordered], MAX_NAMED), len(ordered) == 1
    state = " or ".join(sorted({why_closed(node) for node in ordered}))
    return Problem(
        id=INACTIVE_PROBLEM_ID,  # It stays the same when the kind changes.
        subject_id="inactive",
        severity=Severity.ERROR,
        kind="node" if is_one else "swarm",
        name=names if is_one else "",
        title=f"Node {names} is {state}" if is_one else f"Nodes {names} are {state}",
        cause=f"{'It takes' if is_one else 'They take'} no new tasks, and no other node can run these services.",
        remedy=f"Activate {'it' if is_one else 'one or more of them'}, or add a node.",
        commands=tuple(
            command_line("pyswarm node update --availability active", view.nodes.ref_of(node.id))
            for node in ordered[:MAX_NAMED]
        ),
    )


def outage(view: View, node: Node, stranded: Sequence[Volume], plan: HostLossPlan | None) -> Problem | None:
    """Returns the problem of a node that is down, or whose Docker or disk does not work.

    Returns None for any other node, and for a drained worker that is down and whose data no task needs.
    ``stranded`` are the volumes with data that are out of reach on the node. ``plan`` says what can continue
    without the node, if that is known.
    """
    name, status = node.display_name, node.status
    if node.description.engine_error and not status.is_away:
        return _engine_or_disk_problem(node)
    is_manager, is_drained = node.spec.role is NodeRole.MANAGER, node.spec.availability is NodeAvailability.DRAIN
    has_data = any(is_needed(view, volume) for volume in stranded)
    if status.state is not NodeState.DOWN or (is_drained and not is_manager and not has_data):
        return None
    ref, has_left = view.nodes.ref_of(node.id), status.cause is NodeCause.LEFT
    remedy = f"Start the host and pyswarmd, or repair its network ({status.addr or node.underlay_addr})."
    cause = "The managers get no heartbeats from it." if status.cause is NodeCause.SILENT else ""
    if has_left:
        cause, remedy = "It has left the swarm.", "Join the host again."
    elif is_missing_since_restore(node):
        remedy = (
            "If the host has survived, join it with the command from 'pyswarm swarm join-token'. "
            "A former manager needs 'pyswarm swarm leave --force' first."
        )
    elif reads := reported_format(node.description):
        try:
            previous_release.require_supported(name, reads)
        except FailedPrecondition as refusal:
            cause, remedy = "The managers refuse the release that it last reported.", f"{refusal}."
    cause = cause or sentence(status.message)
    advice, commands = _advice_if_gone(view, ref, stranded, plan, is_manager=is_manager)
    since, last_resort = down_since(view, node), f"Only if the host is gone for good, {advice}."
    if rejoined_as(view, name, since) is not None:
        cause += " A new node has joined under its hostname."
        remedy, last_resort = "If that is the same host, or replaces it, remove the old node.", ""
        if stranded:
            remedy = "If the host still has the data, 'pyswarm service why' shows how to use that data."
            last_resort = f"Only if the old node's data is gone for good, {advice}."
    if stranded:
        members = [(only_project(view, [v]), display_name(view, v)) for v in largest_first(view, stranded)]
        cause += f" Volumes on it: {names_or_projects(members, 'those of ')}."
    return _problem(
        node,
        "",
        f"{'Manager' if is_manager else 'Node'} {name} is down",
        cause,
        remedy,
        last_resort=last_resort,
        commands=commands,
        since=since,
        severity=Severity.WARNING if is_down_on_purpose(node, has_data=has_data) else Severity.ERROR,
    )


def _engine_or_disk_problem(node: Node) -> Problem:
    """Returns the problem of a node that reports to the leader, but cannot use its engine or write to its disk."""
    name = node.display_name
    if node.description.engine_cause is NodeCause.DISK_NOT_WRITABLE:
        title = f"The disk of node {name} is not writable"
        cause = "The node cannot store its tasks, so it gets no new tasks."
        remedy = f"Free up space on the disk, or repair the disk: 'dmesg' on {name} shows its errors."
        if node.spec.availability is not NodeAvailability.DRAIN:
            remedy += " To run its tasks elsewhere meanwhile, drain the node."
    else:
        title, cause = f"Docker does not work on node {name}", "The node's daemon cannot use its engine."
        # A start would have no effect on an engine that hangs.
        remedy = f"Restart Docker on {name} with 'systemctl restart docker', or see 'journalctl -u docker' there."
    since = node.status.since if node.status.engineless else None
    return _problem(node, "", title, cause, remedy, detail=node.description.engine_error, since=since)


def _advice_if_gone(
    view: View, ref: str, stranded: Sequence[Volume], plan: HostLossPlan | None, *, is_manager: bool
) -> Advice:
    """Returns the advice for a node that is gone for good: to fail over if backups or standby copies can replace
    its data, and otherwise to remove the node. ``ref`` names the node in commands, ``stranded`` are its volumes
    with data, and ``plan`` says what can continue without it, if that is known.
    """
    if plan is None and any(newest_copy(view, volume) for volume in stranded):
        if is_missing_since_restore(view.nodes.find(ref)):
            return Advice("restore its volumes from their backups", (command_line("pyswarm backup recover", ref),))
        return Advice("see what can continue without it", (command_line("pyswarm node failover --dry-run", ref),))
    advice = advice_for(view, plan) if plan is not None else None
    if advice is not None and advice.commands:
        return advice
    text = "remove the node; its data has no backup within reach" if stranded else "remove the node"
    node_id = view.nodes.find(ref).id
    if backups := redundancy.only_on(view, node_id):
        text += f"; it has the only copy of {records.summary(backups)}"
    if lost := last_copies_on(view, node_id, of_lost=True):
        text += f"; it has the last standby or backup of the lost volume {lost}"
    needs_force = is_manager or stranded or backups or lost
    removal = command_line("pyswarm node rm --force" if needs_force else "pyswarm node rm", ref)
    # Services wait for their volumes also after the node is removed.
    needed = [removal_command(view, volume) for volume in stranded if is_needed(view, volume)][:MAX_NAMED]
    if needed:
        text = "give up its volumes, so that tasks start with empty ones, and " + text
    if advice is not None:
        text += f"; {advice.text}"
    return Advice(text, (*needed, removal))


def node_warnings(node: Node, usage: NodeUsage | None, *, is_unreachable: bool) -> Iterator[Problem]:
    """Yields the problems that a node reports about itself. Only a full disk is an error.

    ``is_unreachable`` says that the node is a manager which the leader does not reach.
    """
    description, name = node.description, node.display_name
    yield from (last_known(node, problem) for problem in _disk_problems(node, usage))
    doctor = f"Run 'pyswarm doctor' on {name}."
    if description.proxy_error:
        title, cause = f"The HTTPS proxy does not work on {name}", sentence(description.proxy_error)
        yield last_known(node, _problem(node, "proxy", title, cause, doctor, severity=Severity.WARNING))
    if node.status.state is not NodeState.READY:
        return
    found: list[tuple[str, str, str, str]] = []
    if description.role_error:
        title = f"Node {name} does not work as a {node.spec.role.value}"
        found.append(("role", title, sentence(description.role_error), doctor))
    elif is_unreachable and is_locked(description):
        cause = "It has restarted, and does not count for the quorum until it gets the unlock key."
        found.append(("role", f"Manager {name} is locked", cause, f"Run 'pyswarm swarm unlock' on {name}."))
    elif is_unreachable and node.manager_status is not None:
        cause = f"The leader has no connection to its manager at {node.manager_status.addr}."
        found.append(("role", f"Manager {name} is unreachable", cause, doctor))
    if is_rebooting(node):
        cause = "Until the reboot has finished, the node gets no DNS records, and may stay drained."
        remedy = f"If {quoted_command('pyswarm node reboot', name)} no longer runs, run it again."
        found.append(("reboot", f"Node {name} is being rebooted", cause, remedy))
    for aspect, title, cause, remedy in found:
        yield _problem(node, aspect, title, cause, remedy, severity=Severity.WARNING)


def _disk_problems(node: Node, usage: NodeUsage | None) -> Iterator[Problem]:
    name = node.display_name
    if cause := _lack_of_space(node, usage):
        severity, state = Severity.WARNING, "nearly full"
        if usage is not None and _is_exhausted(usage):
            severity, state = Severity.ERROR, "full"
        remedy = f"Remove unused images and volumes, or enlarge the disk. 'pyswarm doctor' on {name} checks it."
        yield _problem(node, "disk", f"The disk of node {name} is {state}", cause, remedy, severity=severity)


def clock_problems(view: View, offsets_s: Mapping[str, float]) -> Iterator[Problem]:
    """Yields a warning for each node whose clock differs too much from the median of the nodes' clocks.
    ``offsets_s`` says by how much each node's clock is ahead of the leader's, by node ID.
    """
    usual_s = usual_offset_s(offsets_s.values())
    for node_id, offset_s in offsets_s.items():
        if abs(ahead_s := offset_s - usual_s) > MAX_SKEW_S and (node := view.nodes.get(node_id)) is not None:
            name, way = node.display_name, "ahead of" if ahead_s > 0 else "behind"
            yield _problem(
                node,
                "clock",
                f"The clock of node {name} differs from the others",
                f"It is {_rounded_duration(abs(ahead_s))} {way} the other nodes' clocks. "
                "Schedules and certificates depend on the clocks.",
                "Compare 'date -u' on the hosts, and run 'timedatectl set-ntp true' where it is wrong.",
                severity=Severity.WARNING,
            )


def _rounded_duration(seconds: float) -> str:
    units = (("days", 86_400), ("hours", 3600), ("minutes", 60), ("seconds", 1))
    return next(f"{round(seconds / size_s)} {unit}" for unit, size_s in units if seconds >= 2 * size_s)


def _is_exhausted(usage: NodeUsage) -> bool:
    free_bytes = usage.disk_size_bytes - usage.disk_used_bytes
    return is_full(free_bytes, usage.disk_size_bytes) or has_no_inodes(usage.free_inodes, usage.inodes)


def _file_system(path: str) -> str:
    """Returns the subject of a sentence about the file system with this path, which old samples lack."""
    return f"The file system with {one_line(path, _MAX_PATH_CHARS)}" if path else "It"


def _lack_of_space(node: Node, usage: NodeUsage | None) -> str:
    """Returns a sentence on how the node's disk is short of space or inodes, or an empty string if it is not."""
    if usage is not None:
        size_bytes, free_bytes = usage.disk_size_bytes, usage.disk_size_bytes - usage.disk_used_bytes
        if is_nearly_full(free_bytes, size_bytes) and not has_no_inodes(usage.free_inodes, usage.inodes):
            left = f"{_file_system(usage.disk_path)} has {human_bytes(free_bytes)} of {human_bytes(size_bytes)}"
            return f"{left} left. On a full disk, tasks cannot start, and a manager cannot vote."
        if lacks_inodes(usage.free_inodes, usage.inodes):
            left = f"{_file_system(usage.inodes_path)} has {usage.free_inodes} of {usage.inodes}"
            return f"{left} inodes left ('df -i'). Without inodes, tasks cannot create files or start."
    space = node.description.volume_space
    has_none = space is not None and space.sizes and not space.free_bytes
    return f"It has no space for new volumes or backups {BESIDE_RESERVE}." if has_none else ""


def _problem(
    node: Node,
    aspect: str,
    title: str,
    cause: str,
    remedy: str,
    *,
    detail: str = "",
    last_resort: str = "",
    commands: tuple[str, ...] = (),
    since: datetime | None = None,
    severity: Severity = Severity.ERROR,
) -> Problem:
    return Problem(
        severity=severity,
        kind="node",
        subject_id=node.id,
        aspect=aspect,
        name=node.display_name,
        title=title,
        since=since,
        cause=cause,
        detail=detail,
        remedy=remedy,
        last_resort=last_resort,
        commands=commands,
    )
