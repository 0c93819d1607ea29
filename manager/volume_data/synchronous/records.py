"""Stores the DRBD roles of volumes with a synchronous standby, as ``roles.decisions`` decides them, with what
follows from them for volumes, tasks and operations. Pure.
"""

from collections.abc import Sequence
from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.common.text import abridged
from pyswarm.common.types import Task, TaskState, Volume
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.status import Severity
from pyswarm.common.types.synchronous import Intent, Roles, Stage, Synchronous, SyncReport
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.common.types.volume import RemovedNode
from pyswarm.common.volumes.settings import MAX_SIZE_BYTES
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.timeline import affected_by_name
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.resources.volume_records.successors import outdated_record
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.handover import hand_over
from pyswarm.manager.volume_data.operations.numbering import counted_number
from pyswarm.manager.volume_data.roles import decisions
from pyswarm.manager.volume_data.roles.nodes import why_incapable
from pyswarm.manager.volume_data.synchronous.hosts import failover_obstacle
from pyswarm.manager.volume_data.synchronous.reports import NodeReports

_RESTART_REASON = "change of its volume's standby"
#: The time within which a node that connects has reported its copies. A node without copies reports nothing.
_REPORTED_AFTER = timedelta(seconds=15)
#: The limit for generations that are taken from reports. A node can report any number, and a number near the
#: maximum would leave the volume no further generations.
_MAX_BELIEVED_GENERATION = 2**59


def put(tx: Transaction, volume: Volume, state: Synchronous) -> None:
    """Stores ``state``, the volume's next DRBD roles and whether its standby has every write. If that names a new
    primary, the volume is handed over to that node.
    """
    before = volume.replication.synchronous
    if state == before:
        return
    if before is not None and before.is_current != state.is_current:
        state = replace(state, outdated_at=None if state.is_current else tx.now)
    replication, primary_id = replace(volume.replication, synchronous=state), state.roles.primary_id
    if primary_id == volume.node_id or (before is not None and primary_id == before.roles.primary_id):
        tx.update(replace(volume, replication=replication))
        return
    moved = hand_over(tx, volume, primary_id, replace(replication, epoch=replication.epoch + 1))
    if primary_id not in tx.view.nodes:
        # The primary's node has joined after the backup from which the swarm was restored.
        tx.update(replace(moved, removed_node=RemovedNode(hostname=primary_id)))


def mark_restored(tx: Transaction) -> None:
    """Marks the stored DRBD roles of all volumes with a synchronous standby as unconfirmed, so that their hosts
    have to confirm them. Call it after a rescue of the swarm that may have lost committed changes.
    """
    for volume in list(tx.view.volumes.values()):
        if (state := volume.replication.synchronous) is not None and volume.is_on_drbd:
            put(tx, volume, decisions.restored(state))


def predecessor_of(view: View, report: SyncReport, reports: NodeReports) -> Volume | None:
    """Returns the DRBD volume that the volume in a node's ``report`` has succeeded under the same name, or None. A
    swarm that was restored from a backup still stores such a volume, although it was removed after that backup.

    Once its hosts have confirmed that volume's roles, it counts only if its primary has reported that it has no
    DRBD metadata for it.
    """
    copy, volume = report.copy, outdated_record(view, report.uid, report.name)
    if volume is None or not volume.is_on_drbd or not copy.metadata_generation or not copy.roles.primary_id:
        return None
    member = reports.member(view, volume)
    is_removed = member.primary is not None and not member.primary.copy.metadata_generation
    return volume if copy.roles.stage is not Stage.OFF and (member.state.is_restored or is_removed) else None


def continue_as(tx: Transaction, predecessor: Volume, report: SyncReport) -> None:
    """Turns the stored object of a removed volume, which a restored swarm still has, into the volume of the same
    name that a node has reported. It gets the ``uid`` and the DRBD roles from ``report``. The hosts then have to
    confirm these roles.
    """
    volume = replace(predecessor, uid=report.uid, replication=Replication(), replacement=None)
    put(tx, volume, decisions.restored(Synchronous(roles=report.copy.roles)))


def rediscover(tx: Transaction, volume: Volume, node_id: str, report: SyncReport) -> None:
    """Updates a volume from a node's report with what a swarm that was restored from a backup has forgotten: later
    DRBD roles that the node has saved, or else a larger size. Roles are believed only from the volume's own node,
    or while the stored roles are unconfirmed, and a size only from the volume's own node.
    """
    state, saved = volume.replication.synchronous, report.copy.roles
    known = state or Synchronous()
    # Any other node, also the standby, could make up roles in order to get the volume's tasks or end its data.
    is_trusted = (known.is_restored or node_id == volume.node_id) and not _displaces(tx.view, volume, saved)
    # An ordinary volume may have moved since its hosts saved these roles.
    is_ordinary = saved.stage is Stage.OFF and not volume.is_on_drbd
    found = decisions.rediscovered(state, report)
    if is_trusted and saved.primary_id and not is_ordinary and found is not None and found != state:
        if saved.stage is not Stage.OFF:
            volume = replace(volume, settings=replace(volume.settings, standby=1, is_synchronous=True))
        put(tx, volume, found)
    elif node_id == volume.node_id and volume.is_on_drbd:
        # A standby that is smaller than its primary cannot connect.
        size_bytes = max(volume.settings.size_bytes, min(report.copy.size_bytes, MAX_SIZE_BYTES))
        tx.update(replace(volume, settings=replace(volume.settings, size_bytes=size_bytes)))


