"""Relays restic's requests to the backup store (an S3 bucket or a node's disk) that has the repository, and
authorizes each one.

Any manager relays to S3, and uses the disk of its own host. Only the leader relays to the disk of another node, as
only it can send queries to nodes.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from pyswarm.common.backupstores.keys import repository_password
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.requests import (
    DISK_SERVICE,
    RELAY_SERVICE,
    DiskRequest,
    RelayRequest,
    StoreRequest,
    authorize,
    execute,
    read_file,
)
from pyswarm.common.backupstores.rest import ServedRepository, serve_repository
from pyswarm.common.causes import ErrorCause
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.types.backup_store import Repository, RepositoryAccess
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.nodes.streams.hub import StreamHub
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import find_store
from pyswarm.manager.volume_data.backupstores.grants import check_grant, recovery_key_of
from pyswarm.proto.queries import REQUEST_REPOSITORY
from pyswarm.proto.streams import PIECE_BYTES, ByteStream

#: How many requests of nodes run at once, in all and for one node. Each holds a file in memory, so further
#: requests wait.
MAX_REQUESTS, MAX_REQUESTS_PER_NODE = 8, 3
#: How long the transfer of a file may make no progress. The whole transfer may take any time.
STALL_TIMEOUT_S = 120.0


class OwnDisk(NamedTuple):
    """The backup store on the disk of this manager's own node."""

    node_id: str
    store: ObjectStore
    #: Whether this manager's state is the leader's. One that is cut off would honour a grant that has ended.
    is_caught_up: Callable[[], bool]


class _DiskCall:
    """A request to a backup repository, such as to read or write a file, that a node was asked to carry out on its
    disk. ``result`` gets the response or the error.
    """

    def __init__(self, node_id: str, body: bytes) -> None:
        self.node_id = node_id
        self.body = body
        self.stream: ByteStream | None = None
        self.result: asyncio.Future[bytes | PyswarmError] = asyncio.get_running_loop().create_future()

    def moved_bytes(self) -> int:
        return self.stream.sent_bytes + self.stream.received_bytes if self.stream is not None else 0


@asynccontextmanager
async def while_moving(moved_bytes: Callable[[], int]) -> AsyncIterator[None]:
    """Guards a transfer against stalling: ends the block with TimeoutError if ``moved_bytes`` grows by less than
    ``PIECE_BYTES`` in a period of ``STALL_TIMEOUT_S``.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(before_bytes: int) -> None:
        nonlocal timer
        if moved_bytes() - before_bytes < PIECE_BYTES:
            timeout.reschedule(loop.time())
        else:
            timer = loop.call_later(STALL_TIMEOUT_S, check, moved_bytes())

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(STALL_TIMEOUT_S, check, moved_bytes())
        try:
            yield
        finally:
            timer.cancel()


async def _on_own_disk(work: Callable[[], bytes]) -> bytes:
    """Runs a request on this host's disk, in a thread that the manager can do without if the disk hangs."""
    try:
        async with asyncio.timeout(STALL_TIMEOUT_S):
            return await run_in_own_thread(work, "backup-disk")
    except TimeoutError as exc:
        raise Unavailable(f"the disk of the backup store has not answered for {STALL_TIMEOUT_S:g} s") from exc


