"""Decides when the timeline tells of a spell of failed requests, and when it renews the spell's counts. Pure.

- Each spell that the status reports is one entry, from its first to its last failed requests.
- The counts are renewed when the spell pauses, as it may be over. Otherwise they are renewed after a minute, and
  ever more rarely in a long spell, which bounds the writes.
- A new leader continues an open entry, and ends none in its first two minutes.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.text import one_line
from pyswarm.common.types.status import SwarmStatus
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.timeline import Timeline, affected_by_name
from pyswarm.manager.monitoring.notify.alerts import NEW_LEADER_GRACE_S
from pyswarm.manager.monitoring.timeline.entries import MAX_TEXT_CHARS

_RENEW_AFTER = timedelta(minutes=1)
#: The counts of a spell that goes on are never this old. The status reports a spell for a minute after its end.
_PAUSE = timedelta(seconds=40)


def spell_entries(timeline: Timeline, status: SwarmStatus, view: View, led_s: float) -> Iterator[TimelineEntry]:
    """Yields the entries that are to be written now. ``led_s`` says for how long this manager has led."""
    told = timeline.open_entries(TimelineKind.FAILED_REQUESTS)
    for entry in _present_spells(status, view):
        earlier = told.pop(entry.key, None)
        if earlier is None:
            yield entry
        elif entry.at > earlier.last_at and led_s >= NEW_LEADER_GRACE_S:
            yield from (replace(earlier, is_open=False), entry)
        elif _is_outdated(earlier, entry, status.time):
            yield replace(entry, id=earlier.id, at=earlier.at)
    if led_s >= NEW_LEADER_GRACE_S:
        yield from (replace(entry, is_open=False) for entry in told.values())


def _present_spells(status: SwarmStatus, view: View) -> Iterator[TimelineEntry]:
    for problem in status.problems:
        service = view.services.get(problem.subject_id)
        if problem.failed_until is not None and problem.since is not None and service is not None:
            yield TimelineEntry(
                # A spell that an outage has hidden for a while gets its entry back.
                id=f"{service.id}/{problem.since.timestamp():.0f}/requests",
                kind=TimelineKind.FAILED_REQUESTS,
                type="domain",
                name=problem.name,
                text=one_line(problem.cause.removesuffix("."), MAX_TEXT_CHARS),
                at=problem.since,
                until=problem.failed_until,
                is_open=True,
                key=service.id,
                stacks=(service.spec.labels.get(STACK_LABEL, ""),),
                affected=affected_by_name([service]),
                is_warning=True,
            )


def _is_outdated(stored: TimelineEntry, present: TimelineEntry, now: datetime) -> bool:
    untold = present.last_at - stored.last_at
    if now - present.last_at >= _PAUSE:
        return untold > timedelta()
    return untold >= max(_RENEW_AFTER, (stored.last_at - stored.at) / 10)