def _displaces(view: View, volume: Volume, roles: Roles) -> bool:
    """Returns whether these DRBD roles would put the volume on a primary node that has another volume of its name.
    A volume that was stored before a restore of the swarm does not count, as it may no longer exist.
    """
    other = view.volumes.get(volume_id(roles.primary_id, volume.spec.name))
    restored_at = view.cluster.restored_at if view.cluster is not None else None
    return other is not None and other.id != volume.id and (restored_at is None or other.created_at >= restored_at)


def adopt(tx: Transaction, volume: Volume, reports: NodeReports, term: int) -> None:
    """Stores the volume's node as its DRBD primary, if that is due: because the volume is to get a synchronous
    standby, or because the volume is on another node than its stored primary. That is so after a user has put it
    there, or its host has joined again as a new node. Nothing is stored while the volume has to wait, for example
    for the end of a move. ``term`` is the leader's Raft term.
    """
    former = volume.replication.synchronous
    if former is not None and (former.is_restored or volume.is_on_drbd):
        if former.is_restored or former.roles.primary_id == volume.node_id:
            return
    elif not volume.settings.is_synchronous or _must_wait(tx.view, volume) or _may_have_roles(tx, volume):
        return
    resource = former.roles.resource if former is not None else free_resource(tx.view, reports)
    if resource is not None:
        state = former or Synchronous()
        roles = replace(state.roles, generation=_latest_generation(tx, volume, reports, term))
        put(tx, volume, decisions.adopted(replace(state, roles=roles), volume.node_id, resource))


def _must_wait(view: View, volume: Volume) -> bool:
    if is_gone(view, volume.node_id) or why_incapable(view.nodes.find(volume.node_id)):
        return True
    op = steps.running_on(view, volume.id)
    is_busy = op is not None and (op.spec.kind == "move" or volume.id in op.stops)
    return is_busy or Dataset(volume).lacks_files or bool(volume.replication.newer_node_id)


def _may_have_roles(tx: Transaction, volume: Volume) -> bool:
    """Returns whether a swarm that was restored from a backup may still get a node's report that the volume has
    failed over to a DRBD standby. New roles for the volume have to wait for that, as they would outrank the
    reported roles.
    """
    restored_at = tx.view.cluster.restored_at if tx.view.cluster is not None else None
    if restored_at is None or volume.created_at >= restored_at:
        return False
    return (
        tx.now - max(restored_at, tx.view.nodes.find(volume.node_id).status.since or restored_at) < _REPORTED_AFTER
    )


def _latest_generation(tx: Transaction, volume: Volume, reports: NodeReports, term: int) -> int:
    """Returns a generation of DRBD roles that is at least as high as any that a host has saved for the volume. A
    volume that is restored from a backup has its uid again, but not its stored roles, and former hosts still have
    these.
    """
    generations = [counted_number(term, tx.view.index)]
    if (state := volume.replication.synchronous) is not None:
        generations.append(state.roles.generation)
    for _node_id, report in reports.all():
        if report.uid == volume.uid and report.copy.roles.generation < _MAX_BELIEVED_GENERATION:
            generations.append(report.copy.roles.generation)
    return max(generations)


def free_resource(view: View, reports: NodeReports) -> int | None:
    """Returns the lowest DRBD resource number that no stored volume or host is known to use, or None if all are
    taken. A volume keeps its number for good, as a former standby may still use it. A number counts as taken
    while a service publishes its port in ``host`` mode.
    """
    states = [volume.replication.synchronous for volume in view.volumes.values()]
    if view.cluster is not None:
        states += [removed.state for removed in view.cluster.removed_standbys]
    used = {state.roles.resource for state in states if state is not None}
    used |= {report.copy.roles.resource for _, report in reports.all() if report.copy.metadata_generation}
    for service in view.services.values():
        for port in service.endpoint.ports:
            if (port.protocol, port.publish_mode) == ("tcp", "host") and port.published_port in REPLICATION_PORTS:
                used.add(REPLICATION_PORTS.index(port.published_port))
    return next((number for number in range(len(REPLICATION_PORTS)) if number not in used), None)


