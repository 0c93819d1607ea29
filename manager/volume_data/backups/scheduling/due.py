"""Decides which volumes to survey, to skip and to back up on their schedule. Pure.

A *survey* is a node's measurement of a volume: its size, and a fingerprint of its files' metadata. A *set* is a
number of volumes that are backed up at one moment (``sets.py``). A *turn* is the single volume, or the members of
a set, that one backup takes.

1. A volume is usually due one interval after its latest scheduled backup, or after it was last found unchanged. A
   new volume is due soon after its tasks are healthy, and so is a volume after the rotation of a secret.
2. After a failed attempt, a volume is not due for a whole interval. It is due sooner if snapshots make a retry
   cheap, if a node has come or gone, or if the backup gave way to other work.
3. A survey tells the size of the data before each backup by the swarm's default schedule, each set, and the first
   backup of any other schedule. For other backups, the latest backup tells it.
4. A volume whose survey shows no change since its latest backup is skipped. But if no member of a set has changed,
   and their backups are not from one moment, the smallest member gets a backup.
5. The volumes of a set take one turn, when the first of them is due. Members that need a long pause of their tasks
   join only when one of these is due.
6. No scheduled backup starts on a node that is making a backup, except as in 7. First backups go first, the
   smallest first, then the longest overdue, and large backups (``large.py``) last.
7. Large data, such as a media library, delays no other backup. A large backup leaves its set, and other backups
   run beside it. A first backup leaves the members of its set whose survey is slow for later.
8. A first backup waits while second copies of other backups are deleted to free disk space for it (``room.py``).
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, Survey
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.resources.volume_records.dataset import DataCondition, Dataset, is_gone
from pyswarm.manager.volume_data.backups import defaults, large, records, sets
from pyswarm.manager.volume_data.backups.keeping import room
from pyswarm.manager.volume_data.backups.keeping.schedule import latest_operations
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.scheduling.protection import of_present_data
from pyswarm.manager.volume_data.backupstores.choice import free_bytes, has_other_host, stores_of
from pyswarm.manager.volume_data.changed_secrets import Rotations
from pyswarm.manager.volume_data.operations.steps import unfinished

#: A new volume's tasks get this long to fill it, once they are healthy.
FIRST_BACKUP_AFTER = timedelta(minutes=1)
RETRY_BACKUP_AFTER = timedelta(minutes=10)


class Surveyed(NamedTuple):
    """The result of a volume's survey (its node's measurement of its size and of a fingerprint of its files), with
    the time at which it was ordered and how long it took.
    """

    at: datetime
    survey: Survey
    took: timedelta = timedelta(0)

    @property
    def ended_at(self) -> datetime:
        """The time at which the node's measurement of the volume arrived."""
        return self.at + self.took


class Start(NamedTuple):
    """The backup of a single volume that is to begin. A backup by the swarm's default schedule has a ``survey``
    (the measured size and fingerprint of the files), and a backup by any other schedule has ``size_bytes``.
    """

    volume: Volume
    survey: Survey | None = None
    size_bytes: int = 0


class SetStart(NamedTuple):
    """A backup of several volumes at one moment that is to begin, with the longest time for which it may pause
    their tasks.
    """

    members: list[sets.SetMember]
    max_pause_s: float


@dataclass
class BackupPlan:
    """What the backup loop has to do now: volumes whose size and fingerprint nodes are to measure (``surveys``),
    changed objects to store, and backups to start. ``next_at`` is when the next volume will be due.
    """

    #: The volumes to survey, by node ID.
    surveys: dict[str, list[Volume]] = field(default_factory=dict)
    updates: list[Volume | Backup] = field(default_factory=list)
    #: The backup to start on each node, by node ID.
    starts: dict[str, Start | SetStart] = field(default_factory=dict)
    next_at: datetime | None = None


