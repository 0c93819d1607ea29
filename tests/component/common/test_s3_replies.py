"""The S3 client against a server that sends too much, or refuses in the ways of providers."""

import gzip
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain, repeat

import pytest

from pyswarm.common.backupstores import s3, s3_connections
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types.backup_store import BackupStore, S3Credentials

MIB = 1024**2
OK = b"HTTP/1.1 200 OK\r\n"
LONG_LINE = b"Padding: " + b"x" * 32_000 + b"\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


class Server(ThreadingHTTPServer):
    """Answers each request with the pieces that ``reply`` returns for it, and closes the connection."""

    reply: Callable[[BaseHTTPRequestHandler], Iterable[bytes]]

    def store(self, query: str = "?region=here", scheme: str = "s3+http") -> S3Store:
        return store_at(f"{scheme}://127.0.0.1:{self.server_port}/bucket{query}")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with suppress(OSError):
            self.wfile.writelines(self.server.reply(self))

    do_PUT = do_GET


def store_at(url: str) -> S3Store:
    return S3Store(BackupStore(name="s", url=url, credentials=S3Credentials(access_key="a", secret_key="b")))


def response(status: int, body: bytes, header: str = "Content-Type: application/xml") -> list[bytes]:
    return [f"HTTP/1.0 {status} X\r\n{header}\r\nContent-Length: {len(body)}\r\n\r\n".encode(), body]


def error(status: int, code: str, more: str = "") -> list[bytes]:
    return response(status, f"<Error><Code>{code}</Code>{more}</Error>".encode())


def page(entries: bytes) -> list[bytes]:
    return response(200, b"<List><Name>bucket</Name><IsTruncated>true</IsTruncated>%b</List>" % entries)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(s3, "_RETRY_PAUSES_S", (0.0, 0.0))
    with Server(("127.0.0.1", 0), Handler) as made:
        threading.Thread(target=made.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        yield made
        made.shutdown()


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        pytest.param(OK + b"\r\n", b"x", id="body"),
        pytest.param(OK + b"Content-Length: 99999999999999\r\n\r\n", b"x", id="announced"),
        pytest.param(CHUNKED + b"ffffffffffff\r\n", b"x", id="chunk"),
        # The lines are long, so that the size ends the response before the count of newer releases of Python does.
        pytest.param(CHUNKED + b"0\r\n", LONG_LINE, id="trailers"),
        pytest.param(b"", b"HTTP/1.1 100 Continue\r\n" + LONG_LINE + b"\r\n", id="interim responses"),
        pytest.param(b"HTTP/1.1 403 Forbidden\r\n\r\n", b"x", id="error"),
    ],
)
def test_an_endless_response_is_refused(server: Server, start: bytes, repeated: bytes) -> None:
    server.reply = lambda _: chain([start], repeat(repeated * (4096 // len(repeated) + 1)))
    with pytest.raises(FailedPrecondition, match=r"backup store s .*: the response is larger than 2 MiB$"):
        server.store().sizes("volumes")


def test_a_download_is_as_large_as_was_asked_for_and_its_error_is_small(server: Server) -> None:
    server.reply = lambda _: response(206, bytes(3 * MIB))
    assert len(server.store().get("a", 0, 3 * MIB)) == 3 * MIB
    with pytest.raises(FailedPrecondition, match="more than the 100 bytes"):
        server.store().get("a", 0, 100)
    server.reply = lambda _: response(200, b"all of it")
    with pytest.raises(FailedPrecondition, match="ignores the range"):
        server.store().get("a", 1, 100)
    server.reply = lambda _: response(200, b"ll", "Content-Range: bytes 1-2/9")  # as rclone does
    assert server.store().get("a", 1, 2) == b"ll"
    server.reply = lambda _: response(404, bytes(3 * MIB))
    with pytest.raises(FailedPrecondition, match="larger than 2 MiB"):
        server.store().get("a")


def test_nothing_is_expanded(server: Server) -> None:
    packed = gzip.compress(bytes(MIB))
    server.reply = lambda _: response(200, packed, "Content-Encoding: gzip")
    assert server.store().get("a") == packed
    server.reply = lambda _: response(200, b'<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>')
    with pytest.raises(FailedPrecondition, match="XML entities"):
        server.store().sizes("volumes")


def test_a_list_ends(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(s3_connections, "MAX_REQUESTS", 5)
    monkeypatch.setattr(s3, "MAX_LISTED_OBJECTS", 3)
    server.reply = lambda _: page(b"")
    with pytest.raises(FailedPrecondition, match="more than 5 pages"):
        server.store().sizes("volumes")
    server.reply = lambda _: page(b"<Contents><Key>volumes/a</Key></Contents>")
    with pytest.raises(FailedPrecondition, match="more than 3 objects"):
        server.store().sizes("volumes")


@pytest.mark.parametrize(
    "first",
    [
        error(400, "RequestTimeout"),
        error(503, "SlowDown"),
        response(502, b"<html>", "Content-Type: text/html"),
        [],
    ],
)
def test_an_interrupted_upload_is_repeated(server: Server, first: list[bytes]) -> None:
    replies = [first, response(200, b"")]
    server.reply = lambda _: replies.pop(0)
    server.store().put("a", b"1")
    assert not replies


def test_a_tls_connection_that_is_closed_may_pass() -> None:
    def hang_up() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    connection.recv(65536)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=hang_up, daemon=True).start()
        with pytest.raises(Unavailable, match=r"^the connection to .* broke"):
            store_at(f"s3://127.0.0.1:{listener.getsockname()[1]}/bucket").put("a", b"1")
        listener.shutdown(socket.SHUT_RDWR)


def test_a_key_needs_no_right_to_ask_for_the_region(server: Server) -> None:
    def reply(request: BaseHTTPRequestHandler) -> list[bytes]:
        if "location" in request.path:
            return error(403, "AccessDenied")
        if "/far-1/" not in request.headers["Authorization"]:
            return error(400, "AuthorizationHeaderMalformed", "<Region>far-1</Region>")
        return response(200, b"content")

    server.reply = reply
    assert server.store(query="").get("a") == b"content"


def test_a_bucket_in_the_place_of_the_server_is_explained(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_arguments: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(Unavailable, match="if my-bucket is the bucket, put the server before it"):
        store_at("s3://my-bucket/dir").sizes("volumes")
