"""A small HTTP/1.1 client that is quick to import.

``http.client`` parses headers with the e-mail parser, whose import would take a fifth of a command's time.
"""

import socket
import struct
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from io import BufferedReader, BytesIO
from typing import Literal, Protocol

API_VERSION = "1.41"
_LONGEST_LINE_BYTES = 1 << 16
_MAX_HEADER_LINES = 200
#: The limit for a body that is read whole. A task takes about 2 kB in a list.
MAX_BODY_BYTES = 256 << 20
_MAX_BODY_LINE_BYTES = 16 << 20
#: The status after which the connection carries raw data instead of HTTP, in both directions.
SWITCHED = 101
#: The layout of ``SO_PEERCRED``: the peer's pid, uid and gid.
_PEER = struct.Struct("3i")

#: A function that produces a request's body, by passing each piece to the function that it is given.
WriteBody = Callable[[Callable[[bytes], None]], None]


class ConnectionClosed(ConnectionResetError):
    """The server closed the connection before an answer was complete."""


class NotHTTP(OSError):
    """The other side does not speak HTTP. ``first_line`` is what it sent in place of a status line. It is empty
    for other faults, such as an overlong line or an invalid chunk.
    """

    def __init__(self, first_line: str = "") -> None:
        super().__init__("the response is not HTTP")
        self.first_line = first_line


class ConnectionFailed(OSError):
    """TLS, SSH or the network failed. The text says why."""


class NoManager(ConnectionFailed):
    """No manager of a Docker context's swarm can be used. The exception's text is the complete message for the
    user.
    """