class _Scheduled(NamedTuple):
    """A volume that is to get scheduled backups, with the facts that decide about its next backup."""

    due_at: datetime
    volume: Volume
    every: timedelta
    is_default: bool
    #: Its latest scheduled backup that is where it should be.
    latest: Backup | None
    #: The backup to which the next one will only add the changes.
    previous: Backup | None
    can_join: bool
    attempt: Operation | None
    #: The size of its data, by its recent survey or else by its latest backup; 0 if it has neither.
    size_bytes: int = 0
    #: Its survey, unless that is too old to decide about the next backup.
    surveyed: Surveyed | None = None

    @property
    def is_first(self) -> bool:
        """Whether the volume awaits its first backup: it has neither a usable scheduled backup nor an earlier
        attempt.
        """
        return self.latest is None and self.attempt is None

    @property
    def needs_large_backup(self) -> bool:
        """Whether the volume's last survey has shown that its next backup is a large one, or cannot be made."""
        return self.volume.pending_large is not None

    @property
    def need(self) -> room.NeededRoom:
        """The disk space that the volume's next backup needs."""
        survey = self.surveyed.survey if self.surveyed is not None else Survey(size_bytes=self.size_bytes)
        return room.NeededRoom(
            self.volume, self.size_bytes, large.temporary_bytes(self.volume, survey), self.previous
        )


def plan_backups(
    view: View,
    now: datetime,
    surveyed: Mapping[str, Surveyed],
    slow: Set[str] = frozenset(),
    *,
    contain: Contain = no_containment,
) -> BackupPlan:
    """Returns which volumes to survey (have their node measure their size and fingerprint) and to back up now, and
    which results of surveys to store.

    ``surveyed`` has the latest surveys by volume ID, and ``slow`` has the IDs of the volumes whose survey is
    running and takes long. ``contain`` encloses the work for each volume. A volume that has failed is left out,
    and the rest of its set goes on.
    """
    locked = _locked_ids(view)
    turns = []
    for together in _divided_into_sets(view, _with_surveys(view, now, surveyed, contain)):
        if locked.isdisjoint(member.volume.id for member in together):
            with contain(FailedObject("volume", together[0].volume.id)):
                turns.append(_without_slow(_next_turn(view, together, now), slow))
    plan = BackupPlan(next_at=min((turn[0].due_at for turn in turns if turn[0].due_at > now), default=None))
    busy, busy_with_small = _busy_nodes(view)
    for turn in sorted(turns, key=_rank):
        with contain(FailedObject("volume", turn[0].volume.id)):
            first, start = turn[0], _next_start(view, turn, now, plan)
            is_busy = first.volume.node_id in (busy if first.needs_large_backup else busy_with_small)
            is_busy |= first.needs_large_backup and large.is_being_copied(view, first.volume)
            is_busy |= any(large.is_host_restarting(view, member.volume, member.latest, now) for member in turn)
            if start is not None and first.due_at <= now and not is_busy:
                plan.starts.setdefault(first.volume.node_id, start)
    return plan


def needs_of_room(
    view: View, now: datetime, surveyed: Mapping[str, Surveyed], contain: Contain = no_containment
) -> list[room.NeededRoom]:
    """Returns the coming backups for which disk space has to be kept or made: those of volumes that have no usable
    scheduled backup yet, and those for which the swarm's default schedule has found no space.

    A volume counts only if ``surveyed`` has a recent measurement of it, no operation uses it, and it is not
    large data, which displaces no backups.
    """
    locked = _locked_ids(view)
    needs = []
    for scheduled in _with_surveys(view, now, surveyed, contain):
        volume = scheduled.volume
        if scheduled.surveyed is None or volume.id in locked or large.is_large(view, scheduled.size_bytes):
            continue
        if scheduled.latest is None or (scheduled.is_default and volume.unprotected is Obstacle.NO_ROOM):
            needs.append(scheduled.need)
    return needs


