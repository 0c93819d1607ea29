"""Starts the backups of all data of a Compose project: one operation for each set of volumes that are backed up at
one moment. Pure.

A backup that the user has asked for has no size limit. These rules are for an *automatic* backup, which ``compose
up`` takes before a deployment or after taking a project over from Docker Compose:

1. It takes only data whose size is known: from a *survey* (a node's measurement of the volume) that has just
   ended, from the volume's size limit, or, if no survey has a result yet, from the latest backup.
2. It makes no large backup (``backups/large.py``), which would delay the deployment. It takes other changes of
   large data only after a survey that has just ended, unless the data has a schedule of its own.
3. The other data waits for a slow survey only if the request says so. While the backup waits, or if there is no
   other data, the client is told to ask again.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, Survey
from pyswarm.common.types.large_data import PendingLargeData
from pyswarm.common.types.operation import OperationSpec
from pyswarm.common.types.project_data import ProjectBackupRequest, ProjectData
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.naming import with_display_names
from pyswarm.manager.volume_data.backups import defaults, large, records, sets
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.scheduling.protection import of_present_data
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.projects import data

_OBSTACLES = {
    Obstacle.BUSY: "it changes too fast for the default schedule's pause",
    Obstacle.NO_ROOM: "there is no room for it",
}
_NOT_MEASURED = "its size is not known yet"
_MAX_NAMED = 3


class Measurements(NamedTuple):
    """The sizes that nodes have measured so far for a project's volumes, by volume ID, and the IDs of the volumes
    whose measurement is too ``slow`` to wait for.
    """

    sizes_bytes: Mapping[str, int]
    #: The volumes whose survey takes too long to be waited for.
    slow: Set[str]


class _Omission(NamedTuple):
    """Why a backup leaves out a volume, as a phrase for the user. The phrase is empty if the volume is taken."""

    reason: str = ""
    # These are as in ``Part``.
    is_too_large: bool = False
    is_left_to_schedule: bool = False
    is_too_busy: bool = False
    is_unmeasured: bool = False


class _Candidate(NamedTuple):
    """A volume that a request for a project's backup covers, with its existing backups."""

    volume: Volume
    backups: Sequence[Backup]
    #: Whether the default schedule covers it.
    is_default: bool


def to_measure(view: View, volumes: Sequence[Volume], request: ProjectBackupRequest) -> list[Volume]:
    """Returns those of a project's volumes whose size has to be measured to decide whether the requested backup
    takes them. Empty unless the backup is automatic, as before a deployment.
    """
    if not request.is_automatic:
        return []
    candidates = _candidates(view, volumes, request)
    return [candidate.volume for candidate in candidates if _needs_survey(view, candidate)]


def covered(view: View, volumes: Sequence[Volume], request: ProjectBackupRequest) -> list[Volume]:
    """Returns those of the volumes that the requested backup is for, whether it can take them or not."""
    return [candidate.volume for candidate in _candidates(view, volumes, request)]


def begin(
    tx: Transaction,
    project: str,
    volumes: Sequence[Volume],
    request: ProjectBackupRequest,
    measurements: Measurements,
) -> ProjectData:
    """Starts the backups of a project's volumes, and returns which volumes are taken or left out, each with its
    newest backup so far.

    If another backup or the measurement of a volume has to end first, nothing starts, and the result's
    ``waits_for`` says why.
    """
    view, candidates = tx.view, _candidates(tx.view, volumes, request)
    omissions = {
        candidate.volume.id: _why_left_out(view, candidate, request, measurements) for candidate in candidates
    }
    skipped_ids = frozenset() if request.waits_for_sizes else measurements.slow
    if awaited := _awaited(view, candidates, omissions, skipped_ids):
        newest = tuple(data.with_newest_backup(view, candidate.volume) for candidate in candidates)
        return ProjectData(parts=newest, waits_for=awaited)
    parts, ready = {}, []
    for candidate in candidates:
        omission = omissions[candidate.volume.id] or _Omission(_NOT_MEASURED, is_unmeasured=True)
        if not omission.reason and (op := steps.running_on(view, candidate.volume.id)) is not None:
            omission = _Omission(f"the {with_display_names(view, steps.title(op))} is in progress")
        parts[candidate.volume.id] = replace(
            data.with_newest_backup(view, candidate.volume),
            has_own_schedule=bool(candidate.volume.settings.backup_every_s),
            **omission._asdict(),
        )
        if not omission.reason:
            ready.append(candidate)
    about = OperationSpec(labels={STACK_LABEL: project}, is_for_deployment=request.is_for_deployment)
    operations = []
    for together in _sets_of(view, ready, request):
        members = [_member(view, candidate, request, measurements) for candidate in together]
        max_pause_s = _scheduled_pause_s(view, members) if request.is_for_deployment else request.max_pause_s
        op = create.begin_for_project(tx, members, max_pause_s, request.store, about)
        operations.append(op.id)
        for volume_id in op.spec.volumes:
            parts[volume_id] = replace(parts[volume_id], operation_id=op.id)
    covered_ids = {candidate.volume.id for candidate in candidates}
    return ProjectData(
        parts=tuple(part for part in parts.values() if not part.reason),
        left_out=tuple(part for part in parts.values() if part.reason),
        unscheduled=tuple(data.in_words(view, volume) for volume in volumes if volume.id not in covered_ids),
        operations=tuple(operations),
        warnings=tuple(_split_warnings(view, [candidate.volume for candidate in ready])),
    )


