"""An HTTP server in a network namespace that receives a swarm's notifications."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from pyswarm.overlay.linux.netns import entered
from support.cluster import Cluster
from support.outside import Outside
from support.volume_commands import pyswarm


@contextmanager
def webhook_at(address: str, netns: AbstractContextManager[Any], receive: Callable[[Any], None]) -> Iterator[str]:
    """Listens at an address of the namespace that ``netns`` enters, and yields the URL. Prints the text of each
    message, and calls ``receive`` with each of its notifications.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            print(message["Text"], flush=True)
            for notification in message["Notifications"]:
                receive(notification)
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_args: object) -> None:
            pass

    with netns:
        server = ThreadingHTTPServer((address, 0), Handler)
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{address}:{server.server_port}/hook"
        finally:
            server.shutdown()


@contextmanager
def notifications_of(swarm: Cluster) -> Iterator[list[Any]]:
    """Has a swarm send its notifications to its lab's switch, and yields the list to which they are added."""
    received: list[Any] = []
    switch = entered(f"/run/netns/{swarm.lab.netns('sw')}")
    with webhook_at(Outside(swarm.lab).addr, switch, received.append) as url:
        pyswarm(swarm, "notify", "add", "ops", url)
        yield received
