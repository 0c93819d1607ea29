"""Reads, fills and renames the host directories and files that the swarm backs up, restores and moves like
volumes. The host makes its own safety checks here instead of relying on the leader's, for example that no system
directory is copied or filled.
"""

import asyncio
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Generic, TypeVar

from msgspec.structs import replace

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.paths.exchange import Exchange
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.paths.inspection import HostTables, Inspector, PathProbe, Seen, guess, probe
from pyswarm.agent.volumes.paths.moved_away import MovedAwayMarks
from pyswarm.agent.volumes.paths.names import key_of
from pyswarm.agent.volumes.paths.staging import Staging, entry_of
from pyswarm.common.docker.recorded_paths import FILE_LABEL, is_within
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, VolumeInUse
from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import exchange_durably, rename_durably, write_durably
from pyswarm.common.system.programs import output_of
from pyswarm.common.text import escaped
from pyswarm.common.types.copies import MovedAway
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.replacement import kept_stem
from pyswarm.common.types.volume import TaskVolume

T = TypeVar("T")

#: The timeout for inspecting a path for a query. The leader usually waits longer than this for the answer.
_QUERY_TIMEOUT_S = 2.0
#: The timeout for inspecting a path for a job or a task. A disk may have to spin up.
_TIMEOUT_S = 30.0


class _Calls(Generic[T]):
    """Runs blocking calls in threads, with a timeout, and with at most one thread for each key. Such a call can
    hang for as long as a file server is unreachable.
    """

    def __init__(self) -> None:
        #: By key, the call and when it began.
        self._running: dict[str, tuple[asyncio.Future[T], float]] = {}

    async def result(self, key: str, call: Callable[[], T], timeout_s: float) -> T | None:
        """Runs ``call`` in a thread and returns its result, or None if it takes longer than ``timeout_s``. An
        earlier call with the same key is waited for first. If that has hung for ``timeout_s`` already, None is
        returned at once.
        """
        # The result of an earlier call may be from before a change that the caller has made.
        if key in self._running and not await self._ends(key, timeout_s):
            return None
        if key not in self._running:
            started = asyncio.ensure_future(run_in_own_thread(call, "paths"))
            self._running[key] = started, asyncio.get_running_loop().time()
            started.add_done_callback(lambda _: self._running.pop(key))
        running, _ = self._running[key]
        return running.result() if await self._ends(key, timeout_s) else None

    async def _ends(self, key: str, timeout_s: float) -> bool:
        """Waits for the key's running call until ``timeout_s`` after its start, and returns whether it has
        ended.
        """
        running, began_s = self._running[key]
        left_s = began_s + timeout_s - asyncio.get_running_loop().time()
        await asyncio.wait([running], timeout=max(left_s, 0))
        return running.done()


