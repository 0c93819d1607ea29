"""Runs external programs. A missing program fails only the work that needs it.

A program that is started from the event loop is killed when its caller is cancelled or the daemon ends, so that it
does not work beside the program that the next daemon starts. Code in a thread uses ``run_blocking``.
"""

import asyncio
import os
import shutil
import signal
import subprocess
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.priority import without_priority
from pyswarm.common.text import one_line

#: The Debian package of each program that every host should have for volumes and backups.
VOLUME_PACKAGES = {
    "btrfs": "btrfs-progs",
    "mkfs.btrfs": "btrfs-progs",
    "mkfs.xfs": "xfsprogs",
    "xfs_growfs": "xfsprogs",
    "restic": "restic",
    "rsync": "rsync",
    "losetup": "mount",
    "mount": "mount",
    "umount": "mount",
    "setpriv": "util-linux",
    "sync": "coreutils",
}
#: The same packages, and those of the programs that only synchronous volumes need.
PACKAGES = VOLUME_PACKAGES | {
    "drbdadm": "drbd-utils",
    "drbdmeta": "drbd-utils",
    "drbdsetup": "drbd-utils",
    "modinfo": "kmod",
    "modprobe": "kmod",
    "systemctl": "systemd",
}
PIECE_BYTES = 256 * 1024
MAX_ERROR_CHARS = 240
_MAX_COMPLAINT_CHARS = 300
_MAX_LINE_BYTES = 1024 * 1024
#: How much is kept of the start and of the end of a long standard error. The start has the first failure, and the
#: end has the reason for giving up.
_ERROR_START_BYTES, _ERROR_END_BYTES = 16 * 1024, 8 * 1024
#: How programs print ENOSPC and EDQUOT, in lower case.
_SIGNS_OF_NO_ROOM = ("no space left", "quota exceeded")


class ProgramMissing(FailedPrecondition):
    """Raised if a program is not installed on this host. The message names the package to install."""

    def __init__(self, program: str) -> None:
        super().__init__(
            f"{program} is not installed on {os.uname().nodename}: install the package {PACKAGES[program]}"
        )


class ProgramFailed(FailedPrecondition):
    """Raised if a program has ended with an exit code other than 0. The code is negative for a signal."""

    def __init__(self, message: str, exit_code: int, stderr: str) -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.stderr = stderr
        if any(sign in message.lower() for sign in _SIGNS_OF_NO_ROOM):
            self.because(ErrorCause.NO_ROOM)


class RunFailed(OSError):
    """Raised by ``run_blocking`` if a program has timed out, or has failed the check of its exit code."""


@dataclass(frozen=True, kw_only=True)
class Confinement:
    """The restrictions under which an external program runs. The default restricts nothing."""

    #: Whether the program has a session of its own, which is killed with it; gets only ``PATH`` of the daemon's
    #: environment; and has no priority over containers.
    is_detached: bool = False
    #: Whether the program loses CAP_MKNOD, so that it creates no device even if the daemon runs outside its
    #: systemd unit.
    drops_mknod: bool = False
    #: For a program with untrusted input: the bounding set of capabilities that it keeps, in setpriv's syntax. If
    #: this is set, the program also has no network and gains no privileges.
    capabilities: str = ""

    def command(self, argv: Sequence[str | Path]) -> list[str]:
        """Returns the command line that runs ``argv`` under these restrictions, and kills it when its parent ends.
        Raises ProgramMissing without setpriv.
        """
        line = [require_program("setpriv"), "--pdeathsig", "KILL"]
        if self.drops_mknod:
            line += ["--bounding-set", "-mknod"]
        line.append("--")
        if self.is_detached:
            line += without_priority()
        if self.capabilities:
            line += ["unshare", "--net", "--", "setpriv", "--no-new-privs", "--inh-caps=-all"]
            line += [f"--bounding-set={self.capabilities}", "--"]
        return [*line, *map(str, argv)]

    def environment(self) -> dict[str, str]:
        """Returns the environment variables for the program. The locale makes its messages English, because
        callers search them.
        """
        if self.is_detached:
            return {"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C.UTF-8"}
        return {**os.environ, "LC_ALL": "C"}


UNCONFINED = Confinement()
DETACHED = Confinement(is_detached=True)
NO_DEVICES = Confinement(is_detached=True, drops_mknod=True)


class Program:
    """A running external program, as ``started`` yields it. The caller has to read its ``stdout``, or the program
    may block.
    """

    def __init__(self, process: Process, *, has_session: bool) -> None:
        self.stdout = cast(asyncio.StreamReader, process.stdout)
        self._process = process
        self._has_session = has_session
        #: The task that ends with the program. Its result is the exit code and the standard error.
        self.ended = asyncio.create_task(self._until_ended(), name="program")

    async def write(self, data: bytes) -> bool:
        """Writes to standard input. Returns False if the program no longer reads it."""
        stdin = cast(asyncio.StreamWriter, self._process.stdin)
        try:
            stdin.write(data)
            await stdin.drain()
        except ConnectionError:
            return False
        return True

    @property
    def written_bytes(self) -> int:
        """How many bytes the program has written so far, to files and pipes alike; 0 once it has ended."""
        with suppress(OSError):
            lines = Path(f"/proc/{self._process.pid}/io").read_text().splitlines()
            return int(dict(line.split(": ") for line in lines)["wchar"])
        return 0

    async def _until_ended(self) -> tuple[int, str]:
        kept = await _read_all(self._process.stderr, _ERROR_START_BYTES, _ERROR_END_BYTES)
        exit_code = await self._process.wait()
        # The program's children would keep open the socket that the program was given.
        self.kill()
        return exit_code, kept.decode(errors="replace")

    def kill(self) -> None:
        """Kills the program, together with its process group if it has a session of its own. Does nothing if the
        program has ended and its output is a pipe, as its process ID may be another's by then.
        """
        if self._process.returncode is not None and self._process.stdout is not None:
            return  # a pipe may be read long after the end, when the process id may be another's
        with suppress(ProcessLookupError):
            if self._has_session:
                os.killpg(self._process.pid, signal.SIGKILL)
            else:
                self._process.kill()


