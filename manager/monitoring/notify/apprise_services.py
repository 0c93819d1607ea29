"""Delivers a notification through the Apprise library to a service such as mail or a chat. Runs in the child
process that a manager starts for each delivery.

- The text of a message is summarised to fit the service, and never split into several messages.
- A text that the service refuses for its size or content is shortened up to twice, and then given up.
- Once Apprise has reported that one recipient has got a message, the manager does not retry the delivery, as a
  retry would reach that recipient again.
- A pager gets no notifications of resolved problems, because a message to it would open an incident.
- Apprise may report success although it has sent nothing, so its requests are recorded and checked.
"""

import io
import json
import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from http import HTTPStatus
from typing import Any

import apprise
import msgspec
import requests
from apprise.conversion import convert_between

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.manager.monitoring.notify.message import (
    TITLE_PREFIX,
    Message,
    current,
    fitted_text,
    merged,
    message_of,
    reduced,
)
from pyswarm.manager.monitoring.notify.protocol import (
    DeliveryOrder,
    DeliveryOutcome,
    OutOfTime,
    Result,
    failure_in,
)
from pyswarm.manager.monitoring.notify.url_flaws import flaw_of

#: The schemes of the services that page people.
PAGERS = frozenset(
    {
        "betterstack", "firehydrant", "goalert", "goalerts", "ilert", "incidentio", "jira", "opsgenie", "opsimate",
        "opsimates", "pagerduty", "pagertree", "signl4", "spike", "splunk", "squadcast", "victorops", "xmatters",
    }
)  # fmt: skip
#: The schemes of the services that write to a log, and so never confirm a message.
_ONE_WAY_SCHEMES = ("syslog", "rsyslog")
#: Apprise assumes 7,800 characters, but a server with the default settings refuses 4,096 bytes.
_NTFY_LIMIT_BYTES = 4095
#: The size of the second attempt, after a service has refused the first one.
_SHORTENED_BYTES = 500
#: Apprise keeps this much of a limit that the title shares free for a counter such as " [1/2]".
_TITLE_MARGIN_BYTES = 16
_INVALID = "Apprise does not accept the URL: see https://github.com/caronc/apprise#supported-notifications"
_NO_REQUEST = "Apprise makes no request for this URL: check its recipients, and remove options such as 'action'"
_NO_ANSWER = "the message was sent, but a log gives no answer: look for the message there"
_TEXT = apprise.NotifyFormat.TEXT


def notify_service(order: DeliveryOrder) -> DeliveryOutcome:
    """Sends the notification message in ``order`` to the order's URL with the Apprise library, or only validates
    the URL if the order's action is ``check``. Returns the outcome.
    """
    scheme = order.url.partition("://")[0].lower()
    asset = apprise.AppriseAsset(app_id="pyswarm", app_desc="pyswarm", async_mode=False)
    try:
        service = apprise.Apprise.instantiate(order.url, asset)
    except Exception:  # noqa: BLE001 - each service parses its own URLs, and some raise anything for a bad URL
        service = None
    if service is None:
        return DeliveryOutcome(Result.FAILED, _missing_requirement(scheme) or _INVALID)
    if order.action == "check":
        flaw = flaw_of(service)
        return DeliveryOutcome(Result.FLAWED, flaw) if flaw else DeliveryOutcome()
    message = msgspec.json.decode(order.message, type=Message)
    kind = apprise.NotifyType(message.level.replace("error", "failure"))
    is_test = message.notifications[0].event == "test"
    # Better Stack has one scheme for its incidents and its logs.
    if scheme in PAGERS and getattr(service, "mode", "") != "logs":
        unresolved = [
            entry for entry in current(message.notifications) if entry.event not in ("resolved", "notice")
        ]
        if not unresolved:
            return DeliveryOutcome(Result.SKIPPED)
        message = message_of(unresolved, message.swarm_id, message.sender, message.subjects)
        if is_test:
            kind = apprise.NotifyType.WARNING  # Opsgenie and Jira make no request for mere information
    with _recorded_traffic(service) as traffic:
        outcome = _send(service, _shortened_versions(service, scheme, message), kind, traffic)
    if outcome.result is not Result.DONE:
        return outcome
    if scheme in _ONE_WAY_SCHEMES:
        return DeliveryOutcome(Result.FAILED, _NO_ANSWER) if is_test else outcome
    return outcome if traffic.statuses or traffic.has_connected else DeliveryOutcome(Result.FAILED, _NO_REQUEST)


@cache
def _schemas() -> Any:
    """Returns Apprise's descriptions of all its services, which are slow to put together."""
    return apprise.Apprise().details(show_requirements=True, show_disabled=True)["schemas"]


def _missing_requirement(scheme: str) -> str:
    """Returns what this host lacks for a scheme that Apprise knows but has disabled, or else an empty text."""
    for schema in _schemas():
        if schema["enabled"] or scheme not in (*(schema["protocols"] or ()), *(schema["secure_protocols"] or ())):
            continue
        if libraries := schema["requirements"]["packages_required"]:
            names = [library.replace(" ", "") for library in libraries]
            install = quoted_command("", sys.executable, option("-m", "pip"), "install", *names)
            return (
                f"{scheme}:// needs the Python library {' and '.join(names)}: "
                f"run {install} on each manager, and again after each upgrade"
            )
        return f"{scheme}:// shows messages on a desktop, which a manager does not have"
    return ""


