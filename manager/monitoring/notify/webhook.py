"""Delivers notifications to plain ``http://`` and ``https://`` URLs. Runs in the child process that a manager
starts for each delivery.
"""

import base64
import http.client
import urllib.request
from urllib.parse import unquote, urlsplit

import msgspec

from pyswarm.common.version import VERSION
from pyswarm.manager.monitoring.notify.message import Message, reduced
from pyswarm.manager.monitoring.notify.protocol import (
    DeliveryOrder,
    DeliveryOutcome,
    OutOfTime,
    Result,
    failure_in,
)

_HTTP_TIMEOUT_S = 10.0
_INVALID = "the URL needs a host and a valid port, and other characters than ASCII or spaces must be encoded"


def call_url(order: DeliveryOrder) -> DeliveryOutcome:
    """Validates a plain HTTP or HTTPS URL, pings it with a GET request, or posts a notification message to it, as
    the order's ``action`` says. Returns the outcome.

    A message that is refused for its size or content is posted once more, with only counts in place of its texts.
    """
    if not _is_valid(order.url):
        return DeliveryOutcome(Result.FAILED, _INVALID)
    if order.action == "check":
        return DeliveryOutcome()
    outcome = _request(order.url, order.message and _without_subjects(order.message))
    if outcome.result is not Result.GIVEN_UP:
        return outcome
    if order.action == "ping":
        return DeliveryOutcome(Result.FAILED, outcome.error)  # a heartbeat has no content to give up
    message = msgspec.json.decode(order.message, type=Message)
    return _request(order.url, _without_subjects(msgspec.json.encode(reduced(message))))


def _without_subjects(message: bytes) -> bytes:
    """Returns a message's JSON with only its documented fields."""
    fields = msgspec.json.decode(message)
    fields.pop("Subjects", None)
    return msgspec.json.encode(fields)


def _is_valid(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return bool(parts.hostname) and parts.port != 0 and url.isascii() and " " not in url
    except ValueError:
        return False


def _request(url: str, body: bytes) -> DeliveryOutcome:
    """Sends a POST request, or a GET request if the body is empty."""
    parts = urlsplit(url)
    address = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
    request = urllib.request.Request(address, body or None)  # noqa: S310 - the scheme is HTTP's
    request.add_header("User-Agent", f"pyswarm/{VERSION}")
    if body:
        request.add_header("Content-Type", "application/json")
    if parts.username is not None:
        login = base64.b64encode(unquote(f"{parts.username}:{parts.password or ''}").encode()).decode()
        request.add_header("Authorization", f"Basic {login}")
    try:
        urllib.request.build_opener(_NoRedirects).open(request, timeout=_HTTP_TIMEOUT_S).close()
    except (OSError, ValueError, http.client.HTTPException, OutOfTime) as exc:
        return failure_in(str(exc))
    return DeliveryOutcome()


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Keeps urllib from following redirects. A redirected POST would lose its body, and still count as
    delivered.
    """

    def redirect_request(self, *_args: object, **_kwargs: object) -> None:
        return None