class HostPaths:
    """Inspects, fills and renames the host directories and files that the swarm backs up, restores and moves like
    volumes.

    ``notes`` is a directory that records which operation, such as a restore or a move, has last filled each path,
    so that a repeated step does not mistake that data for a user's. ``space`` returns the free bytes of a path's
    disk, and how many must stay free.
    """

    def __init__(
        self, engine: Engine, inspector: Inspector, notes: Path, space: Callable[[Path], tuple[int, int]]
    ) -> None:
        self._engine = engine
        self._inspector = inspector
        self._notes = notes
        self._moved_away = MovedAwayMarks(notes)
        self._space = space
        self._probes = _Calls[PathProbe]()
        self._tables = _Calls[HostTables]()
        self._exchanging = asyncio.Lock()

    # --- reading ---

    async def inspect(self, paths: Iterable[str]) -> list[PathInfo]:
        """Returns what this host has at each of the paths, as the answer to the leader's query: for example
        whether the path is missing, empty or has data, its mount point, and why it may not be backed up or
        written.
        """
        asked = list(paths)
        found = zip(asked, await self._see_all(asked, _QUERY_TIMEOUT_S), strict=True)
        return [replace(seen.info, moved_away=self._moved_away.get(path)) for path, seen in found]

    async def _seen(self, path: str) -> Seen:
        return (await self._see_all([path], _TIMEOUT_S))[0]

    async def _see_all(self, paths: Sequence[str], timeout_s: float) -> list[Seen]:
        """Inspects the host paths in parallel, and returns for each what is there and whether the swarm may copy
        or write it. A path whose file system does not answer within ``timeout_s`` is reported as having data, and
        may be neither copied nor written.
        """
        if any(not path.startswith("/") or "\0" in path for path in paths):
            raise InvalidArgument("the order names no absolute path")
        probes = await asyncio.gather(
            *(self._probes.result(path, partial(self._probe, path), timeout_s) for path in paths)
        )
        tables = await self._tables.result("", self._inspector.tables, timeout_s)

        def judge_all() -> list[Seen]:
            mounts = tables.mounts if tables is not None else self._inspector.mounts()
            return [
                guess(path, mounts) if found is None or tables is None else self._inspector.judge(found, tables)
                for path, found in zip(paths, probes, strict=True)
            ]

        return await run_in_own_thread(judge_all, "paths")

    def _probe(self, path: str) -> PathProbe:
        found = probe(path)
        with suppress(OSError):
            free_bytes, floor_bytes = self._space(Path(found.real))
            return found._replace(free_bytes=max(free_bytes - floor_bytes, 0))
        return found

    async def files(self, path: str, mount_point: str = "", inner_disks: tuple[str, ...] = ()) -> Files:
        """Returns where the files of a host path are, for a backup or a move. Raises FailedPrecondition if the
        swarm refuses to copy such a path, for example a system directory or a socket, or if its data is missing or
        no longer on the file system that is mounted at ``mount_point``, or lacks one of the ``inner_disks``.
        """
        seen = await self._seen(path)
        if reason := seen.info.left_out or seen.why_missing(mount_point, inner_disks):
            raise FailedPrecondition(f"{path} cannot be copied, as it {reason}")
        return seen.files

    async def require_for_task(self, volume: TaskVolume) -> None:
        """Raises FailedPrecondition if a task would start without the data of the host path ``volume.name``, for
        example because its disk is not mounted, or on a copy that a move has left behind. If the path is a mount
        point whose entries a restore was replacing when it was interrupted, that replacement is completed or
        undone first.
        """
        if (mark := self._moved_away.get(volume.name)) is not None and mark.is_after(volume.recorded_at):
            raise FailedPrecondition(
                f"{volume.name} has moved to {mark.hostname} since the backup from which the swarm was restored: "
                "see 'pyswarm status'"
            )
        seen = await self._seen(volume.name)
        if seen.is_half_exchanged:
            await self.require_unused(volume.name, tasks_may_run=False)
            await self.settle_exchange(str(seen.files.path))
            seen = await self._seen(volume.name)
        reason = seen.why_missing(volume.mount_point, volume.inner_disks) if volume.has_data else seen.gap
        if reason:
            raise FailedPrecondition(
                f"{volume.name} {reason}: mount its disk or put it back, or see 'pyswarm status'"
            )

    async def require_no_received_link(self, source: str, *, is_recorded: bool) -> None:
        """Checks whether a task's bind mount ``source`` lies in restored or moved data, and a symbolic link leads
        it out of that data. Whoever made the data has chosen where such a link leads.

        Raises FailedPrecondition for such a link if ``is_recorded`` says that the swarm tracks ``source`` like a
        volume, or if the link leads to a path that the swarm refuses to back up, such as a system directory.
        """
        received = {
            str(above) for above in Path(source).parents if strict_path.exists(self._notes / key_of(str(above)))
        }
        if received:
            seen = await self._seen(source)
            if (is_recorded or seen.info.left_out) and received.intersection(seen.info.outside_of):
                raise FailedPrecondition(
                    f"a link in restored data leads {source} to {escaped(str(seen.files.path))}: "
                    "replace the link, or mount its target"
                )

    async def require_leading_to(self, path: str, real_path: str) -> None:
        """Raises FailedPrecondition unless the path's symbolic links lead to ``real_path``. A container may have
        changed a link.
        """
        seen = await self._seen(path)
        if reason := seen.info.left_out or (not seen.info.real_path and seen.info.refusal):
            raise FailedPrecondition(f"{path} cannot be written, as it {reason}")
        if seen.info.real_path != real_path:
            raise FailedPrecondition(f"{path} no longer leads to {real_path}: see 'pyswarm status'")

    async def require_unused(
        self, path: str, *, tasks_may_run: bool, readers_may_run: bool = False, spared: Sequence[str] = ()
    ) -> None:
        """Raises VolumeInUse if a running container has mounted the path, or a path below it. ``tasks_may_run``
        exempts the containers of tasks, and ``readers_may_run`` exempts read-only mounts. ``spared`` exempts the
        mounts of these paths, which are relative to ``path``.
        """
        for user in await self._engine.mount_users():
            may_run = (user.is_task and tasks_may_run) or (readers_may_run and not user.is_writable)
            may_run |= any(is_within(user.source, str(Path(path, inner))) for inner in spared)
            if user.is_running and is_within(user.source, path) and not may_run:
                raise VolumeInUse(f"container {user.container_name} uses {user.source}: stop it first")

    # --- writing ---

    async def require_writable(self, path: str, *, replaces: bool = False) -> Seen:
        """Checks that new data may be put at the path, and returns the path's state. Raises FailedPrecondition if
        the path may not be written, and AlreadyExists if it has data and ``replaces`` is false.
        """
        seen = await self._seen(path)
        if seen.info.refusal:
            raise FailedPrecondition(f"{path} cannot be written, as it {seen.info.refusal}")
        if seen.info.state is PathState.DATA and not replaces:
            raise AlreadyExists(f"{path} is not empty: move it away, or choose another node")
        return seen

    async def begin(self, path: str, labels: Mapping[str, str], *, replaces: bool = False) -> None:
        """Creates the empty staging directory in which new data for the path is collected, in place of any earlier
        one. ``labels`` say whether the data is a single file. Raises an error if the path cannot take the data.
        """
        seen, is_file = await self.require_writable(path, replaces=replaces), FILE_LABEL in labels
        is_empty = seen.info.state is PathState.EMPTY
        if is_file and seen.is_mount_point:
            raise FailedPrecondition(f"{path} is a mount point, but the data is a single file: name a file in it")
        if is_empty and seen.info.is_file and not is_file and not replaces:
            raise FailedPrecondition(f"{path} is a file, but the data is a directory: remove the file")
        await self.discard(path)
        # Tasks may still fill an empty directory that is replaced, and it is then renamed with all that it has.
        is_inside = seen.is_mount_point or (is_empty and not is_file and not replaces)
        await _uninterrupted(partial(Staging(path).create, is_inside=is_inside))

    @contextmanager
    def staged(self, path: str) -> Iterator[Path]:
        """Yields the staging directory in which the path's new data is collected. Raises NotFound if ``begin`` has
        not created it, or it was removed.
        """
        with Staging(path).data() as data:
            yield data

    def is_filled_by(self, path: str, operation_id: str) -> bool:
        """Returns whether the restore or move with the ID ``operation_id`` is the last one that has begun to put
        data at the host path.
        """
        with suppress(FileNotFoundError):
            return (self._notes / key_of(path)).read_bytes() == operation_id.encode()
        return False

    def note_filled(self, path: str, operation_id: str) -> None:
        """Records durably that the restore or move with the ID ``operation_id`` has begun to put its data at the
        host path.
        """
        for directory in (self._notes.parent, self._notes):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._moved_away.remove(path)
        write_durably(self._notes / key_of(path), operation_id.encode())

    async def mark_moved_away(self, marks: Mapping[str, MovedAway]) -> None:
        """Records durably that these paths have continued on other hosts."""
        for path, mark in marks.items():
            self._moved_away.put(path, mark)

    async def has_staged(self, path: str) -> bool:
        """Returns whether new data for the path waits in its staging directory."""

        def look() -> bool:
            with suppress(NotFound), self.staged(path) as data:
                return strict_path.exists(data)
            return False

        return await run_in_own_thread(look, "paths")

    async def _seal(self, path: str, *, is_file: bool) -> None:
        """Removes setuid and setgid bits and file capabilities from the path's staged files, and flushes them to
        the disk.
        """
        await _uninterrupted(partial(Staging(path).seal, is_file=is_file))
        with self.staged(path) as data:
            await output_of(["sync", "--file-system", data])

    async def install(self, path: str, labels: Mapping[str, str], operation_id: str) -> None:
        """Moves the staged data to the path, which has to be missing or empty, and removes the staging directory.
        The same operation can repeat the call after an interruption.
        """
        if not self.is_filled_by(path, operation_id):
            await self._seal(path, is_file=FILE_LABEL in labels)
            await self.require_writable(path)
            self.note_filled(path, operation_id)
        await _uninterrupted(partial(Staging(path).install, is_file=FILE_LABEL in labels))
        await output_of(["sync", "--file-system", path])
        await self.discard(path)

    async def exchange_entries(
        self, path: str, kept: str, operation_id: str, *, is_staged: bool, spared: Sequence[str]
    ) -> None:
        """Replaces the entries of the mount point ``path`` with the data in its hidden staging directory or, if
        ``is_staged`` is false, with the entries of the directory ``kept``. In both cases, ``kept`` gets the former
        entries. The caller has checked that the path may be written and that no running container uses it.

        The ``spared`` paths, which are relative to ``path``, stay as they are. With such paths, ``path`` need not
        be a mount point.
        """
        if is_staged:
            await self._seal(path, is_file=False)
        self.note_filled(path, operation_id)

        def work() -> None:
            with self.staged(path) if is_staged else entry_of(kept) as source:
                exchange = Exchange(path, spared)
                if is_staged and spared:
                    exchange.remove_spared(source)
                exchange.run(source, Path(kept).name)

        async with self._exchanging:
            await _uninterrupted(work)

    async def settle_exchange(self, path: str, spared: Sequence[str] = ()) -> None:
        """Completes or undoes the replacement of the entries of the mount point ``path``, for example by a
        restore, if one was interrupted. Raises VolumeInUse if there is such a replacement and a running container
        uses the path, apart from the ``spared`` paths in it.
        """
        async with self._exchanging:
            if (await self._seen(path)).is_half_exchanged:
                await self.require_unused(path, tasks_may_run=False, spared=spared)
                try:
                    await _uninterrupted(Exchange(path).settle)
                except OSError as exc:
                    raise FailedPrecondition(f"the restore of {path} cannot continue: {exc.strerror}") from exc

    async def discard(self, path: str) -> None:
        """Deletes the path's staging directory, with any new data that was not installed."""
        staging = Staging(path)
        with staging.holder() as holder:
            if holder is not None:
                await output_of(["rm", "-rf", "--one-file-system", "--", holder / staging.name])

    async def rename(self, path: str, new_path: str) -> None:
        """Renames a path within its file system. Raises AlreadyExists if ``new_path`` exists. It does not check
        whether the swarm may write the two paths.
        """

        def work() -> None:
            with entry_of(path) as source, entry_of(new_path) as target:
                if strict_path.lexists(target):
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
        """Returns the inode number of the path, by which its data is recognized after a rename. Raises
        FailedPrecondition if the path is missing or may not be read.
        """
        files = await self.files(path)
        return (await run_in_own_thread(files.path.lstat, "paths")).st_ino

    async def exists(self, path: str) -> bool:
        """Returns whether anything is at the path. A path whose file system does not answer counts as existing."""
        return (await self._seen(path)).info.state is not PathState.MISSING

    async def set_aside(self, path: str, suffix: str, keeps_empty_on: str = "") -> str:
        """Renames a host path whose data is outdated to ``PATH-SUFFIX``, with a number if that is taken, and
        returns the new path. A mount point cannot be renamed, so its entries move into a directory of such a name
        below ``.pyswarm-kept`` inside it.

        Returns an empty string if nothing was renamed. An empty path is renamed only if it is on the file system
        at ``keeps_empty_on``, and no container is in the way.

        Raises FailedPrecondition if the path may not be written. If the path has data, raises VolumeInUse while a
        running task mounts it, or a container that is not a task's, even a stopped one.
        """
        await self.require_writable(path, replaces=True)
        await self.settle_exchange(path)
        seen = await self._seen(path)
        if seen.info.state is PathState.DATA:
            return await self._move_aside(path, suffix, seen)
        if seen.info.state is PathState.EMPTY and seen.info.mount_point == keeps_empty_on:
            with suppress(VolumeInUse):
                return await self._move_aside(path, suffix, seen)
        return ""

    async def _move_aside(self, path: str, suffix: str, seen: Seen) -> str:
        await self.require_unused(path, tasks_may_run=False)
        for user in await self._engine.mount_users():
            # At its next start, a stopped container would get an empty directory.
            if not user.is_task and is_within(user.source, path):
                raise VolumeInUse(f"container {user.container_name} uses the outdated copy of {path}: remove it")
        first = f"{kept_stem(path, is_mount_point=seen.is_mount_point)}-{suffix}"
        names = itertools.chain([first], (f"{first}-{number}" for number in itertools.count(2)))
        free = await run_in_own_thread(
            lambda: next(name for name in names if not strict_path.lexists(name)), "paths"
        )
        if seen.is_mount_point:
            async with self._exchanging:
                await _uninterrupted(partial(Exchange(path).run, None, Path(free).name))
        else:
            await self.rename(path, free)
        return free


async def _uninterrupted(work: Callable[[], T]) -> T:
    """Runs ``work`` in a thread and returns its result. If the caller is cancelled, it still waits for the thread,
    which would otherwise work at the same time as the next job.
    """
    return await uninterrupted(run_in_own_thread(work, "paths"))
