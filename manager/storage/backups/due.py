"""Decides which volumes to survey, to skip and to back up. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common import features
from pyswarm.common.node_formats import read_by
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, Survey
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.volume_settings import has_snapshots
from pyswarm.manager.resources.volumes.copies import is_lost
from pyswarm.manager.resources.volumes.stranded import is_gone
from pyswarm.manager.storage.backups import defaults, records
from pyswarm.manager.storage.backups.schedule import latest_operations
from pyswarm.manager.storage.operations.steps import unfinished
from pyswarm.manager.storage.stores.choice import has_other_host, stores_of
from pyswarm.manager.store.state import View

#: A new volume's tasks get this long to fill it, once they are healthy.
FIRST_BACKUP_AFTER = timedelta(minutes=1)
RETRY_BACKUP_AFTER = timedelta(minutes=10)
#: A host that reboots is no reason to copy all its backups' volumes elsewhere.
REPLACE_AFTER = timedelta(minutes=2)


class Surveyed(NamedTuple):
    """A survey, and when it was ordered."""

    at: datetime
    survey: Survey


class Start(NamedTuple):
    """A backup to begin. Only those of the default schedule have a ``survey``."""

    volume: Volume
    survey: Survey | None = None


@dataclass
class Plan:
    """What to do now. ``next_at`` is when the next volume will be due."""

    #: By node.
    surveys: dict[str, list[Volume]] = field(default_factory=dict)
    updates: list[Volume | Backup] = field(default_factory=list)
    #: By node, as each makes one backup at a time.
    starts: dict[str, Start] = field(default_factory=dict)
    next_at: datetime | None = None


class _Scheduled(NamedTuple):
    due_at: datetime
    volume: Volume
    every: timedelta
    is_default: bool
    #: Its latest scheduled backup that is where it should be.
    latest: Backup | None
    #: The backup to which the next one will only add the changes.
    previous: Backup | None


def plan_backups(view: View, now: datetime, surveyed: Mapping[str, Surveyed]) -> Plan:
    """The longest overdue volume of a node goes first. ``surveyed`` is by the volumes' IDs."""
    plan, running = Plan(), unfinished(view)
    backing_up = {each for op in running if op.spec.kind == records.BACKUP for each in op.spec.volumes}
    busy = {volume.node_id for volume in map(view.volumes.get, backing_up) if volume is not None}
    locked = {each for op in running for each in op.spec.volumes}
    for each in sorted(_scheduled(view, now, locked), key=lambda each: each.due_at):
        volume, is_due = each.volume, each.due_at <= now
        if not is_due:
            plan.next_at = plan.next_at or each.due_at
        survey = _changed(view, each, surveyed.get(volume.id), now, plan) if each.is_default else None
        if is_due and (survey is not None or not each.is_default) and volume.node_id not in busy:
            plan.starts.setdefault(volume.node_id, Start(volume, survey))
    return plan


def _changed(view: View, each: _Scheduled, found: Surveyed | None, now: datetime, plan: Plan) -> Survey | None:
    """The survey of a volume that needs a default backup and can have one. All else is added to the plan."""
    volume, latest = each.volume, each.latest
    if found is None or not _is_recent(found, each, now):
        # Those that are due soon come along, so that a node's idle volumes end up in one job.
        comes_along = volume.node_id in plan.surveys and latest is not None and each.due_at <= now + each.every / 2
        if each.due_at <= now or comes_along:
            plan.surveys.setdefault(volume.node_id, []).append(volume)
        return None
    if latest is not None and _is_unchanged(view, latest, found.survey):
        plan.updates.append(replace(latest, unchanged_at=found.at))
        updated, is_needed = defaults.protected(volume), False
    else:
        updated = defaults.after_survey(view, volume, found.survey.size_bytes, each.previous)
        is_needed = updated.unprotected in (Obstacle.NONE, Obstacle.BUSY)
    if updated != volume:
        plan.updates.append(updated)
    return found.survey if is_needed and updated == volume else None


def _is_recent(found: Surveyed, each: _Scheduled, now: datetime) -> bool:
    return found.at <= now < found.at + each.every and (each.latest is None or found.at > each.latest.fresh_at)


def _is_unchanged(view: View, backup: Backup, survey: Survey) -> bool:
    is_up = bool(backup.repository.store) or not is_gone(view, backup.repository.node_id)
    return is_up and bool(survey.fingerprint) and survey.fingerprint == backup.fingerprint