def _with_surveys(
    view: View, now: datetime, surveyed: Mapping[str, Surveyed], contain: Contain
) -> list[_Scheduled]:
    """Returns the volumes that are to get scheduled backups, each with its recent measurement from ``surveyed``,
    if any, and its size by that measurement or else by its latest backup.
    """
    volumes = []
    for scheduled in _scheduled(view, now, contain):
        found = surveyed.get(scheduled.volume.id)
        if found is not None and _is_recent(found, scheduled, now):
            scheduled = scheduled._replace(surveyed=found, size_bytes=found.survey.size_bytes)
        elif scheduled.latest is not None:
            scheduled = scheduled._replace(size_bytes=large.data_bytes(scheduled.latest))
        volumes.append(scheduled)
    return volumes


def _locked_ids(view: View) -> set[str]:
    """Returns the IDs of the volumes whose backup must wait for an operation. A comparison runs beside it."""
    return {
        volume_id for op in unfinished(view) if op.spec.kind != records.COMPARE for volume_id in op.spec.volumes
    }


def _busy_nodes(view: View) -> tuple[set[str], set[str]]:
    """Returns two sets of node IDs: the nodes that are making a backup, and those among them with a running backup
    in which no volume is known to have large data.
    """
    busy, large_ids = set(), set()
    running = list(create.running_backups(view))
    for backup in running:
        busy.add(backup.volume.node_id)
        is_left_out = backup.volume.unprotected is Obstacle.TOO_LARGE
        if large.is_large(view, backup.size_bytes) or is_left_out or backup.volume.pending_large is not None:
            large_ids.add(backup.operation_id)
    return busy, {backup.volume.node_id for backup in running if backup.operation_id not in large_ids}


def _rank(turn: Sequence[_Scheduled]) -> tuple[bool, bool, int, datetime]:
    """Returns the sort key of a pending backup, whose volumes are ``turn``. Backups that include a volume's first
    backup go before the others, the smallest first. The others follow by the time at which they were due. Large
    backups come after all of these, in the same order.
    """
    is_first = any(member.is_first for member in turn)
    size_bytes = sum(member.size_bytes for member in turn) if is_first else 0
    return turn[0].needs_large_backup, not is_first, size_bytes, turn[0].due_at


def _without_slow(turn: list[_Scheduled], slow: Set[str]) -> list[_Scheduled]:
    """Returns the volumes of a turn (those that are backed up together) without the members in ``slow``, whose
    long measurement would delay another member's first backup. These stay due, so a backup of all members follows.
    """
    quick = [member for member in turn if member.surveyed is not None or member.volume.id not in slow]
    if not any(member.is_first for member in quick):
        return turn
    return [quick[0]._replace(due_at=turn[0].due_at), *quick[1:]]


def _next_start(
    view: View, turn: Sequence[_Scheduled], now: datetime, plan: BackupPlan
) -> Start | SetStart | None:
    """Returns the backup to start for the volumes of a turn (those that are backed up together) once they are due,
    which the caller checks. Returns None if they need none or it cannot begin yet. The measurements of volumes and
    the changes of stored objects that have to come first are added to ``plan``.
    """
    first = turn[0]
    needs_survey = first.is_default or len(turn) > 1 or first.needs_large_backup or first.latest is None
    if not needs_survey:
        return Start(first.volume, size_bytes=first.size_bytes)
    members = _members_to_back_up(view, turn, now, plan)
    if not members:
        return None
    for member in turn:
        # The default schedule begins no backup without room in any case, and no room is made for large data.
        if member.is_default or large.is_large(view, member.size_bytes):
            continue
        if member.latest is None and room.is_being_made(view, member.need, now):
            return None
    return _set_or_single_start(view, turn, members)


def _divided_into_sets(view: View, scheduled: Sequence[_Scheduled]) -> Iterator[list[_Scheduled]]:
    """Yields the volumes divided into backup sets. A volume that can join no set is alone in its list."""
    joining = {member.volume.id: member for member in scheduled if member.can_join}
    yield from ([member] for member in scheduled if member.volume.id not in joining)
    for volumes in sets.divided(view, [member.volume for member in joining.values()]):
        yield [joining[volume.id] for volume in volumes]