class ReplyTooLarge(OSError):
    """An answer exceeds the size that this client is willing to hold in memory."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(f"its answer is larger than {limit_bytes >> 20} MiB")


class SocketLike(Protocol):
    """The socket methods that the HTTP client needs. TLS and SSH connections provide them too."""

    def sendall(self, data: bytes, /) -> None: ...
    def shutdown(self, how: int, /) -> None: ...
    def makefile(self, mode: Literal["rb"], /) -> BufferedReader: ...
    def settimeout(self, timeout_s: float | None, /) -> None: ...
    def close(self) -> None: ...


def _peer_pid(sock: SocketLike) -> int:
    """Returns the pid of the process that listens on a Unix socket; 0 for other connections, and on other systems
    than Linux.
    """
    if sys.platform != "linux" or not isinstance(sock, socket.socket) or sock.family != socket.AF_UNIX:
        return 0
    return int(_PEER.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size))[0])


def request_head(method: str, target: str, headers: Mapping[str, str]) -> bytes:
    """Returns the request line and headers of an HTTP request as bytes. Raises ValueError for unprintable
    characters.
    """
    lines = [f"{method} {target} HTTP/1.1", "Host: localhost"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    if any(not line.isprintable() for line in lines):
        raise ValueError("the request has characters that are not allowed")
    return "\r\n".join([*lines, "", ""]).encode()


class HttpConnection:
    """An HTTP connection that carries one request at a time. The first request opens it, and the next request
    opens it again after it was closed.
    """

    def __init__(self, open_stream: Callable[[float], SocketLike], timeout_s: float) -> None:
        self._open_stream = open_stream
        self._timeout_s = timeout_s
        self._answers: BufferedReader | None = None
        #: The open socket, or None.
        self.sock: SocketLike | None = None
        #: The process that listened on the socket when the connection was last opened; 0 if it cannot be known.
        self.server_pid = 0
        #: Whether the last request only reads, so that it can be sent again.
        self.is_reading = False

    def request(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None) -> "HttpReply":
        """Sends a request, and waits for the head of the answer. Raises OSError."""
        self._send_head(method, target, headers, body)
        return self._reply(method)

    def upload(self, method: str, target: str, headers: Mapping[str, str], write_body: WriteBody) -> "HttpReply":
        """Sends a request whose body ``write_body`` produces in chunks, and returns the reply. If the server
        closes the connection before the body's end, the rest of the body is not sent.
        """
        self._send_head(method, target, {**headers, "Transfer-Encoding": "chunked"}, None)
        with suppress(BrokenPipeError, ConnectionResetError):
            write_body(self._send_chunk)
            self._send(b"0\r\n\r\n")
        return self._reply(method)

    def _send_chunk(self, data: bytes) -> None:
        if data:
            self._send(b"%x\r\n%b\r\n" % (len(data), data))

    def _send_head(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None) -> None:
        length = {} if body is None else {"Content-Length": str(len(body))}
        head = request_head(method, target, {**length, **headers})
        self.is_reading = method in ("GET", "HEAD")
        if self.sock is None or self._answers is None:
            self.sock = self._open_stream(self._timeout_s)
            self.server_pid = _peer_pid(self.sock)
            self._answers = self.sock.makefile("rb")
        self._send(head + (body or b""))

    def _send(self, data: bytes) -> None:
        if self.sock is not None:
            self.sock.sendall(data)

    def _reply(self, method: str) -> "HttpReply":
        if self._answers is None:
            raise ConnectionClosed
        return HttpReply(self._answers, method, self.close)

    def close(self) -> None:
        """Closes the connection; the next request opens it again."""
        if self.sock is not None:
            self.sock.close()
        if self._answers is not None:
            self._answers.close()
        self.sock = self._answers = None


class HttpReply:
    """An HTTP response. The constructor reads the status and the headers, and the body is read on demand. Header
    names are in lower case.

    ``close`` is called at the end of a response after which the server closes the connection.
    """

    def __init__(self, answers: BufferedReader, method: str, close: Callable[[], None]) -> None:
        self._close = close
        self._answers = answers
        version, self.status = "", 0
        while self.status < 200 and self.status != SWITCHED:  # an interim answer; the final one follows
            version, self.status = self._status()
            self.headers = self._read_headers()
        self._chunked = self.headers.get("transfer-encoding", "").lower() == "chunked"
        #: The bytes that are left of the body or, if the body is chunked, of the current chunk. None means that
        #: the body lasts until the server closes the connection.
        self._left_bytes: int | None = None
        length = self.headers.get("content-length", "")
        self._ended = method == "HEAD" or self.status in (204, 304)
        if self._chunked:
            self._left_bytes = 0
        elif length.isdecimal():
            self._left_bytes = int(length)
            self._ended = self._ended or not self._left_bytes
        kept = self.headers.get("connection", "").lower()
        self._closes = kept == "close" or (version == "HTTP/1.0" and kept != "keep-alive")
        self._closes = self._closes or (self._left_bytes is None and not self._ended)
        self._lines = b""
        if self._ended:
            self._end()

    def _status(self) -> tuple[str, int]:
        line = self._line()
        version, _, rest = line.partition(" ")
        if not version.startswith("HTTP/1.") or not rest[:3].isdecimal():
            raise NotHTTP(line)
        return version, int(rest[:3])

    def _read_headers(self) -> dict[str, str]:
        found: dict[str, str] = {}
        for _ in range(_MAX_HEADER_LINES):
            if not (line := self._line()):
                return found
            name, _, value = line.partition(":")
            found.setdefault(name.strip().lower(), value.strip())
        raise NotHTTP

    def _line(self) -> str:
        line = self._answers.readline(_LONGEST_LINE_BYTES)
        if len(line) == _LONGEST_LINE_BYTES:
            raise NotHTTP
        if not line.endswith(b"\n"):
            raise ConnectionClosed
        return line.decode("latin-1").rstrip("\r\n")

    def read(self, limit_bytes: int = MAX_BODY_BYTES) -> bytes:
        """Reads the rest of the body. Raises ReplyTooLarge if it exceeds ``limit_bytes``."""
        body = BytesIO()
        while body.tell() + (self._left_bytes or 0) <= limit_bytes:
            if not body.write(self.read_some()):
                return body.getvalue()
        raise ReplyTooLarge(limit_bytes)

    def read_raw(self) -> bytes:
        """Reads the raw data that has arrived on an upgraded connection (status ``SWITCHED``), and waits if there
        is none yet. Returns empty bytes at the end, and leaves the sending direction open.
        """
        return self._answers.read1(1 << 16)

    def read_some(self, most_bytes: int = 1 << 16) -> bytes:
        """Reads what has arrived of the body, waiting if there is nothing yet; empty at its end."""
        if self._ended:
            return b""
        if self._chunked and not self._left_bytes:
            self._left_bytes = self._next_chunk()
            if not self._left_bytes:
                self._end()
                return b""
        data = self._answers.read1(most_bytes if self._left_bytes is None else min(most_bytes, self._left_bytes))
        if self._left_bytes is None:
            if not data:
                self._end()
            return data
        if not data:
            raise ConnectionClosed
        self._left_bytes -= len(data)
        if not self._left_bytes:
            self._after_piece()
        return data

    def read_line(self) -> bytes:
        """Reads the next line of the body, including its end; empty at the end of the body."""
        parts, size_bytes = [self._lines], len(self._lines)
        while b"\n" not in parts[-1] and (data := self.read_some()):
            parts.append(data)
            if (size_bytes := size_bytes + len(data)) > _MAX_BODY_LINE_BYTES:
                raise ReplyTooLarge(_MAX_BODY_LINE_BYTES)
        line, end, self._lines = b"".join(parts).partition(b"\n")
        return line + end

    def _next_chunk(self) -> int:
        """Reads the header of the next chunk and returns the chunk's length; 0 at the end of the body."""
        try:
            length = int(self._line().partition(";")[0], 16)
        except ValueError as exc:
            raise NotHTTP from exc
        if length < 0:
            raise NotHTTP
        if not length:
            self._read_headers()  # headers may follow the last chunk
        return length

    def _after_piece(self) -> None:
        """Handles the end of a chunk, or of a body with a ``Content-Length``: reads the line end that follows the
        chunk, or marks the reply as ended.
        """
        if self._chunked:
            self._line()
        else:
            self._end()

    def _end(self) -> None:
        self._ended = True
        if self._closes:
            self._close()
