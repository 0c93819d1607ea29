"""Where a swarm sends notifications, what it has announced, and what it has yet to deliver."""

import re
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Literal, Self

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types.base import EPOCH, Object
from pyswarm.common.types.status import ProblemKey, Severity

#: The name of a special target, which gets no messages. Its URL is called each minute.
HEARTBEAT = "heartbeat"
MAX_SILENCE_S = 24 * 3600
#: Beyond this, the oldest undelivered notifications are dropped.
MAX_QUEUED = 200
#: Begins a target's error after a message that is not sent again. Later successful deliveries do not clear such an
#: error, because they do not bring the lost message.
GIVEN_UP = "a message was given up"
GIVEN_UP_SHOWN_FOR = timedelta(days=1)
MAX_URL_CHARS = 4096
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")
_URL = re.compile(r"[a-zA-Z0-9]+://[^\x00-\x1f\x7f]*")


class NotifyTarget(Object, frozen=True):
    """A named URL to which the swarm sends notifications. The URL is a secret: clients get only its scheme."""

    name: str
    url: str = ""
    #: Set while deliveries keep failing or after a message was given up. The error has no part of the URL.
    failing_since: datetime | None = None
    error: str = ""
    #: Why messages to this URL, which an earlier release has accepted, may not keep arriving, and what to write
    #: instead.
    flaw: str = ""
    #: Whether ``error`` says that a message could not be delivered and will not be sent again.
    has_lost_message: bool = msgspec.field(default=False, name="NotedLoss")

    @property
    def scheme(self) -> str:
        """The URL's scheme, in lower case."""
        return self.url.partition("://")[0].lower()

    def __repr__(self) -> str:
        return f"NotifyTarget(name={self.name!r})"


class Notification(Object, frozen=True, kw_only=True, omit_defaults=False):
    """One message for the people who run the swarm, such as a new or a resolved problem. It quotes no output of an
    application.
    """

    event: Literal["problem", "resolved", "failover", "test", "notice"]
    #: The same for a problem and its resolution.
    id: str
    severity: Severity
    time: datetime
    title: str
    text: str = ""
    remedy: str = ""
    last_resort: str = ""
    commands: tuple[str, ...] = ()
    affected: tuple[str, ...] = ()


class Queued(Object, frozen=True):
    """An entry of the queue of notifications: a notification, and the names of the targets that have yet to get
    it.
    """

    notification: Notification
    targets: tuple[str, ...]


class Alert(Object, frozen=True):
    """The record of a problem that was announced. It is kept for a while after the problem is resolved, in case
    the problem comes back.
    """

    id: str
    severity: Severity = Severity.ERROR
    title: str = ""
    #: While this service fails for another cause, or one of these nodes is not ready, the problem may be hidden.
    service: str = ""
    node_ids: tuple[str, ...] = ()
    #: Whether the problem has come back after it was resolved.
    is_flapping: bool = False
    resolved_at: datetime | None = None

    @property
    def key(self) -> ProblemKey:
        """The kind, subject and aspect of the problem."""
        return ProblemKey.decode(self.id)


class PendingAlert(Object, frozen=True):
    """The record of a problem that is not announced yet, from which the next leader learns the problem's age."""

    id: str
    since: datetime


class RebootSilence(Object, frozen=True):
    """A period in which the problems that one node's reboot causes are not announced. ``node reboot`` extends it
    at each step.
    """

    node_id: str
    silent_until: datetime


class ImageSummary(Object, frozen=True):
    """The record of the last summary of newer images."""

    at: datetime
    #: A key for each fact that the targets have been told, and that still held at that time.
    announced: tuple[str, ...] = ()


