"""A plain Docker Engine in memory, which records each request and accepts it."""

import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path

READING = ("GET", "HEAD")


class PlainEngine(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    """A fake Docker Engine on a unix socket, which records each request and answers 200. ``server`` is the Server
    header of its next answers.
    """

    daemon_threads = True

    def __init__(self, path: Path) -> None:
        super().__init__(str(path), _Handler)
        self.host = f"unix://{path}"
        self.server = "Docker/28.2.2 (linux)"
        #: After how many answers it closes a connection; 0: never.
        self.closes_after = 0
        #: It answers nobody before this is set.
        self.answering = threading.Event()
        self.answering.set()
        #: The method and path of each request.
        self.seen: list[tuple[str, str]] = []

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignores that a client has gone."""

    @property
    def changes(self) -> list[tuple[str, str]]:
        """Returns the requests that change something."""
        return [(method, path) for method, path in self.seen if method not in READING]


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: PlainEngine

    def address_string(self) -> str:
        return "unix"

    def log_message(self, *_args: object) -> None:
        """Prints nothing, as tests read ``seen``."""

    def version_string(self) -> str:
        return self.server.server

    def setup(self) -> None:
        super().setup()
        self._answers = 0

    def _answer(self) -> None:
        self.server.seen.append((self.command, self.path))
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.answering.wait()
        self._answers += 1
        body = b"" if self.command == "HEAD" else b"{}\n"
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        if self._answers == self.server.closes_after:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = _answer


@contextmanager
def plain_engine(folder: Path) -> Iterator[PlainEngine]:
    """Runs an engine on a socket in ``folder``."""
    with PlainEngine(folder / "plain.sock") as engine:
        thread = threading.Thread(target=engine.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        try:
            yield engine
        finally:
            engine.answering.set()
            engine.shutdown()
            thread.join()