def advance(tx: Transaction, volumes: Sequence[Volume], reports: NodeReports, wanted_standby_id: str) -> None:
    """Decides and stores the next DRBD roles of ``volumes``, which are on one node and fail over together.
    ``wanted_standby_id`` is the node that should have their standbys. A failover that begins by itself interrupts
    their operations.
    """
    members = [reports.member(tx.view, volume, wanted_standby_id) for volume in volumes]
    states = decisions.advance(members, may_fail_over=False)
    # Whether the group could run on the standby's node is costly to find out, and rarely matters.
    failing_over = decisions.advance(members, may_fail_over=True)
    if failing_over != states and _may_fail_over(tx.view, volumes[0]):
        states = [replace(state, move_target_id="") for state in failing_over]
        for volume in volumes:
            _interrupt_operations(tx, volume)
        steps.interrupt_drills(tx, "a failover")
    _announce_failover(tx, volumes, states[0].roles.primary_id)
    for volume, state in zip(volumes, states, strict=True):
        put(tx, volume, state)


def _announce_failover(tx: Transaction, volumes: Sequence[Volume], primary_id: str) -> None:
    """Queues a notification for the users, and adds an entry to the timeline, if the volumes' DRBD standby, the
    node ``primary_id``, is taking over and no user has asked for that.
    """
    first, cluster = volumes[0], tx.view.cluster
    before = first.replication.synchronous or Synchronous()
    is_promoted = before.intent is Intent.PROMOTE and primary_id != before.roles.primary_id
    if cluster is None or not is_promoted or steps.running_on(tx.view, first.id) is not None:
        return
    names = abridged(sorted(volume.spec.name for volume in volumes))
    way = f"from {hostname_of(tx.view, first)} to {tx.view.nodes.display_name(primary_id)}"
    noun = "Volumes" if len(volumes) > 1 else "Volume"
    notification = Notification(
        event="failover",
        id=f"volume/{first.uid}/failover",
        severity=Severity.WARNING,
        time=tx.now,
        title=f"{noun} {names} failed over {way}",
        text="The standby had every write that was flushed to disk, and the tasks continue there.",
    )
    tx.update(replace(cluster, notifications=cluster.notifications.with_queued([notification])))
    entry = TimelineEntry(
        id=f"{first.uid}/{tx.view.index}",
        kind=TimelineKind.RECOVERY,
        type="volume",
        name=names,
        text=f"Failed over automatically {way}",
        at=tx.now,
        stacks=tuple(sorted({volume.spec.labels.get(STACK_LABEL, "") for volume in volumes})),
        nodes=(hostname_of(tx.view, first), tx.view.nodes.display_name(primary_id)),
        affected=affected_by_name(group_of(tx.view, first).services.values()),
    )
    tx.add_to_timeline(entry)


def _may_fail_over(view: View, volume: Volume) -> bool:
    """Returns whether the volume, with what must be on one node with it, may fail over to its DRBD standby by
    itself: nothing stands in the way, and it has tasks or its node is down or removed. A volume without tasks that
    vanishes from a working host is most likely being removed.
    """
    group = group_of(view, volume)
    has_tasks = any(task.is_wanted for slot in group.slots for task in view.tasks.by_slot(*slot))
    return (has_tasks or is_gone(view, volume.node_id)) and not failover_obstacle(view, group)


def _interrupt_operations(tx: Transaction, volume: Volume) -> None:
    for op in steps.unfinished(tx.view):
        if volume.id in op.spec.volumes:
            failed = steps.aborted(op, f"it was interrupted by the failover of volume {volume.spec.name}")
            tx.update(replace(failed, spec=replace(op.spec, volumes=())))


def waits_for_tasks(volume: Volume, report: SyncReport | None) -> bool:
    """Returns whether the volume is still in use although its primary has to unmount it, in order to put DRBD
    below it or to take DRBD away.
    """
    state = volume.replication.synchronous
    if state is None or report is None or report.copy.roles != state.roles or state.intent is not Intent.NONE:
        return False
    stage = Stage.OFF if report.copy.metadata_generation else Stage.ALONE
    return state.roles.stage is stage and report.copy.is_in_use


def tasks_to_restart(view: View, volume: Volume, *, running: bool) -> list[Task]:
    """Returns the volume's tasks that have to be replaced: its running tasks if ``running`` is true, and the tasks
    that wait for DRBD although the volume no longer uses it.
    """
    is_ordinary = not (volume.settings.is_synchronous or volume.is_on_drbd)

    def is_due(task: Task) -> bool:
        if task.status.state is TaskState.RUNNING:
            return running
        return is_ordinary and any(
            mounted.is_synchronous and mounted.name == volume.spec.name for mounted in task.volumes
        )

    if not (running or is_ordinary):
        return []
    return [task for task in tasks_using(view, volume) if task.is_wanted and is_due(task)]


def restart(tx: Transaction, tasks: Sequence[Task]) -> None:
    """Replaces the tasks of a volume that gets or loses its DRBD standby. The new tasks wait on the node until it
    has mounted the volume again.
    """
    for task in tasks:
        replace_tasks(tx, task.service_id, task.slot, task.node_id, _RESTART_REASON)
