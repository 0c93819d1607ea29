"""Drives the backup of a plain volume or a path: the passes over its files, and the runs of restic."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Concatenate, NamedTuple, ParamSpec, TypeVar, cast, get_type_hints

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.backups.destination import Destination
from pyswarm.agent.volumes.backups.incremental import live_view, steps
from pyswarm.agent.volumes.backups.incremental.file_list import TOP_NAME, Parent, Report
from pyswarm.agent.volumes.backups.incremental.steps import Changes, Verdict, Workspace
from pyswarm.agent.volumes.backups.incremental.tree import Source
from pyswarm.agent.volumes.backups.repository import IncompleteSnapshot, Progress, VolumeRepository, yielding
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import both
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import PIECE_BYTES, Program, ProgramFailed, started
from pyswarm.common.types.backup import Snapshot
from pyswarm.common.values.sizes import human_bytes, human_size

log = get_logger("backups")

P = ParamSpec("P")
T = TypeVar("T")

#: Up to this amount, copying new files is quicker than the further runs of restic that read them live.
MAX_COPIED_NEW_BYTES = 256 * 1024**2
#: An interruption costs at most one slice, but each slice's run has to look at all earlier files.
MIN_SLICE_BYTES, _MAX_SLICE_BYTES, _SLICES = 256 * 1024**2, 4 * 1024**3, 16
#: How often live files are read, as more may have arrived meanwhile.
_MAX_LIVE_PASSES = 3
#: From this number of files on, two processes write the placeholders.
SHARED_FROM_FILES = 20_000
_PROGRESS_INTERVAL_S = 1.0
PYTHON = (sys.executable, "-I", "-X", "utf8", "-m")


class ListMismatch(FailedPrecondition):
    """Raised if a snapshot does not match the file list that it was made from. The list is deleted by then."""

    def __init__(self) -> None:
        super().__init__("the backup does not match its list of files, and was discarded: back up again")


class TooManyChanges(FailedPrecondition):
    """A volume has so much new data that it needs a large backup, and the leader has ordered none."""


class CopyOptions(NamedTuple):
    """What a job asks of the copy of one volume."""

    destination: Destination
    progress: Progress
    #: The most data that is copied; 0 is no limit.
    max_size_bytes: int = 0
    #: Whether files are read live only if their copy would not fit, because a deployment waits for the copy.
    prefers_copy: bool = False
    #: Whether more than ``max_size_bytes`` may be read live, as the leader has chosen the store for large data.
    is_large_data: bool = False


class IncrementalCopy:
    """The point-in-time copy of a plain volume or a path, in the directory ``scratch``. The first pass runs while
    the containers write. If a last pass is needed, it copies the changes while they are paused. The copy of a
    single file is a directory with that file.
    """

    def __init__(self, name: str, files: Files, scratch: Path, floor: Floor, options: CopyOptions) -> None:
        self.target = scratch / TOP_NAME
        self._name = name
        self._scratch = scratch
        self._floor = floor
        self._options = options
        self._destination = options.destination
        self._purpose = f"a temporary copy of volume {name}"
        self._workspace = Workspace(_source_of(files), str(scratch), str(options.destination.list_path))
        self._parent: Parent | None = None
        self._progress = options.progress
        #: Whether the bytes that the steps write count as progress, and not only those that restic reads.
        self._reports_copying = options.prefers_copy
        self._done_bytes = self._total_bytes = 0
        #: The length of the files that restic has read, and how long its runs have taken.
        self.read_bytes, self.duration_s = 0, 0.0

    async def first_pass(self) -> None:
        """Has restic read much new data live, and then copies what still differs from the parent. Raises
        FailedPrecondition if that is more than the limit allows, or than the disk has room for.
        """
        if notes := self._destination.reread_notes:
            await self._step(Workspace.forget, [str(note) for note in notes])
        changes, has_read_busy, failure = await self._scan(), False, None
        if not self._options.is_large_data and 0 < self._options.max_size_bytes < changes.copy_bytes:
            raise TooManyChanges(
                f"volume {self._name} has more than {human_size(self._options.max_size_bytes)} of new files: "
                "its schedule backs it up in the background"
            )
        for _ in range(_MAX_LIVE_PASSES):
            fits = self._fits(changes.copy_bytes)
            takes_busy = not fits and not has_read_busy
            is_import = changes.new_bytes > max(MAX_COPIED_NEW_BYTES, changes.busy_bytes)
            if not takes_busy and (not is_import or (fits and self._options.prefers_copy)):
                break
            try:
                await self._destination.run(partial(self._read_live, changes, takes_busy))
                has_read_busy, failure = has_read_busy or takes_busy, None
            except ProgramFailed as exc:
                # restic gives up if a directory vanishes at the wrong moment.
                log.warning("a pass over live files has failed", volume=self._name, reason=str(exc))
                failure = exc
            changes = await self._scan()
        if failure is not None and not self._fits(changes.copy_bytes):
            raise failure
        if 0 < self._options.max_size_bytes < changes.copy_bytes:
            raise self._too_much()
        await self._floor.require(self._scratch, self._purpose, changes.copy_bytes)
        await self._floor.guard(self._scratch, self._purpose, partial(self._write_copy, changes))

    async def is_current(self) -> bool:
        """Returns whether no file has changed since the first pass began to copy."""
        return await self._step(Workspace.is_current)

    async def before_pause(self) -> None:
        """Does nothing, as the first pass has prepared the last."""

    async def last_pass(self) -> None:
        """Copies what has changed since the first pass. The containers that write must be paused."""
        work = partial(self._step, Workspace.last_pass, self._options.max_size_bytes)
        try:
            await self._floor.guard(self._scratch, self._purpose, work)
        except ProgramFailed as exc:
            if exc.exit_code == steps.TOO_MUCH:
                raise self._too_much() from None
            raise

    async def back_up(self, restic: VolumeRepository, progress: Progress) -> Snapshot:
        """Makes a snapshot of the finished copy, checks it, and makes it the parent of the next backup. Raises
        ListMismatch. ``progress`` is that of the present job, which may be a later one than has made the copy.
        """
        self._progress = progress
        if self._reports_copying:
            self._reports_copying, self._done_bytes = False, 0
        contents = await self._step(Workspace.contents)
        added_bytes = self._parent.added_bytes if self._parent else 0
        parent_id = self._parent.snapshot_id if self._parent and contents.has_placeholders else ""

        async def run(*, is_final: bool) -> tuple[Snapshot, Verdict]:
            nonlocal added_bytes, parent_id
            try:
                snapshot = await self._run_restic(
                    restic, [TOP_NAME], self._scratch, parent_id, yielding(contents.copied_bytes)
                )
            except IncompleteSnapshot as exc:
                if not parent_id:
                    raise
                log.warning("the last backup cannot be read", volume=self._name, reason=str(exc))
                return exc.snapshot, Verdict.WRONG
            added_bytes, parent_id = added_bytes + snapshot.added_bytes, snapshot.id
            return snapshot, await self._step(Workspace.check, self._as_parent(snapshot, 0) if is_final else None)

        snapshot, verdict = await run(is_final=True)
        if verdict is Verdict.SKIPPED:
            await self._step(Workspace.shift_skipped, 1)
            snapshot, verdict = await run(is_final=False)
            if verdict is Verdict.GOOD:
                await self._step(Workspace.shift_skipped, -1)
                snapshot, verdict = await run(is_final=True)
        if verdict is not Verdict.GOOD:
            self._destination.list_path.unlink(missing_ok=True)
            raise ListMismatch
        self.read_bytes += contents.copied_bytes
        return replace(
            snapshot,
            added_bytes=added_bytes,
            skipped_devices=contents.device_count,
            disk_bytes=contents.disk_bytes,
        )

    async def _scan(self) -> Changes:
        destination = self._destination
        changes = await self._step(Workspace.scan, destination.repository_id, destination.deleted_ids)
        self._total_bytes = changes.size_bytes
        self._set_parent(changes.parent)
        return changes

    async def _write_copy(self, changes: Changes) -> None:
        share_count = 2 if changes.file_count >= SHARED_FROM_FILES else 0
        if share_count:
            await both(
                self._step(Workspace.write_placeholders, 0, share_count),
                self._step(Workspace.write_placeholders, 1, share_count),
            )
        await self._step(Workspace.first_pass, share_count)

    async def _read_live(self, changes: Changes, takes_busy: bool, restic: VolumeRepository) -> None:
        """Has restic read the files that the parent lacks, slice by slice. Each slice becomes the parent."""
        view = self._scratch / "view"
        if not strict_path.exists(view):
            view.mkdir()
            (view / TOP_NAME).symlink_to(live_view.PATH)
        directory = os.fsdecode(self._workspace.source.directory)
        launcher = [*yielding(changes.copy_bytes), *PYTHON, live_view.__name__, directory]
        targets = [f"--files-from-raw={self._scratch / steps.TARGETS}"]
        slice_bytes = min(max(changes.copy_bytes // _SLICES, MIN_SLICE_BYTES), _MAX_SLICE_BYTES)
        # An empty slice takes the changed files out of the parent. restic would skip those that have kept their
        # size and time.
        after_path, limit_bytes = b"", 0 if self._parent else slice_bytes
        while True:
            part = await self._step(Workspace.begin_slice, after_path, limit_bytes, takes_busy)
            if limit_bytes and not part.last_path:
                return
            self._report_progress(part.stored_bytes)
            if part.has_targets:
                parent_id = self._parent.snapshot_id if self._parent and part.stored_bytes else ""
                try:
                    snapshot = await self._run_restic(restic, targets, view, parent_id, launcher)
                except IncompleteSnapshot as exc:
                    snapshot = exc.snapshot  # the report lacks the files that have vanished
                added_bytes = snapshot.added_bytes + (self._parent.added_bytes if self._parent else 0)
                parent = self._as_parent(snapshot, added_bytes)
                await self._step(Workspace.end_slice, parent)
                self._set_parent(parent)
                self.read_bytes += part.size_bytes
            after_path, limit_bytes = part.last_path, slice_bytes

    async def _run_restic(
        self, restic: VolumeRepository, targets: Sequence[str], cwd: Path, parent_id: str, launcher: Sequence[str]
    ) -> Snapshot:
        """Runs ``restic backup``, and writes its report into the workspace."""
        arguments = [f"--parent={parent_id}", "--ignore-inode"] if parent_id else ["--force"]
        began_s = asyncio.get_running_loop().time()
        with (self._scratch / steps.REPORT).open("w", encoding="utf-8", newline="") as report:

            def on_file(name: str, was_read: bool) -> None:
                report.write(f"{Report.READ if was_read else Report.SKIPPED}{name}\0")

            try:
                return await restic.run_backup(
                    [*arguments, *targets],
                    self._name,
                    lambda done_bytes, _total_bytes: self._report_progress(done_bytes),
                    cwd=cwd,
                    launcher=launcher,
                    on_file=on_file,
                )
            finally:
                self.duration_s += asyncio.get_running_loop().time() - began_s

    def _report_progress(self, done_bytes: int) -> None:
        """Reports progress, which does not fall when a further run of restic begins with the first file."""
        self._done_bytes = min(max(self._done_bytes, done_bytes), self._total_bytes)
        self._progress(self._done_bytes, self._total_bytes)

    def _as_parent(self, snapshot: Snapshot, added_bytes: int) -> Parent:
        destination = self._destination
        return Parent(snapshot.id, destination.withheld[snapshot.id], destination.repository_id, added_bytes)

    def _set_parent(self, parent: Parent | None) -> None:
        self._parent = parent
        self._destination.withheld = {parent.snapshot_id: parent.content} if parent else {}

    def _fits(self, copy_bytes: int) -> bool:
        is_allowed = not 0 < self._options.max_size_bytes < copy_bytes
        return is_allowed and self._floor.has_room(self._scratch, copy_bytes)

    def _too_much(self) -> FailedPrecondition:
        return FailedPrecondition(
            f"the files that keep changing in volume {self._name} exceed the "
            f"{human_bytes(self._options.max_size_bytes)} that an automatic backup copies: "
            "to back it up, give it a schedule of its own",
            ErrorCause.TOO_LARGE,
        )

    async def _step(self, step: Callable[Concatenate[Workspace, P], T], /, *args: P.args, **_: P.kwargs) -> T:
        """Runs a method of the workspace in a process of its own, and returns its result."""
        request = msgspec.msgpack.encode((self._workspace, step.__name__, args))
        async with started([*PYTHON, steps.__name__], stdin=PIPE) as process:
            await process.write(b"%d\n%s" % (len(request), request))
            output = await self._output_of(process)
        return cast(T, msgspec.msgpack.decode(output, type=get_type_hints(step)["return"]))

    async def _output_of(self, process: Program) -> bytes:
        """Returns the output of a step's process. If a deployment waits for the copy, it meanwhile reports how
        much the process has written.
        """
        output = b""
        while not process.stdout.at_eof():
            try:
                async with asyncio.timeout(_PROGRESS_INTERVAL_S):
                    output += await process.stdout.read(PIECE_BYTES)
            except TimeoutError:
                if self._reports_copying and (written_bytes := process.written_bytes):
                    self._progress(written_bytes, 0)
        return output


def _source_of(files: Files) -> Source:
    # The links in a host's path were resolved when the path was checked. Any link there now is new.
    path = files.path if files.is_host_path else files.path.resolve()
    if files.is_file:
        return Source(bytes(path.parent), only_name=os.fsencode(path.name))
    return Source(bytes(path), excluded=frozenset(bytes(left.relative_to(files.path)) for left in files.excluded))
