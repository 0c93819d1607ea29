"""The child process delivers to a real SMTP server and to HTTP servers, and tells nothing of a URL."""

import json
import re
import smtplib
from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from support.etcd_lab import free_port
from support.notification_services import problems, send_order
from support.repository import ROOT
from support.smtp_server import SPAM_WORD, Mail, mail_url, smtp_server

from pyswarm.common.types import EPOCH
from pyswarm.common.types.notify import Notification
from pyswarm.common.types.status import Severity
from pyswarm.manager.monitoring.notify.delivery import deliver
from pyswarm.manager.monitoring.notify.message import message_of
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder, DeliveryOutcome, Result, failure_in

DOWN = Notification(
    event="problem",
    id="node/n",
    severity=Severity.ERROR,
    time=EPOCH,
    title="Node h1 is down",
    commands=("pyswarm node failover h1",),
)
MESSAGE = msgspec.json.encode(message_of([DOWN], "swarm", "h2"))


class Server:
    """Answers with the status that the path names, or else with 200."""

    addr: str

    def __init__(self) -> None:
        self.requests: list[tuple[str, Any, bytes]] = []

    async def handle(self, request: web.BaseRequest) -> web.Response:
        self.requests.append((f"{request.method} {request.path_qs}", request.headers, await request.read()))
        status = int(request.path[1:4]) if request.path[1:4].isdigit() else 200
        return web.Response(status=status, headers={"Location": "/"}, text=request.path)


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    made = Server()
    async with RawTestServer(made.handle) as running:
        made.addr = f"127.0.0.1:{running.port}"
        yield made


async def test_mail() -> None:
    port, mails = free_port("127.0.0.1"), list[Mail]()
    with smtp_server(port, mails.append):
        assert await deliver(DeliveryOrder("send", mail_url(port), MESSAGE)) == DeliveryOutcome()
        refused = await deliver(DeliveryOrder("send", mail_url(port, "unknown@example.org"), MESSAGE))

    assert [mail["subject"] for mail in mails] == ["[pyswarm] ERROR: Node h1 is down"]
    assert "$ pyswarm node failover h1" in mails[0]["text"].splitlines()
    assert refused == DeliveryOutcome(Result.FAILED, "the mail server answered with code 550")
    unreachable = await deliver(DeliveryOrder("send", mail_url(port), MESSAGE))
    assert unreachable == DeliveryOutcome(Result.FAILED, "the server refused the connection")


async def test_a_mail_that_is_too_large_for_the_server_is_shortened() -> None:
    port, mails = free_port("127.0.0.1"), list[Mail]()
    with smtp_server(port, mails.append, limit_bytes=5000):
        assert await deliver(send_order(mail_url(port), problems(100))) == DeliveryOutcome()

    assert [mail["subject"] for mail in mails] == ["[pyswarm] ERROR: Service app0 keeps failing (and 99 more)"]


async def test_a_mail_that_a_spam_filter_refuses_is_sent_without_names() -> None:
    port, mails = free_port("127.0.0.1"), list[Mail]()
    suspect = msgspec.structs.replace(DOWN, title=f"Domain {SPAM_WORD}.example.org is unavailable")
    with smtp_server(port, mails.append):
        assert await deliver(send_order(mail_url(port), [suspect])) == DeliveryOutcome()

    assert [mail["subject"] for mail in mails] == ["[pyswarm] ERROR: 1"]


@pytest.mark.parametrize(
    ("code", "reply", "result"),
    [
        (550, b"5.7.1 message content rejected", Result.GIVEN_UP),
        (554, b"5.6.0 Invalid message", Result.GIVEN_UP),
        (550, b"5.7.1 This message isn't accepted, as it is likely unsolicited mail", Result.GIVEN_UP),
        (554, b"5.7.1 Service unavailable; Client host blocked using zen.spamhaus.org", Result.FAILED),
        (554, b"5.7.1 <spam@example.org>: Relay access denied", Result.FAILED),
        (451, b"4.7.1 The spam filter is not available", Result.FAILED),
    ],
)
def test_only_a_mail_that_is_refused_for_its_content_is_given_up(code: int, reply: bytes, result: Result) -> None:
    assert failure_in(f"Socket Exception: {smtplib.SMTPDataError(code, reply)}").result is result


async def test_a_mail_that_one_recipient_has_got_is_not_repeated() -> None:
    port, mails = free_port("127.0.0.1"), list[Mail]()
    with smtp_server(port, mails.append):
        outcome = await deliver(
            DeliveryOrder("send", mail_url(port, "ops@example.org,unknown@example.org"), MESSAGE)
        )

    assert len(mails) == 1
    assert outcome.result is Result.GIVEN_UP
    assert outcome.error == "only some recipients have got it, as the mail server answered with code 550"


async def test_a_plain_url_gets_the_documented_json(server: Server) -> None:
    assert (
        await deliver(DeliveryOrder("send", f"http://ann:p%40ss@{server.addr}/hook?key=1", MESSAGE))
        == DeliveryOutcome()
    )
    assert await deliver(DeliveryOrder("ping", f"http://{server.addr}/abc")) == DeliveryOutcome()

    (line, headers, body), ping = server.requests
    assert (line, ping[0], headers["Authorization"]) == ("POST /hook?key=1", "GET /abc", "Basic YW5uOnBAc3M=")
    page = (ROOT / "docs/reference/notifications.md").read_text()
    sent, documented = json.loads(body), json.loads(re.findall(r"```json\n(.*?)```", page, re.DOTALL)[0])
    assert list(sent) == list(documented)
    assert list(sent["Notifications"][0]) == list(documented["Notifications"][0])


@pytest.mark.parametrize(("scheme", "status"), [("http", 302), ("http", 500), ("json", 403)])
async def test_a_failure_has_only_the_status(server: Server, scheme: str, status: int) -> None:
    outcome = await deliver(DeliveryOrder("send", f"{scheme}://{server.addr}/{status}/s3cret", MESSAGE))

    assert outcome == DeliveryOutcome(Result.FAILED, f"the server answered with HTTP status {status}")


@pytest.mark.parametrize("url", ["nosuch://s3cret", "http://127.0.0.1:s3cret/", "https:///s3cret"])
async def test_an_invalid_url_is_not_quoted(url: str) -> None:
    error = (await deliver(DeliveryOrder("check", url))).error

    assert "URL" in error
    assert "s3cret" not in error


@pytest.mark.parametrize(("url", "library"), [("mqtts://h/s3cret", "paho-mqtt"), ("xmpp://a:s3cret@h", "slixmpp")])
async def test_a_url_that_needs_a_missing_library_names_it(url: str, library: str) -> None:
    error = (await deliver(DeliveryOrder("check", url))).error

    assert f"needs the Python library {library}" in error
    assert f'-m pip install "{library}' in error
    assert "s3cret" not in error
