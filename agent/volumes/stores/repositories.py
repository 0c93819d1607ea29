"""Routes the requests of this node's restic to the backup store (an S3 bucket or a node's disk) that has the
repository, and serves other nodes' requests for the backups on this node's disk.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

import msgspec
from msgspec.structs import replace

from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.backupstores.damage import DamagedFile
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.requests import (
    DISK_SERVICE,
    RELAY_SERVICE,
    DiskRequest,
    FileType,
    RelayRequest,
    Send,
    StoreRequest,
    authorize,
    execute,
    listed_names,
    read_file,
)
from pyswarm.common.backupstores.rest import ServedRepository, serve_repository
from pyswarm.common.errors import FailedPrecondition, NotFound, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.backup_store import RepositoryAccess, RepositoryGrant
from pyswarm.proto import queries
from pyswarm.proto.streams import connect_manager

_NAMED_FILES: tuple[FileType, ...] = ("keys", "index", "locks", "data")
#: For how long a manager is not asked again for its own disk after it has failed. Each attempt may send a file.
_DETOUR_S = 30.0

#: Sends one request to the manager at an address, and returns the response.
_AskManager = Callable[[str], Awaitable[bytes]]


async def _read_intact(send: Send, request: StoreRequest, body: bytes) -> bytes:
    """Sends one of restic's requests to the storage with the repository, and returns the answer. Raises
    DamagedFile if a file that it reads is missing, is shorter than requested, or was read whole and has the wrong
    hash, because restic would retry such a file for up to a quarter of an hour. The repository's config and lock
    files are not checked.
    """
    if request.verb != "get" or request.type in ("config", "locks"):
        return await send(request, body)
    try:
        content = await send(request, body)
    except NotFound as exc:
        raise DamagedFile(request, "missing") from exc
    if len(content) < request.length:
        raise DamagedFile(request, "cut off")
    if not request.offset and not request.length and hashlib.sha256(content).hexdigest() != request.name:
        raise DamagedFile(request, "corrupt")
    return content


class Repositories:
    """Gives this node's restic access to backup repositories, on its own disk or through a manager, and answers
    the leader's requests for the backups on this node's disk.

    ``disk`` has those backups. ``managers`` gets a volume's ID, and returns the managers' addresses in the order
    in which to try them, with the leader's last. ``manager_on`` gets a node's ID, and returns the address of its
    manager, if it has one.
    """

    def __init__(
        self,
        disk: ObjectStore,
        identity: Callable[[], TLSIdentity],
        managers: Callable[[str], Sequence[str]],
        clock: Clock,
        manager_on: Callable[[str], str] = lambda _node_id: "",
    ) -> None:
        self._disk = disk
        self._identity = identity
        self._managers = managers
        self._manager_on = manager_on
        self._clock = clock
        # The failure of a request needs no handling here, because the leader gets its error.
        self._tasks = TaskGroupOwner("backup-store", on_failure=lambda _name, _error: None)
        #: The managers at which a request has failed with Unavailable. For an S3 store, they are avoided until a
        #: request has failed at every manager.
        self._failing: set[str] = set()
        #: By node ID, until when the requests for that node's disk go to the leader instead of its own manager.
        self._detour_until_s: dict[str, float] = {}

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler of the query by which the leader uses the backup store on this node's disk."""
        handlers.register(queries.REQUEST_REPOSITORY, self._accept)

    async def stop(self) -> None:
        """Cancels the leader's running requests for the backup files on this node's disk."""
        await self._tasks.stop()

    @asynccontextmanager
    async def open(
        self, grant: RepositoryGrant, wrap: Callable[[Send], Send] = lambda send: send
    ) -> AsyncIterator[ServedRepository]:
        """Serves a repository to this node's restic over REST during the block, with the access that the grant
        allows. ``wrap`` may put itself between restic and the store.

        If the store stays unavailable, raises FailedPrecondition, an error after which the leader does not retry.
        """
        send = self._sender(grant)
        if grant.access is RepositoryAccess.READ:
            send = partial(_read_intact, send)
        async with serve_repository(wrap(send), grant.password, self._clock) as served:
            try:
                yield served
            except Unavailable as exc:
                # The requests were retried already, and a further attempt at a backup would pause the task again.
                raise FailedPrecondition(str(exc)) from exc

    async def drop(self, grant: RepositoryGrant, snapshot_ids: Sequence[str]) -> None:
        """Deletes snapshots without restic, which may be unable to open a damaged repository. The snapshots' data
        is left in the repository, unless no snapshot remains: then the whole repository is deleted.
        """
        send = self._sender(grant)
        for snapshot_id in snapshot_ids:
            await send(StoreRequest("delete", "snapshots", snapshot_id), b"")
        if listed_names(await send(StoreRequest("list", "snapshots"), b"")):
            return
        await send(StoreRequest("delete", "config"), b"")
        for file_type in _NAMED_FILES:
            for name in listed_names(await send(StoreRequest("list", file_type), b"")):
                await send(StoreRequest("delete", file_type, name), b"")

    def _sender(self, grant: RepositoryGrant) -> Send:
        is_local = not grant.repository.store and grant.repository.node_id == self._identity().node_id
        return partial(self._execute_here if is_local else self._relay, replace(grant, password=""))

    async def _execute_here(self, grant: RepositoryGrant, request: StoreRequest, body: bytes) -> bytes:
        authorize(request, grant.access)
        return await asyncio.to_thread(
            execute, self._disk, grant.repository.volume_id, grant.access, request, body
        )

    async def _relay(self, grant: RepositoryGrant, request: StoreRequest, body: bytes) -> bytes:
        managers = self._managers(grant.repository.volume_id)
        if not managers:
            raise Unavailable("this node knows no manager that could relay its backups")
        ask = partial(self._ask_manager, asked=RelayRequest(grant, request), body=body)
        if grant.repository.store:
            return await self._relay_to_s3(managers, ask)
        return await self._relay_to_disk(grant.repository.node_id, managers[-1], ask)

    async def _relay_to_s3(self, managers: Sequence[str], ask: _AskManager) -> bytes:
        if self._failing.issuperset(managers):
            self._failing.clear()
        addr = min(managers, key=self._failing.__contains__)
        try:
            return await ask(addr)
        except Unavailable:
            self._failing.add(addr)
            raise

    async def _relay_to_disk(self, node_id: str, leader: str, ask: _AskManager) -> bytes:
        """Sends a request for a node's disk to that node's own manager, which saves a hop, or else to the leader.
        A manager that does not lead refuses if it is behind, or if its disk is full.
        """
        addr = self._manager_on(node_id)
        if addr not in ("", leader) and self._clock.monotonic() >= self._detour_until_s.get(node_id, 0.0):
            try:
                return await ask(addr)
            except Unavailable:
                self._detour_until_s[node_id] = self._clock.monotonic() + _DETOUR_S
        return await ask(leader)

    async def _ask_manager(self, addr: str, asked: RelayRequest, body: bytes) -> bytes:
        async with connect_manager(self._identity(), addr, RELAY_SERVICE, msgspec.msgpack.encode(asked)) as stream:
            await stream.write(body)
            await stream.write_eof()
            return await read_file(stream)

    def _accept(self, asked: DiskRequest) -> None:
        """Starts serving the leader's request for a file of the backups on this node's disk, and returns at once.
        The file's content travels on a separate stream.
        """
        self._tasks.spawn(self._serve(asked), "request")

    async def _serve(self, asked: DiskRequest) -> None:
        async with connect_manager(self._identity(), asked.addr, DISK_SERVICE, asked.id.encode()) as stream:
            body = await read_file(stream)
            work = partial(execute, self._disk, asked.volume_id, asked.access, asked.request, body)
            await stream.write(await asyncio.to_thread(work))
