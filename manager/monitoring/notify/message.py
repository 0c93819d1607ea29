"""Puts notifications into one message. Pure."""

from collections.abc import Sequence
from typing import Literal

from pyswarm.common.text import abridged, escaped
from pyswarm.common.types import Object
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.status import Severity

_LEVELS: tuple[Literal["error", "warning", "info"], ...] = ("error", "warning", "info")


class Message(Object, frozen=True, kw_only=True, omit_defaults=False):
    """The JSON that plain URLs get: docs/reference/notifications.md. Apprise gets the title and the text."""

    swarm_id: str
    sender: str
    level: Literal["error", "warning", "info"]
    title: str
    text: str
    notifications: tuple[Notification, ...]


def message_of(notifications: Sequence[Notification], swarm_id: str, sender: str) -> Message:
    """The title is that of the worst notification that no later one has resolved. ``sender`` is a host name."""
    worst = min({each.id: each for each in notifications}.values(), key=_rank)
    more = f" (and {len(notifications) - 1} more)" if len(notifications) > 1 else ""
    footer = f"Sent by manager {escaped(sender)}."
    if any(each.event == "problem" for each in notifications):
        footer += " 'pyswarm status' shows the cause."
    return Message(
        swarm_id=swarm_id,
        sender=sender,
        level=_LEVELS[_rank(worst)],
        title=f"[pyswarm] {escaped(_heading(worst))}{more}",
        text="\n\n".join([*map(_paragraph, notifications), footer]),
        notifications=tuple(notifications),
    )


def _rank(notification: Notification) -> int:
    return 2 if notification.event in ("resolved", "test") else int(notification.severity is Severity.WARNING)


def _heading(notification: Notification) -> str:
    label = notification.severity.value if notification.event == "problem" else notification.event
    return f"{label.upper()}: {notification.title}"


def _paragraph(notification: Notification) -> str:
    lines = (
        _heading(notification),
        f"{'Since' if notification.event == 'problem' else 'At'}: {notification.time:%Y-%m-%d %H:%M:%S} UTC",
        notification.text,
        notification.affected and f"Affects: {abridged(notification.affected)}",
        notification.remedy and f"Remedy: {notification.remedy}",
        notification.last_resort,
        *(f"$ {each}" for each in notification.commands),
    )
    return "\n".join(escaped(line) for line in lines if line)
