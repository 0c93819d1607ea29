"""Writes, reads and deletes the backups of a volume in its restic repository."""

import asyncio
import hashlib
import os
import shutil
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from typing import TypeVar

import aiohttp
import msgspec

from pyswarm.agent.volumes.backups import altered, chroot, holes
from pyswarm.agent.volumes.paths.files import as_pattern
from pyswarm.common.backupstores.requests import listed_names
from pyswarm.common.backupstores.rest import LIST_TYPE
from pyswarm.common.backupstores.restic import Restic
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.ids import new_id
from pyswarm.common.system import strict_path
from pyswarm.common.system.attributes import copy_attributes, remove_acls
from pyswarm.common.system.priority import lowest_priority
from pyswarm.common.system.programs import NO_DEVICES, PIECE_BYTES, ProgramFailed, output_of
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import Snapshot

T = TypeVar("T")
#: A callback that gets the bytes that are done, and their total, which is 0 if it is unknown.
Progress = Callable[[int, int], None]

_PROGRESS_INTERVAL_S = 0.5
#: How many requests restic makes at once. Each has a whole pack of 16 MiB in the memory of every daemon on its
#: way, and pruning needs two.
_CONNECTIONS = 2
_FIRST_WITH_SPARSE, _FIRST_WITH_RAW_LINKS = (0, 15), (0, 16)
_SNAPSHOT_ID_CHARS = 64
_NO_TIMEOUT = aiohttp.ClientTimeout()
_NO_TAR_HEADER = "cannot encode header"
_LOCKED = "repository is already locked"
#: The exit code of ``restic backup`` if it has made a snapshot despite errors.
_INCOMPLETE = 3
#: From this amount of data on, restic yields the processor and the disk to containers.
_YIELDS_FROM_BYTES = 1024**3
#: restic takes unchanged files from the latest snapshot with the same host name. Only snapshots whose file times
#: can be trusted get the second name. Those of release 0.7, which may have stale files, all have the first.
_HOST, _PARENT_HOST = "pyswarm", "pyswarm-parent"


class IncompleteSnapshot(ProgramFailed):
    """Raised if restic has made a ``snapshot``, but could not read some files or parts of the parent snapshot."""

    def __init__(self, failure: ProgramFailed, snapshot: Snapshot) -> None:
        super().__init__(str(failure), failure.exit_code, failure.stderr)
        self.snapshot = snapshot


def yielding(size_bytes: int) -> list[str]:
    """Returns the words to put before a restic that reads so much data, so that a long run yields to
    containers.
    """
    return lowest_priority() if size_bytes >= _YIELDS_FROM_BYTES else []


class _Message(msgspec.Struct):
    """A line of ``restic backup --json``."""

    message_type: str = ""
    bytes_done: int = 0
    total_bytes: int = 0
    snapshot_id: str = ""
    total_bytes_processed: int = 0
    data_added: int = 0
    action: str = ""
    #: The path of a file in the snapshot. That of a directory ends with a slash.
    item: str = ""


_MESSAGES = msgspec.json.Decoder(_Message)


class _Listed(msgspec.Struct):
    """An item of ``restic snapshots --json``."""

    id: str
    tree: str
    original: str = ""