def _split_warnings(view: View, volumes: Sequence[Volume]) -> Iterator[str]:
    """Yields a warning for each list of volumes that belong together, but are too many for one backup set."""
    for part in sets.belonging_together(view, volumes):
        if len(part) > sets.MAX_MEMBERS:
            names = abridged([data.in_words(view, volume) for volume in part], _MAX_NAMED)
            yield f"the backups of {names} are not all of one moment: a set has at most {sets.MAX_MEMBERS} volumes"


def _candidates(view: View, volumes: Sequence[Volume], request: ProjectBackupRequest) -> list[_Candidate]:
    """Returns those of a project's volumes that a request for its backup covers: all of them or, before a
    deployment, only those that have a backup schedule.
    """
    backups = records.by_volume(records.existing(view, view.backups.values()))
    candidates = []
    for volume in volumes:
        own = backups.get(volume.uid, ())
        if not request.is_for_deployment or defaults.interval_s(view, volume, own):
            candidates.append(_Candidate(volume, own, defaults.applies(view, volume, own)))
    return candidates


def _host_obstacle(view: View, volume: Volume) -> str:
    """Returns a phrase if a volume cannot be backed up because its host is down or removed, or no longer has
    the volume. Otherwise returns an empty text.
    """
    if Dataset(volume).is_lost(view):
        return "it is missing on its host" if Dataset(volume).is_missing_on_host else "its host is down"
    return ""


def _stored_obstacle(view: View, candidate: _Candidate) -> _Omission:
    """Returns why an automatic backup leaves out a volume whatever a new survey would show."""
    volume = candidate.volume
    if candidate.is_default and (obstacle := large.stored_obstacle(view, volume)) is not None:
        return _Omission(large.reason(view, obstacle), is_too_large=True)
    if volume.pending_large is not None and defaults.interval_s(view, volume, candidate.backups):
        return _left_to_schedule(view)
    found = defaults.obstacle_of(volume) if candidate.is_default else Obstacle.NONE
    return _Omission(_OBSTACLES.get(found, ""), is_too_busy=found is Obstacle.BUSY)


def _left_to_schedule(view: View) -> _Omission:
    reason = f"it is larger than {large.threshold_text(view)}, so its schedule backs it up in the background"
    return _Omission(reason, is_too_large=True, is_left_to_schedule=True)


def _needs_survey(view: View, candidate: _Candidate) -> bool:
    """Returns whether a volume's size has to be measured to tell if an automatic backup of its project may take
    it.
    """
    if _host_obstacle(view, candidate.volume) or _stored_obstacle(view, candidate).reason:
        return False
    return not 0 < candidate.volume.settings.size_bytes <= large.threshold_bytes(view)


def _size_bytes(candidate: _Candidate, measurements: Measurements) -> int | None:
    """Returns the size of a volume's data as its node has just measured it, or else as its latest backup has it.
    None if neither tells it.
    """
    if candidate.volume.id in measurements.sizes_bytes:
        return measurements.sizes_bytes[candidate.volume.id]
    if backups := of_present_data(candidate.volume, candidate.backups):
        return large.known_bytes(candidate.volume, backups)
    return None


def _why_left_out(
    view: View, candidate: _Candidate, request: ProjectBackupRequest, measurements: Measurements
) -> _Omission | None:
    """Returns whether and why the requested backup of a project leaves out this volume because of its host, its
    size or an obstacle to the default backup schedule. Running operations on the volume are not checked here.
    Returns None if the volume has to be measured first.
    """
    volume = candidate.volume
    stored = _stored_obstacle(view, candidate) if request.is_automatic else _Omission()
    if reason := _host_obstacle(view, volume):
        return stored._replace(reason=reason)
    if not request.is_automatic or not _needs_survey(view, candidate):
        return stored
    size_bytes = _size_bytes(candidate, measurements)
    if size_bytes is None:
        return None
    if large.is_large(view, size_bytes):
        is_measured = volume.id in measurements.sizes_bytes
        return _why_large_is_left_out(view, candidate, size_bytes, is_measured=is_measured)
    if volume.settings.backup_every_s:
        return _Omission()
    previous = max(candidate.backups, key=lambda backup: backup.made_at, default=None)
    obstacle = defaults.size_obstacle(view, volume, Survey(size_bytes=size_bytes), previous)
    return _Omission(_OBSTACLES.get(obstacle, ""))