class RepositoryRelay:
    """Authorizes restic's requests, and carries them out in an S3 store or on the disk of a node. ``addr`` is
    where nodes reach this manager.
    """

    def __init__(
        self,
        store: Store,
        queries: QueryBroker,
        hub: StreamHub,
        buckets: Buckets,
        clock: Clock,
        addr: str,
        own_disk: OwnDisk | None = None,
    ) -> None:
        self._store = store
        self._queries = queries
        self._clock = clock
        self._addr = addr
        self._own_disk = own_disk
        self._turns = asyncio.Semaphore(MAX_REQUESTS)
        self._node_turns: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._disk_calls: dict[str, _DiskCall] = {}
        self._buckets = buckets
        hub.serve(RELAY_SERVICE, self._serve_node)
        hub.serve(DISK_SERVICE, self._serve_disk)

    def open(
        self, repository: Repository, access: RepositoryAccess
    ) -> AbstractAsyncContextManager[ServedRepository]:
        """Returns a context manager that serves a repository to a restic process which this manager runs
        itself.
        """

        async def send(request: StoreRequest, body: bytes) -> bytes:
            authorize(request, access)
            return await self._execute(repository, access, request, body)

        password = repository_password(recovery_key_of(self._store.view), repository.volume_id)
        return serve_repository(send, password, self._clock)

    async def send(self, repository: Repository, request: StoreRequest, body: bytes) -> bytes:
        """Carries out one of this manager's own requests in a restic repository, with all rights, and returns the
        response. Unlike restic's requests, it may use the files in which the managers describe each backup.
        """
        repository = replace(repository, volume_id=repository.directory, generation=0)
        return await self._execute(repository, RepositoryAccess.DELETE, request, body)

    async def _serve_node(self, node_id: str, encoded: bytes, stream: ByteStream) -> None:
        """Serves a request of a restic process on a node: checks the node's signed permission for the repository,
        carries the request out, and writes the response to the stream.
        """
        try:
            asked = msgspec.msgpack.decode(encoded, type=RelayRequest)
        except UNREADABLE_DATA as exc:
            raise InvalidArgument(f"the request cannot be read: {exc}") from exc
        check_grant(self._store.view, asked.grant, node_id)
        authorize(asked.request, asked.grant.access)
        node_turns = self._node_turns.setdefault(node_id, asyncio.Semaphore(MAX_REQUESTS_PER_NODE))
        try:
            async with node_turns, self._turns:
                async with while_moving(lambda: stream.received_bytes):
                    body = await read_file(stream)
                result = await self._execute(asked.grant.repository, asked.grant.access, asked.request, body)
                async with while_moving(lambda: stream.sent_bytes):
                    await stream.write(result)
        except TimeoutError as exc:
            raise Unavailable(f"a file of the backup has made no progress for {STALL_TIMEOUT_S:g} s") from exc

    async def _execute(
        self, repository: Repository, access: RepositoryAccess, request: StoreRequest, body: bytes
    ) -> bytes:
        work = partial(execute, volume_id=repository.volume_id, access=access, request=request, body=body)
        if not repository.store:
            own = self._own_disk
            if own is not None and own.node_id == repository.node_id and own.is_caught_up():
                # If the disk is full or fails, the daemon gets the request, as it may be able to make room.
                with suppress(FailedPrecondition):
                    return await _on_own_disk(partial(work, own.store))
            return await self._execute_on_disk(repository, access, request, body)
        try:
            store = find_store(self._store.view, repository.store)
        except NotFound as exc:
            # To restic, NotFound would mean that the repository is empty.
            raise FailedPrecondition(str(exc)) from exc
        return await self._buckets.run(store, work)

    async def _execute_on_disk(
        self, repository: Repository, access: RepositoryAccess, request: StoreRequest, body: bytes
    ) -> bytes:
        node = self._store.view.nodes.get(repository.node_id)
        if node is None:
            raise FailedPrecondition(
                f"node {repository.node_id}, whose disk has these backups, was removed: let its host join again"
            )
        asked = DiskRequest(new_id(), self._addr, repository.volume_id, access, request)
        call = self._disk_calls[asked.id] = _DiskCall(node.id, body)
        try:
            await self._queries.ask(node.id, REQUEST_REPOSITORY, asked)
            async with while_moving(call.moved_bytes):
                result = await call.result
        except (NodeUnreachable, TimeoutError) as exc:
            reason = str(exc) or "the node does not answer"
            raise Unavailable(
                f"cannot reach the backup store on {node.description.hostname}: {reason}", ErrorCause.NO_ANSWER
            ) from exc
        finally:
            del self._disk_calls[asked.id]
        if isinstance(result, PyswarmError):
            raise result
        return result

    async def _serve_disk(self, node_id: str, call_id: bytes, stream: ByteStream) -> None:
        """Serves the stream of a node that was asked to carry out a request on its disk: sends it the request's
        body, and reads the response.
        """
        call = self._disk_calls.get(call_id.decode(errors="replace"))
        if call is None or call.node_id != node_id:
            raise PermissionDenied("this node was not asked for this file")
        call.stream = stream
        result: bytes | PyswarmError = Unavailable("the connection to the backup store broke")
        try:
            await stream.write(call.body)
            await stream.write_eof()
            result = await read_file(stream)
        except PyswarmError as exc:
            result = exc
            raise
        finally:
            with suppress(asyncio.InvalidStateError):
                call.result.set_result(result)