class VolumeRepository:
    """Runs restic on the repository with one volume's backups. ``env`` has the repository's location and password,
    and ``scratch`` is a directory for temporary files.

    The caller must be the repository's only writer, because any restic lock in the way is removed as stale.
    """

    def __init__(self, program: str, env: Mapping[str, str], scratch: Path) -> None:
        self._repository = env
        env = {**env, "TMPDIR": str(scratch), "RESTIC_CACHE_DIR": str(scratch), "RESTIC_PROGRESS_FPS": "2"}
        self._restic = Restic(program, NO_DEVICES, [f"--option=rest.connections={_CONNECTIONS}"], env)

    async def ensure_created(self) -> str:
        """Creates the repository unless it exists, and returns the SHA-256 of its config."""
        if (config := await self._get("config")) is None:
            await self._restic.run("init")
            config = await self._get("config")
        return hashlib.sha256(config or b"").hexdigest()

    async def _exists(self) -> bool:
        return await self._get("config") is not None

    async def _get(self, path: str) -> bytes | None:
        """Returns a file or a listing of the repository, or None if it is missing."""
        return await self._request("GET", path)

    async def put_snapshot(self, snapshot_id: str, content: bytes) -> None:
        """Writes the file of a snapshot whose data the repository has."""
        if await self._request("POST", f"snapshots/{snapshot_id}", content) is None:
            raise FailedPrecondition("the backup store has not taken the snapshot")

    async def _request(self, method: str, path: str, body: bytes | None = None) -> bytes | None:
        """Returns the REST server's answer to a request, or None for a missing file. It does not use restic,
        because each run of restic takes half a second to derive its key.
        """
        url = self._repository["RESTIC_REPOSITORY"].removeprefix("rest:") + path
        problem = f"the backup store cannot be {'read' if body is None else 'written'}"
        try:
            # The server limits how long a request takes, and ends the job with the store's error.
            async with aiohttp.request(
                method, url, data=body, headers={"Accept": LIST_TYPE}, timeout=_NO_TIMEOUT
            ) as reply:
                if reply.status == HTTPStatus.NOT_FOUND:
                    return None
                if reply.ok:
                    return await reply.read()
                raise FailedPrecondition(f"{problem}: {excerpt(await reply.text())}")
        except aiohttp.ClientError as exc:
            # The exception's text may have the URL with its password.
            raise FailedPrecondition(f"{problem}: {type(exc).__name__}") from None

    async def backup(
        self,
        source: Path,
        tag: str,
        excluded: Sequence[Path],
        progress: Progress,
        size_bytes: int = 0,
        *,
        reads_all: bool = False,
        is_parent: bool = True,
    ) -> Snapshot:
        """Backs up the directory ``source`` without the ``excluded`` paths, and returns the new snapshot. The
        directory must not change meanwhile. ``size_bytes`` is its size, if that is known.

        Unless it ``reads_all``, restic skips the files that have the same times as in the last snapshot that was
        made with ``is_parent``.
        """
        # The directory is named from its parent, because "restic backup ." loses its own owner and mode.
        arguments = [source.name, *("--exclude=" + as_pattern(str(path)) for path in excluded)]
        if reads_all or not is_parent:
            arguments.append("--force")
        host = _PARENT_HOST if is_parent else _HOST
        return await self.run_backup(
            arguments, tag, progress, cwd=source.parent, launcher=yielding(size_bytes), host=host
        )

    async def run_backup(
        self,
        arguments: Sequence[str],
        tag: str,
        progress: Progress,
        *,
        cwd: Path,
        launcher: Sequence[str] = (),
        host: str = _HOST,
        on_file: Callable[[str, bool], None] | None = None,
    ) -> Snapshot:
        """Runs ``restic backup`` with these arguments, and returns the new snapshot. ``on_file`` gets the path of
        each regular file in the snapshot, and whether restic has read the file. Raises IncompleteSnapshot or
        another ProgramFailed.
        """
        options = ["--json", "--host", host, "--tag", tag, *(["--verbose=2"] if on_file else [])]
        summary, failure = _Message(), None

        def on_line(line: bytes) -> None:
            nonlocal summary
            try:
                message = _MESSAGES.decode(line)
            except msgspec.DecodeError:
                return
            if message.message_type == "summary":
                summary = message
            elif message.message_type == "status":
                progress(message.bytes_done, message.total_bytes)
            elif on_file and message.item and not message.item.endswith("/"):
                on_file(message.item, message.action != "unchanged")

        try:
            await self._retry_if_locked(
                lambda: self._restic.follow(on_line, "backup", *options, *arguments, cwd=cwd, launcher=launcher)
            )
        except ProgramFailed as exc:
            if exc.exit_code != _INCOMPLETE or not summary.snapshot_id:
                raise
            failure = exc
        snapshot_id = await self._full_id(summary.snapshot_id)
        snapshot = Snapshot(
            id=snapshot_id, size_bytes=summary.total_bytes_processed, added_bytes=summary.data_added
        )
        if failure is not None:
            raise IncompleteSnapshot(failure, snapshot)
        return snapshot

    async def altered_in(self, source: Path) -> tuple[int, tuple[str, ...]]:
        """Returns how many paths below ``source`` restic would not restore faithfully, and the first few of them.
        Such a path has an xattr name that is not UTF-8 or, with restic before 0.16, is a symbolic link whose
        target is not UTF-8.
        """
        options = ["--links"] if await self._restic.version() < _FIRST_WITH_RAW_LINKS else []
        output = await output_of([sys.executable, "-I", "-S", altered.__file__, source, *options])
        return msgspec.json.decode(output, type=tuple[int, tuple[str, ...]])

    async def _full_id(self, prefix: str) -> str:
        """Returns the full ID of the snapshot whose ID begins with ``prefix``. Older releases of restic print only
        the start of a new snapshot's ID.
        """
        if len(prefix) == _SNAPSHOT_ID_CHARS:
            return prefix
        found = [
            snapshot_id for snapshot_id in await self.snapshot_ids() if prefix and snapshot_id.startswith(prefix)
        ]
        if len(found) != 1:
            raise FailedPrecondition("the backup store does not have the snapshot that restic has just written")
        return found[0]

    async def verify(self, snapshot_id: str, progress: Progress, size_bytes: int = 0) -> None:
        """Verifies a snapshot by reading all of its data, whose checksums restic compares. ``size_bytes`` is its
        size, if that is known. Raises ProgramFailed if restic fails.
        """
        try:
            await self._dump(snapshot_id, "tar", progress, size_bytes)
        except ProgramFailed as exc:
            if _NO_TAR_HEADER not in exc.stderr:
                raise
            # A zip archive is slower, as it is compressed, but no xattr makes it fail.
            await self._dump(snapshot_id, "zip", progress, size_bytes)

    async def _dump(self, snapshot_id: str, archive: str, progress: Progress, size_bytes: int) -> None:
        """Reads a whole snapshot as an archive of the given format, and discards the data."""
        done_bytes = 0
        arguments = ["dump", "--no-lock", f"--archive={archive}", snapshot_id, "/"]
        async with self._restic.started(*arguments, launcher=yielding(size_bytes)) as restic:
            while data := await restic.stdout.read(PIECE_BYTES):
                done_bytes += len(data)
                progress(done_bytes, 0)

    async def restore(
        self,
        snapshot: Snapshot,
        target: Path,
        progress: Progress,
        *,
        path: str = "",
        require_room: Callable[[int], Awaitable[None]] | None = None,
        trash_bytes: int = 0,
    ) -> None:
        """Restores a snapshot into the empty directory ``target``, which also gets the attributes of the directory
        that was backed up.

        With a ``path``, only that file or directory is restored, and NotFound is raised if the snapshot lacks it.
        Without one, ``require_room`` is first called with an estimate of the bytes that the files will take, and
        may raise. ``trash_bytes`` of the target's disk count as free.

        Another node may have written the snapshot, and restic follows the links in a crafted snapshot. So ``restic
        restore`` runs chrooted into a directory inside ``target``.
        """
        keeps_holes = await self._restic.version() >= _FIRST_WITH_SPARSE
        # Holes may be filled only as long as half of the free space stays free.
        excess_bytes = snapshot.size_bytes - (shutil.disk_usage(target).free + trash_bytes) // 2
        sparse: dict[holes.SnapshotFile, int] = {}
        if excess_bytes > 0 or (not keeps_holes and snapshot.size_bytes >= holes.MIN_HOLE_BYTES):
            found = await holes.find(self._restic, snapshot.id)
            selected = {file: hole_bytes for file, hole_bytes in found.items() if _is_in(file.path, path)}
            sparse = holes.worthwhile(selected, excess_bytes)
        if not path and require_room is not None:
            await require_room(snapshot.size_bytes - sum(sparse.values()))
        dumped = [] if keeps_holes else list(sparse)
        remove_acls(target)
        root = target / f".restore-{new_id()}"
        (root / "restored").mkdir(mode=0o700, parents=True)
        options = [*_selection(path, [file.path for file in dumped]), *(["--sparse"] if keeps_holes else [])]
        done_bytes = await self._restore_in_chroot(root, snapshot.id, options, progress)

        def on_bytes(count: int) -> None:
            nonlocal done_bytes
            done_bytes += count
            progress(done_bytes, 0)

        await holes.write(self._restic, snapshot.id, dumped, root / "restored", on_bytes)
        if path and not any(strict_path.lexists(top / path) for top in (root / "restored").iterdir()):
            raise NotFound(f'the backup has no "{excerpt(path)}": give a path from the top of the volume')
        await asyncio.to_thread(_move_up, root, target)

    async def _restore_in_chroot(
        self, root: Path, snapshot_id: str, options: list[str], progress: Progress
    ) -> int:
        """Runs ``restic restore`` chrooted into ``root``, and returns about how many bytes it has written."""
        launcher = [sys.executable, "-I", "-S", chroot.__file__, str(root)]
        arguments = ["restore", "--no-lock", "--no-cache", "--target", "/restored", *options, snapshot_id]
        done_bytes = 0
        async with self._restic.started(*arguments, launcher=launcher, env=self._repository) as restic:
            while not restic.stdout.at_eof():
                with suppress(TimeoutError):
                    async with asyncio.timeout(_PROGRESS_INTERVAL_S):
                        await restic.stdout.read(PIECE_BYTES)
                # Release 0.14 prints no progress for a restore.
                done_bytes = max(restic.written_bytes, done_bytes)
                progress(done_bytes, 0)
        return done_bytes

    async def copy_in(self, snapshot_ids: Sequence[str], *, is_large: bool = False) -> None:
        """Copies snapshots into this repository from the repository that the variables ``RESTIC_FROM_*`` name. If
        this repository is missing, it is created with the source's chunker parameters, so that later backups share
        data with the copies. A copy that ``is_large`` yields to containers.
        """
        if not await self._exists():
            await self._restic.run("init", "--copy-chunker-params")
        if snapshot_ids:
            # The source needs no lock, for which a full disk would have no room.
            arguments = ["copy", "--no-lock", "--quiet", *snapshot_ids]
            launcher = lowest_priority() if is_large else []
            await self._retry_if_locked(lambda: self._restic.run(*arguments, launcher=launcher))

    async def origins(self, snapshot_ids: Sequence[str] = ()) -> dict[str, tuple[str, str]]:
        """Returns the origin of each of these snapshots that the repository has, by its ID, or of all snapshots if
        no IDs are given. An origin is the ID of the original snapshot and the hash of its tree. A snapshot and its
        copies have different IDs, but the same origin.
        """
        output = await self._restic.run("snapshots", "--no-lock", "--json", *snapshot_ids)
        try:
            listed = msgspec.json.decode(output, type=list[_Listed] | None) or ()
        except msgspec.DecodeError as exc:
            raise FailedPrecondition(f"restic's list of snapshots cannot be read: {exc}") from exc
        found = {snapshot.id: (snapshot.original or snapshot.id, snapshot.tree) for snapshot in listed}
        if not snapshot_ids:
            return found
        return {snapshot_id: found[snapshot_id] for snapshot_id in snapshot_ids if snapshot_id in found}

    async def forget(self, snapshot_ids: Collection[str]) -> None:
        """Deletes snapshots, and prunes the data that no other snapshot needs. Snapshots that are gone already are
        skipped.
        """
        if not await self._exists():
            return
        if present := sorted(await self.snapshot_ids() & set(snapshot_ids)):
            await self._retry_if_locked(lambda: self._restic.run("forget", *present))
            # restic reports success even if the store refused.
            if not (await self.snapshot_ids()).isdisjoint(present):
                raise FailedPrecondition("the backup store refused to delete a snapshot")
        await self._retry_if_locked(lambda: self._restic.run("prune"))

    async def _retry_if_locked(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``attempt``. If the repository is locked, removes all of restic's locks and tries
        once more.
        """
        try:
            return await attempt()
        except ProgramFailed as exc:
            if _LOCKED not in exc.stderr:
                raise
        await self._restic.run("unlock", "--remove-all")
        return await attempt()

    async def snapshot_ids(self) -> set[str]:
        """Returns the IDs of all snapshots in the repository."""
        return listed_names(await self._get("snapshots/") or b"[]")


def _is_in(snapshot_path: str, path: str) -> bool:
    """Returns whether a file of a snapshot is at or below ``path``, which is relative to the volume's top.
    ``snapshot_path`` begins with the snapshot's one top directory, which is ignored.
    """
    return PurePosixPath(*PurePosixPath(snapshot_path).parts[2:]).is_relative_to(path)


def _selection(path: str, without: Sequence[str]) -> list[str]:
    """Returns the options with which ``restic restore`` restores only ``path``, or everything if that is empty,
    and leaves out the files in ``without``. restic does not accept ``--include`` together with ``--exclude``.
    """
    if not path:
        return [f"--exclude={as_pattern(excluded)}" for excluded in without]
    return [f"--include=/*/{as_pattern(path)}", *(f"--include=!{as_pattern(excluded)}" for excluded in without)]


def _move_up(root: Path, target: Path) -> None:
    """Moves the content of the one directory that restic has restored below ``root`` into ``target``, gives
    ``target`` the attributes of that directory, and deletes ``root``.
    """
    found = list((root / "restored").iterdir())
    if len(found) != 1 or strict_path.is_symlink(found[0]) or not strict_path.is_dir(found[0]):
        raise FailedPrecondition("the snapshot is not the backup of a volume")
    restored = found[0]
    status = restored.stat()
    with os.scandir(restored) as entries:
        for entry in entries:
            os.rename(entry.path, target / entry.name)
    copy_attributes(restored, target)
    restored.rmdir()  # fails, rather than losing a file that was not moved
    shutil.rmtree(root)
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