def _why_large_is_left_out(view: View, candidate: _Candidate, size_bytes: int, *, is_measured: bool) -> _Omission:
    """Returns why an automatic backup of a project leaves out a volume with large data. The reason is empty if it
    takes the volume's changes. Without ``is_measured``, the size is that of its latest backup.
    """
    volume = candidate.volume
    if not candidate.is_default and not volume.settings.backup_every_s:
        reason = f"it is larger than the {large.threshold_text(view)} of automatic backups"
        return _Omission(reason, is_too_large=True)
    if candidate.is_default:
        if (obstacle := large.obstacle(view, volume, PendingLargeData(size_bytes=size_bytes))) is not None:
            return _Omission(large.reason(view, obstacle), is_too_large=True)
        if not is_measured:
            return _left_to_schedule(view)
    return _left_to_schedule(view) if large.needs_large_backup(view, volume, size_bytes) else _Omission()


def _awaited(
    view: View, candidates: Sequence[_Candidate], omissions: Mapping[str, _Omission | None], skipped_ids: Set[str]
) -> str:
    """Returns words for what has to end before a project's backup can start: a running backup, or the measuring of
    some volumes. Empty if nothing does. ``omissions`` says by volume ID what ``_why_left_out`` does. The
    measuring of the volumes ``skipped_ids`` is awaited only if the backup has no other data.
    """
    taken = [candidate.volume for candidate in candidates if omissions[candidate.volume.id] == _Omission()]
    if running := data.running_backup(view, taken):
        return running
    unmeasured = [candidate.volume for candidate in candidates if omissions[candidate.volume.id] is None]
    if taken:
        unmeasured = [volume for volume in unmeasured if volume.id not in skipped_ids]
    if unmeasured:
        return f"measuring of {abridged([data.in_words(view, volume) for volume in unmeasured], _MAX_NAMED)}"
    return ""


def _sets_of(
    view: View, candidates: Sequence[_Candidate], request: ProjectBackupRequest
) -> list[list[_Candidate]]:
    """Divides a project's volumes into lists, each of which one operation backs up at one moment."""
    joining, alone = {}, []
    for candidate in candidates:
        # A schedule that allows no pause cannot be part of a set.
        if request.is_for_deployment and not sets.can_join(view, candidate.volume, candidate.backups):
            alone.append([candidate])
        else:
            joining[candidate.volume.id] = candidate
    volumes = [candidate.volume for candidate in joining.values()]
    parts = sets.by_writers(view, volumes) if request.is_by_task else [volumes]
    divided = (together for part in parts for together in sets.divided(view, part))
    return [[joining[volume.id] for volume in together] for together in divided] + alone


def _member(
    view: View, candidate: _Candidate, request: ProjectBackupRequest, measurements: Measurements
) -> sets.SetMember:
    """Returns the ``SetMember`` that describes a volume for the operation that backs it up. Before a deployment,
    it names the volume's latest reachable backup that has a fingerprint of the files, which is reused if the
    volume has not changed.
    """
    volume, latest = candidate.volume, None
    # A user's backup never expires, so no scheduled backup can stand for it.
    if request.is_for_deployment:
        backups = of_present_data(volume, candidate.backups)
        comparable = [b for b in backups if b.fingerprint and records.is_reachable(view, b.repository)]
        latest = max(comparable, key=lambda backup: backup.made_at, default=None)
    survey = Survey(size_bytes=_size_bytes(candidate, measurements) or 0)
    is_limited = request.is_automatic and not volume.settings.backup_every_s
    return sets.SetMember(volume, survey, is_limited, latest)


def _scheduled_pause_s(view: View, members: Sequence[sets.SetMember]) -> float:
    """Returns for how long a backup of these volumes may pause their tasks: the shortest time that one of their
    backup schedules allows.

    Volumes with btrfs snapshots have no such limit. A task that writes only such volumes allows a short pause,
    which lets the snapshots show one moment.
    """
    plain = [member for member in members if not has_snapshots(member.volume.settings)]
    limits_s = [sets.pause_limit_s(member.volume, is_default=member.is_default) for member in plain]
    for written in sets.by_writers(view, (member.volume for member in members)):
        if all(has_snapshots(volume.settings) for volume in written):
            limits_s.append(defaults.SHORT_PAUSE_S)
    return min(limits_s)
