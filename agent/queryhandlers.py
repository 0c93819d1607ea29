"""The registry of the functions that answer the leader's queries. Each feature of the agent registers its own
handlers.
"""

import inspect
from collections.abc import Awaitable, Callable

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument
from pyswarm.proto.queries import Query, Reply, Request, decode_body, encode_body


class QueryHandlers:
    """Dispatches each of the leader's queries to the handler that is registered for its name."""

    def __init__(self) -> None:
        self._by_name: dict[str, Callable[[bytes], Awaitable[bytes]]] = {}

    def register(
        self, query: Query[Request, Reply], handler: Callable[[Request], Awaitable[Reply] | Reply]
    ) -> None:
        """Registers ``handler`` to answer ``query``. The handler runs on the event loop, so it must not block."""

        async def handle(body: bytes) -> bytes:
            try:
                request = decode_body(body, query.request)
            except UNREADABLE_DATA as exc:
                raise InvalidArgument(f"the query cannot be read: {exc}") from exc
            reply = handler(request)
            return encode_body(await reply if inspect.isawaitable(reply) else reply, query.reply)

        self._by_name[query.name] = handle

    async def handle(self, name: str, body: bytes) -> bytes:
        """Runs the handler of the query ``name``, and returns its encoded reply. Raises the handler's error, or
        InvalidArgument for an unknown or unreadable query.
        """
        handle = self._by_name.get(name)
        if handle is None:
            raise InvalidArgument(f'this node does not support "{name}"; it may run an older version')
        return await handle(body)
