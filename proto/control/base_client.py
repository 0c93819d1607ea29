"""The base class of the client of Control, the managers' gRPC service for users' requests. It makes any call of
the table in ``calls.py``, reads paged lists, and opens the streams of logs, events and backups.
"""

import copy
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Self, TypeVar, overload

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import origin_metadata
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import (
    ClusterEvent,
    Object,
)
from pyswarm.proto.control import calls
from pyswarm.proto.control.calls import Call, ListCall, ObjectCall, Reply, Request
from pyswarm.proto.control.failover import RESTART_TIMEOUT_S, ManagerCalls
from pyswarm.proto.control.streams import messages_of
from pyswarm.proto.v1 import (
    backup_pb2,
    backup_pb2_grpc,
    events_pb2,
    events_pb2_grpc,
    logs_pb2,
    logs_pb2_grpc,
)
from pyswarm.proto.v1 import control_pb2 as pb

T = TypeVar("T", bound=Object)
Filters = Mapping[str, Sequence[str]]
#: A function that is called with each warning of a reply.
Warn = Callable[[str], None]


def ignore_warning(_warning: str) -> None:
    """Does nothing. It is the default ``warn`` callback, for callers that have nobody to show warnings to."""


class BaseClient:
    """A client of Control, the managers' gRPC service for users' requests. A call goes to the first reachable
    manager of ``addrs``, and a stream always to the first address.
    """

    def __init__(
        self,
        identity: TLSIdentity,
        *addrs: str,
        clock: Clock | None = None,
        retry_timeout_s: float = RESTART_TIMEOUT_S,
    ) -> None:
        self._identity = identity
        self._addrs = addrs
        self._managers = ManagerCalls(identity, addrs, clock, retry_timeout_s)
        self._stale = False
        self._timeout_s: float | None = None

    def reading(self, *, stale: bool = False, timeout_s: float | None = None) -> Self:
        """Returns a copy of this client for reads, which shares its connections.

        With ``stale``, a manager answers the methods that get or list stored objects, such as services, from its
        own copy of the swarm's state, without asking the leader. Methods that query nodes, such as that for
        listing images, are not affected. ``timeout_s`` replaces the calls' default timeouts.
        """
        reader = copy.copy(self)
        reader._stale, reader._timeout_s = stale, timeout_s
        return reader

    async def close(self) -> None:
        """Closes all connections; the next call opens new ones."""
        await self._managers.close()

    async def call(self, call: Call[Request, Reply], request: Request, *, timeout_s: float | None = None) -> Reply:
        """Makes a gRPC call to a manager, and returns its reply. The timeout defaults to this client's, if it has
        one, and otherwise to ``call.timeout_s``. Raises PyswarmError.
        """
        return await self._managers.call(call, request, timeout_s or self._timeout_s or call.timeout_s)

    @overload
    async def fetch(self, call: ObjectCall[Request, T], request: Request, warn: Warn = ...) -> T: ...

    @overload
    async def fetch(self, call: ListCall[Request, T], request: Request, warn: Warn = ...) -> list[T]: ...

    async def fetch(
        self, call: ObjectCall[Request, T] | ListCall[Request, T], request: Request, warn: Warn = ignore_warning
    ) -> T | list[T]:
        """Makes a call, and returns the object or the list in its reply, decoded as the type that the call
        declares. Calls ``warn`` with each of the reply's warnings. Raises PyswarmError.
        """
        if isinstance(call, ListCall):
            return _decode_list(await self.call(call, request), call.returns, warn)
        return _decode(await self.call(call, request), call.returns, warn)

    def read_logs(self, request: logs_pb2.ReadLogsRequest) -> AsyncGenerator[logs_pb2.ReadLogsMessage, None]:
        """Returns the stream of log messages of a service or a task, from the manager at this client's first
        address. A stream that breaks is not reopened.
        """
        origin = origin_metadata()
        return messages_of(
            self._identity,
            self._addrs[0],
            lambda c: logs_pb2_grpc.LogsStub(c).Read(request, metadata=origin),
            has_small_window=True,
        )

    async def watch_events(
        self, since_ns: int, *, with_tasks: bool = False
    ) -> AsyncGenerator[list[ClusterEvent], None]:
        """Yields batches of cluster events from the manager at this client's first address. The first batch, which
        may be empty, has the past events since ``since_ns`` that the manager still remembers, and none if
        ``since_ns`` is 0.
        """
        request = events_pb2.WatchEventsRequest(since_ns=since_ns, with_tasks=with_tasks)
        origin = origin_metadata()
        messages = messages_of(
            self._identity, self._addrs[0], lambda c: events_pb2_grpc.EventsStub(c).Watch(request, metadata=origin)
        )
        async with aclosing(messages):
            async for message in messages:
                yield [msgspec.msgpack.decode(event, type=ClusterEvent) for event in message.events]

    async def read_backup(self) -> AsyncGenerator[bytes, None]:
        """Yields a backup of the swarm's state in chunks, from the manager at this client's first address."""
        messages = messages_of(
            self._identity,
            self._addrs[0],
            lambda c: backup_pb2_grpc.BackupsStub(c).Read(
                backup_pb2.ReadBackupRequest(), metadata=origin_metadata()
            ),
        )
        async with aclosing(messages):
            async for message in messages:
                yield message.data

    async def _get(self, kind: str, ref: str, of: type[T], *, stale: bool = False) -> T:
        reply = await self.call(calls.GET, pb.GetRequest(kind=kind, ref=ref, stale=stale or self._stale))
        return _decode(reply, of)

    async def _list(self, kind: str, filters: Filters | None, of: type[T]) -> list[T]:
        async with aclosing(self._pages(kind, filters)) as pages:
            return [msgspec.msgpack.decode(data, type=of) async for page in pages for data in page]

    async def _pages(self, kind: str, filters: Filters | None) -> AsyncGenerator[Sequence[bytes], None]:
        """Yields the objects of a ``kind`` that match ``filters`` as MessagePack, one page at a time."""
        request = pb.ListRequest(kind=kind, filters=filter_values(filters), stale=self._stale)
        while True:
            reply = await self.call(calls.LIST, request)
            yield reply.objects
            if not reply.next:
                return
            request.after = reply.next


def filter_values(filters: Filters | None) -> dict[str, pb.Values]:
    """Converts Docker's filters to the protobuf form that a request carries."""
    return {name: pb.Values(values=values) for name, values in (filters or {}).items()}


def _decode_list(reply: pb.ListReply, of: type[T], warn: Warn = ignore_warning) -> list[T]:
    """Returns the objects in a list reply, decoded as the type ``of``. Calls ``warn`` with each of the reply's
    warnings.
    """
    for warning in reply.warnings:
        warn(warning)
    return [msgspec.msgpack.decode(data, type=of) for data in reply.objects]


def _decode(reply: pb.ObjectReply, of: type[T], warn: Warn = ignore_warning) -> T:
    """Returns the object in a reply, decoded as the type ``of``. Calls ``warn`` with each of the reply's
    warnings.
    """
    for warning in reply.warnings:
        warn(warning)
    return msgspec.msgpack.decode(reply.object, type=of)
