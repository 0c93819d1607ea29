"""Decides when each tag is checked. Pure.

The swarm's own checks:

1. A tag is due one interval after its last check. After a rate limit it is due at once, and after no answer within
   an hour. While the swarm's checks are off, the projects with scheduled rehearsals are checked daily.
2. Two requests to one registry keep a distance. Docker Hub allows an anonymous address 100 pulls in six hours and
   counts each check as a pull, so 15 minutes leave it three quarters of them.
3. After a rate limit, the registry is left alone for an hour. That pause doubles with each further refusal, up to
   a day.

All of this follows from the stored records, so it holds across elections. A user's check asks for all tags at
once, but stops at a registry that has met its rate limit or does not answer.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from pyswarm.common.docker.image import HUB
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import EPOCH, Service
from pyswarm.common.types.image_checks import TagRecord, UncheckedTag
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.image_checks.tags import TagUse, last_asked, quota_of, rehearsing_projects, tag_uses

_HUB_DISTANCE, _OTHER_DISTANCE = timedelta(minutes=15), timedelta(seconds=10)
_RETRY_AFTER = timedelta(hours=1)
_DAY = timedelta(days=1)
#: More doublings of the pause would exceed a day.
_MAX_DOUBLINGS = 5


def checked_services(view: View) -> list[Service]:
    """Returns the services that the swarm checks by itself."""
    if _interval_s(view):
        return list(view.services.values())
    projects = rehearsing_projects(view)
    return [service for service in view.services.values() if service.spec.labels.get(STACK_LABEL) in projects]


def _interval_s(view: View) -> int:
    return view.cluster.spec.pyswarm.image_check_every_s if view.cluster is not None else 0


def due_tags(view: View, now: datetime) -> list[TagUse]:
    """Returns the tags that are due by rule 1, the longest overdue first."""
    uses, interval = tag_uses(view, checked_services(view)), timedelta(seconds=_interval_s(view)) or _DAY
    due_at = {use.id: _due_at(view.tag_records.get(use.id), interval) for use in uses}
    return sorted((use for use in uses if due_at[use.id] <= now), key=lambda use: due_at[use.id])


def _due_at(record: TagRecord | None, interval: timedelta) -> datetime:
    if record is None:
        return EPOCH
    if record.rate_limits:
        return record.checked_at
    return record.checked_at + (min(interval, _RETRY_AFTER) if record.is_unanswered else interval)


def next_check(view: View, now: datetime) -> tuple[datetime, TagUse] | None:
    """Returns the due tag whose registry may be asked first, with that time. Returns None if no tag is due."""
    last = last_asked(view)
    turns = ((max(now, _free_at(last.get(quota_of(use.tag)))), use) for use in due_tags(view, now))
    return min(turns, key=lambda turn: turn[0], default=None)


def _free_at(last: TagRecord | None) -> datetime:
    """Returns when a registry may be asked again, by rules 2 and 3. ``last`` is the record of its last check."""
    if last is None:
        return EPOCH
    if last.rate_limits:
        return last.checked_at + min(_RETRY_AFTER * (1 << min(last.rate_limits - 1, _MAX_DOUBLINGS)), _DAY)
    return last.checked_at + (_HUB_DISTANCE if quota_of(last.tag) == HUB else _OTHER_DISTANCE)


def forgotten_records(view: View, now: datetime) -> list[TagRecord]:
    """Returns the records that no service needs. They stay for a day, as the pause of a registry may depend on
    them.
    """
    old = [record for record in view.tag_records.values() if record.checked_at + _DAY < now]
    used_ids = {use.id for use in tag_uses(view, view.services.values())} if old else set()
    return [record for record in old if record.id not in used_ids]


def next_for_user(view: View, uses: Iterable[TagUse], began_at: datetime, now: datetime) -> TagUse | None:
    """Returns the tag that a user's check asks for next, or None if the check is over. The tags with the oldest
    answers come first, so that repeated checks get past a rate limit. An answer from the future, which a clock
    that was ahead has dated, is an old answer.
    """
    last = last_asked(view)
    halted = {registry for registry, record in last.items() if _halts(record, began_at, now)}

    def checked_at(use: TagUse) -> datetime:
        record = view.tag_records.get(use.id)
        return EPOCH if record is None or record.checked_at > now else record.checked_at

    waiting = (use for use in uses if checked_at(use) < began_at and quota_of(use.tag) not in halted)
    return min(waiting, key=checked_at, default=None)


def _halts(record: TagRecord, began_at: datetime, now: datetime) -> bool:
    return began_at <= record.checked_at <= now and (record.is_unanswered or record.rate_limits > 0)


def unchecked_tags(view: View, uses: Iterable[TagUse], began_at: datetime = EPOCH) -> Iterator[UncheckedTag]:
    """Yields the tags whose last check has failed, or that were not checked since ``began_at``."""
    last = last_asked(view)
    for use in uses:
        record, latest = view.tag_records.get(use.id), last.get(quota_of(use.tag))
        if record is not None and record.checked_at >= began_at:
            reason = record.error
        elif latest is not None and latest.rate_limits:
            reason = "it was not asked for, as the registry's rate limit is reached"
        elif latest is not None and latest.is_unanswered:
            reason = "it was not asked for, as the registry does not answer"
        else:
            reason = "it was not asked for yet"
        if reason:
            names = tuple(sorted(service.spec.name for service in use.services))
            yield UncheckedTag(tag=use.tag, services=names, reason=reason)
