"""A small etcd v3 client on the generated stubs of the ``aetcd`` package.

Only what the overlay needs, and what the ready-made clients lack: mutual TLS, several endpoints, a deadline
on every call, and messages larger than gRPC's default. The certificate's CN is the etcd user; there are no
passwords. Why not a ready-made client: docs/adr/0002.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from typing import Any, TypeVar

import grpc
import msgspec
from aetcd.rpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.overlay.etcd.channel import EtcdTLS, open_channel, parse_endpoint
from pyswarm.overlay.etcd.errors import EtcdCompacted, EtcdDenied, EtcdUnavailable, translate

T = TypeVar("T")
_PAGE_KEYS = 2000
# With this metadata, a member closes the stream when it loses its leader, instead of staying silent on the
# minority side of a network partition.
_REQUIRE_LEADER = (("hasleader", "true"),)


class KeyValue(msgspec.Struct, frozen=True):
    """A key, its value, and the revision that wrote it."""

    key: bytes
    value: bytes
    mod_revision: int


class Listing(msgspec.Struct, frozen=True):
    """The result of listing a prefix in etcd: all its keys with their values, at one revision of one etcd
    cluster.
    """

    kvs: tuple[KeyValue, ...]
    revision: int
    cluster_id: int


class KeyChange(msgspec.Struct, frozen=True):
    """One change of a watched key; ``value`` is None when it was deleted."""

    key: bytes
    value: bytes | None


class WatchBatch(msgspec.Struct, frozen=True):
    """One response of an etcd watch: the changed keys up to and including ``revision``. The first batch of a watch
    has no changes, and tells which etcd cluster answered and at which revision its member is.
    """

    changes: tuple[KeyChange, ...]
    revision: int
    store_revision: int
    """The member's own revision when it sent this."""
    cluster_id: int


class Compare(msgspec.Struct, frozen=True):
    """A condition of an etcd transaction: the key's value must be less than ``less_than``, or, if that is None,
    the key must be absent.
    """

    key: bytes
    less_than: bytes | None = None


class TxnResult(msgspec.Struct, frozen=True):
    """The result of an etcd transaction: whether its conditions held, so that it was applied, and etcd's revision
    afterwards.
    """

    succeeded: bool
    revision: int
    cluster_id: int


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the etcd key range that covers all keys with this prefix."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


class EndpointChannel:
    """The gRPC channel to one etcd endpoint, with a stub for each of etcd's services."""

    def __init__(self, url: str, tls: EtcdTLS | None) -> None:
        self.url = url
        self.channel = open_channel(url, tls)
        self.kv: Any = rpc_pb2_grpc.KVStub(self.channel)
        self.watch: Any = rpc_pb2_grpc.WatchStub(self.channel)
        self.auth: Any = rpc_pb2_grpc.AuthStub(self.channel)
        self.cluster: Any = rpc_pb2_grpc.ClusterStub(self.channel)
        self.maintenance: Any = rpc_pb2_grpc.MaintenanceStub(self.channel)
        self.closed = False

    async def close(self) -> None:
        """Closes the connection and ends the calls on it."""
        self.closed = True
        await self.channel.close(None)

    def lost(self) -> bool:
        """Returns whether a CancelledError that was just caught came from closing this channel, and not from a
        cancellation of the current task.

        gRPC reports calls on a closed channel as cancelled, which looks as if the waiting task was cancelled.
        """
        task = asyncio.current_task()
        return self.closed and task is not None and not task.cancelling()


