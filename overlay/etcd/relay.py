"""Lets workers read the overlay's map out of etcd through a manager.

etcd itself lets everybody who may read anything also compact the history and make leases. So its members accept
only managers' certificates, and each manager serves two methods of etcd's protocol beside its own. A worker's
client cannot tell the difference. All workers of a manager share one watch (``feed``).
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio
from aetcd.rpc import rpc_pb2
from google.protobuf.message import DecodeError

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.security.tls import peer_identity
from pyswarm.overlay.etcd.channel import EtcdTLS, Identity, open_channel
from pyswarm.overlay.etcd.client import prefix_end
from pyswarm.overlay.etcd.codec import PREFIX, KeyLayout
from pyswarm.overlay.etcd.errors import EtcdError
from pyswarm.overlay.etcd.feed import RANGE, WATCH, MapFeed

RANGE_TIMEOUT_S = 10.0
#: The most keys in an answer. Clients ask for the rest by themselves.
MAX_KEYS = 500
#: A worker has one watch, and for a moment another after its connection broke.
MAX_WATCHES_EACH = 4


if TYPE_CHECKING:
    _Handler = grpc.GenericRpcHandler[Any, Any]
else:  # generic only in the type stubs
    _Handler = grpc.GenericRpcHandler


class MapRelay(_Handler):
    """Serves the map from the member of etcd at ``endpoint()``, which is empty while this manager has none."""

    def __init__(
        self, identity: Identity, endpoint: Callable[[], str], prefix: str = PREFIX, clock: Clock | None = None
    ) -> None:
        self._tls = EtcdTLS.of_identity(identity)
        self._endpoint = endpoint
        self._root = KeyLayout(prefix).root
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._watches: Counter[str] = Counter()
        self._clock: Clock = clock or SystemClock()
        self._owner = TaskGroupOwner("map-relay")
        self._feed: MapFeed | None = None

    async def close(self) -> None:
        """Closes the connections to etcd."""
        await self._owner.stop()
        channels, self._channels = list(self._channels.values()), {}
        for channel in channels:
            await channel.close(None)

    def service(self, handler_call_details: Any) -> Any:
        """The handler of a method; None for all but the two."""
        match handler_call_details.method:
            case method if method == RANGE:
                return grpc.unary_unary_rpc_method_handler(self._range)
            case method if method == WATCH:
                return grpc.stream_stream_rpc_method_handler(self._watch)
        return None

    async def _range(self, given: bytes, context: Any) -> bytes:
        try:
            request = rpc_pb2.RangeRequest.FromString(given)
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request cannot be read")
        await self._check(request, context)
        request.limit = min(request.limit or MAX_KEYS, MAX_KEYS)
        channel = await self._channel(context)
        try:
            call: Any = channel.unary_unary(RANGE, None, None)
            reply: bytes = await call(request.SerializeToString(), timeout=RANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            await context.abort(exc.code(), exc.details() or "")
        return reply

    async def _watch(self, messages: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        """One watch for each stream: what the client sends later is not read."""
        first = await anext(messages, b"")
        try:
            request = rpc_pb2.WatchRequest.FromString(first).create_request
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request cannot be read")
        await self._check(request, context)
        if (request.key, request.range_end) != (self._root, prefix_end(self._root)):
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "only the whole map can be watched")
        node_id = peer_identity(context).node_id
        if self._watches[node_id] >= MAX_WATCHES_EACH:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node has too many watches open already")
        feed = self._current_feed(await self._channel(context))
        self._watches[node_id] += 1
        try:
            async with aclosing(feed.follow(request.start_revision)) as responses:
                async for response in responses:
                    yield response
        except EtcdError as exc:
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(exc))
        finally:
            self._watches -= Counter([node_id])  # which drops a count of 0

    def _current_feed(self, channel: grpc.aio.Channel) -> MapFeed:
        """The watch that all workers share. The first one opens it."""
        if self._feed is None or self._feed.has_ended:
            self._feed = MapFeed(channel, self._root, self._clock)
            self._owner.spawn(self._feed.run(), "feed")
        return self._feed

    async def _check(self, asked: Any, context: Any) -> None:
        """Ends the call unless it is about keys of the map only."""
        last = asked.range_end or asked.key + b"\0"
        if not self._root <= asked.key < last <= prefix_end(self._root):
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

    async def _channel(self, context: Any) -> grpc.aio.Channel:
        endpoint = self._endpoint()
        if not endpoint:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this manager runs no etcd")
        if endpoint not in self._channels:
            self._channels[endpoint] = open_channel(endpoint, self._tls)
        return self._channels[endpoint]
