"""Runs the programs that volumes and backups need. A host without them does everything else."""

import asyncio
import os
import shutil
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition

#: The Debian package of each program.
PACKAGES = {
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
_MAX_COMPLAINT_CHARS = 300


class ProgramMissing(FailedPrecondition):
    """A program is not installed on this host."""

    def __init__(self, program: str) -> None:
        super().__init__(
            f"{program} is not installed on {os.uname().nodename}: install the package {PACKAGES[program]}"
        )


class ProgramFailed(FailedPrecondition):
    """A program ended with an exit code other than 0."""


def find_program(program: str) -> str | None:
    """The program's path, if it is installed."""
    return shutil.which(program, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def require_program(program: str) -> str:
    """The program's path. Raises ProgramMissing."""
    if (path := find_program(program)) is None:
        raise ProgramMissing(program)
    return path


def command(program: str, *args: str | Path) -> list[str]:
    """The command line for a program that is killed when its parent ends, so that it never works beside the one
    that the next daemon starts. Raises ProgramMissing."""
    return [require_program("setpriv"), "--pdeathsig", "KILL", "--", require_program(program), *map(str, args)]


async def run_program(program: str, *args: str | Path) -> str:
    """Runs a program to its end and returns its output. Cancelling kills it. Raises ProgramMissing and
    ProgramFailed."""
    process = await asyncio.create_subprocess_exec(
        *command(program, *args), stdin=DEVNULL, stdout=PIPE, stderr=PIPE, env={**os.environ, "LC_ALL": "C"}
    )
    try:
        out, err = await process.communicate()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise ProgramFailed(complaint(program, err) or f"{program} ended with exit code {process.returncode}")
    return out.decode(errors="replace")


def complaint(program: str, stderr: bytes) -> str:
    """The first line that a program wrote to its standard error, after its name; empty if it wrote nothing."""
    line = stderr.decode(errors="replace").strip().partition("\n")[0][:_MAX_COMPLAINT_CHARS].rstrip(". ")
    return line if not line or line.startswith(f"{program}:") else f"{program}: {line}"