def _next_turn(view: View, together: Sequence[_Scheduled], now: datetime) -> list[_Scheduled]:
    """Returns which volumes of a backup set its next backup takes, the longest overdue first.

    Each member goes along with any other member that is due, and so follows the most frequent schedule. Members
    whose tasks need a long pause for the copy are left out until one of them is due.
    """
    # Trying again costs nothing only if no task is paused for long, and no other volume gets a backup by it.
    is_cheap = all(has_snapshots(member.volume.settings) and _has_failed(member.attempt) for member in together)
    members = []
    for member in together:
        # A large backup is made alone, so a backup that shows all members at one moment has to follow.
        due_at = member.volume.created_at if len(together) > 1 and _has_just_had_large(member) else member.due_at
        members.append(member._replace(due_at=max(due_at, _retry_at(view, member, is_cheap=is_cheap))))
    members.sort(key=lambda member: member.due_at)
    turn_at = max(now, members[0].due_at)
    if any(sets.is_slow(member.volume) and member.due_at <= turn_at for member in members):
        return members
    return [member for member in members if not sets.is_slow(member.volume)]


def _has_just_had_large(scheduled: _Scheduled) -> bool:
    """Returns whether a large backup is the last thing that is known of the volume's data."""
    attempt, latest = scheduled.attempt, scheduled.latest
    return attempt is not None and attempt.spec.is_large and latest is not None and latest.unchanged_at is None


def _members_to_back_up(
    view: View, turn: Sequence[_Scheduled], now: datetime, plan: BackupPlan
) -> list[sets.SetMember]:
    """Returns a ``SetMember`` for each volume of a turn (those that one backup takes) if any of them needs a
    backup and all can have one now, and else an empty list.

    What has to happen first, or instead, is added to ``plan``: missing measurements of the volumes, changed
    reasons why the default schedule cannot back one up, and a new ``unchanged_at`` for backups whose volumes have
    not changed.
    """
    surveys = [scheduled.surveyed for scheduled in turn if scheduled.surveyed is not None]
    if len(surveys) < len(turn):
        _plan_surveys(turn, now, plan)
        return []
    members, changed_volumes = [], []
    for scheduled, surveyed in zip(turn, surveys, strict=True):
        member = _as_member(view, scheduled, surveyed.survey)
        members.append(member)
        if (updated := _with_obstacle(view, member, scheduled.previous)) != member.volume:
            changed_volumes.append(updated)
    plan.updates += changed_volumes
    unchanged_backups = [member.unchanged for member in members if member.unchanged is not None]
    if len(unchanged_backups) == len(members):
        if len(unchanged_backups) == 1 or sets.is_one_set(unchanged_backups):
            for backup, surveyed in zip(unchanged_backups, surveys, strict=True):
                plan.updates.append(replace(backup, unchanged_at=surveyed.at))
            return []
        # Only a new backup can record that the members show one moment, so the smallest member gets one.
        smallest = min(members, key=lambda member: member.survey.size_bytes)
        members = [member._replace(unchanged=None) if member is smallest else member for member in members]
    if changed_volumes or any(map(_is_obstructed, members)):
        return []
    return members


def _plan_surveys(turn: Sequence[_Scheduled], now: datetime, plan: BackupPlan) -> None:
    """Adds to ``plan.surveys`` the volumes of a turn (those that one backup takes) whose size and fingerprint were
    not measured recently. It does so if their backup is due, or if it is due within half an interval, is not their
    first, and their node has volumes to measure anyway.
    """
    first = turn[0]
    # Volumes that are due soon are surveyed too, so that one transaction renews a node's unchanged backups.
    is_soon = first.latest is not None and first.due_at <= now + first.every / 2
    if first.due_at <= now or (first.volume.node_id in plan.surveys and is_soon):
        missing = [member.volume for member in turn if member.surveyed is None]
        plan.surveys.setdefault(first.volume.node_id, []).extend(missing)