class EtcdClient:
    """An etcd v3 client that fails over between endpoints. It sends calls to the endpoint that answered last. If
    that endpoint is unavailable, a call tries each other endpoint once.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: EtcdTLS | None,
        *,
        timeout_s: float = 3.0,
        clock: Clock | None = None,
    ) -> None:
        self._tls = tls
        self._timeout_s = timeout_s
        self._clock: Clock = clock or SystemClock()
        self._links: dict[str, EndpointChannel] = {}
        self._endpoints: tuple[str, ...] = ()
        self._current = 0
        self._set(endpoints)

    def _set(self, endpoints: Sequence[str]) -> None:
        for url in endpoints:
            parse_endpoint(url)
        self._endpoints = tuple(dict.fromkeys(endpoints))
        self._current = 0

    async def set_endpoints(self, endpoints: Sequence[str]) -> None:
        """Replaces the list of etcd endpoints, and closes the connections to removed endpoints. A watch on such a
        connection raises EtcdUnavailable, and a request through `call` goes on to another endpoint.
        """
        if tuple(dict.fromkeys(endpoints)) == self._endpoints:
            return
        keep = self._endpoints[self._current % len(self._endpoints)] if self._endpoints else ""
        self._set(endpoints)
        if keep in self._endpoints:
            self._current = self._endpoints.index(keep)
        for url in [u for u in self._links if u not in self._endpoints]:
            await self._links.pop(url).close()

    async def set_tls(self, tls: EtcdTLS | None) -> None:
        """Sets new TLS credentials, as after a certificate was renewed. If they differ, open connections are
        closed, and later calls and watches reconnect with the new credentials.
        """
        if tls == self._tls:
            return
        self._tls = tls
        links, self._links = list(self._links.values()), {}
        for link in links:
            await link.close()

    async def close(self) -> None:
        """Closes every connection."""
        links, self._links = list(self._links.values()), {}
        for link in links:
            await link.close()

    def link(self, url: str) -> EndpointChannel:
        """Returns the channel to one endpoint, and opens it if necessary. Use it for calls that must reach that
        very member.
        """
        if url not in self._links:
            self._links[url] = EndpointChannel(url, self._tls)
        return self._links[url]

    def _next_link(self) -> EndpointChannel:
        if not self._endpoints:
            raise EtcdUnavailable("no etcd endpoint is known")
        return self.link(self._endpoints[self._current % len(self._endpoints)])

    def _move_on(self, failed: EndpointChannel) -> None:
        """Switches to the next endpoint, unless another call has done so already."""
        if self._endpoints and self._endpoints[self._current % len(self._endpoints)] == failed.url:
            self._current = (self._current + 1) % len(self._endpoints)

    async def call(
        self, what: Callable[[EndpointChannel, float], Awaitable[T]], timeout_s: float | None = None
    ) -> T:
        """Runs the request ``what`` on one endpoint after the other, and returns the first answer. Raises
        EtcdUnavailable if no endpoint answers, and another EtcdError if etcd rejects the request.

        ``what`` gets a channel and a timeout in seconds. It must be safe to retry, as a read or a conditional
        transaction is.
        """
        deadline = self._clock.monotonic() + (timeout_s or self._timeout_s) * max(1, len(self._endpoints))
        error: Exception | None = None
        for _ in range(max(1, len(self._endpoints))):
            left_s = min(timeout_s or self._timeout_s, deadline - self._clock.monotonic())
            if left_s <= 0:
                break
            link = self._next_link()
            try:
                return await self.on(link, what, left_s)
            except EtcdUnavailable as exc:
                error = exc
                self._move_on(link)
        raise error or EtcdUnavailable("etcd does not answer in time")

    @staticmethod
    async def on(
        link: EndpointChannel, what: Callable[[EndpointChannel, float], Awaitable[T]], timeout_s: float
    ) -> T:
        """Runs the request ``what`` on this one endpoint, without a retry, and returns its result. gRPC's errors
        are raised as EtcdError.
        """
        try:
            return await what(link, timeout_s)
        except grpc.aio.AioRpcError as exc:
            raise translate(exc, link.url) from exc
        except grpc.aio.UsageError as exc:
            raise EtcdUnavailable(f"the connection to etcd at {link.url} was closed") from exc
        except asyncio.CancelledError as exc:
            if not link.lost():
                raise
            raise EtcdUnavailable(f"the connection to etcd at {link.url} was closed") from exc

    async def get(self, key: bytes) -> KeyValue | None:
        """Returns a key with its value, or None."""
        response = await self.call(lambda ln, t: ln.kv.Range(rpc_pb2.RangeRequest(key=key), timeout=t))
        return _key_value(response.kvs[0]) if response.kvs else None

    async def list(self, prefix: bytes, page_keys: int = _PAGE_KEYS) -> Listing:
        """Returns every key that begins with ``prefix``, read in pages, all at one revision."""
        found: list[KeyValue] = []
        start, revision, cluster_id = prefix, 0, 0
        while True:
            request = rpc_pb2.RangeRequest(
                key=start, range_end=prefix_end(prefix), limit=page_keys, revision=revision
            )
            response = await self.call(lambda ln, t, r=request: ln.kv.Range(r, timeout=t))  # type: ignore[misc]
            if cluster_id and response.header.cluster_id != cluster_id:
                raise EtcdCompacted("etcd was replaced by a new cluster during a listing")
            revision, cluster_id = revision or response.header.revision, response.header.cluster_id
            found.extend(_key_value(kv) for kv in response.kvs)
            if not response.more:
                return Listing(tuple(found), revision, cluster_id)
            start = found[-1].key + b"\0"

    async def txn(
        self, compares: Sequence[Compare], puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes]
    ) -> TxnResult:
        """Runs one etcd transaction: it applies all puts and deletes if all ``compares`` hold, and otherwise
        changes nothing. The result says whether it was applied, and has etcd's revision afterwards.
        """
        request = rpc_pb2.TxnRequest(
            compare=[_compare(c) for c in compares],
            success=[
                *(rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=k, value=v)) for k, v in puts),
                *(rpc_pb2.RequestOp(request_delete_range=rpc_pb2.DeleteRangeRequest(key=k)) for k in deletes),
            ],
        )
        response = await self.call(lambda ln, t: ln.kv.Txn(request, timeout=t))
        return TxnResult(bool(response.succeeded), int(response.header.revision), int(response.header.cluster_id))

    async def watch(self, prefix: bytes, start_revision: int) -> AsyncGenerator[WatchBatch, None]:
        """Yields the changes under ``prefix`` from ``start_revision`` on, from one endpoint until that fails.

        The first batch is empty, and shows that etcd has accepted the watch. Failures are raised as EtcdError, for
        example EtcdCompacted when the history is gone, and EtcdUnavailable when the endpoint is lost; the next
        watch then tries the next endpoint. `follow` builds an endless watch on this.
        """
        link = self._next_link()
        create = rpc_pb2.WatchCreateRequest(
            key=prefix,
            range_end=prefix_end(prefix),
            start_revision=start_revision,
            progress_notify=True,
            fragment=True,
        )
        stream = link.watch.Watch(metadata=_REQUIRE_LEADER)
        try:
            pending: list[KeyChange] = []
            revision = start_revision - 1
            async with asyncio.timeout(self._timeout_s):  # later, keepalive detects a silent host
                await stream.write(rpc_pb2.WatchRequest(create_request=create))
                response = await stream.read()
            while True:
                if not isinstance(response, rpc_pb2.WatchResponse):  # gRPC's marker for the end of the stream
                    raise EtcdUnavailable(f"etcd at {link.url} ended the watch")
                if response.canceled:
                    if response.compact_revision:
                        raise EtcdCompacted("etcd compacted the watched history")
                    if "permission denied" in response.cancel_reason:
                        raise EtcdDenied(f"etcd at {link.url} does not allow the watch")
                    raise EtcdUnavailable(f"etcd at {link.url} ended the watch: {response.cancel_reason}")
                for event in response.events:
                    deleted = event.type == kv_pb2.Event.DELETE
                    pending.append(KeyChange(event.kv.key, None if deleted else event.kv.value))
                    revision = max(revision, event.kv.mod_revision)
                if not response.fragment:
                    if not response.events and not response.created:
                        # A progress notification: everything up to the header's revision has been sent.
                        revision = max(revision, response.header.revision)
                    header = response.header
                    yield WatchBatch(tuple(pending), revision, header.revision, header.cluster_id)
                    pending = []
                response = await stream.read()
        except grpc.aio.AioRpcError as exc:
            self._move_on(link)
            raise translate(exc, link.url) from exc
        except grpc.aio.UsageError as exc:
            raise EtcdUnavailable(f"the connection to etcd at {link.url} was closed") from exc
        except asyncio.CancelledError as exc:
            if not link.lost():
                raise
            raise EtcdUnavailable(f"the connection to etcd at {link.url} was closed") from exc
        except TimeoutError as exc:
            self._move_on(link)
            raise EtcdUnavailable(f"etcd at {link.url} does not accept the watch in time") from exc
        except EtcdUnavailable:
            self._move_on(link)
            raise
        finally:
            stream.cancel()


def _key_value(kv: Any) -> KeyValue:
    return KeyValue(kv.key, kv.value, kv.mod_revision)


def _compare(condition: Compare) -> Any:
    if condition.less_than is None:
        return rpc_pb2.Compare(
            key=condition.key,
            target=rpc_pb2.Compare.CREATE,
            result=rpc_pb2.Compare.EQUAL,
            create_revision=0,
        )
    return rpc_pb2.Compare(
        key=condition.key,
        target=rpc_pb2.Compare.VALUE,
        result=rpc_pb2.Compare.LESS,
        value=condition.less_than,
    )