def find_program(program: str) -> str | None:
    """Returns the path of a program in ``PATH``, /usr/sbin or /sbin, or None if it is not installed."""
    return shutil.which(program, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def require_program(program: str) -> str:
    """Returns the path of a program. Raises ProgramMissing if it is not installed."""
    if (path := find_program(program)) is None:
        raise ProgramMissing(program)
    return path


def command(program: str, *args: str | Path) -> list[str]:
    """Returns the command line that runs a program so that it is killed when its parent ends. Raises
    ProgramMissing.
    """
    return UNCONFINED.command([require_program(program), *args])


@asynccontextmanager
async def started(
    argv: Sequence[str | Path],
    confinement: Confinement = NO_DEVICES,
    *,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    stdin: int = DEVNULL,
    stdout: int = PIPE,
) -> AsyncIterator[Program]:
    """Starts a program, and yields it for the duration of the block.

    At the end of the block, it waits for the program, and raises ProgramFailed unless the exit code is 0. An
    exception in the block kills the program.
    """
    process = await asyncio.create_subprocess_exec(
        *confinement.command(argv),
        stdin=stdin,
        stdout=stdout,
        stderr=PIPE,
        cwd=cwd,
        env={**confinement.environment(), **(env or {})},
        limit=_MAX_LINE_BYTES,
        start_new_session=confinement.is_detached,
    )
    program = Program(process, has_session=confinement.is_detached)
    try:
        yield program
        if process.stdin is not None:
            process.stdin.close()
        await _read_all(process.stdout)
        await asyncio.wait([program.ended])
    finally:
        if not program.ended.done():
            program.kill()
        await _read_all(process.stdout)
        exit_code, stderr = await program.ended
        if process.stdin is not None:
            with suppress(ConnectionError):
                await process.stdin.wait_closed()
    if exit_code:
        # Programs name the reason first, and then sum up.
        reason = one_line(next(filter(str.strip, stderr.splitlines()), ""), MAX_ERROR_CHARS)
        raise ProgramFailed(reason or f"a program ended with exit code {exit_code}", exit_code, stderr)


async def output_of(argv: Sequence[str | Path], *, cwd: Path | None = None) -> bytes:
    """Runs a program that works on a volume's files, and returns the last MiB of its output. Raises ProgramFailed
    unless its exit code is 0.

    The program runs in a session of its own, with only ``PATH`` of the daemon's environment, without the daemon's
    priority, and without the capability to create devices.
    """
    async with started(argv, NO_DEVICES, cwd=cwd) as program:
        return await _read_all(program.stdout, end_bytes=_MAX_LINE_BYTES)


async def run_program(program: str, *args: str | Path, confinement: Confinement = UNCONFINED) -> str:
    """Runs one of the programs in ``PACKAGES`` to its end, and returns its output. Raises ProgramMissing, or
    ProgramFailed with a message that names the program.
    """
    try:
        async with started([require_program(program), *args], confinement) as running:
            return (await running.stdout.read()).decode(errors="replace")
    except ProgramFailed as exc:
        message = _first_error_line(program, exc.stderr) or f"{program} ended with exit code {exc.exit_code}"
        raise ProgramFailed(message, exc.exit_code, exc.stderr) from None


def run_blocking(
    *argv: str, timeout_s: float | None, stdin: str = "", check: bool = False, keeps_bytes: bool = False
) -> subprocess.CompletedProcess[str]:
    """Runs a program to its end, with English messages, and returns its exit code and output. Raises OSError if
    the program cannot be started, times out, or with ``check`` has an exit code other than 0.

    Bytes that are not UTF-8 are replaced. With ``keeps_bytes``, they are decoded so that they are the same bytes
    again when the text is given to a program as ``stdin``.
    """
    errors = "surrogateescape" if keeps_bytes else "replace"
    try:
        # In text mode, each carriage return would become a line break.
        done = subprocess.run(
            list(argv),
            input=stdin.encode(errors=errors),
            capture_output=True,
            env=UNCONFINED.environment(),
            timeout=timeout_s,
            check=check,
        )
    except subprocess.SubprocessError as exc:
        raise RunFailed(str(exc)) from exc
    output, complaint = done.stdout.decode(errors=errors), done.stderr.decode(errors=errors)
    return subprocess.CompletedProcess(done.args, done.returncode, output, complaint)


def _first_error_line(program: str, stderr: str) -> str:
    """Returns the first line of a program's standard error, with the program's name before it. Returns "" if the
    program wrote nothing.
    """
    line = stderr.strip().partition("\n")[0][:_MAX_COMPLAINT_CHARS].rstrip(". ")
    return line if not line or line.startswith(f"{program}:") else f"{program}: {line}"


async def _read_all(pipe: asyncio.StreamReader | None, start_bytes: int = 0, end_bytes: int = 0) -> bytes:
    """Reads a pipe until it closes, and returns only its first ``start_bytes`` and its last ``end_bytes``."""
    kept = bytearray()
    while pipe is not None and (data := await pipe.read(PIECE_BYTES)):
        kept += data
        del kept[start_bytes : max(start_bytes, len(kept) - end_bytes)]
    return bytes(kept)