def _as_member(view: View, scheduled: _Scheduled, survey: Survey) -> sets.SetMember:
    """Returns the ``SetMember`` that describes a measured volume for its coming backup. Its ``unchanged`` is the
    volume's latest backup if the fingerprint in ``survey`` shows no change since, and that backup can be reached.
    """
    latest = scheduled.latest
    unchanged = latest if latest is not None and _is_unchanged(view, latest, survey) else None
    return sets.SetMember(scheduled.volume, survey, scheduled.is_default, unchanged)


def _with_obstacle(view: View, member: sets.SetMember, previous: Backup | None) -> Volume:
    """Returns the member's volume with two fields brought up to date from its latest measurement:
    ``pending_large``, and on the swarm's default schedule ``unprotected``, which says why it gets no backup.
    """
    if member.unchanged is not None:
        volume = replace(member.volume, pending_large=None)
        return defaults.protected(volume) if member.is_default else volume
    volume = large.after_survey(view, member.volume, member.survey, is_default=member.is_default)
    return defaults.after_survey(view, volume, member.survey, previous) if member.is_default else volume


def _is_obstructed(member: sets.SetMember) -> bool:
    """Returns whether the volume is on the swarm's default backup schedule but gets no backup, for example
    because there is no disk space.
    """
    return member.is_default and member.volume.unprotected not in (Obstacle.NONE, Obstacle.BUSY)


def _set_or_single_start(
    view: View, turn: Sequence[_Scheduled], members: list[sets.SetMember]
) -> Start | SetStart:
    """Returns the backup to start for these volumes: one of all members at one moment, or one of the first member
    alone if there is no other, or if the node has no disk space for the temporary copies of all members.
    """
    first = members[0]
    copied = [member for member in members if member.unchanged is None]
    copy_bytes = sum(large.temporary_bytes(member.volume, member.survey) for member in copied)
    has_room = not copy_bytes or copy_bytes < free_bytes(view, first.volume.node_id)
    if len(members) == 1 or not has_room:
        # Backups of different moments are better than none.
        if first.is_default:
            return Start(first.volume, first.survey)
        return Start(first.volume, size_bytes=first.survey.size_bytes)
    return SetStart(sorted(members, key=lambda member: member.volume.spec.name), _max_pause_s(view, turn))


def _max_pause_s(view: View, turn: Sequence[_Scheduled]) -> float:
    """Returns for how long a backup of several volumes at one moment may pause their tasks: the smallest of the
    tasks' limits.

    A task's limit is the longest pause that the schedule of one of its *leading* volumes allows. These are the
    volumes with the shortest interval in ``turn``, and those for which a pause has proved too short. If none of
    them allows a pause, the task's limit is at most ``SHORT_PAUSE_S``.
    """
    limits_s = {
        member.volume.id: sets.pause_limit_s(member.volume, is_default=member.is_default) for member in turn
    }
    shortest = min(member.every for member in turn)
    leading = {member.volume.id for member in turn if member.every == shortest or sets.is_slow(member.volume)}

    def allowed_s(written: Sequence[Volume]) -> float:
        due_s = max((limits_s[volume.id] for volume in written if volume.id in leading), default=0)
        if due_s:
            return due_s
        own_limits_s = [limits_s[volume.id] for volume in written if limits_s[volume.id]]
        return min([defaults.SHORT_PAUSE_S, *own_limits_s])

    return min(map(allowed_s, sets.by_writers(view, (member.volume for member in turn))))


def _is_recent(found: Surveyed, scheduled: _Scheduled, now: datetime) -> bool:
    """Returns whether a volume's measurement (``found``) is recent enough to decide about its next backup: it has
    ended less than one backup interval ago, and has begun after the latest backup.
    """
    is_after_backup = scheduled.latest is None or found.at > scheduled.latest.fresh_at
    return is_after_backup and found.at <= now < found.ended_at + scheduled.every


