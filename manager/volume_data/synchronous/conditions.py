"""Sums up the stored DRBD roles of a volume with a synchronous standby, and its two hosts' reports, as a status
for users. Pure.
"""

from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.causes import Caused, SyncCause, caused
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.common.types import TaskState, Volume
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.types.synchronous import DrbdConnection, DrbdCopy, DrbdDisk, Intent, Role, Stage
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import Group
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.volume_data.roles import decisions
from pyswarm.manager.volume_data.roles.decisions import GroupMember
from pyswarm.manager.volume_data.roles.nodes import why_incapable
from pyswarm.manager.volume_data.synchronous.hosts import StandbyHostChoice, failover_obstacle
from pyswarm.manager.volume_data.synchronous.records import free_resource, waits_for_tasks
from pyswarm.manager.volume_data.synchronous.reports import NodeReports

#: How long a new status stays pending before it says that there is no host. A node may be about to report the
#: space that an asynchronous standby has freed.
NO_HOST_AFTER = timedelta(seconds=30)
NOT_CONNECTED_AFTER = timedelta(minutes=2)
IN_USE_AFTER = timedelta(minutes=1)
PROGRESS_INTERVAL = timedelta(seconds=3)
TASKS_STOPPING = Caused("its tasks to stop", SyncCause.TASKS_STOPPING)
_ConditionWithDetail = tuple[Condition, str | Caused[SyncCause]]


def status_of(
    view: View, group: Group, reports: NodeReports, choice: StandbyHostChoice, now: datetime, now_s: float
) -> SyncStatus | None:
    """Returns the status to store for the synchronous standby of ``group.volumes[0]``, or None if that volume
    neither has nor is to get one. ``choice`` is the node chosen for its standby. ``now_s`` is by the clock of the
    reports.
    """
    volume = group.volumes[0]
    member, known = reports.member(view, volume), volume.replication.sync_status
    if not (volume.settings.is_synchronous or volume.is_on_drbd or _is_going_back(volume, member)):
        return None
    known = known or SyncStatus(since=now)
    error = _primary_error(view, volume, reports, now_s)
    standby_error = reports.lasting_error(member.state.roles.standby_id, volume.uid, now_s)
    condition, detail = (
        _condition_of_primary(view, group, member, error)
        or _condition_of_standby(volume, member, choice, standby_error, error)
        or _while_connecting(member, known, now, error)
    )
    if caused(detail).cause is SyncCause.TASKS_STOPPING:
        condition, detail = _while_in_use(view, volume, known, now)
    is_new = known.condition is Condition.PENDING and now - (known.since or now) < NO_HOST_AFTER
    # Giving up the standby may end the primary's error.
    if is_new and (
        condition is Condition.NO_HOST or (condition is Condition.PRIMARY_ERROR and not member.is_wanted)
    ):
        return known
    return _updated_status(volume, member, known, (condition, detail), now)


def _updated_status(
    volume: Volume, member: GroupMember, known: SyncStatus, found: _ConditionWithDetail, now: datetime
) -> SyncStatus:
    """Returns the next status of a volume's DRBD standby, from the stored status ``known`` and the newly ``found``
    condition and detail. It adds the time since which that condition holds, the volume's size, and the progress of
    a resynchronization.
    """
    condition, (detail, cause) = found[0], caused(found[1])
    is_same = condition is known.condition and (condition is not Condition.PENDING or detail == known.detail)
    status = SyncStatus(condition=condition, since=known.since if is_same else now, detail=detail, cause=cause)
    mounted = member.primary.copy if member.primary is not None and member.primary.copy.is_mounted else None
    status = replace(status, size_bytes=(mounted or known).size_bytes)
    if condition is not Condition.RESYNCHRONIZING:
        return status
    is_recent = is_same and now - volume.updated_at < PROGRESS_INTERVAL
    if is_recent or member.primary is None:
        return replace(status, out_of_sync_bytes=known.out_of_sync_bytes)
    return replace(status, out_of_sync_bytes=member.primary.copy.out_of_sync_bytes)


def _while_in_use(view: View, volume: Volume, known: SyncStatus, now: datetime) -> _ConditionWithDetail:
    """Returns the condition and its detail for the status of a volume that its host has to unmount in order to add
    or remove DRBD, but that is still in use.

    It is pending while tasks stop, which they do by themselves. It becomes an error if another container keeps
    using the volume.
    """
    listing = quoted_command("docker ps", option("-f", f"volume={volume.spec.name}"))
    error = f"a container that is no task uses it: stop what {listing} lists there"
    is_late = known.cause is SyncCause.TASKS_STOPPING and now - (known.since or now) > IN_USE_AFTER
    has_tasks = any(task.status.state is TaskState.RUNNING for task in tasks_using(view, volume))
    if known.cause is SyncCause.FOREIGN_USE or (is_late and not has_tasks):
        return Condition.PRIMARY_ERROR, Caused(error, SyncCause.FOREIGN_USE)
    return Condition.PENDING, TASKS_STOPPING


def _is_going_back(volume: Volume, member: GroupMember) -> bool:
    """Returns whether the volume is giving up its standby, and its primary has yet to remove DRBD from below
    it.
    """
    if volume.replication.sync_status is None or member.state.roles.primary_id != volume.node_id:
        return False
    copy = member.primary.copy if member.primary is not None else None
    return copy is None or copy.roles != member.state.roles or bool(copy.metadata_generation)


