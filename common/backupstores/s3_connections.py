"""The HTTP connections of the S3 client. A transfer times out when it stalls, not when it takes long, and each
response has a size limit.
"""

import socket
import ssl
import threading
from functools import partial
from typing import Any

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection

from pyswarm.common.backups.swarm_file import MAX_BACKUP_BYTES
from pyswarm.common.runtime.limited_response import LimitedResponse
from pyswarm.common.security.private_cas import accept_private_cas

#: A transfer may take any time, as long as ``PIECE_BYTES`` of it move in each such period.
STALL_TIMEOUT_S = 60.0
PIECE_BYTES = 64 * 1024
#: The limit for a response, without the content of an object. A page of a list, with 1,000 keys, has about 400 KB.
MAX_RESPONSE_BYTES = 2 * 1024**2
#: The swarm's own backup is the largest object.
MAX_OBJECT_BYTES = MAX_BACKUP_BYTES
#: The most HTTP requests in one operation. Only lists take many, and MinIO's client would follow empty pages for
#: ever.
MAX_REQUESTS = 5000
_CONNECT_TIMEOUT_S = 10.0
_MAX_CONNECTIONS = 8
#: A Python that was built for an old C library lacks this constant.
_TCP_NOTSENT_LOWAT = 25
_SOCKET_OPTIONS = [
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    # Otherwise the kernel takes megabytes at once, and sending them counts as waiting for the response.
    (socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, 4 * PIECE_BYTES),
]


class _Connection(HTTPConnection):
    """An HTTP connection with a size limit for responses. A transfer may take any time, and times out only when it
    stalls.
    """

    def request(self, *args: Any, **options: Any) -> None:
        # MinIO's client streams only the content of objects.
        content_bytes = 0 if options.get("preload_content", True) else MAX_OBJECT_BYTES
        self.response_class = partial(  # type: ignore[assignment]
            LimitedResponse, max_bytes=MAX_RESPONSE_BYTES, content_bytes=content_bytes, progress_bytes=PIECE_BYTES
        )
        super().request(*args, **options)

    def send(self, data: Any) -> None:
        """Sends the data in pieces, each of which may take ``STALL_TIMEOUT_S``. urllib3 would allow the whole body
        only the timeout for connecting.
        """
        if self.sock is None:
            self.connect()
        self.sock.settimeout(STALL_TIMEOUT_S)
        whole = memoryview(data)
        # A server that refuses a request may close the connection without reading it. urllib3 goes on to read the
        # refusal after these errors of plain sockets only.
        try:
            for start in range(0, len(whole), PIECE_BYTES):
                self.sock.sendall(whole[start : start + PIECE_BYTES])
        except ssl.SSLEOFError as exc:
            raise BrokenPipeError from exc


class _TlsConnection(_Connection, HTTPSConnection):
    pass


class S3Connections(urllib3.PoolManager):
    """The pool of HTTP connections that MinIO's client uses for one S3 backup store.

    It uses no proxy, follows no redirect and retries no request. It raises ValueError for a response, other than
    an object's content, that defines XML entities, and for a listing with more than ``MAX_REQUESTS`` pages.
    """

    def __init__(self, *, uses_tls: bool) -> None:
        accept_private_cas()
        super().__init__(
            maxsize=_MAX_CONNECTIONS,
            timeout=urllib3.Timeout(connect=_CONNECT_TIMEOUT_S, read=STALL_TIMEOUT_S),
            retries=False,
            socket_options=_SOCKET_OPTIONS,
            ssl_context=ssl.create_default_context() if uses_tls else None,
        )
        self._connection_class = _TlsConnection if uses_tls else _Connection
        self._operation = threading.local()
        #: Whether the server kept the object that was deleted last, as an old version.
        self.kept_deleted_object = False

    def begin_operation(self) -> None:
        """Resets this thread's count of requests, so that its next operation may make up to ``MAX_REQUESTS``."""
        self._operation.requests = 0

    def connection_from_context(self, request_context: dict[str, Any]) -> urllib3.HTTPConnectionPool:
        pool = super().connection_from_context(request_context)
        pool.ConnectionCls = self._connection_class
        return pool

    def urlopen(  # type: ignore[override]
        self, method: str, url: str, redirect: bool = False, **options: Any
    ) -> urllib3.BaseHTTPResponse:
        self._operation.requests += 1
        if self._operation.requests > MAX_REQUESTS:
            raise ValueError(f"a list has more than {MAX_REQUESTS} pages")
        response = super().urlopen(method, url, redirect, **options)
        is_content = not options["preload_content"] and response.status in (200, 206)
        if not is_content and b"<!ENTITY" in response.data:
            raise ValueError("its response defines XML entities")  # they expand a hundredfold
        # MinIO's client reads errors only with AWS's content type. Others, such as rclone, have another.
        if response.status >= 300 and response.headers.get("Content-Type", "").startswith("text/xml"):
            response.headers["Content-Type"] = "application/xml"
        if method == "DELETE" and response.status < 300:
            is_marked = response.headers.get("x-amz-delete-marker") == "true"
            self.kept_deleted_object = is_marked and response.headers.get("x-amz-version-id") != "null"
        return response