def _shortened_versions(service: apprise.NotifyBase, scheme: str, message: Message) -> Iterator[tuple[str, str]]:
    """Yields a title and a text that fit the service's size limit, and then shorter versions to try if the service
    refuses the text.
    """
    is_ntfy = scheme in ("ntfy", "ntfys")
    limit_bytes = _NTFY_LIMIT_BYTES if is_ntfy else service.body_maxlen
    # Apprise would put the title before the text of such a service, which would then have its first line twice.
    has_title = service.title_maxlen > 0
    title = message.title.encode()[: max(service.title_maxlen, 0)].decode(errors="ignore")
    prefix = "" if has_title else TITLE_PREFIX
    markup = service.resolve_format(_TEXT)
    if service.overflow_amalgamate_title:
        limit_bytes -= len(title.encode()) + _TITLE_MARGIN_BYTES

    def size_bytes(text: str) -> int:
        converted: str = convert_between(_TEXT, markup, prefix + text)  # type: ignore[no-untyped-call]
        # ntfy also limits the JSON around the text, in which a character that is not ASCII takes 6 or 12 bytes.
        return len(json.dumps(converted) if is_ntfy else converted.encode())

    def text_within(max_bytes: int) -> str:
        return fitted_text(
            merged(message.notifications, message.subjects),
            message.sender,
            lambda text: size_bytes(text) <= max_bytes,
        )

    text = text_within(limit_bytes)
    yield title, prefix + text
    if size_bytes(text) > _SHORTENED_BYTES:
        yield title, prefix + text_within(_SHORTENED_BYTES)
    counts = reduced(message)
    yield counts.title if has_title else "", prefix + counts.text


@dataclass
class _Traffic:
    """Records the network activity and the log of Apprise during one delivery.

    ``statuses`` are the HTTP status codes of the responses. ``has_connected`` shows that a socket was connected,
    which covers other protocols.
    """

    statuses: list[int] = field(default_factory=list)
    has_connected: bool = False
    reached_recipients: set[str] = field(default_factory=set)
    log: io.StringIO = field(default_factory=io.StringIO)

    def start_attempt(self) -> None:
        self.statuses.clear()
        self.log.seek(0)
        self.log.truncate()

    def failure(self) -> DeliveryOutcome:
        # The logs of some services have their own codes instead of the status, such as ntfy's 40014.
        if self.statuses and self.statuses[-1] >= HTTPStatus.BAD_REQUEST:
            return failure_in(f"HTTP Error {self.statuses[-1]}")
        return failure_in(self.log.getvalue())


def _send(
    service: apprise.NotifyBase, versions: Iterator[tuple[str, str]], kind: apprise.NotifyType, traffic: _Traffic
) -> DeliveryOutcome:
    """Sends a notification with Apprise, and returns the outcome. ``versions`` are ever shorter titles and texts
    of the message. The next one is tried only if the service refuses one for its size or content.
    """
    # A text fits, unless the service's own markup has made it longer.
    service.overflow_mode = apprise.OverflowMode.TRUNCATE
    # With "optional=yes" in the URL, Apprise would report a failure as a success.
    service.optional = False
    sender, outcome = apprise.Apprise(service, service.asset), DeliveryOutcome()
    try:
        for title, text in versions:
            traffic.start_attempt()
            if sender.notify(text, title, kind, body_format=_TEXT):
                return DeliveryOutcome()
            outcome = traffic.failure()
            if outcome.result is not Result.GIVEN_UP:
                break
    except OutOfTime as exc:
        outcome = failure_in(str(exc))
    if traffic.reached_recipients:
        return DeliveryOutcome(Result.GIVEN_UP, f"only some recipients have got it, as {outcome.error}")
    return outcome


@contextmanager
def _recorded_traffic(service: apprise.NotifyBase) -> Iterator[_Traffic]:
    """Records the requests that Apprise makes for a service while the context is open. It also makes the service
    skip the recipients that an earlier attempt has reached.
    """
    traffic = _Traffic()
    send_request = requests.Session.request

    def send_and_record(*arguments: Any, **options: Any) -> requests.Response:
        response = send_request(*arguments, **options)
        traffic.statuses.append(response.status_code)
        return response

    def note_connection(event: str, _arguments: tuple[object, ...]) -> None:
        if event == "socket.connect":
            traffic.has_connected = True

    def mark_delivered(key: object, per_message: bool = False) -> None:
        # What is marked per message is no recipient, but an addition such as an icon.
        if not per_message:
            traffic.reached_recipients.add(repr(key))

    def is_delivered(key: object, per_message: bool = False) -> bool:
        return not per_message and repr(key) in traffic.reached_recipients

    service.mark_delivered, service.is_delivered = mark_delivered, is_delivered  # type: ignore[method-assign]
    sys.addaudithook(note_connection)
    logger, handler = logging.getLogger("apprise"), logging.StreamHandler(traffic.log)
    logger.setLevel(logging.DEBUG)
    logger.addHandler(handler)
    requests.Session.request = send_and_record  # type: ignore[method-assign]
    try:
        yield traffic
    finally:
        requests.Session.request = send_request  # type: ignore[method-assign]
        logger.removeHandler(handler)
