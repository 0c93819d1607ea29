"""The jobs that write a user's edited files into a volume, and the query that compares a volume with the files
that were sent to it.
"""

import sys
from asyncio.subprocess import PIPE
from pathlib import Path

from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.volumes.backups.jobs import unpack
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.directories import flush
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.paths.names import key_of
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.system.programs import output_of, started
from pyswarm.common.types.baseline import EditOrder, FilesQuery
from pyswarm.common.volumes.file_digests import Differences, unpacked
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import VOLUME_NAME
from pyswarm.proto import jobs as actions
from pyswarm.proto import queries

_PROGRAM = (sys.executable, "-I", "-m", "pyswarm.agent.volumes.sync.files")


class SyncJobs:
    """Runs the jobs that receive a user's edited files and write them into a volume or a path. The received files
    wait in a directory of their own, where they outlast a restart of the daemon.
    """

    def __init__(self, volumes: HostVolumes, jobs: Jobs, clock: Clock) -> None:
        self._volumes = volumes
        self._floor = Floor(volumes.store, clock)
        jobs.register(actions.RECEIVE_EDITS, self._receive)
        jobs.register(actions.WRITE_EDITS, self._write)
        jobs.register(actions.DISCARD_EDITS, self._discard)

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler of the query by which the leader has a volume's files compared with expected
        digests.
        """
        handlers.register(queries.COMPARE_FILES, self._compare)

    async def _compare(self, query: FilesQuery) -> bytes:
        return await compare(await self._files(query.volume), query.expected)

    async def _files(self, name: str) -> Files:
        """Returns where the files of a volume or a host path are. Raises FailedPrecondition for a path that the
        swarm refuses to handle like a volume, such as a system directory.
        """
        return await self._volumes.files(name) if is_path(name) else Files(await self._volumes.directory(name))

    def _received(self, order: EditOrder) -> Path:
        """Returns the directory in which a user's edited files wait until they are written into the volume or host
        path ``order.volume``.
        """
        if is_path(order.volume):
            # No volume's name begins with a dot.
            return self._volumes.store.directory / "sync" / f".{key_of(order.volume)}"
        if not VOLUME_NAME.fullmatch(order.volume):
            raise InvalidArgument("the order names no volume")
        return self._volumes.store.directory / "sync" / order.volume

    async def _receive(self, job: Job[EditOrder]) -> None:
        order = job.request
        directory = self._received(order)
        await self._discard(job)
        for path in (self._volumes.store.directory, directory.parent, directory):
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            async with job.stream(order.archive) as stream:
                await self._floor.guard(directory, "the changed files", lambda: unpack(stream, directory))
        except Unavailable as exc:
            # The client does not send them again.
            raise FailedPrecondition(str(exc)) from exc
        await flush(directory)

    async def _write(self, job: Job[EditOrder]) -> bytes:
        order = job.request
        files = await self._files(order.volume)
        is_written = await write(files, self._received(order))
        await flush(files.path.parent if files.is_file else files.path)
        await self._discard(job)
        return b"" if is_written else b"changed"

    async def _discard(self, job: Job[EditOrder]) -> None:
        await output_of(["rm", "-rf", "--one-file-system", "--", self._received(job.request)])


async def compare(files: Files, expected: bytes) -> bytes:
    """Compares the files with the digests that a client expects, in a child process. ``expected`` is an
    ``Expected``, and the result a ``Differences`` with the files that differ, both as compressed MessagePack.
    Raises ProgramFailed if the child process fails.
    """
    async with started([*_PROGRAM, _kind_of(files), files.path], stdin=PIPE) as program:
        await program.write(len(expected).to_bytes(4) + expected)
        return await program.stdout.read()


async def write(files: Files, received: Path) -> bool:
    """Writes a user's edited files from the directory ``received`` into the volume or host path ``files``, and
    returns True. ``received`` also has the digests that the present files must have; if any differs, nothing is
    written and False is returned. Raises ProgramFailed if the child process that does the work fails.
    """
    async with started([*_PROGRAM, _kind_of(files), files.path, received]) as program:
        found = await program.stdout.read()
    return not unpacked(found, Differences).digests


def _kind_of(files: Files) -> str:
    if files.is_file:
        return "file"
    return "directory" if files.is_host_path else "volume"
