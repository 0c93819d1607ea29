"""The dashboard's HTTP server, and the guards that keep other users of this machine and other websites out.

The page has a random access token in its URL's fragment and sends it in a header. A cookie would also go to every
other server on 127.0.0.1, as cookies ignore ports. The static files are public, so they need no token.
"""

import json
import re
import secrets
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.parse import parse_qsl

from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.changes import RecentEvents
from pyswarm.cli.dashboard.connections import ClientPool
from pyswarm.cli.dashboard.request import PageRequest
from pyswarm.cli.dashboard.routes import ROUTES
from pyswarm.cli.dashboard.shell import hang_up_all
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon, NotPyswarm
from pyswarm.common.runtime.connection_limit import ConnectionLimit

STATIC = Path(__file__).with_name("static")
_CONTENT_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
#: The accepted values of the Host header. Any port is allowed, as `ssh -L` may forward another one. Any other name
#: is a site that has pointed its DNS at 127.0.0.1.
_LOOPBACK_HOST = re.compile(r"(127\.0\.0\.1|localhost)(:[0-9]+)?")
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; connect-src 'self'; img-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS = {
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
_MAX_BODY_BYTES = 1 << 20
_IDLE_TIMEOUT_S = 60.0
#: The limit of open connections, each of which has a thread. A browser opens six, and macOS allows a process 256
#: open files.
MAX_CONNECTIONS = 64


class DashboardServer(ThreadingTCPServer):
    """The HTTP server on 127.0.0.1 that serves the dashboard for the swarm at ``host``. The constructor raises
    OSError if the port is taken.
    """

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64

    def __init__(self, host: DaemonHost, port: int) -> None:
        self.token = secrets.token_urlsafe(32)
        self.swarm = ClientPool(host)
        self.changes = RecentEvents(host)
        self.files = {
            f"/{path.relative_to(STATIC).as_posix()}": path
            for path in STATIC.rglob("*")
            if path.suffix in _CONTENT_TYPES
        } | {"/": STATIC / "index.html"}
        self._open, self._open_lock = ConnectionLimit(MAX_CONNECTIONS), threading.Lock()
        super().__init__(("127.0.0.1", port), _DashboardHandler)
        # This starts before any page asks, because ssh ends a connection that has no session, and the user would
        # have to log in again.
        self.changes.start()

    @property
    def url(self) -> str:
        """The URL of the dashboard's page, with the access token in its fragment."""
        return f"http://127.0.0.1:{self.server_address[1]}/#token={self.token}"

    def verify_request(self, request: Any, client_address: Any) -> bool:
        with self._open_lock:
            return self._open.admit(request, "", lambda: _hang_up(request))

    def close_request(self, request: Any) -> None:
        with self._open_lock:
            self._open.release(request)
        super().close_request(request)

    @contextmanager
    def busy(self, connection: socket.socket) -> Iterator[None]:
        """Marks a connection as busy during the block, so that it is not closed to make room for another."""
        with self._open_lock:
            self._open.set_busy(connection)
        try:
            yield
        finally:
            with self._open_lock:
                self._open.set_idle(connection)

    def server_close(self) -> None:
        super().server_close()
        with closing(self.swarm), closing(self.changes):
            hang_up_all(self.swarm.host)


def _hang_up(connection: socket.socket) -> None:
    """Shuts a connection down, which also wakes the thread that reads from it."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


class _Refused(Exception):
    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class _DashboardHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = _IDLE_TIMEOUT_S
    server: DashboardServer
    _is_streaming = False

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *args: Any) -> None:
        """Prints nothing: the page shows errors, and requests are of no interest."""

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        try:
            self._check_site()
            if path.startswith("/api/"):
                self._check_token()
                with self.server.busy(self.connection):
                    self._call(path.removeprefix("/api"), query)
            else:
                self._send_file(path)
        except _Refused as exc:
            # The request's body has not been read, so the connection cannot be reused.
            self.close_connection = True
            self._send_json(exc.status, {"message": str(exc)})

    def do_POST(self) -> None:
        self.do_GET()

    def _check_site(self) -> None:
        """Refuses a request whose Host is not loopback, or whose Origin is another site."""
        host, origin = self.headers.get("Host", ""), self.headers.get("Origin")
        if not _LOOPBACK_HOST.fullmatch(host):
            raise _Refused(HTTPStatus.FORBIDDEN, "the dashboard answers only as 127.0.0.1 or localhost")
        if origin not in (None, f"http://{host}"):
            raise _Refused(HTTPStatus.FORBIDDEN, "the dashboard answers only to its own page")

    def _check_token(self) -> None:
        given = self.headers.get("Authorization", "")
        if not secrets.compare_digest(given.encode(), f"Bearer {self.server.token}".encode()):
            raise _Refused(HTTPStatus.UNAUTHORIZED, "open the address that 'pyswarm dashboard' printed")

    def _send_file(self, path: str) -> None:
        file = self.server.files.get(path)
        if file is None or self.command != "GET":
            raise _Refused(HTTPStatus.NOT_FOUND, "page not found")
        # xterm.js writes style elements, which the policy allows only with the page's nonce.
        nonce = secrets.token_urlsafe(16)
        body = file.read_bytes()
        if file.suffix == ".html":
            body = body.replace(b"{nonce}", nonce.encode())
        self._send(HTTPStatus.OK, _CONTENT_TYPES[file.suffix], body, nonce)

    def _call(self, path: str, query: str) -> None:
        """Runs the handler of the API route that matches ``path``, and sends its result or its error as JSON,
        unless the handler has answered with a stream.
        """
        for route in ROUTES:
            if (params := route.match(self.command, path)) is not None:
                break
        else:
            raise _Refused(HTTPStatus.NOT_FOUND, "the dashboard does not pass this request on")
        server = self.server
        request = PageRequest(params, parse_qsl(query), self._body(), server.swarm, server.changes, self._stream)
        try:
            status, answer = int(HTTPStatus.OK), route.handler(request)
        except DaemonError as exc:
            status, answer = exc.status, {"message": str(exc), "code": exc.code}
        except (NoDaemon, NotPyswarm) as exc:
            status, answer = HTTPStatus.BAD_GATEWAY, {"message": str(exc), "code": "unreachable"}
        except CliError as exc:
            status, answer = HTTPStatus.BAD_REQUEST, {"message": str(exc)}
        # A stream that has failed lacks its last chunk, which is how the page knows.
        if not self._is_streaming:
            self._send_json(status, answer)

    def _body(self) -> bytes:
        length = self.headers.get("Content-Length", "0")
        if "Transfer-Encoding" in self.headers or not re.fullmatch(r"[0-9]{1,9}", length):
            raise _Refused(HTTPStatus.LENGTH_REQUIRED, "the request needs a valid Content-Length")
        if int(length) > _MAX_BODY_BYTES:
            raise _Refused(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"a request may have {_MAX_BODY_BYTES} bytes")
        return self.rfile.read(int(length))

    def _stream(self, chunks: Iterable[bytes], on_hangup: Callable[[], None]) -> None:
        self._is_streaming = self.close_connection = True
        self._send_head(HTTPStatus.OK, "application/octet-stream", {"Transfer-Encoding": "chunked"})
        self.connection.settimeout(None)
        ended = threading.Event()

        def await_hangup() -> None:
            with suppress(OSError):
                self.connection.recv(1)
            if not ended.is_set():
                on_hangup()

        threading.Thread(target=await_hangup, name="hangup", daemon=True).start()
        try:
            for chunk in filter(None, chunks):
                self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            self.wfile.write(b"0\r\n\r\n")
        finally:
            ended.set()
            _hang_up(self.connection)

    def _send_json(self, status: int, value: Any) -> None:
        self._send(status, "application/json", json.dumps(value, separators=(",", ":")).encode())

    def _send(self, status: int, content_type: str, body: bytes, nonce: str = "") -> None:
        self._send_head(status, content_type, {"Content-Length": str(len(body))}, nonce)
        self.wfile.write(body)

    def _send_head(self, status: int, content_type: str, length: dict[str, str], nonce: str = "") -> None:
        self.send_response_only(status)
        policy = _POLICY.format(nonce=nonce or secrets.token_urlsafe(16))
        headers = {**_HEADERS, **length, "Content-Type": content_type, "Content-Security-Policy": policy}
        if self.close_connection:
            headers["Connection"] = "close"
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
