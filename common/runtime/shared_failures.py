"""Shares the failures of a process with the other programs of its host, through a file in the run directory.

The daemon reads the files of its children, and reports their failures with its own. ``pyswarm support`` collects
all files for their tracebacks, also while the daemon is down.
"""

import asyncio
import os
from pathlib import Path

import msgspec

from pyswarm.common.runtime.failures import FAILURES, MAX_TRACEBACKS, FailingPart, KeptTraceback
from pyswarm.common.types import timestamp
from pyswarm.common.types.failures import Failure

#: How often a process writes its file if something has changed, and how often the daemon reads the file.
SHARE_INTERVAL_S = 2.0


class SharedFailures(msgspec.Struct, frozen=True):
    """The content of a process's file: its failing parts, and the tracebacks of its last unexpected errors."""

    parts: list[FailingPart] = []
    tracebacks: list[KeptTraceback] = []


def failures_dir(run_dir: Path) -> Path:
    """Returns the directory with the files of all processes."""
    return run_dir / "failures"


def write_json(path: Path, content: object) -> None:
    """Replaces a file of ``failures_dir`` in one step. Only root can read it, as a traceback may quote a spec."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    temporary = path.with_name(f".{path.name}.tmp")
    temporary.write_bytes(msgspec.json.format(msgspec.json.encode(content)) + b"\n")
    os.replace(temporary, path)


async def share_failures(run_dir: Path, process: str) -> None:
    """Writes the failures of this process into its file whenever they have changed, until it is cancelled. The
    tracebacks of an earlier process stay in the file, so that they outlast a restart.
    """
    written = _read(run_dir, process)
    earlier = [kept for kept in written.tracebacks if kept not in FAILURES.tracebacks()]
    # The failing parts of the earlier process count until they are forgotten, or this process has a failure.
    written = SharedFailures([], written.tracebacks)
    while True:
        present = SharedFailures(FAILURES.failing(), [*earlier, *FAILURES.tracebacks()][-MAX_TRACEBACKS:])
        if present != written:
            write_json(failures_dir(run_dir) / f"{process}.json", present)
            written = present
        await asyncio.sleep(SHARE_INTERVAL_S)


def read_failing_parts(run_dir: Path, process: str) -> list[FailingPart]:
    """Returns the failing parts that ``process`` has shared last, some of which may be forgotten by now. Raises
    OSError.
    """
    return _read(run_dir, process).parts


def _read(run_dir: Path, process: str) -> SharedFailures:
    try:
        content = (failures_dir(run_dir) / f"{process}.json").read_bytes()
        return msgspec.json.decode(content, type=SharedFailures)
    except (FileNotFoundError, msgspec.DecodeError):  # During an upgrade, the file may be of another release.
        return SharedFailures()


def as_failure(process: str, failing: FailingPart) -> Failure:
    """Returns a failing part of ``process`` in the form in which the status takes it."""
    object_kind, object_id = failing.failed_object or ("", "")
    return Failure(
        process=process,
        part=failing.part,
        object_kind=object_kind,
        object_id=object_id,
        error=failing.error,
        detail=failing.detail,
        since=timestamp(failing.since_s),
        is_lasting=failing.is_lasting,
    )
