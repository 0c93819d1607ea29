"""Reads, fills and renames the paths of this host, with the checks that no order can skip."""

import asyncio
import itertools
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.paths.inspection import Files, Inspector, Seen
from pyswarm.agent.volumes.paths.staging import Staging, entry_of, key_of
from pyswarm.common.docker.recorded_paths import FILE_LABEL, is_within
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, VolumeInUse
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system.durable import exchange_durably, rename_durably, write_durably
from pyswarm.common.system.programs import output_of
from pyswarm.common.text import escaped
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.volume import TaskVolume

T = TypeVar("T")

#: Within the time that the leader waits for the answer to a query.
_QUERY_TIMEOUT_S = 2.0
#: A disk may have to spin up.
_TIMEOUT_S = 30.0


class HostPaths:
    """``notes`` is a directory that remembers which operation has last filled each path, so that a repeated job
    does not take that data for a user's. ``space`` returns the free bytes of a path's disk, and its floor."""

    def __init__(
        self, engine: Engine, inspector: Inspector, notes: Path, space: Callable[[Path], tuple[int, int]]
    ) -> None:
        self._engine = engine
        self._inspector = inspector
        self._notes = notes
        self._space = space
        #: One thread for each path, which hangs for as long as the path's server is away.
        self._looks: dict[str, asyncio.Future[Seen]] = {}

    # --- reading ---

    async def inspect(self, paths: Iterable[str]) -> list[PathInfo]:
        """Answers the leader's query."""
        return [seen.info for seen in await asyncio.gather(*(self._seen(p, _QUERY_TIMEOUT_S) for p in paths))]

    async def _seen(self, path: str, timeout_s: float = _TIMEOUT_S) -> Seen:
        if not path.startswith("/") or "\0" in path:
            raise InvalidArgument("the order names no absolute path")
        if (look := self._looks.get(path)) is None or look.done():
            look = self._looks[path] = asyncio.ensure_future(run_in_own_thread(partial(self._look, path), "paths"))
        await asyncio.wait([look], timeout=timeout_s)
        if not look.done():
            return self._inspector.guess(path)
        if self._looks.get(path) is look:
            del self._looks[path]
        return look.result()

    def _look(self, path: str) -> Seen:
        seen = self._inspector.look(path)
        with suppress(OSError):
            free_bytes, floor_bytes = self._space(seen.files.path)
            return seen._replace(info=replace(seen.info, free_bytes=max(free_bytes - floor_bytes, 0)))
        return seen

    async def files(self, path: str, mount_point: str = "") -> Files:
        """The files to copy. Raises FailedPrecondition if they are left out, missing or off ``mount_point``."""
        seen = await self._seen(path)
        if reason := seen.info.left_out or seen.why_missing(mount_point):
            raise FailedPrecondition(f"{path} cannot be copied, as it {reason}")
        return seen.files

    async def require_for_task(self, volume: TaskVolume) -> None:
        """Raises FailedPrecondition if a task would start without the path's data."""
        seen = await self._seen(volume.name)
        if reason := seen.why_missing(volume.mount_point) if volume.has_data else seen.gap:
            raise FailedPrecondition(
                f"{volume.name} {reason}: mount its disk or put it back, or see 'pyswarm status'"
            )

    async def require_no_received_link(self, source: str, *, is_recorded: bool) -> None:
        """Raises FailedPrecondition if a link in data that the swarm has written here would give a task a system's
        directory, or other files in place of recorded ones. Whoever made that data has chosen where it leads."""
        received = {str(above) for above in Path(source).parents if (self._notes / key_of(str(above))).exists()}
        if received:
            seen = await self._seen(source)
            if (is_recorded or seen.info.left_out) and received.intersection(seen.info.outside_of):
                raise FailedPrecondition(
                    f"a link in restored data leads {source} to {escaped(str(seen.files.path))}: "
                    "replace the link, or mount its target"
                )

    async def require_unused(self, path: str, *, tasks_may_run: bool, readers_may_run: bool = False) -> None:
        """Raises VolumeInUse if a container runs that has mounted the path or one below it."""
        for user in await self._engine.mount_users():
            may_run = (user.is_task and tasks_may_run) or (readers_may_run and not user.is_writable)
            if user.is_running and is_within(user.source, path) and not may_run:
                raise VolumeInUse(f"container {user.container_name} uses {user.source}: stop it first")

    # --- writing ---

    async def require_writable(self, path: str, *, replaces: bool = False) -> Seen:
        """Raises FailedPrecondition unless new data may be put at the path, and AlreadyExists if it has some,
        unless the new data ``replaces`` that."""
        seen = await self._seen(path)
        if seen.info.refusal:
            raise FailedPrecondition(f"{path} cannot be written, as it {seen.info.refusal}")
        if seen.info.state is PathState.DATA and not replaces:
            raise AlreadyExists(f"{path} is not empty: move it away, or choose another node")
        return seen

    async def begin(self, path: str, labels: Mapping[str, str], *, replaces: bool = False) -> None:
        """Makes the empty directory that ``staged`` opens. ``labels`` say whether the path is a single file."""
        seen, is_file = await self.require_writable(path, replaces=replaces), FILE_LABEL in labels
        is_empty = seen.info.state is PathState.EMPTY
        if is_empty and seen.info.is_file and not is_file and not replaces:
            raise FailedPrecondition(f"{path} is a file, but the data is a directory: remove the file")
        await self.discard(path)
        # An empty directory may be another file system than its parent. Tasks may still fill one that is replaced.
        is_inside = is_empty and not is_file and (seen.is_mount_point or not replaces)
        await _uninterrupted(partial(Staging(path).create, is_inside=is_inside))

    @contextmanager
    def staged(self, path: str) -> Iterator[Path]:
        """The directory for the new data. Raises NotFound."""
        with Staging(path).data() as data:
            yield data

    def is_filled_by(self, path: str, operation_id: str) -> bool:
        """Whether the operation has begun to install its data."""
        with suppress(FileNotFoundError):
            return (self._notes / key_of(path)).read_bytes() == operation_id.encode()
        return False

    async def install(self, path: str, labels: Mapping[str, str], operation_id: str) -> None:
        """Puts the new data at the path, which has to be missing or empty."""
        if not self.is_filled_by(path, operation_id):
            await _uninterrupted(partial(Staging(path).seal, is_file=FILE_LABEL in labels))
            with self.staged(path) as data:
                await output_of(["sync", "--file-system", data])
            await self.require_writable(path)
            for each in (self._notes.parent, self._notes):
                each.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_durably(self._notes / key_of(path), operation_id.encode())
        await _uninterrupted(partial(Staging(path).install, is_file=FILE_LABEL in labels))
        await output_of(["sync", "--file-system", path])
        await self.discard(path)

    async def discard(self, path: str) -> None:
        """Removes the new data that was not installed."""
        staging = Staging(path)
        with staging.holder() as holder:
            if holder is not None:
                await output_of(["rm", "-rf", "--one-file-system", "--", holder / staging.name])

    async def rename(self, path: str, new_path: str) -> None:
        """Gives the path another name on its file system. The caller has checked ``require_writable``."""

        def work() -> None:
            with entry_of(path) as source, entry_of(new_path) as target:
                if os.path.lexists(target):
                    raise AlreadyExists(f"{new_path} exists already: move it away")
                rename_durably(source, target)

        await _uninterrupted(work)

    async def exchange(self, path: str, other: str) -> None:
        """Swaps two paths of one file system. The caller has checked ``require_writable`` for both."""

        def work() -> None:
            with entry_of(path) as first, entry_of(other) as second:
                exchange_durably(first, second)

        try:
            await _uninterrupted(work)
        except OSError as exc:
            raise FailedPrecondition(f"{path} cannot be swapped with {other}: {exc.strerror}") from exc

    async def inode(self, path: str) -> int:
        """Tells the path's data from that of another after a rename. Raises FailedPrecondition."""
        files = await self.files(path)
        return (await run_in_own_thread(files.path.lstat, "paths")).st_ino

    async def exists(self, path: str) -> bool:
        """Whether anything is at the path."""
        return (await self._seen(path)).info.state is not PathState.MISSING

    async def set_aside(self, path: str, suffix: str) -> str:
        """Renames an outdated copy to ``PATH-SUFFIX``, with a number if that is taken, and returns that path.
        Empty if there is no data. Raises VolumeInUse while any container that is not a task mounts the path."""
        if (await self.require_writable(path, replaces=True)).info.state is not PathState.DATA:
            return ""
        await self.require_unused(path, tasks_may_run=False)
        for user in await self._engine.mount_users():
            # At its next start, a stopped container would get an empty directory.
            if not user.is_task and is_within(user.source, path):
                raise VolumeInUse(f"container {user.container_name} uses the outdated copy of {path}: remove it")
        names = itertools.chain([f"{path}-{suffix}"], (f"{path}-{suffix}-{n}" for n in itertools.count(2)))
        free = await run_in_own_thread(lambda: next(name for name in names if not os.path.lexists(name)), "paths")
        await self.rename(path, free)
        return free


async def _uninterrupted(work: Callable[[], T]) -> T:
    """A thread that outlived its cancelled job would work beside the next one."""
    running = asyncio.ensure_future(run_in_own_thread(work, "paths"))
    try:
        return await asyncio.shield(running)
    finally:
        await asyncio.wait([running])
