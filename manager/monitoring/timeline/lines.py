"""Turns the timeline's entries into the lines that one user sees. Pure.

- A user who is limited to stacks sees the entries of these stacks, and what has happened to nodes. An entry
  belongs to the stack that its object had at that time. Only admins see who has acted.
- The changes that one user makes to a stack at once are one line, and so are the interruptions on one node.
- Lines keep the order of their events even if the leader's clock was set back.
- A line names the command for a crash's log only while that log is kept.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common import older_texts
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.text import abridged
from pyswarm.common.types import User
from pyswarm.common.types.task import SHORT_ID_CHARS
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind, TimelineLine
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.observed import SETTLE_S

#: The longest pause between two entries that share a line.
_PAUSES_S: dict[str, float] = {TimelineKind.CHANGE: SETTLE_S, TimelineKind.INTERRUPTION: 60.0}
_MAX_NAMED = 8
_MAX_NODES_NAMED = 3


def is_visible(entry: TimelineEntry, user: User | None) -> bool:
    """Returns whether a user may see an entry."""
    if user is None or not user.stacks:
        return True
    if entry.type == "node":
        # The problems of a node may name the objects of any stack.
        return entry.kind != TimelineKind.PROBLEM
    return bool(entry.stacks) and set(entry.stacks).issubset(user.stacks)


def is_about(entry: TimelineEntry, name: str, user: User | None) -> bool:
    """Returns whether an entry that the user may see concerns the service, stack or node with this name."""
    if name == entry.name or name in entry.stacks or name in entry.nodes:
        return True
    limit = user.stacks if user is not None else ()
    return any(name in pair for pair in entry.affected.items() if not limit or pair[1] in limit)


def lines_of(
    entries: Sequence[TimelineEntry], user: User | None, view: View, since: datetime, now: datetime
) -> list[TimelineLine]:
    """Returns the lines for those of the entries that reach into the time after ``since``, the oldest first.
    ``entries`` are in the order of their last writes, and include all entries of the kind ``CLOCK``.
    """
    recent = [entry for entry in _in_order(entries, now) if entry.is_open or entry.last_at >= since]
    lines = [_line(group[0], view, now) if len(group) == 1 else _joined(group) for group in _grouped(recent)]
    return lines if user is None or user.role == "admin" else [replace(line, user="") for line in lines]


def _in_order(entries: Sequence[TimelineEntry], now: datetime) -> list[TimelineEntry]:
    """Returns the entries, which are in the order of their last writes, in the order of their beginnings. No entry
    begins after its own end or after a later write, and none lies in the future.
    """
    keyed, corrections = [], 0
    latest = next_write = now
    for position, entry in reversed(list(enumerate(entries))):
        if not entry.is_dated_back:
            corrections += entry.last_at > next_write
            latest, next_write = min(latest, entry.last_at), entry.last_at
        at = min(entry.at, entry.last_at)
        shown = replace(entry, at=at)
        if entry.last_at > now:
            shown = replace(entry, at=min(at, latest), until=entry.until and latest)
        keyed.append(((min(at, latest), -corrections, at, position), shown))
    return [entry for _, entry in sorted(keyed) if entry.kind != TimelineKind.CLOCK]


def _grouped(entries: Sequence[TimelineEntry]) -> list[list[TimelineEntry]]:
    groups: list[list[TimelineEntry]] = []
    latest: dict[tuple[object, ...], list[TimelineEntry]] = {}
    for entry in entries:
        key = _group_key(entry)
        group = latest.get(key) if key else None
        if group is None or not _joins(group, entry):
            group = latest[key] = []
            groups.append(group)
        group.append(entry)
    return groups


def _group_key(entry: TimelineEntry) -> tuple[object, ...]:
    """Returns what the entries of one line have in common, or nothing if the entry is a line of its own."""
    if entry.kind == TimelineKind.CHANGE and any(entry.stacks):
        return entry.kind, entry.stacks[0], entry.user
    return (entry.kind, entry.nodes) if entry.kind == TimelineKind.INTERRUPTION and entry.count == 1 else ()


def _joins(group: Sequence[TimelineEntry], entry: TimelineEntry) -> bool:
    """Returns whether an entry belongs to the line of the earlier entries with its key. Without a deployment's
    number, a second change of the same object begins a new line.
    """
    number = group[-1].deployment
    if number and entry.deployment:
        return number == entry.deployment
    is_repeated = any((other.type, other.name) == (entry.type, entry.name) for other in group)
    return abs(entry.at - group[-1].at).total_seconds() <= _PAUSES_S[entry.kind] and not is_repeated


def _line(entry: TimelineEntry, view: View, now: datetime) -> TimelineLine:
    remarks = [f"{entry.count} times"] if entry.count > 1 else []
    if entry.kind in (TimelineKind.CRASH, TimelineKind.INTERRUPTION, TimelineKind.MEMORY_KILL):
        remarks.append(f"on {abridged(entry.nodes, _MAX_NODES_NAMED)}")
    if entry.deployment:
        remarks.append(f"deployment {entry.deployment}{_rollback_remark(entry)}")
    task_id = entry.task_id if _has_log(entry, view, now) else ""
    return TimelineLine(
        time=entry.at,
        until=None if entry.is_open else entry.until,
        is_ongoing=entry.is_open,
        kind=entry.kind,
        type=entry.type,
        name=entry.name,
        stack=entry.stacks[0] if len(entry.stacks) == 1 else "",
        nodes=entry.nodes,
        user=entry.user,
        text=f"{entry.text} ({' '.join(remarks)})" if remarks else entry.text,
        count=entry.count,
        task_id=task_id,
        command=_log_command(task_id, view) if task_id else "",
    )


def _rollback_remark(entry: TimelineEntry) -> str:
    return f", a rollback to {entry.rollback_to}" if entry.rollback_to else ""


def _log_command(task_id: str, view: View) -> str:
    """Returns the command that prints a task's log. A stored task with a terminal needs ``--raw``."""
    task = view.tasks.get(task_id)
    options = [option("--raw")] if task is not None and task.spec.container_spec.tty else []
    return command_line("pyswarm service logs", *options, task_id[:SHORT_ID_CHARS])


