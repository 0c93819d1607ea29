"""Limits the size of a request's whole header while it arrives.

aiohttp limits only each line, and keeps 128 of them in memory before a handler sees the request.
"""

import asyncio
from http import HTTPStatus
from typing import Any, Final

from aiohttp import StreamReader
from aiohttp.streams import EMPTY_PAYLOAD

from pyswarm.common.docker.raw_errors import raw_error
from pyswarm.common.runtime.http_runner import LimitedConnection, LimitedServer

#: The limit for a request's whole header, which is the engine's limit too. Builds have their arguments in the
#: path, and the credentials of all registries in one header.
MAX_HEADER_BYTES: Final = 1024 * 1024
#: How long a refused client may go on sending. If the connection were closed at once, it would lose the answer.
_LINGER_S = 2.0
_REFUSAL = raw_error(
    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
    f"the request's header is too large: at most {MAX_HEADER_BYTES} bytes are allowed, with the path",
)


class HeaderLimitConnection(LimitedConnection):
    """An HTTP server connection that answers with status 431 when a request's header exceeds ``MAX_HEADER_BYTES``.
    If a request on the connection is still being handled at that moment, the connection is closed without that
    answer.

    The connection counts the received bytes that have yielded neither a request nor a part of a body. Such bytes
    are a header, or the trailer of a chunked body.
    """

    def __init__(self, server: LimitedServer, **options: Any) -> None:
        super().__init__(server, max_line_size=MAX_HEADER_BYTES, max_field_size=MAX_HEADER_BYTES, **options)
        self._body: StreamReader = EMPTY_PAYLOAD
        self._room_bytes = MAX_HEADER_BYTES
        self._refused = False

    def data_received(self, data: bytes) -> None:
        while not self._refused:
            part, data = data[: self._room_bytes], data[self._room_bytes :]
            self._parse(part)
            if not self._room_bytes:
                self._refuse()
            if not data:
                return

    def _parse(self, data: bytes) -> None:
        requests, body_bytes = self._request_count, self._body.total_bytes
        super().data_received(data)
        if self._request_count != requests:
            self._body = self._messages[-1][1]
        elif self._body.total_bytes == body_bytes and not self._upgraded:
            self._room_bytes -= len(data)
            return
        self._room_bytes = MAX_HEADER_BYTES

    def _refuse(self) -> None:
        self._refused = True
        if self.transport is None or self._request_in_progress or self._messages:
            # The refusal would be taken for the answer to an earlier request, or for a part of it.
            self.force_close()
            return
        self.transport.write(_REFUSAL)
        self.transport.write_eof()
        asyncio.get_running_loop().call_later(_LINGER_S, self.force_close)
