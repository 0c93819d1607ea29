"""HTTP answers that arrive in one piece or byte by byte."""

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader, RawIOBase
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.api.host import UnixTransport
from pyswarm.cli.api.http import ConnectionClosed, HttpConnection, HttpReply, NotHTTP, ReplyTooLarge

LENGTH = b"HTTP/1.1 200 OK\r\nServer: pyswarm/1\r\nContent-Length: 6\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n"


@contextmanager
def answering(folder: Path, answer: bytes, piece: int, times: int = 1) -> Iterator[HttpConnection]:
    """A server that sends this answer to each request, then closes the connection."""
    path = str(folder / "s")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()

        def serve() -> None:
            with listener.accept()[0] as client, suppress(ConnectionError):
                for _ in range(times):
                    client.recv(1 << 16)
                    for at in range(0, len(answer), piece):
                        client.sendall(answer[at : at + piece])

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        connection = HttpConnection(UnixTransport(path).open, 5.0)
        yield connection
        connection.close()
        thread.join(5)


@pytest.mark.parametrize("piece", [1, 3, 1000])
@pytest.mark.parametrize(
    ("answer", "closed"),
    [
        (LENGTH + b"abc\nde", False),
        (CHUNKED + b"4\r\nabc\n\r\n02;x=1\r\nde\r\n0\r\nTrailer: 1\r\n\r\n", False),
        (LENGTH.replace(b"Server", b"connection: close\r\nServer") + b"abc\nde", True),
        (LENGTH.replace(b"1.1", b"1.0") + b"abc\nde", True),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + LENGTH + b"abc\nde", False),
        (b"HTTP/1.1 200 OK\r\n\r\nabc\nde", True),
        (b"HTTP/1.0 200 OK\nServer: x\n\nabc\nde", True),
    ],
)
def test_http_bodies_are_read_whatever_their_framing(
    answer: bytes, closed: bool, piece: int, tmp_path: Path
) -> None:
    with answering(tmp_path, answer, piece) as connection:
        reply = connection.request("GET", "/", {}, None)
        assert reply.status == 200
        assert [reply.read_line(), reply.read_line(), reply.read_line()] == [b"abc\n", b"de", b""]
        assert (connection.sock is None) == closed


@pytest.mark.parametrize("answer", [LENGTH + b"abc\nde", CHUNKED + b"6\r\nabc\nde\r\n0\r\n\r\n"])
def test_several_answers_are_read_from_one_connection(answer: bytes, tmp_path: Path) -> None:
    with answering(tmp_path, answer, 1000, times=3) as connection:
        assert [connection.request("GET", "/", {}, b"{}").read() for _ in range(3)] == [b"abc\nde"] * 3


@pytest.mark.parametrize(
    ("method", "answer"),
    [
        ("HEAD", LENGTH),
        ("POST", b"HTTP/1.1 204 No Content\r\n\r\n"),
        ("GET", b"HTTP/1.1 304 Not Modified\r\n\r\n"),
        ("POST", b"HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n"),
    ],
)
def test_answers_without_a_body_are_read_as_empty(method: str, answer: bytes, tmp_path: Path) -> None:
    with answering(tmp_path, answer, 1000, times=2) as connection:
        for _ in range(2):
            assert connection.request(method, "/", {}, None).read() == b""


@pytest.mark.parametrize("answer", [b"", LENGTH[:30], LENGTH + b"abc", CHUNKED, CHUNKED + b"4\r\nab"])
def test_an_answer_that_breaks_off_is_an_error(answer: bytes, tmp_path: Path) -> None:
    with answering(tmp_path, answer, 1000) as connection, pytest.raises(ConnectionClosed):
        connection.request("GET", "/", {}, None).read()


@pytest.mark.parametrize("answer", [b"SSH-2.0-x\r\n", b"HTTP/1.1 OK\r\n\r\n", b"\0" * 99999, CHUNKED + b"zz\r\n"])
def test_an_answer_that_is_not_http_is_an_error(answer: bytes, tmp_path: Path) -> None:
    with answering(tmp_path, answer, 1000) as connection, pytest.raises(NotHTTP):
        connection.request("GET", "/", {}, None).read()


def test_line_breaks_in_a_path_or_a_header_value_are_refused(tmp_path: Path) -> None:
    connection = HttpConnection(UnixTransport(str(tmp_path / "nobody")).open, 5.0)
    for target, value in (("/", "a\r\nX: b"), ("/ \n", "a")):
        with pytest.raises(ValueError, match="characters"):
            connection.request("GET", target, {"X-Registry-Auth": value}, None)


def test_after_an_upgrade_the_connection_carries_raw_data(tmp_path: Path) -> None:
    answer = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n\x01\r\n\xff"
    with answering(tmp_path, answer, 1000) as connection:
        reply = connection.request("POST", "/exec/e/start", {"Upgrade": "tcp"}, b"{}")
        assert reply.status == 101
        assert reply.read() == b"\x01\r\n\xff"
        assert connection.server_pid == os.getpid()


@pytest.mark.parametrize("pieces", [2, 2000])
def test_a_body_is_sent_as_it_is_made_until_the_server_answers(tmp_path: Path, pieces: int) -> None:
    """The server reads only the beginning of a long body, then answers and closes the connection."""
    made = 0

    def write_body(send: Callable[[bytes], None]) -> None:
        nonlocal made
        for _ in range(pieces):
            send(b"x" * 10_000)
            made += 1

    with answering(tmp_path, LENGTH + b"abc\nde", 1000) as connection:
        assert connection.upload("PUT", "/", {}, write_body).read() == b"abc\nde"
    # The server may close the connection before it has got a short body as well.
    assert made < 2000


class Endless(RawIOBase):
    """An answer that begins with ``head``, and repeats ``filler`` without end."""

    def __init__(self, head: bytes, filler: bytes) -> None:
        self._next, self._filler = head, filler

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._next = self._next or self._filler * 1000
        data, self._next = self._next[: len(buffer)], self._next[len(buffer) :]
        buffer[: len(data)] = data
        return len(data)


@pytest.mark.parametrize(
    ("head", "filler", "error"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", b"x" * 100, ReplyTooLarge),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n", b"", ReplyTooLarge),
        (CHUNKED, b"40\r\n" + b"x" * 64 + b"\r\n", ReplyTooLarge),
        (CHUNKED + b"-1\r\n", b"x", NotHTTP),
        (CHUNKED + b"0\r\n", b"Trailer: 1\r\n", NotHTTP),
        (b"HTTP/1.1 200 OK\r\n", b"Name: 1\r\n", NotHTTP),
    ],
)
def test_an_answer_without_end_is_refused(head: bytes, filler: bytes, error: type[OSError]) -> None:
    with pytest.raises(error):
        HttpReply(BufferedReader(Endless(head, filler)), "GET", lambda: None).read(1 << 20)


def test_a_line_without_end_is_refused() -> None:
    reply = HttpReply(BufferedReader(Endless(b"HTTP/1.1 200 OK\r\n\r\n", b"x" * 100)), "GET", lambda: None)
    with pytest.raises(ReplyTooLarge, match="16 MiB"):
        reply.read_line()