def _has_log(entry: TimelineEntry, view: View, now: datetime) -> bool:
    """Returns whether the first task of an entry still has its container, or is recent enough for a saved log. A
    node takes its logs with it when it is removed.
    """
    if not entry.task_id or not view.nodes.named(entry.nodes[0]):
        return False
    kept_s = view.cluster.spec.pyswarm.saved_logs_s if view.cluster is not None else 0
    return entry.task_id in view.tasks or (now - entry.at).total_seconds() < kept_s


def _joined(group: Sequence[TimelineEntry]) -> TimelineLine:
    first = group[0]
    if first.kind == TimelineKind.INTERRUPTION:
        text = f"{first.text}: {abridged(sorted(entry.name for entry in group), _MAX_NAMED)}"
        node = first.nodes[0]
        return TimelineLine(time=first.at, kind=first.kind, type="node", name=node, nodes=(node,), text=text)
    stack, numbered = first.stacks[0], max(group, key=lambda entry: entry.deployment)
    title = (
        f"Deployment {numbered.deployment}{_rollback_remark(numbered)}" if numbered.deployment else "Deployment"
    )
    describe = _part
    if not numbered.deployment and all(entry.key == "remove" for entry in group):
        title, describe = "Removed", _short_name
    # The services come first, as the line may be cut.
    parts = [describe(entry, stack) for entry in sorted(group, key=lambda entry: entry.type != "service")]
    return TimelineLine(
        time=first.at,
        kind=TimelineKind.DEPLOYMENT,
        type="stack",
        name=stack,
        stack=stack,
        user=first.user,
        text=f"{title}: {abridged(list(dict.fromkeys(parts)), _MAX_NAMED)}",
    )


def _short_name(entry: TimelineEntry, stack: str) -> str:
    name = entry.name.removeprefix(f"{stack}_")
    return name if entry.type == "service" else f"{entry.type} {name}"


def _part(entry: TimelineEntry, stack: str) -> str:
    """Returns one change of a deployment as the history writes it: ``+web``, ``-web`` or ``web (env PORT)``."""
    if entry.key == "update":
        return f"{_short_name(entry, stack)} ({entry.changes or older_texts.timeline_changes(entry.text)})"
    return f"{'+' if entry.key == 'create' else '-'}{_short_name(entry, stack)}"
