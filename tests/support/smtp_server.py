"""A real SMTP server. As a program, it prints each mail as a line of JSON."""

import json
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email import message_from_bytes, policy
from typing import Any

from aiosmtpd.controller import Controller

Mail = dict[str, str]
#: A mail with this word is refused as Rspamd refuses spam.
SPAM_WORD = "casino"
_POSTFIX_LIMIT_BYTES = 10_240_000


class _Handler:
    def __init__(self, receive: Callable[[Mail], None]) -> None:
        self._receive = receive

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        if "unknown@example.org" in envelope.rcpt_tos:
            return "550 unknown@example.org has no mailbox"
        mail: Any = message_from_bytes(envelope.content, policy=policy.default)
        text = mail.get_body(("plain",)).get_content()
        if SPAM_WORD in text:
            return "554 5.7.1 Spam message rejected"
        self._receive({"subject": str(mail["Subject"]), "text": text})
        return "250 OK"


def mail_url(port: int, to: str = "ops@example.org", addr: str = "127.0.0.1") -> str:
    return f"mailto://{addr}:{port}?smtp={addr}&from=swarm@example.org&to={to}"


@contextmanager
def smtp_server(
    port: int, receive: Callable[[Mail], None], addr: str = "127.0.0.1", limit_bytes: int = _POSTFIX_LIMIT_BYTES
) -> Iterator[None]:
    controller = Controller(
        _Handler(receive), addr, port, server_hostname="mail.test", ready_timeout=60, data_size_limit=limit_bytes
    )
    controller.start()
    try:
        yield
    finally:
        controller.stop()


if __name__ == "__main__":
    with smtp_server(int(sys.argv[1]), lambda mail: print(json.dumps(mail), flush=True), sys.argv[2]):
        print("ready", flush=True)
        threading.Event().wait()
