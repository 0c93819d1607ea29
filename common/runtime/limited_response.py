"""Limits of size and time for a whole HTTP response, which neither requests nor urllib3 has.

They are counted on the socket, so they also end endless headers, trailers and interim responses.
"""

import io
import socket
import time
from contextlib import suppress
from http.client import HTTPResponse
from typing import Any


class ResponseTooLarge(Exception):
    """Raised if an HTTP response exceeds its size limit. It is no OSError, which urllib3 would report as a broken
    connection.
    """

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"the response is larger than {max_bytes / 1024**2:g} MiB")


class LimitedResponse(HTTPResponse):
    """An HTTP response with limits of size and time, to use as a connection's ``response_class``. It is never
    decompressed.

    Raises ResponseTooLarge after ``max_bytes``, to which a successful response may add ``content_bytes``. Raises
    TimeoutError if the socket's timeout passes before the next ``progress_bytes`` have arrived or, if
    ``progress_bytes`` is 0, before the whole response has arrived.
    """

    def __init__(
        self,
        sock: socket.socket,
        *args: Any,
        max_bytes: int,
        content_bytes: int = 0,
        progress_bytes: int = 0,
        **kwargs: Any,
    ) -> None:
        super().__init__(sock, *args, **kwargs)
        self._content_bytes = content_bytes
        self._reader = _Reader(self.fp.detach(), sock, max_bytes, progress_bytes)
        self.fp = io.BufferedReader(self._reader)

    def begin(self) -> None:
        super().begin()
        # No compression was asked for, and a compressed megabyte can hold gigabytes.
        del self.headers["Content-Encoding"]
        if self.status in (200, 206):
            self._reader.max_bytes += self._content_bytes
        # http.client would allocate the announced length at once.
        if (self.length or 0) > self._reader.max_bytes:
            raise ResponseTooLarge(self._reader.max_bytes)

    def read(self, amt: int | None = None) -> bytes:
        # http.client would also allocate the announced length of a chunk at once.
        return super().read(self._reader.max_bytes + 1 if amt is None and self.chunked else amt)


class _Reader(io.RawIOBase):
    """Reads a response from its socket, and enforces the limits of size and time of a ``LimitedResponse``."""

    def __init__(self, file: io.RawIOBase, sock: socket.socket, max_bytes: int, progress_bytes: int) -> None:
        self.max_bytes = max_bytes
        self._file = file
        self._sock = sock
        self._timeout_s = sock.gettimeout() or 0.0
        self._deadline_s = time.monotonic() + self._timeout_s
        self._progress_bytes = progress_bytes
        self._read_bytes = self._bytes_at_progress = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._receive(buffer)
        self._read_bytes += count
        if self._read_bytes > self.max_bytes:
            raise ResponseTooLarge(self.max_bytes)
        if 0 < self._progress_bytes <= self._read_bytes - self._bytes_at_progress:
            self._bytes_at_progress, self._deadline_s = self._read_bytes, time.monotonic() + self._timeout_s
        return count

    def _receive(self, buffer: Any) -> int:
        if (left_s := self._deadline_s - time.monotonic()) > 0:
            self._sock.settimeout(left_s)
            with suppress(TimeoutError):
                return self._file.readinto(buffer) or 0
        awaited = "progress" if self._progress_bytes else "complete response"
        raise TimeoutError(f"no {awaited} within {self._timeout_s:g} s")

    def close(self) -> None:
        self._file.close()
        super().close()
