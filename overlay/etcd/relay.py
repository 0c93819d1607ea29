"""Lets workers read the overlay map from etcd through a manager.

etcd lets every user that may read anything also compact the history and create leases. So its members accept only
managers' certificates, and each manager serves etcd's methods Range and Watch beside its own API. A worker's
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

from pyswarm.common.errors import FailedPrecondition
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
#: The most watches that one node may have open. A worker has one, and for a moment a second after its connection
#: broke.
MAX_WATCHES_EACH = 4


if TYPE_CHECKING:
    _Handler = grpc.GenericRpcHandler[Any, Any]
else:  # generic only in the type stubs
    _Handler = grpc.GenericRpcHandler


class MapRelay(_Handler):
    """A gRPC handler on a manager that serves etcd's methods Range and Watch to workers, for the overlay's keys
    only.

    It reads from the etcd member at ``endpoint()``, which is empty while this manager runs no member. ``admit``
    gets the ID of each calling node, and raises FailedPrecondition if that node must not read the map.
    """

    def __init__(
        self,
        identity: Identity,
        endpoint: Callable[[], str],
        prefix: str = PREFIX,
        clock: Clock | None = None,
        admit: Callable[[str], None] = lambda _node_id: None,
    ) -> None:
        self._admit = admit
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
        """Returns the gRPC handler for etcd's method Range or Watch, and None for any other method."""
        match handler_call_details.method:
            case method if method == RANGE:
                return grpc.unary_unary_rpc_method_handler(self._range)
            case method if method == WATCH:
                return grpc.stream_stream_rpc_method_handler(self._watch)
        return None

    async def _range(self, raw_request: bytes, context: Any) -> bytes:
        try:
            request = rpc_pb2.RangeRequest.FromString(raw_request)
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request cannot be read")
        await self._require_admitted(context)
        await self._require_map_keys(request, context)
        request.limit = min(request.limit or MAX_KEYS, MAX_KEYS)
        channel = await self._channel(context)
        try:
            call: Any = channel.unary_unary(RANGE, None, None)
            reply: bytes = await call(request.SerializeToString(), timeout=RANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            await context.abort(exc.code(), exc.details() or "")
        return reply

    async def _watch(self, messages: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        """Serves a worker node's call of etcd's method Watch: yields the changes of all the overlay's keys, from
        the one watch of etcd that all workers of this manager share.

        Only the first request of the stream is read, so a stream has one watch.
        """
        first = await anext(messages, b"")
        try:
            request = rpc_pb2.WatchRequest.FromString(first).create_request
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request cannot be read")
        await self._require_admitted(context)
        await self._require_map_keys(request, context)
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
        """Returns the etcd watch that all workers share, and starts a new watch if none is running."""
        if self._feed is None or self._feed.has_ended:
            self._feed = MapFeed(channel, self._root, self._clock)
            self._owner.spawn(self._feed.run(), "feed")
        return self._feed

    async def _require_admitted(self, context: Any) -> None:
        """Aborts the gRPC call with FAILED_PRECONDITION if ``admit`` refuses the calling node."""
        try:
            self._admit(peer_identity(context).node_id)
        except FailedPrecondition as exc:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(exc))

    async def _require_map_keys(self, request: Any, context: Any) -> None:
        """Aborts the gRPC call with PERMISSION_DENIED unless all requested keys are under the overlay's prefix."""
        last = request.range_end or request.key + b"\0"
        if not self._root <= request.key < last <= prefix_end(self._root):
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

    async def _channel(self, context: Any) -> grpc.aio.Channel:
        endpoint = self._endpoint()
        if not endpoint:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this manager runs no etcd")
        if endpoint not in self._channels:
            self._channels[endpoint] = open_channel(endpoint, self._tls)
        return self._channels[endpoint]
