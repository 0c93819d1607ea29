"""Puts notifications into one message, and summarises its text to fit the size limit of the receiving service,
such as a chat. Pure.

- The text has the latest state of each problem, the worst first, in one entry for each project and cause.
- If the whole text does not fit, the less important notifications shrink to their headings, and then to a count.
- Only the text is summarised. ``Message.notifications`` keeps every entry, the oldest first.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Literal

from msgspec.structs import replace

from pyswarm.common.services.project_texts import by_project_and_cause, shared_title
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types import Object
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.status import ProblemSubject, Severity

TITLE_PREFIX = "[pyswarm] "
#: The limit of the text in the JSON that plain URLs get.
MAX_JSON_TEXT_BYTES = 4000
_LEVELS: tuple[Literal["error", "warning", "info"], ...] = ("error", "warning", "info")
_SEE_THE_REST = "Run 'pyswarm status' for the rest."

#: Returns whether a text is short enough for a service.
Fits = Callable[[str], bool]


class Message(Object, frozen=True, kw_only=True, omit_defaults=False):
    """One message with any number of notifications, as the JSON that is posted to a plain HTTP URL.

    docs/reference/notifications.md describes the fields. The services of Apprise get only a title, a text and the
    level.
    """

    swarm_id: str
    sender: str
    level: Literal["error", "warning", "info"]
    title: str
    text: str
    notifications: tuple[Notification, ...]
    #: What is needed to word the text again for a service of Apprise. It is not posted.
    subjects: dict[str, ProblemSubject] = {}


def message_of(
    notifications: Sequence[Notification],
    swarm_id: str,
    sender: str,
    subjects: Mapping[str, ProblemSubject] | None = None,
) -> Message:
    """Returns one message for all the notifications, which must be in the order of their age, the oldest first.
    ``sender`` is the host name of the manager that sends the message. ``subjects`` is by notification ID.
    """
    entries = merged(notifications, subjects or {})
    worst, *others = entries
    more = f" (and {len(others)} more)" if others else ""
    return Message(
        swarm_id=swarm_id,
        sender=sender,
        level=_LEVELS[_rank(worst)],
        title=f"{TITLE_PREFIX}{_heading(worst)}{more}",
        text=fitted_text(entries, sender, lambda text: len(text.encode()) <= MAX_JSON_TEXT_BYTES),
        notifications=tuple(notifications),
        subjects=dict(subjects or {}),
    )


def current(notifications: Sequence[Notification]) -> list[Notification]:
    """Returns the notifications without those that a later notification about the same problem has replaced.
    Errors come first, then warnings, then the rest.
    """
    latest: dict[str | int, Notification] = {}
    for position, notification in enumerate(notifications):
        is_about_problem = notification.event in ("problem", "resolved")
        latest[notification.id if is_about_problem else position] = notification
    return sorted(latest.values(), key=_rank)


def merged(notifications: Sequence[Notification], subjects: Mapping[str, ProblemSubject]) -> list[Notification]:
    """Returns the ``current`` notifications for a text, with those of one project and cause made into one."""

    def subject_of(entry: Notification) -> ProblemSubject:
        return subjects.get(entry.id, ProblemSubject())

    def texts_of(entry: Notification) -> tuple[str, ...]:
        return _heading(entry), entry.text, entry.last_resort

    return [
        replace(
            group[0],
            title=shared_title(group[0].title, [subject_of(entry) for entry in group]),
            time=min(entry.time for entry in group),
            remedy=" ".join(dict.fromkeys(entry.remedy for entry in group)),
            commands=tuple(dict.fromkeys(line for entry in group for line in entry.commands)),
            affected=tuple(dict.fromkeys(name for entry in group for name in entry.affected)),
        )
        for group in by_project_and_cause(current(notifications), subject_of, texts_of)
    ]


def fitted_text(notifications: Sequence[Notification], sender: str, fits: Fits) -> str:
    """Returns the most detailed text about the notifications that ``fits`` accepts. If it accepts none, returns
    only a pointer to ``pyswarm status``.
    """
    ordered = current(notifications)
    total, worst_heading = len(ordered), _heading(ordered[0])
    # Each form makes a text that grows with its number. The forms are tried in turn.
    forms: tuple[tuple[Callable[[int], str], int], ...] = (
        (lambda in_full: _text(ordered, sender, in_full=in_full, listed=total), total),
        (lambda listed: _text(ordered, sender, in_full=1, listed=listed), total),
        (lambda listed: _text(ordered, sender, in_full=0, listed=listed), total),
        (lambda chars: _short_text(worst_heading, chars, total - 1), len(worst_heading)),
    )
    for form, highest in forms:
        if text := _longest_fitting(form, highest, fits):
            return text
    return _SEE_THE_REST


def reduced(message: Message) -> Message:
    """Returns the message with only the counts of its notifications as title and text, for a receiving server that
    has refused the full message.

    The text quotes no name, because a content filter may have objected to a name. Each notification keeps its
    event, ID, severity and time.
    """
    counts = Counter(_label(notification) for notification in current(message.notifications))
    summary = ", ".join(f"{label}: {count}" for label, count in counts.items())
    entries = tuple(
        Notification(event=entry.event, id=entry.id, severity=entry.severity, time=entry.time, title="")
        for entry in message.notifications
    )
    return replace(
        message,
        title=f"{TITLE_PREFIX}{summary}",
        text=f"{summary}. {_SEE_THE_REST}",
        notifications=entries,
        subjects={},
    )


def _longest_fitting(form: Callable[[int], str], highest: int, fits: Fits) -> str:
    """Returns ``form(n)`` for the highest n from 1 to ``highest`` whose text fits, or an empty string if no text
    fits.
    """
    # The complete text may be shorter than its predecessor, which has to say that there is more.
    if fits(complete := form(highest)):
        return complete
    number = bisect_left(range(1, highest), True, key=lambda number: not fits(form(number)))
    return form(number) if number else ""


def _text(ordered: Sequence[Notification], sender: str, *, in_full: int, listed: int) -> str:
    """Returns a text that names the first ``listed`` notifications, with details for the first ``in_full``."""
    paragraphs = [_paragraph(notification) for notification in ordered[:in_full]]
    headings = [_heading(notification) for notification in ordered[in_full:listed]]
    if listed < len(ordered):
        headings.append(f"and {len(ordered) - listed} more")
    if headings:
        paragraphs.append("\n".join(headings))
    footer = f"Sent by manager {escaped(sender)}."
    if in_full < len(ordered):
        footer += f" {_SEE_THE_REST}"
    elif any(notification.event == "problem" for notification in ordered):
        footer += " 'pyswarm status' shows the details."
    return "\n\n".join([*paragraphs, footer])


def _short_text(heading: str, chars: int, others: int) -> str:
    cut = heading if chars == len(heading) else f"{heading[:chars]}..."
    more = f" (and {others} more)" if others else ""
    return f"{cut}{more}\n{_SEE_THE_REST}"


def _rank(notification: Notification) -> int:
    """Returns the sort key of a notification: 0 for an error, 1 for a warning, and 2 for a resolution, a
    test or a notice.
    """
    if notification.event in ("resolved", "test", "notice"):
        return 2
    return 1 if notification.severity is Severity.WARNING else 0


def _label(notification: Notification) -> str:
    label = notification.severity.value if notification.event == "problem" else notification.event
    return label.upper()


def _heading(notification: Notification) -> str:
    return f"{_label(notification)}: {escaped(notification.title)}"


def _paragraph(notification: Notification) -> str:
    lines = (
        _heading(notification),
        f"{'Since' if notification.event == 'problem' else 'At'}: {notification.time:%Y-%m-%d %H:%M:%S} UTC",
        notification.text,
        notification.affected and f"Affects: {abridged(notification.affected)}",
        notification.remedy and f"Remedy: {notification.remedy}",
        notification.last_resort,
        *(f"$ {command}" for command in notification.commands),
    )
    return "\n".join(escaped(line) for line in lines if line)