def _scheduled(view: View, now: datetime, locked: set[str]) -> Iterator[_Scheduled]:
    backups = records.by_volume(records.existing(view, view.backups.values()))
    attempts = latest_operations(view, records.BACKUP)
    # With the lost and the damaged ones, whose replacement is no first backup.
    begun = {backup.repository.volume_id for backup in view.backups.values() if backup.is_scheduled}
    # A volume does not exist until its first task has its image and is created.
    existing = (v for v in view.volumes.values() if v.has_data and v.removed_node is None)
    for volume in existing:
        if volume.id in locked or volume.restore.is_incomplete or is_lost(view, volume):
            continue
        own, attempt = backups.get(volume.uid, ()), own_attempt(volume, attempts)
        is_default = defaults.applies(view, volume, own)
        if is_default and read_by(view.nodes.find(volume.node_id).description) < features.DEFAULT_BACKUPS:
            continue
        if every := timedelta(seconds=defaults.interval_s(view, volume, own)):
            latest = _latest_in_place(view, volume, [backup for backup in own if backup.is_scheduled], now)
            if latest is not None:
                # Nobody knows how old a redated backup is.
                due_at = latest.fresh_at if latest.fresh_at == latest.redated_at else latest.fresh_at + every
            elif volume.uid in begun or volume.replacement is not None:
                due_at = volume.created_at
            else:
                due_at = _first_due_at(view, volume, every)
        elif _needs_another_backup(view, volume, own):
            latest, due_at, every = None, volume.created_at, timedelta(seconds=defaults.DAY_S)
        else:
            continue
        due_at = max(due_at, _retry_at(view, volume, attempt, every))
        # After a failure the store may be full, and no task is paused to find that out again.
        has_failed = attempt is not None and attempt.state is OperationState.FAILED
        previous = None if has_failed else max(own, key=lambda backup: backup.made_at, default=None)
        yield _Scheduled(due_at, volume, every, is_default, latest, previous)


def _latest_in_place(view: View, volume: Volume, backups: Sequence[Backup], now: datetime) -> Backup | None:
    """Leaves out those of replaced data, and those that the next backup would improve on by its place alone."""
    store = volume.settings.backup_to or next((each.name for each in stores_of(view).stores), "")

    def is_in_place(repository: Repository) -> bool:
        if store or repository.store:
            return repository.store == store
        if repository.node_id == volume.node_id:
            return not has_other_host(view, volume.node_id)
        status = view.nodes.find(repository.node_id).status
        return not status.is_away or (status.since is not None and now < status.since + REPLACE_AFTER)

    newest_first = sorted(backups, key=lambda backup: backup.made_at, reverse=True)
    current = (backup for backup in newest_first if not volume.is_superseded(backup.fresh_at, backup.id))
    return next((backup for backup in current if is_in_place(backup.repository)), None)


def _needs_another_backup(view: View, volume: Volume, backups: Sequence[Backup]) -> bool:
    """Whether a volume without a schedule needs one more backup: its backups are of other data, or all on its
    own host, as after a move."""
    if not backups or defaults.has_own_interval(volume):
        return False
    if all(volume.is_superseded(backup.fresh_at, backup.id) for backup in backups):
        return True
    is_alone = all(backup.repository.node_id == volume.node_id for backup in backups)
    return is_alone and (bool(stores_of(view).stores) or has_other_host(view, volume.node_id))


def own_attempt(volume: Volume, attempts: Mapping[str, Operation]) -> Operation | None:
    """The volume's entry, unless that is of a removed one with the same name and so the same ID."""
    attempt = attempts.get(volume.id)
    return attempt if attempt is not None and attempt.created_at >= volume.created_at else None


def _retry_at(view: View, volume: Volume, attempt: Operation | None, every: timedelta) -> datetime:
    if attempt is None or attempt.state is OperationState.COMPLETED:
        return volume.created_at
    # An earlier retry would pause the task more often than its owner has agreed to. But a node that has gone or
    # returned since may have been the backup's store, so that the volume has no copy within reach.
    changes = (node.status.since for node in view.nodes.values())
    may_lack_copy = any(since is not None and since >= attempt.created_at for since in changes)
    is_retried = attempt.state is OperationState.FAILED and (has_snapshots(volume.settings) or may_lack_copy)
    return attempt.created_at + (min(every, RETRY_BACKUP_AFTER) if is_retried else every)


def _first_due_at(view: View, volume: Volume, every: timedelta) -> datetime:
    """A backup from before the application has set up its files would stand for a whole interval. A volume whose
    tasks never get healthy, or that has none, may still have data, so it waits no longer than that."""
    slots = (view.tasks.by_slot(claim.service_id, claim.slot or volume.node_id) for claim in volume.claims)
    tasks = [task for slot in slots for task in slot if task.is_wanted and not task.status.state.ended]
    deadline = volume.created_at + every
    if not tasks or not all(task.is_serving for task in tasks):
        return deadline
    healthy_since = max(task.status.running_since or task.created_at for task in tasks)
    return min(healthy_since + FIRST_BACKUP_AFTER, deadline)