def _is_unchanged(view: View, backup: Backup, survey: Survey) -> bool:
    """Returns whether the measured fingerprint of a volume's files (in ``survey``) shows that it still has the
    data of this backup, and the backup can be reached.
    """
    is_up = bool(backup.repository.store) or not is_gone(view, backup.repository.node_id)
    return is_up and bool(survey.fingerprint) and survey.fingerprint == backup.fingerprint


def _scheduled(view: View, now: datetime, contain: Contain) -> Iterator[_Scheduled]:
    """Yields each volume that is to get scheduled backups, with the time at which its next backup is due."""
    backups = records.by_volume(records.existing(view, view.backups.values()))
    attempts = latest_operations(view, records.BACKUP)
    # This includes lost and damaged backups, as the backup that replaces them need not wait like a first backup.
    backed_up_uids = {backup.repository.volume_id for backup in view.backups.values() if backup.is_scheduled}
    rotations = Rotations(view)
    # A volume does not exist until its first task has its image and is created.
    for volume in view.volumes.values():
        with contain(FailedObject("volume", volume.id)) as has_failed:
            if has_failed or Dataset(volume).condition(view) is not DataCondition.INTACT:
                continue
            own_backups, attempt = backups.get(volume.uid, ()), own_attempt(volume, attempts)
            is_default = defaults.applies(view, volume, own_backups)
            if every := timedelta(seconds=defaults.interval_s(view, volume, own_backups)):
                latest = _latest_in_place(
                    view, volume, [backup for backup in own_backups if backup.is_scheduled], now
                )
                due_at = _due_at(view, volume, latest, every, has_had_backup=volume.uid in backed_up_uids)
                if latest is not None:
                    due_at = _sooner_after_rotation(due_at, rotations.ended_at(volume, latest.fresh_at), latest)
            elif _needs_another_backup(view, volume, own_backups):
                latest, due_at, every = None, volume.created_at, timedelta(seconds=defaults.DAY_S)
            else:
                continue
            # Files that look new at every backup must not be read without a break.
            if volume.pending_large is not None and not volume.pending_large.has_many_changes:
                due_at = volume.created_at
            # After a failure the store may be full, and no task is paused to find that out again.
            previous = (
                None if _has_failed(attempt) else max(own_backups, key=lambda backup: backup.made_at, default=None)
            )
            can_join = sets.can_join(view, volume, own_backups)
            yield _Scheduled(due_at, volume, every, is_default, latest, previous, can_join, attempt)


def _due_at(
    view: View, volume: Volume, latest: Backup | None, every: timedelta, *, has_had_backup: bool
) -> datetime:
    """Returns when the next backup of a volume with a schedule is due. A time in the past means at once."""
    if latest is None:
        if has_had_backup or volume.replacement is not None:
            return volume.created_at
        return _first_due_at(view, volume, every)
    # After the restore of one member of a set, a recovery would take the other members back to that backup's set.
    is_restored = bool(latest.backup_set) and volume.is_superseded(latest.fresh_at)
    # The age of a redated backup is unknown.
    is_redated = latest.fresh_at == latest.redated_at
    return latest.fresh_at if is_restored or is_redated else latest.fresh_at + every


def _sooner_after_rotation(due_at: datetime, rotated_at: datetime | None, latest: Backup) -> datetime:
    """Returns when a volume's next backup is due, given that its services run with a new secret since
    ``rotated_at``. The services get some time to write the secret into their data.
    """
    if rotated_at is None or latest.fresh_at >= rotated_at + FIRST_BACKUP_AFTER:
        return due_at
    return min(due_at, rotated_at + FIRST_BACKUP_AFTER)


