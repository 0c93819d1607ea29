"""Mocks of the hosted services that get notifications, with their size limits, quotas and errors.

The delays between requests are Apprise's own. A mock adds the latency of a distant server.
"""

import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

import msgspec
import requests
from requests.adapters import HTTPAdapter

from pyswarm.common.types import EPOCH
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.status import Severity
from pyswarm.manager.monitoring.notify.message import message_of
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder

#: The one key that the mocks accept.
KEY = "k" * 30
_LATENCY_S = 0.05


@dataclass(frozen=True)
class Api:
    """The URL, limits and response statuses of a notification service to mock. Each path names a field of a
    request's body, with dots for nesting.
    """

    url: str
    text_path: str
    max_chars: dict[str, int]
    #: The number of messages after which the service answers 429, until its period is over.
    quota: int
    accepted_status: int = 200
    too_long_status: int = 400
    wrong_key_status: int = 401
    reply: dict[str, Any] = field(default_factory=dict)


_OPSGENIE_LIMITS = {"message": 130, "description": 15_000}
_OPSGENIE_REPLY = {"result": "Request will be processed", "requestId": "43a29c5c"}
APIS = {
    "discord": Api(f"discord://1234567890/{KEY}", "content", {"content": 2000}, 30, accepted_status=204),
    "jira": Api(f"jira://{KEY}", "description", _OPSGENIE_LIMITS, 100, 202, 422, reply=_OPSGENIE_REPLY),
    "opsgenie": Api(f"opsgenie://{KEY}", "description", _OPSGENIE_LIMITS, 100, 202, 422, reply=_OPSGENIE_REPLY),
    "pagerduty": Api(
        f"pagerduty://{KEY}@token", "payload.summary", {"payload.summary": 1024}, 120, 202, wrong_key_status=400
    ),
    "pushover": Api(
        f"pover://{'u' * 30}@{KEY}", "message", {"message": 1024, "title": 250}, 10_000, wrong_key_status=400
    ),
    "rocketchat": Api(
        f"rocket://aaaaaaaa/{KEY}@chat.test/?mode=webhook", "text", {"text": 5000}, 10, 200, 400, 404
    ),
    "telegram": Api(f"tgram://123456789:{KEY}/-1001", "text", {"text": 4096}, 20, reply={"ok": True}),
}
#: A user's own program, which has no limit until a test gives it one.
WEBHOOK = Api("", "Text", {}, 10_000, too_long_status=413)


class Service:
    """The state of a running mock of a notification service. ``accepted`` has the bodies that it accepted, and
    ``statuses`` the statuses of all its answers.
    """

    addr: str

    def __init__(self, api: Api) -> None:
        self.api = api
        self.quota_left = api.quota
        #: Returns whether the service objects to a raw body, as a proxy or a filter in front of it may.
        self.objects_to: Callable[[bytes], bool] = lambda _body: False
        self.accepted: list[dict[str, Any]] = []
        self.statuses: list[int] = []

    @property
    def texts(self) -> list[str]:
        """The texts of the accepted messages."""
        return [_field(body, self.api.text_path) for body in self.accepted]

    def answer(self, head: str, raw_body: bytes) -> int:
        """Returns the status for a request. ``head`` has its path and its headers."""
        text = raw_body.decode()
        body = json.loads(text) if text.startswith("{") else dict(parse_qsl(text))
        is_too_long = any(len(_field(body, path)) > limit for path, limit in self.api.max_chars.items())
        if KEY not in head + text:
            status = self.api.wrong_key_status
        elif not self.quota_left:
            status = 429
        elif is_too_long or self.objects_to(raw_body):
            status = self.api.too_long_status
        else:
            status = self.api.accepted_status
            self.quota_left -= 1
            self.accepted.append(body)
        self.statuses.append(status)
        return status


@contextmanager
def mocked(api: Api) -> Iterator[Service]:
    """Runs a mock on loopback. It gets all that this process sends with ``requests``, as Apprise does."""
    service = Service(api)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            time.sleep(_LATENCY_S)
            body = self.rfile.read(int(self.headers["Content-Length"]))
            status = service.answer(f"{self.path}\n{self.headers}", body)
            self.send_response(status)
            self.end_headers()
            if status != 204:
                self.wfile.write(json.dumps(api.reply if status < 300 else {"message": "refused"}).encode())

        def log_message(self, *_arguments: Any) -> None:
            """Prints nothing."""

    send = HTTPAdapter.send

    def send_to_mock(
        adapter: HTTPAdapter, request: requests.PreparedRequest, **_options: Any
    ) -> requests.Response:
        request.url = urlsplit(request.url or "")._replace(scheme="http", netloc=service.addr).geturl()
        return send(adapter, request, timeout=30)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        service.addr = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with mock.patch.object(HTTPAdapter, "send", send_to_mock):
                yield service
        finally:
            server.shutdown()


def problems(count: int, name: str = "app") -> list[Notification]:
    """Returns ``count`` notifications that each say that a service keeps failing."""
    return [
        Notification(
            event="problem",
            id=f"service/{number}",
            severity=Severity.ERROR,
            time=EPOCH,
            title=f"Service {name}{number} keeps failing",
            remedy="Read its log, and correct the image, command or settings.",
            commands=(f"pyswarm service logs {name}{number}",),
        )
        for number in range(count)
    ]


def send_order(url: str, notifications: Sequence[Notification]) -> DeliveryOrder:
    """Returns the order with which manager h2 sends notifications."""
    return DeliveryOrder("send", url, msgspec.json.encode(message_of(notifications, "swarm", "h2")))


def _field(body: Any, path: str) -> str:
    for key in path.split("."):
        body = body.get(key, {})
    return str(body or "")
