"""A child process of the daemon, with a pid file and a graceful stop."""

import asyncio
import contextlib
import signal
from asyncio.subprocess import DEVNULL, Process
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Self

from pyswarm.common.runtime.log import get_logger

log = get_logger("children")


def write_pid_file(path: Path, pid: int) -> None:
    """Writes a pid file. A failure is only logged, as the process can run without the file."""
    try:
        path.write_text(f"{pid}\n")
    except OSError as exc:
        log.warning("cannot write the pid file", file=str(path), reason=exc.strerror)


class ChildProcess:
    """A child process of the daemon, which can be signalled, stopped and waited for. It keeps the process's pid
    file.
    """

    def __init__(self, process: Process, pid_file: Path) -> None:
        self._process = process
        self._pid_file = pid_file
        self._has_pid_file = True

    @classmethod
    async def start(
        cls, argv: Sequence[str], pid_file: Path, *, out: IO[bytes] | None = None, fds: Sequence[int] = ()
    ) -> Self:
        """Starts a process that inherits ``fds``, and writes its pid file. The output goes to ``out``, or else
        where the daemon's goes. Raises OSError.
        """
        process = await asyncio.create_subprocess_exec(
            # In a session of its own, the child does not get Ctrl-C from a terminal, so the daemon can stop it in
            # order.
            *argv,
            stdin=DEVNULL,
            stdout=out,
            stderr=out,
            pass_fds=fds,
            start_new_session=True,
        )
        write_pid_file(pid_file, process.pid)
        return cls(process, pid_file)

    @property
    def runs(self) -> bool:
        """Whether the process has not ended yet."""
        return self._process.returncode is None

    @property
    def exit_code(self) -> int | None:
        """The exit code, or None while the process runs."""
        return self._process.returncode

    async def wait(self) -> int:
        """Waits until the process has ended, and returns its exit code."""
        code = await self._process.wait()
        self.remove_pid_file()
        return code

    def remove_pid_file(self) -> None:
        """Removes the pid file. Only the first call has an effect."""
        if self._has_pid_file:  # At a later call, the file may belong to the next process.
            self._has_pid_file = False
            with contextlib.suppress(OSError):
                self._pid_file.unlink()

    def ask_to_end(self) -> None:
        """Sends SIGTERM, unless the process has ended."""
        self.send_signal(signal.SIGTERM)

    async def end(self, timeout_s: float) -> bool:
        """Stops the process with SIGTERM, kills it after ``timeout_s``, and waits until it has ended. Returns
        False if it had to be killed.
        """
        self.ask_to_end()
        try:
            async with asyncio.timeout(timeout_s):
                await self.wait()
        except TimeoutError:
            self.send_signal(signal.SIGKILL)
            await self.wait()
            return False
        return True

    def send_signal(self, number: int) -> None:
        """Sends a signal, unless the process has ended."""
        if self.runs:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(number)
