"""Decides when a problem of the swarm's status is announced to people, and when it is reported as resolved. Pure.

An alert is the stored record that a problem was announced. The rules:

- A problem is announced once it has lasted for a minute. Other problems that have lasted for 30 s go along with
  it.
- A problem keeps its age when the leader changes, because the problems that wait for their announcement are
  stored as pending alerts.
- A problem is announced once while it lasts, except that a warning that has become an error is announced again.
- No problem is announced during a silence, a period for which announcements are turned off, but problems are still
  reported as resolved. The silence of ``node reboot`` holds back only the problems that the reboot causes
  (``reboot_effects.py``).
- A warning that follows from the loss of a node, such as one about a volume on it, is not announced, as the node's
  own problem is.
- A problem is resolved once it has been gone for a minute, unless it may only be hidden, as by another problem
  (``hidden_problems.py``). A problem that has come back within a day of being resolved must be gone for an hour,
  and a problem with the data of a removed node for 15 minutes.
- A new leader resolves none of the stored alerts in its first two minutes.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.types import NodeState
from pyswarm.common.types.notify import Alert, Notification, Notifications, PendingAlert
from pyswarm.common.types.status import Problem, ProblemKey, Severity, SwarmStatus
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.monitoring.notify.hidden_problems import may_be_hidden
from pyswarm.manager.monitoring.notify.reboot_effects import RebootEffects
from pyswarm.manager.monitoring.status.report import MAX_PROBLEMS
from pyswarm.manager.monitoring.status.unsent import fate_of_unsent, lasting_remedy
from pyswarm.manager.volume_data.roles.nodes import standby_id

#: For how long a problem must last to be announced, and be gone to be resolved.
ANNOUNCE_AFTER_S = RESOLVE_AFTER_S = 60.0
#: A problem of this age is announced together with another problem that is due, as both probably have one cause.
GROUP_AFTER_S = 30.0
#: A problem that returns within ``FLAP_WINDOW`` is flapping, and must be gone for longer.
FLAP_WINDOW = timedelta(days=1)
RESOLVE_FLAPPING_AFTER_S = 3600.0
#: For how long a problem with the data of a removed node must be gone. After the volume is recovered on another
#: node, its problems show again only when its first backup or standby there fails.
RESOLVE_RECOVERED_AFTER_S = 900.0
#: For how long a new leader resolves nothing. It may take this long to learn of problems that only nodes know.
NEW_LEADER_GRACE_S = 120.0
#: For how long a new leader keeps the age of a problem that it has not seen yet, but that nodes may still report.
INHERIT_FOR_S = 30.0
MAX_ALERTS = MAX_PROBLEMS
_MAX_AFFECTED = 20
#: The aspects of the problems that a lost host has before it counts as down. They share one alert
#: with the problem that the node is down.
_EARLY_SIGNS = ("role", "heartbeats")
_FLAPPING = "It has come back, so it counts as resolved only after it has been gone for an hour."


@dataclass(frozen=True)
class Timers:
    """Records since when one manager has seen each problem of the swarm's status present, as an error, or absent.
    That decides when the problem is announced to people, or reported as resolved.

    The keys are the IDs under which problems are announced (alert IDs), and the times are those of the manager's
    monotonic clock. ``began_s`` is when the manager began to watch the status.
    """

    began_s: float
    present: Mapping[str, float] = field(default_factory=dict)
    errors: Mapping[str, float] = field(default_factory=dict)
    absent: Mapping[str, float] = field(default_factory=dict)
    #: The problems that the silence of a reboot holds back. Their time begins when the silence ends.
    held_back: Set[str] = frozenset()
    #: The IDs of the alerts whose problems the last status has listed, under the same ID or with the same title.
    listed: Set[str] = frozenset()
    #: Since when earlier leaders have seen the problems that this manager has not seen yet.
    inherited: Mapping[str, float] = field(default_factory=dict)


def initial_timers(stored: Notifications, now: datetime, now_s: float) -> Timers:
    """Returns the timers with which a new leader begins. They have the ages of the problems that earlier leaders
    have seen, but not announced. ``now`` and ``now_s`` are the same moment, on the two clocks.

    No age exceeds ``now_s``, which on Linux is the host's uptime. Otherwise a brief problem before a reboot and
    another just after it would count as one that has lasted, although perhaps no manager has watched in between.
    """
    ages_s = {pending.id: max((now - pending.since).total_seconds(), 0) for pending in stored.pending}
    return Timers(now_s, inherited={key: max(now_s - age_s, 0) for key, age_s in ages_s.items()})


def observe(timers: Timers, stored: Notifications, status: SwarmStatus, view: View, now_s: float) -> Timers:
    """Returns ``timers``, which say since when each problem has been present or absent, updated with a new status
    of the swarm. Timers start for problems that have appeared or disappeared, and continue for the unchanged
    problems. ``stored`` is the swarm's notification state, which says which problems were announced.
    """
    problems = problems_by_alert_id(status)
    unready = {node.id for node in view.nodes.values() if node.status.state is not NodeState.READY}
    lost = {node_id for node_id in unready if f"node/{node_id}" in problems}
    held_back = _held_back(timers, stored.silenced_reboots(status.time), problems, view)
    announceable = {
        key: problem
        for key, problem in problems.items()
        if key not in held_back and not _follows_from_lost_node(lost, problem, view)
    }
    # The IDs of volumes and nodes change when a restored swarm gets new hosts, but their problems stay.
    titles = {problem.title for problem in status.problems}
    listed = {*problems, *(alert.id for alert in stored.alerts if alert.title in titles)}
    gone = [
        alert.id
        for alert in stored.alerts
        if alert.resolved_at is None and alert.id not in listed and not may_be_hidden(alert, status, view)
    ]
    inherited = {}
    if now_s - timers.began_s < INHERIT_FOR_S:
        inherited = {
            key: since_s
            for key, since_s in timers.inherited.items()
            if key not in problems and not _is_known_at_once(ProblemKey.decode(key))
        }
    return Timers(
        timers.began_s,
        {key: timers.present.get(key, timers.inherited.get(key, now_s)) for key in announceable},
        {
            key: timers.errors.get(key, timers.inherited.get(key, now_s))
            for key, problem in announceable.items()
            if problem.severity is Severity.ERROR
        },
        {key: timers.absent.get(key, now_s) for key in gone},
        held_back,
        listed,
        inherited,
    )


def decide(timers: Timers, stored: Notifications, status: SwarmStatus, view: View, now_s: float) -> Notifications:
    """Returns ``stored``, the swarm's notification state, with the notifications that are due added to its queue:
    announcements of problems, and reports that problems are resolved. Its alerts and its pending alerts are
    updated to match.

    ``timers`` say since when each problem has been present or absent, and must be what ``observe`` has returned
    for this ``status``. A second call with the result changes nothing.
    """
    now, problems = status.time, problems_by_alert_id(status)
    alerts = {alert.id: alert for alert in stored.alerts if now - (alert.resolved_at or now) < FLAP_WINDOW}
    due = []
    ages_s = dict(_unannounced(timers, alerts, now_s))
    if not stored.is_silent(now) and any(age_s >= ANNOUNCE_AFTER_S for age_s in ages_s.values()):
        for key in (key for key, age_s in ages_s.items() if age_s >= GROUP_AFTER_S):
            alerts[key] = _alert(key, problems[key], alerts.pop(key, None), view)
            due.append(_announcement(alerts[key], problems[key], now))
    for key, since_s in timers.absent.items():
        alert = alerts.get(key)
        if alert is None or alert.resolved_at is not None or now_s - timers.began_s < NEW_LEADER_GRACE_S:
            continue
        if now_s - since_s >= _resolve_after_s(alert, view):
            alerts[key] = replace(alert, resolved_at=now)
            due.append(_resolution(alert, view, now))
    # The alerts of listed problems are forgotten last, as these problems would be announced again.
    kept = sorted(alerts.values(), key=lambda alert: (alert.resolved_at is None, alert.id in problems))
    pending = _pending(timers, stored, alerts, now, now_s)
    return replace(stored, alerts=tuple(kept[-MAX_ALERTS:]), pending=pending).with_queued(due)


def deliverable(queued: Sequence[Notification], listed_ids: Set[str] | None) -> list[Notification]:
    """Returns the queued notifications that may be sent now. ``listed_ids`` are the IDs of the problems that the
    swarm's status lists, or None if no status was seen yet.

    A notification that a problem is resolved may have waited for a long time, even in a backup of the swarm. If
    its problem is back, or no status was seen yet, it waits until the problem is gone or announced again.
    """
    latest = {notification.id: notification for notification in queued}
    found = []
    for notification in queued:
        may_be_back = listed_ids is None or notification.id in listed_ids
        if not (may_be_back and notification.event == "resolved" and latest[notification.id] is notification):
            found.append(notification)
    return found


def _is_known_at_once(key: ProblemKey) -> bool:
    """Returns whether a new leader's first status has the problem with this key if it exists, because the problem
    follows from the store. That is so for a lost node and for a service's tasks, which are also what an election
    can disturb for a moment.
    """
    return key.kind in ("node", "service") and not key.aspect


def _pending(
    timers: Timers, stored: Notifications, alerts: Mapping[str, Alert], now: datetime, now_s: float
) -> tuple[PendingAlert, ...]:
    """Returns the records of the problems that still have to be announced. A stored record is reused, so that the
    store changes only when a problem comes or goes.
    """
    known = {pending.id: pending for pending in stored.pending}
    found = [known[key] for key in timers.inherited if key in known]
    for key, age_s in _unannounced(timers, alerts, now_s):
        found.append(known.get(key) or PendingAlert(key, now - timedelta(seconds=age_s)))
    return tuple(sorted(found, key=lambda pending: (pending.since, pending.id))[:MAX_ALERTS])


def _resolve_after_s(alert: Alert, view: View) -> float:
    """Returns for how many seconds an announced problem must be gone before it is reported as resolved. ``alert``
    is the record of its announcement.
    """
    if alert.is_flapping:
        return RESOLVE_FLAPPING_AFTER_S
    if alert.key.kind in ("volume", "backup") and any(node_id not in view.nodes for node_id in alert.node_ids):
        return RESOLVE_RECOVERED_AFTER_S
    return RESOLVE_AFTER_S


def problems_by_alert_id(status: SwarmStatus) -> dict[str, Problem]:
    """Returns the status's problems by the ID under which each is announced (its alert ID). That is the problem's
    own ID, except that the early signs of a lost host share the ID of the problem that the node is down. Of
    problems that share an ID, the worst is kept.
    """
    found: dict[str, Problem] = {}
    for problem in status.problems:
        is_early_sign = problem.kind == "node" and problem.aspect in _EARLY_SIGNS
        found.setdefault(ProblemKey("node", problem.subject_id).id if is_early_sign else problem.id, problem)
    return found


def _unannounced(timers: Timers, alerts: Mapping[str, Alert], now_s: float) -> Iterator[tuple[str, float]]:
    """Yields the ID and the age in seconds of each problem that still has to be announced to people: a new
    problem, or an error that was announced only as a warning. ``alerts`` are the records of earlier announcements,
    by that ID.
    """
    for key, since_s in timers.present.items():
        alert = alerts.get(key)
        if alert is None or alert.resolved_at is not None:
            yield key, now_s - since_s
        elif alert.severity is Severity.WARNING and key in timers.errors:
            yield key, now_s - timers.errors[key]


def _held_back(timers: Timers, rebooted_ids: Set[str], problems: Mapping[str, Problem], view: View) -> Set[str]:
    """Returns the IDs of those ``problems`` that are not to be announced, because the reboots of these nodes cause
    them. A problem that was held back before stays so while any node is being rebooted.
    """
    if not rebooted_ids:
        return frozenset()
    effects = RebootEffects(view, rebooted_ids)
    held_back = set()
    for key, problem in problems.items():
        # A problem can outlast its cause: a domain's failed requests still count after its service is back.
        if key in timers.held_back or effects.explain(problem, nodes_of(problem, view)):
            held_back.add(key)
    return held_back


def _follows_from_lost_node(lost: Set[str], problem: Problem, view: View) -> bool:
    """Returns whether the problem is a warning that is explained by the loss of the nodes whose IDs are in
    ``lost``.
    """
    if not lost or problem.severity is Severity.ERROR or problem.kind == "node":
        return False
    is_about_copies = problem.kind == "backup" and problem.aspect == "copy"
    return is_about_copies or not lost.isdisjoint(nodes_of(problem, view))


def nodes_of(problem: Problem, view: View) -> tuple[str, ...]:
    """Returns the IDs of the nodes that a problem of the status is about. Problems of the swarm, a service or a
    domain have none.
    """
    if problem.kind in ("swarm", "service", "domain"):
        return ()
    if (node := view.nodes.get(problem.subject_id)) is not None and problem.kind in ("node", "network"):
        return (node.id,)
    volume = view.volumes.get(problem.subject_id)
    if problem.aspect == "standby" and volume is not None:
        return tuple(filter(None, (volume.node_id, volume.replication.standby_node_id or standby_id(volume))))
    named = tuple(node.id for node in view.nodes.named(problem.name.partition("/")[0].removesuffix(":")))
    # Several nodes may have the hostname with which the problem's name begins.
    return (volume.node_id,) if volume is not None and volume.node_id in named else named


def _alert(key: str, problem: Problem, earlier: Alert | None, view: View) -> Alert:
    return Alert(
        id=key,
        severity=problem.severity,
        title=problem.title,
        service=problem.name if problem.kind == "service" else "",
        node_ids=nodes_of(problem, view),
        is_flapping=earlier is not None and (earlier.is_flapping or earlier.resolved_at is not None),
    )


def _announcement(alert: Alert, problem: Problem, now: datetime) -> Notification:
    # The causes of other kinds of problems may quote a program's output.
    cause = problem.cause if problem.kind == "service" else ""
    return Notification(
        event="problem",
        id=alert.id,
        severity=problem.severity,
        time=problem.since or now,
        title=problem.title,
        text=f"{cause} {_FLAPPING}".lstrip() if alert.is_flapping else cause,
        remedy=lasting_remedy(problem),
        last_resort=problem.last_resort,
        commands=problem.commands,
        affected=problem.affected[:_MAX_AFFECTED],
    )


def _resolution(alert: Alert, view: View, now: datetime) -> Notification:
    text = ""
    if alert.node_ids and alert.id == f"node/{alert.node_ids[0]}":
        node = view.nodes.get(alert.node_ids[0])
        text = f"Node {node.display_name} is back." if node is not None else "The node was removed from the swarm."
    elif alert.key.aspect == "unsent":
        text = fate_of_unsent(view, alert.key.subject_id, alert.node_ids)
    return Notification(
        event="resolved", id=alert.id, severity=alert.severity, time=now, title=alert.title, text=text
    )
