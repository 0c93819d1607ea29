"""Decides when the timeline tells that a problem of the status has begun, and that it has ended. Pure.

- The notifications' rules say which problems count, and when a problem may only be hidden (``notify/alerts.py``).
- A problem gets an entry once it has lasted for a minute, unless the entry of a crash, a failed update, a lost
  host or a spell of failed requests tells it. If a warning becomes an error, its entry ends and another begins.
- The entry ends once the problem has been gone for a minute. A new leader ends none in its first two minutes.
- A problem that returns within an hour with the same title continues its entry, and has to be gone twice as long
  each time, up to an hour. That bounds the writes for a problem that comes and goes.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.text import one_line
from pyswarm.common.types import NodeState
from pyswarm.common.types.notify import Alert, Notifications
from pyswarm.common.types.status import Problem, ProblemKey, Severity, SwarmStatus
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.timeline import Timeline, affected_by_name
from pyswarm.manager.monitoring.notify import alerts
from pyswarm.manager.monitoring.timeline.entries import MAX_NODES, MAX_TEXT_CHARS, is_repetition, recent_entries

_RETURN_GAP = timedelta(hours=1)
#: A task's report is stored a little after the time that the status gives for the problem, or before it.
_SLACK = timedelta(minutes=1)
_FAILURES = (TimelineKind.CRASH, TimelineKind.INTERRUPTION, TimelineKind.FAILED_UPDATE)


def observe(
    timers: alerts.Timers, timeline: Timeline, status: SwarmStatus, view: View, now_s: float
) -> alerts.Timers:
    """Returns the timers, which say since when each problem has been present or absent, after a new status."""
    told = [
        Alert(
            id=key,
            service=entry.name if entry.type == "service" else "",
            node_ids=tuple(node.id for name in entry.nodes for node in view.nodes.named(name)),
        )
        for key, entry in timeline.open_entries(TimelineKind.PROBLEM).items()
    ]
    return alerts.observe(timers, Notifications(alerts=tuple(told)), status, view, now_s)


def due_entries(
    timers: alerts.Timers, timeline: Timeline, status: SwarmStatus, view: View, now_s: float
) -> Iterator[TimelineEntry]:
    """Yields the entries that are to be written now. ``timers`` are what ``observe`` has returned."""
    told, problems = timeline.open_entries(TimelineKind.PROBLEM), alerts.problems_by_alert_id(status)
    for key, since_s in timers.present.items():
        problem, entry = problems[key], told.get(key)
        if entry is not None and entry.is_warning and problem.severity is Severity.ERROR:
            error = _begun(key, problem, status, view, 0)
            if is_repetition(error, entry):
                yield replace(entry, is_warning=False)
            else:
                yield replace(entry, until=status.time, is_open=False)
                yield _continued(replace(error, at=status.time), timeline, status.time)
        elif entry is None and now_s - since_s >= alerts.ANNOUNCE_AFTER_S:
            begun = _begun(key, problem, status, view, now_s - since_s)
            if not _is_told_otherwise(problem, begun, timeline, status, view):
                yield _continued(begun, timeline, status.time)
    if now_s - timers.began_s >= alerts.NEW_LEADER_GRACE_S:
        yield from _ended(told, timers.absent, status, now_s)


def _begun(key: str, problem: Problem, status: SwarmStatus, view: View, age_s: float) -> TimelineEntry:
    subject = status.subjects.get(problem.id)
    # Unsent data is listed together for a node, whichever stacks it belongs to.
    stacks = (subject.project,) if subject is not None and problem.aspect != "unsent" else ()
    seen_at = status.time - timedelta(seconds=age_s)
    return TimelineEntry(
        id=f"{key}/{view.index}",
        kind=TimelineKind.PROBLEM,
        type=problem.kind,
        name=one_line(problem.name, MAX_TEXT_CHARS),
        text=one_line(problem.title, MAX_TEXT_CHARS),
        at=min(problem.since or seen_at, seen_at),
        is_open=True,
        key=key,
        stacks=stacks,
        nodes=tuple(map(view.nodes.display_name, alerts.nodes_of(problem, view)))[:MAX_NODES],
        affected=affected_by_name(map(view.services.by_name, problem.affected)),
        is_warning=problem.severity is Severity.WARNING,
    )


def _is_told_otherwise(
    problem: Problem, begun: TimelineEntry, timeline: Timeline, status: SwarmStatus, view: View
) -> bool:
    if problem.failed_until is not None:
        return True
    if begun.key != ProblemKey(problem.kind, problem.subject_id).id:
        return False
    if problem.kind == "node" and (node := view.nodes.get(problem.subject_id)) is not None:
        return node.status.state is NodeState.DOWN
    if problem.kind != "service" or problem.subject_id not in view.services:
        return False
    if any(task.is_wanted and task.lacks_node for task in view.tasks.by_service(problem.subject_id)):
        return False
    recent = recent_entries(timeline, begun.name, status.time, status.time - begun.at + _SLACK)
    return any(entry.kind in _FAILURES for entry in recent)


def _continued(begun: TimelineEntry, timeline: Timeline, now: datetime) -> TimelineEntry:
    """Returns the entry of a problem that has begun as the continuation of its last entry, if that is recent."""
    for earlier in recent_entries(timeline, begun.name, now, _RETURN_GAP):
        if is_repetition(begun, earlier):
            return replace(begun, id=earlier.id, at=earlier.at, until=now, count=earlier.count + 1)
    return begun


def _ended(
    told: Mapping[str, TimelineEntry], absent: Mapping[str, float], status: SwarmStatus, now_s: float
) -> Iterator[TimelineEntry]:
    for key, since_s in absent.items():
        entry, gone_s = told[key], now_s - since_s
        doubled_s = alerts.RESOLVE_AFTER_S * 2 ** min(entry.count - 1, 10)
        if gone_s >= min(doubled_s, alerts.RESOLVE_FLAPPING_AFTER_S):
            yield replace(entry, until=status.time - timedelta(seconds=gone_s), is_open=False)
