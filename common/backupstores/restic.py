"""Runs the backup program restic, in its release 0.14 or newer."""

import asyncio
import fcntl
import os
import re
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from pyswarm.common.backupstores.damage import tells_of_damage
from pyswarm.common.causes import ErrorCause
from pyswarm.common.system.programs import MAX_ERROR_CHARS, Confinement, Program, ProgramFailed, started
from pyswarm.common.text import one_line

_STUCK_OPTION = "--stuck-request-timeout"
#: How often ``follow`` reads, and how much output may wait for it.
_READ_INTERVAL_S, _PIPE_BYTES = 0.02, 512 * 1024


class Restic:
    """Runs the commands of one installed restic with common options, default environment variables, and a
    ``confinement`` (restrictions on the process, such as dropped capabilities).
    """

    def __init__(
        self, program: str, confinement: Confinement, options: Sequence[str], env: Mapping[str, str]
    ) -> None:
        self._program = program
        self._confinement = confinement
        self._options = options
        self._env = env
        self._release_options: list[str] | None = None

    @asynccontextmanager
    async def started(
        self,
        *arguments: str,
        cwd: Path | None = None,
        launcher: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        stdout: int = PIPE,
    ) -> AsyncIterator[Program]:
        """Runs a restic command while the block lasts. Raises ProgramFailed if the command fails, usually with
        restic's fatal error as the message.

        ``launcher`` is put before the command line, and ``env`` replaces the instance's environment variables.
        """
        argv = [*launcher, self._program, *self._options, *await self._options_of_release(), *arguments]
        env = self._env if env is None else env
        try:
            async with started(argv, self._confinement, env=env, cwd=cwd, stdout=stdout) as restic:
                yield restic
        except ProgramFailed as exc:
            # restic prints the reason only after the messages about its retries.
            for line in exc.stderr.splitlines():
                if "Fatal: " in line and "There were" not in line:
                    reason = one_line(line.replace("Fatal: ", "restic: ", 1), MAX_ERROR_CHARS)
                    raise with_damage(ProgramFailed(reason, exc.exit_code, exc.stderr)) from None
            raise with_damage(exc) from None

    async def run(self, *arguments: str, cwd: Path | None = None, launcher: Sequence[str] = ()) -> bytes:
        """Runs a command to its end and returns its output. Raises ProgramFailed."""
        async with self.started(*arguments, cwd=cwd, launcher=launcher) as restic:
            return await restic.stdout.read()

    async def follow(
        self, on_line: Callable[[bytes], None], *arguments: str, cwd: Path, launcher: Sequence[str] = ()
    ) -> None:
        """Runs a command to its end, and passes each line of its output to ``on_line``. Raises ProgramFailed.

        The output is read at intervals. restic writes a line for each file, and each would wake the event loop.
        """
        read_end, write_end = os.pipe()
        with os.fdopen(read_end, "rb", buffering=0) as reader, os.fdopen(write_end, "wb") as writer:
            os.set_blocking(read_end, False)
            with suppress(PermissionError):  # a smaller pipe only makes restic wait
                fcntl.fcntl(read_end, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
            async with self.started(*arguments, cwd=cwd, launcher=launcher, stdout=write_end):
                writer.close()
                rest = b""
                # An empty pipe gives None.
                while (data := reader.read(_PIPE_BYTES)) != b"":
                    *lines, rest = (rest + (data or b"")).split(b"\n")
                    for line in lines:
                        on_line(line)
                    await asyncio.sleep(_READ_INTERVAL_S)

    async def version(self) -> tuple[int, ...]:
        """Returns the major and minor number of restic's release; empty if ``restic version`` names none."""
        match = re.match(rb"restic (\d+)\.(\d+)", await self.run("version"))
        return (int(match[1]), int(match[2])) if match else ()

    async def _options_of_release(self) -> list[str]:
        """Returns a list with the option that raises restic's timeout for stuck requests to a day, or an empty
        list if the installed restic lacks that option.

        Newer releases of restic retry a request after five minutes without progress, and they see no progress
        while a file travels between pyswarm's local REST server and the place where backups are stored.
        """
        if self._release_options is None:
            async with started([self._program, "help"], self._confinement) as restic:
                has_option = _STUCK_OPTION.encode() in await restic.stdout.read()
            self._release_options = [f"{_STUCK_OPTION}=24h"] if has_option else []
        return self._release_options


def with_damage(error: ProgramFailed) -> ProgramFailed:
    """Returns the error of restic, or of a program that uses its words, with that cause if it reports damage."""
    return error.because(ErrorCause.DAMAGE) if tells_of_damage(str(error)) else error