def _latest_in_place(view: View, volume: Volume, backups: Sequence[Backup], now: datetime) -> Backup | None:
    """Returns the newest of these backups that is kept where it should be and is not of data that was replaced in
    the volume since, or None.

    If the swarm has S3 stores, a backup should be in the one that the volume names, or else in the first.
    Otherwise it should be on the disk of another node, which was not removed and has not been down for longer than
    a reboot takes. The volume's own node will do only if no other node can keep backups. The default
    schedule's backups of large data belong on a node until the user agrees to S3.
    """
    store = volume.settings.backup_to or next((s3_store.name for s3_store in stores_of(view).stores), "")

    def is_in_place(backup: Backup) -> bool:
        repository = backup.repository
        stays_on_hosts = backup.is_large and backup.is_default and not large.may_use_s3(view, volume)
        if repository.store or (store and not stays_on_hosts):
            return repository.store == store
        if repository.node_id == volume.node_id:
            return not has_other_host(view, volume.node_id)
        return not records.is_holder_lost(view, repository, now)

    newest_first = sorted(of_present_data(volume, backups), key=lambda backup: backup.made_at, reverse=True)
    return next((backup for backup in newest_first if is_in_place(backup)), None)


def _needs_another_backup(view: View, volume: Volume, backups: Sequence[Backup]) -> bool:
    """Returns whether a volume without a backup schedule needs one more backup: it has backups, but they are all
    of data that was replaced since, or all on its own host, as after a move, although there is a better place.
    False if a user has turned its backups off, or has marked it as a cache.
    """
    if not backups or defaults.has_own_interval(volume):
        return False
    size_bytes = large.known_bytes(volume, backups)
    if large.is_large(view, size_bytes) and not large.may_save_elsewhere(view, volume, size_bytes):
        return False
    if not of_present_data(volume, backups):
        return True
    is_alone = all(backup.repository.node_id == volume.node_id for backup in backups)
    return is_alone and (bool(stores_of(view).stores) or has_other_host(view, volume.node_id))


def own_attempt(volume: Volume, attempts: Mapping[str, Operation]) -> Operation | None:
    """Returns the volume's latest backup operation from ``attempts``, which has operations by volume ID, or None.
    An operation from before the volume was created is ignored: it was for a removed volume with the same name, and
    so the same ID.
    """
    attempt = attempts.get(volume.id)
    return attempt if attempt is not None and attempt.created_at >= volume.created_at else None


def _has_failed(attempt: Operation | None) -> bool:
    return attempt is not None and attempt.state is OperationState.FAILED


def _retry_at(view: View, scheduled: _Scheduled, *, is_cheap: bool) -> datetime:
    """Returns the earliest time at which the volume's backup may be tried again after a failed or cancelled
    attempt. Without such an attempt, it is a time in the past.
    """
    volume, attempt, every = scheduled.volume, scheduled.attempt, scheduled.every
    if attempt is None or attempt.state is OperationState.COMPLETED:
        return volume.created_at
    # An earlier retry would pause the task more often than its owner has agreed to. But a node that has gone or
    # returned since may have been the backup's store, so that the volume has no copy within reach.
    changes = (node.status.since for node in view.nodes.values())
    may_lack_copy = any(since is not None and since >= attempt.created_at for since in changes)
    was_preempted = attempt.state is OperationState.CANCELLED and attempt.spec.is_preemptible
    is_retried = was_preempted or (_has_failed(attempt) and (is_cheap or may_lack_copy))
    since = attempt.updated_at if was_preempted else attempt.created_at
    return since + (min(every, RETRY_BACKUP_AFTER) if is_retried else every)


def _first_due_at(view: View, volume: Volume, every: timedelta) -> datetime:
    """Returns when a new volume's first backup is due: shortly after all its tasks are healthy, and at the latest
    one interval after its creation.

    A backup from before the application has set up its files would stand for a whole interval. But a volume whose
    tasks never get healthy, or that has no tasks, may still have data.
    """
    tasks = []
    for claim in volume.claims:
        in_slot = view.tasks.by_slot(claim.service_id, claim.slot or volume.node_id)
        tasks += [task for task in in_slot if task.is_wanted and not task.status.state.ended]
    deadline = volume.created_at + every
    if not tasks or not all(task.is_serving for task in tasks):
        return deadline
    healthy_since = max(task.status.running_since or task.created_at for task in tasks)
    return min(healthy_since + FIRST_BACKUP_AFTER, deadline)