def _primary_error(view: View, volume: Volume, reports: NodeReports, now_s: float) -> str:
    if is_gone(view, volume.node_id):
        return ""
    error = reports.lasting_error(volume.node_id, volume.uid, now_s)
    if not error and volume.settings.is_synchronous and not volume.is_on_drbd:
        error = why_incapable(view.nodes.find(volume.node_id))
        if volume.replication.synchronous is None and free_resource(view, reports) is None:
            error = f"the swarm has {len(REPLICATION_PORTS)} synchronous volumes, which is the limit"
    return error


def _condition_of_primary(
    view: View, group: Group, member: GroupMember, error: str
) -> _ConditionWithDetail | None:
    """Returns the condition (such as ``FAILING_OVER``) and its detail text for a DRBD volume's status if they
    follow from the state of its primary host, whose error is ``error``. Returns None if the standby's state
    decides.
    """
    volume, state = group.volumes[0], member.state
    if waits_for_tasks(volume, member.primary):
        return Condition.PENDING, TASKS_STOPPING
    if _is_not_set_up(volume, member):
        return Condition.PRIMARY_ERROR if error else Condition.PENDING, error
    doubt = decisions.doubt(member)
    if doubt and not (state.intent is Intent.FORCE and not member.is_standby_down):
        return Condition(doubt.value), ""
    if state.intent in (Intent.DEMOTE, Intent.PROMOTE, Intent.FORCE):
        return Condition.FAILING_OVER, ""
    if member.is_primary_down:
        obstacle = failover_obstacle(view, group) or _obstacle_of_other_volumes(group)
        return (Condition.BLOCKED, obstacle) if obstacle else (Condition.FAILING_OVER, "")
    if error and not (member.is_wanted and member.primary is not None and _works(member.primary.copy)):
        return Condition.PRIMARY_ERROR, error
    return None if member.is_wanted else (Condition.PENDING, "")


def _is_not_set_up(volume: Volume, member: GroupMember) -> bool:
    """Returns whether the volume is not on DRBD or has no data yet, or its primary has failed before it got a
    standby. It is false while its hosts have not confirmed their roles after a restore of the swarm.
    """
    if member.state.is_restored:
        return False
    if not (volume.is_on_drbd and Dataset(volume).was_made):
        return True
    has_failed = member.primary is not None and member.primary.copy.has_image and bool(member.primary.copy.error)
    is_unpaired = has_failed and not member.state.roles.standby_id and not member.is_primary_down
    return is_unpaired and bool(decisions.doubt(member))


def _obstacle_of_other_volumes(group: Group) -> str:
    """Returns a text that names a volume which must fail over together with the group's first volume, but whose
    stored status says that it waits for its other host or for a user. Returns an empty text if there is none.
    """
    for volume in group.volumes[1:]:
        if _is_in_doubt(volume):
            return f"volume {volume.spec.name} is used together with it, and cannot fail over"
    return ""


def _works(primary: DrbdCopy) -> bool:
    return primary.is_mounted and primary.role is Role.PRIMARY and primary.disk is DrbdDisk.UP_TO_DATE


def _is_in_doubt(volume: Volume) -> bool:
    status = volume.replication.sync_status
    return status is not None and status.condition.value in set(decisions.Doubt)


def _condition_of_standby(
    volume: Volume, member: GroupMember, choice: StandbyHostChoice, error: str, primary_error: str
) -> _ConditionWithDetail | None:
    """Returns the condition (such as ``RESYNCHRONIZING``) and its detail text for a DRBD volume's status if they
    follow from the state of its standby host, whose error is ``error``. Returns None while the hosts have yet to
    connect.
    """
    state, primary = member.state, member.primary.copy if member.primary is not None else None
    if state.is_current:
        return Condition.CURRENT, error or primary_error  # A host may have no room to grow.
    if not state.roles.standby_id:
        return None if choice.node_id else (Condition.NO_HOST, choice.reason)
    if (
        primary is not None
        and primary.connection is DrbdConnection.CONNECTED
        and primary.peer_disk is DrbdDisk.INCONSISTENT
    ):
        return Condition.RESYNCHRONIZING, ""
    if member.is_standby_down:
        return (Condition.DEGRADED, "") if choice.node_id else (Condition.NO_HOST, choice.reason)
    return (Condition.STANDBY_ERROR, error) if error and Dataset(volume).was_made else None


def _while_connecting(member: GroupMember, known: SyncStatus, now: datetime, error: str) -> _ConditionWithDetail:
    """Returns the condition and its detail text for the status of a volume whose DRBD standby neither has all
    writes nor is getting them. It is pending at first, and degraded after an error, a lost connection or a long
    wait. A ``known`` resynchronization stays until the primary has reported to this leader.
    """
    if member.primary is None and known.condition is Condition.RESYNCHRONIZING:
        return known.condition, ""  # A new leader has not heard from the primary yet.
    is_paired = member.state.roles.stage is Stage.PAIRED and member.state.intent is Intent.NONE
    is_lost = known.condition is Condition.DEGRADED or (is_paired and known.condition is Condition.CURRENT)
    is_late = known.condition is Condition.PENDING and now - (known.since or now) > NOT_CONNECTED_AFTER
    if error or is_lost or (is_late and not known.detail):
        return Condition.DEGRADED, error
    return Condition.PENDING, error