class Notifications(Object, frozen=True):
    """All that a swarm stores about notifications."""

    targets: tuple[NotifyTarget, ...] = ()
    alerts: tuple[Alert, ...] = ()
    queue: tuple[Queued, ...] = ()
    #: No problem is announced before this time.
    silent_until: datetime = EPOCH
    #: One silence for each node that is being rebooted, as two users may reboot two nodes at once.
    reboot_silences: tuple[RebootSilence, ...] = ()
    pending: tuple[PendingAlert, ...] = ()
    image_summary: ImageSummary | None = None

    @property
    def receivers(self) -> tuple[NotifyTarget, ...]:
        """The targets (named URLs) that get notifications. That is all but the target named ``heartbeat``, whose
        URL is only called each minute as a sign of life.
        """
        return tuple(target for target in self.targets if target.name != HEARTBEAT)

    def is_silent(self, now: datetime) -> bool:
        """Returns whether ``now`` lies in a period in which no problem is announced. Notifications that a problem
        is resolved are still sent in such a period.
        """
        return _is_in_effect(self.silent_until, now)

    def silenced_reboots(self, now: datetime) -> frozenset[str]:
        """Returns the IDs of the nodes that are being rebooted, and for which the notifications about problems
        that the reboot causes are suppressed at ``now``.
        """
        return frozenset(
            silence.node_id for silence in self.reboot_silences if _is_in_effect(silence.silent_until, now)
        )

    def with_reboot_silence(self, new: RebootSilence, now: datetime) -> Self:
        """Returns a copy of these settings with ``new``, a period in which the problems from one node's reboot
        cause no notifications. It replaces that node's earlier period, and periods that have ended are dropped.
        """
        others = [silence for silence in self.reboot_silences if silence.node_id != new.node_id]
        lasting = tuple(silence for silence in (*others, new) if _is_in_effect(silence.silent_until, now))
        return replace(self, reboot_silences=lasting)

    def with_queued(self, notifications: Iterable[Notification]) -> Self:
        """Returns a copy of this state with the notifications queued for all targets (named URLs) except
        ``heartbeat``. No target is told of its own failure, and the oldest entries beyond ``MAX_QUEUED`` are
        dropped.
        """
        queue = list(self.queue)
        for notification in notifications:
            names = tuple(target.name for target in self.receivers if notification.id != failure_id(target.name))
            if names:
                queue.append(Queued(notification, names))
        return replace(self, queue=tuple(queue[-MAX_QUEUED:]))

    def queued_for(self, name: str) -> list[Notification]:
        """Returns the notifications that the target with this name has yet to get, the oldest first."""
        return [entry.notification for entry in self.queue if name in entry.targets]

    def without_queued(self, name: str, notifications: Iterable[Notification]) -> Self:
        """Returns a copy in which these notifications are no longer queued for the target with this name."""
        done = set(notifications)
        queue = []
        for entry in self.queue:
            waiting = tuple(target for target in entry.targets if target != name or entry.notification not in done)
            if waiting:
                queue.append(replace(entry, targets=waiting))
        return replace(self, queue=tuple(queue))

    def with_result(self, target: NotifyTarget, error: str, now: datetime, *, is_loss: bool = False) -> Self:
        """Returns a copy that records that a target fails with ``error``, or that it works if ``error`` is empty.
        Nothing changes if the target has another URL by now.
        """
        targets = []
        for stored in self.targets:
            if (stored.name, stored.url) == (target.name, target.url):
                failing_since = (stored.failing_since or now) if error else None
                targets.append(replace(stored, error=error, has_lost_message=is_loss, failing_since=failing_since))
            else:
                targets.append(stored)
        return replace(self, targets=tuple(targets))

    def with_flaw(self, target: NotifyTarget, flaw: str) -> Self:
        """Returns a copy that records the flaw of a target's URL. Nothing changes if the target has another URL by
        now.
        """
        targets = (
            replace(stored, flaw=flaw) if (stored.name, stored.url) == (target.name, target.url) else stored
            for stored in self.targets
        )
        return replace(self, targets=tuple(targets))

    def with_lost_message(self, target: NotifyTarget, reason: str, now: datetime) -> Self:
        """Returns a copy of this state in which the target's error says that a notification could not be delivered
        to it for ``reason``, and will not be sent again.
        """
        return self.with_result(target, "", now).with_result(target, f"{GIVEN_UP}: {reason}", now, is_loss=True)

    def without_old_losses(self, now: datetime) -> Self:
        """Returns a copy of this state without the targets' errors which say that a notification was dropped
        undelivered, if that happened a day or more ago.
        """
        changed = self
        for target in self.targets:
            if target.has_lost_message and abs(now - (target.failing_since or now)) >= GIVEN_UP_SHOWN_FOR:
                changed = changed.with_result(target, "", now)
        return changed


def _is_in_effect(silent_until: datetime, now: datetime) -> bool:
    """Returns whether a period without notifications, which ends at ``silent_until``, is in effect ``now``. An end
    that is more than 25 hours ahead does not count, as a wrong clock must have set it.
    """
    # An end that is much further away than any silence lasts was set by a clock that has been corrected since.
    return now < silent_until <= now + timedelta(seconds=MAX_SILENCE_S, hours=1)


def failure_id(name: str) -> str:
    """Returns the ID of the problem that says that deliveries to the target with this name fail."""
    return f"swarm/notify/{name}"


def check_name(name: str) -> str:
    """Returns a target's name if it is valid. Otherwise raises InvalidArgument, which does not quote the name, as
    it may be a secret URL by mistake.
    """
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            'invalid name: use at most 63 letters, digits, "_", "." and "-", and begin with a letter or digit'
        )
    return name


def check_url(name: str, url: str) -> None:
    """Raises InvalidArgument unless ``url`` has the form ``SCHEME://...`` and is not too long for a target of
    notifications. For the target with the ``name`` ``heartbeat``, the scheme must be http or https.
    """
    if name == HEARTBEAT and not url.lower().startswith(("http://", "https://")):
        raise InvalidArgument("invalid heartbeat URL: it must begin with http:// or https://")
    if len(url) > MAX_URL_CHARS or not _URL.fullmatch(url):
        raise InvalidArgument(
            f"invalid URL: give one line of at most {MAX_URL_CHARS} characters, such as ntfys://ntfy.example.org/ops"
        )
