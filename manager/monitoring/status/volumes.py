"""Finds the problems with the space, backups and asynchronous standbys (periodically updated copies on another
node) of volumes, for the status. Pure.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.volume import Obstacle, Protection, VolumeUsage
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status import large_data
from pyswarm.manager.monitoring.status.backup_failures import failure_remedy
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.volume_data.backups import defaults, large, records
from pyswarm.manager.volume_data.backups.scheduling import protection
from pyswarm.manager.volume_data.backups.scheduling.due import FIRST_BACKUP_AFTER, own_attempt
from pyswarm.manager.volume_data.standby.decisions import is_late

#: A volume counts as full from this share of its size, as file systems refuse writes before the last byte is used.
FULL_RATIO = 0.95
_MIB, _GIB = 1 << 20, 1 << 30
_SIZE_REMEDY = (
    "Give the volume a size, which restarts its tasks once. It is then backed up from snapshots, with no pause."
)


def nearly_full(view: View) -> Iterator[tuple[Node, Volume]]:
    """Yields each volume that its node has last reported as nearly full, together with the node."""
    for node in view.nodes.values():
        space = node.description.volume_space
        if space is None:
            continue
        for name in space.nearly_full:
            if (volume := view.volumes.get(volume_id(node.id, name))) is not None:
                yield node, volume


def space_problem(view: View, node: Node, volume: Volume, usages: Mapping[str, VolumeUsage]) -> Problem:
    """Returns the warning for a nearly full volume, or the error for a full volume. ``usages`` has the usage that
    nodes have reported for such volumes, by volume ID.
    """
    name, usage = volume.spec.name, usages.get(volume.id)
    space = node.description.volume_space
    size_bytes = space.sizes.get(name, 0) if space is not None else 0
    used = "Most" if usage is None else f"{usage.used_bytes / max(usage.size_bytes, 1):.0%}"
    is_full = usage is not None and usage.used_bytes >= usage.size_bytes * FULL_RATIO
    ref = on_host(view.nodes.ref_of(node.id), name)
    return Problem(
        severity=Severity.ERROR if is_full else Severity.WARNING,
        kind="volume",
        subject_id=volume.id,
        name=on_host(node.display_name, name),
        title=f"Volume {name} on {node.display_name} is {'full' if is_full else 'nearly full'}",
        cause=f"{used} of its {human_bytes(size_bytes)} is used{', so writes fail' if is_full else ''}.",
        remedy="Grow the volume, which needs no restart, or delete files in it.",
        commands=(command_line("pyswarm volume update", option("--size", f"{2 * size_bytes // _MIB}M"), ref),),
    )


def copy_problems(view: View, now: datetime) -> Iterator[Problem]:
    """Yields a warning for each volume whose backups fail or are overdue, or that the swarm's default backup
    schedule covers but can back up only daily or not at all. Also yields one for each asynchronous standby that is
    late, or whose first copy has met an error.

    Missing volumes and the volumes of a lost node are left out.
    """
    backups = records.by_volume(records.existing(view, view.backups.values()))
    attempts, running_since = _backup_operations(view)
    for volume in view.volumes.values():
        node = view.nodes.get(volume.node_id)
        if node is None or Dataset(volume).is_lost(view):
            continue
        if standby := _standby_problem(view, node, volume, now):
            yield standby
        own, attempt = backups.get(volume.uid, ()), own_attempt(volume, attempts)
        found, gap = protection.protection_and_gap(view, volume, own)
        is_default = defaults.applies(view, volume, own)
        late_at = _overdue_at(view, volume, own, found.backup_every_s, running_since.get(volume.id))
        # A large backup may take many intervals, and so may the wait for another one.
        awaits_large = volume.pending_large is not None or (
            is_default and volume.unprotected is Obstacle.TOO_LARGE
        )
        is_overdue = now > late_at and not awaits_large
        yield from large_data.store_problems(view, volume, own, now)
        if gap is protection.Gap.OBSTACLE or (is_default and large.stored_obstacle(view, volume)):
            yield _obstacle_problem(view, node, volume, found)
        elif attempt is not None and _has_failed(attempt, own):
            cause, remedy = sentence(attempt.error), f"{failure_remedy(attempt.causes)} Then make a backup."
            yield _backup_problem(view, node, volume, "has failed", cause, remedy, attempt.updated_at)
        elif found.backup_every_s and Dataset(volume).was_made and is_overdue:
            cause = "No backup was made in twice the interval of its schedule."
            remedy = "Make a backup now. If the backup fails, its error names the cause."
            yield _backup_problem(view, node, volume, "is overdue", cause, remedy, late_at)
        elif is_default and defaults.max_pause_s(volume) == defaults.LONG_PAUSE_S:
            yield _daily_problem(view, node, volume)


def _backup_operations(view: View) -> tuple[dict[str, Operation], dict[str, datetime]]:
    """Returns each volume's last attempt at a backup that has ended, and when each volume's running backup began.
    Both are by volume ID. Backups that were made for a deployment of a Compose project do not count.
    """
    of_kind = (op for op in view.operations.values() if op.spec.kind == records.BACKUP)
    operations = sorted((op for op in of_kind if not op.spec.is_for_deployment), key=lambda op: op.created_at)
    attempts: dict[str, Operation] = {}
    running_since: dict[str, datetime] = {}
    for op in operations:
        if op.state.ended:
            attempts |= dict.fromkeys(op.spec.volumes, op)
        else:
            running_since |= dict.fromkeys(op.spec.volumes, op.created_at)
    return attempts, running_since


def _overdue_at(
    view: View, volume: Volume, backups: Sequence[Backup], interval_s: float, running_since: datetime | None
) -> datetime:
    """Returns when a volume's next backup counts as overdue: two intervals after the start of the running backup,
    or else after the newest backup or the start of the schedule. After a replacement of the volume's data, that
    time is at least ``FIRST_BACKUP_AFTER`` later than the replacement.
    """
    made = (backup.fresh_at for backup in protection.of_present_data(volume, backups))
    began_at = running_since or max(made, default=_scheduled_since(view, volume, backups))
    late_at = began_at + 2 * timedelta(seconds=interval_s)
    if volume.replacement is not None:  # the backup that follows a replacement of the data needs time to begin
        late_at = max(late_at, volume.replacement.at + FIRST_BACKUP_AFTER)
    return late_at


def _scheduled_since(view: View, volume: Volume, backups: Sequence[Backup]) -> datetime:
    """Returns the time from which the first backup of a volume is expected.

    An old volume must not be overdue as soon as the swarm gets a default schedule. The time of that change is not
    stored, so the time of the swarm's last change stands in for it.
    """
    is_default = defaults.applies(view, volume, backups)
    changed_at = view.cluster.updated_at if view.cluster is not None and is_default else volume.created_at
    return max(volume.created_at, changed_at) + FIRST_BACKUP_AFTER


def _has_failed(attempt: Operation, backups: Sequence[Backup]) -> bool:
    """Returns whether an attempt to back up a volume has failed, and no backup has saved the volume's data since.

    A later backup counts even if it was made together with those of other volumes, and one of these has failed.
    """
    is_over = any(backup.fresh_at > max(attempt.created_at, attempt.updated_at) for backup in backups)
    return attempt.state is OperationState.FAILED and not is_over


def _obstacle_problem(view: View, node: Node, volume: Volume, found: Protection) -> Problem:
    """Returns the warning for a volume that the swarm's default backup schedule cannot back up: its large data is
    left out, its containers would have to be paused for too long, or there is no room for the backup or for a
    temporary copy on its own host.
    """
    ref = on_host(view.nodes.ref_of(node.id), volume.spec.name)
    pause = [] if has_snapshots(volume.settings) else [option("--backup-max-pause", "5m")]
    if (large_obstacle := large.stored_obstacle(view, volume)) is not None:
        remedy, commands = large_data.remedy_for(view, volume, large_obstacle)
    elif volume.unprotected is Obstacle.NO_ROOM:
        remedy = (
            f"Free some disk space {BESIDE_RESERVE}, add a node, or add a store with 'pyswarm backup store add'."
        )
        commands = (command_line("pyswarm node ls"),)
    elif volume.unprotected is Obstacle.BUSY and not volume.settings.size_bytes:
        remedy, commands = _SIZE_REMEDY, (_size_command(ref, volume),)
    else:
        remedy = "Give the volume a backup schedule of its own, which has no such limit."
        commands = (command_line("pyswarm volume update", ref, option("--backup-every", "1d"), *pause),)
    what = "is not backed up" if "standby" in found.copies else "is unprotected"
    return _schedule_problem(node, volume, what, sentence(found.problem), remedy, commands)


def _daily_problem(view: View, node: Node, volume: Volume) -> Problem:
    """Returns the warning for a volume that the swarm's default backup schedule backs up only once a day, because
    a backup has to pause its tasks for long.
    """
    ref = on_host(view.nodes.ref_of(node.id), volume.spec.name)
    cause = (
        f"A backup has to pause the volume's tasks for more than {defaults.SHORT_PAUSE_S:g} s, "
        f"so they are paused only once a day, for up to {defaults.LONG_PAUSE_S:g} s."
    )
    remedy, commands = _SIZE_REMEDY, (_size_command(ref, volume),)
    if volume.settings.size_bytes:
        remedy = "To accept such pauses more often, give the volume a backup schedule of its own."
        schedule = option("--backup-every", "6h"), option("--backup-max-pause", "30s")
        commands = (command_line("pyswarm volume update", ref, *schedule),)
    return _schedule_problem(node, volume, "is backed up only once a day", cause, remedy, commands)


def _size_command(ref: str, volume: Volume) -> str:
    """Returns the command that gives a size to a volume whose files could not be copied for a backup within the
    time for which its tasks may be paused. The size has room for twice the data that the volume had at that
    attempt.

    A size helps because the volume then gets a btrfs file system of its own, and is backed up from snapshots, so
    that no files have to be copied during a pause.
    """
    size = f"{2 * volume.exceeded_pause.size_bytes // _GIB + 1}G"
    return command_line("pyswarm volume update", ref, option("--size", size))


def _schedule_problem(
    node: Node, volume: Volume, what: str, cause: str, remedy: str, commands: tuple[str, ...]
) -> Problem:
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id=volume.id,
        aspect="schedule",
        name=on_host(node.display_name, volume.spec.name),
        title=f"Volume {volume.spec.name} on {node.display_name} {what}",
        cause=cause,
        remedy=remedy,
        commands=commands,
    )


def _backup_problem(
    view: View, node: Node, volume: Volume, what: str, cause: str, remedy: str, since: datetime
) -> Problem:
    name = volume.spec.name
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id=volume.id,
        name=on_host(node.display_name, name),
        title=f"The backup of volume {name} on {node.display_name} {what}",
        since=since,
        cause=cause,
        remedy=remedy,
        commands=(command_line("pyswarm volume backup", on_host(view.nodes.ref_of(node.id), name)),),
    )


def _standby_problem(view: View, node: Node, volume: Volume, now: datetime) -> Problem | None:
    state, name = volume.replication, volume.spec.name
    is_failing = is_late(volume, now) or (state.error and state.copied_at is None)
    if not (volume.settings.has_asynchronous_standby and is_failing):
        return None
    is_lost = bool(state.standby_node_id) and is_gone(view, state.standby_node_id)
    cause = state.error or ("the standby's node is down" if is_lost else "the changes are still being sent")
    title, risk = (
        f"The standby of volume {name} is out of date",
        "A failover to the standby would lose all writes since its last update.",
    )
    if state.copied_at is None:
        title, risk = f"Volume {name} has no standby", "Only a backup could replace the volume."
    return Problem(
        severity=Severity.WARNING,
        kind="volume",
        subject_id=volume.id,
        aspect="standby",
        name=on_host(node.display_name, name),
        title=title,
        since=state.copied_at,
        cause=f"The latest data of the volume has not reached a standby: {cause}. {risk}",
        remedy="Make sure that another node is up, meets the service's constraints, and has space for the copy.",
        commands=(command_line("pyswarm volume inspect", on_host(view.nodes.ref_of(node.id), name)),),
    )
