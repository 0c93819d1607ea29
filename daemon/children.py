"""Supervises child processes: restarts them when they exit, and stops them with the daemon.

A child inherits one end of a socket pair, whose other end only the daemon holds. However the daemon ends, the
child reads the end of the stream and exits. In the other direction, a child that is being replaced may send a byte
to report that its successor can start.
"""

import asyncio
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.child_process import ChildProcess
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.parent_pipe import EXIT_DISK_ERROR, EXIT_FATAL, EXIT_IDLE, EXIT_NOT_NOW, REPLACE_SIGNAL
from pyswarm.common.runtime.process_end import KILLED, read_reason

log = get_logger("children")

#: The events of the log lines about a child that has ended unasked.
ENDED_EVENT, FATAL_EVENT = "child ended; restarting it", "child cannot run; not restarting it"
_RESTART_FIRST_S, _RESTART_LONGEST_S = 0.1, 5.0
#: The delays after errors of the disk, which a restart at once would only meet again.
_DISK_FIRST_S, _DISK_LONGEST_S = 5.0, 60.0
#: The delay after the third failure in a row.
_CRASH_LOOP_DELAY_S = 4 * _RESTART_FIRST_S
#: After a child has run this long, its next restart is quick again.
_HEALTHY_AFTER_S = 10.0
#: How long a process may take to end.
_STOP_TIMEOUT_S = 10.0


def process_part(child: str) -> str:
    """Returns the name of the part that fails while the process ``child`` does not get to run."""
    return f"{child}.process"


def _is_crash(code: int | None) -> bool:
    return code not in (None, 0, EXIT_NOT_NOW)


def _describe_exit(code: int) -> str:
    """Returns how a process has ended. A negative exit code is the number of the signal that has ended it."""
    if code == -signal.SIGKILL:
        return KILLED
    return f"it was ended by signal {-code}" if code < 0 else f"it exited with code {code}"


class Child:
    """Runs a child process as ``python -m MODULE ARGS --parent-pipe FD``, and restarts it when it exits. The
    process also inherits the file descriptors ``fds``.

    - After the exit code ``EXIT_IDLE`` (nobody used the process), it is started again only when ``needed``, if
      given, returns.
    - After the exit code ``EXIT_FATAL`` (a restart cannot help), it is not restarted, and ``on_fatal`` is called.
    - ``on_failed`` is called with the reason for each failure. ``on_crash_loop`` is called too from the third
      quick failure in a row.
    - ``on_crashed`` is called with the reason and the traceback if the process has ended unasked, except with
      ``EXIT_NOT_NOW`` or one of the codes above. After ``EXIT_DISK_ERROR`` the restart waits longer.
    """

    def __init__(
        self,
        name: str,
        module: str,
        args: Callable[[], Sequence[str]],
        pid_file: Path,
        on_fatal: Callable[[str], None] = lambda _text: None,
        failure_file: Path | None = None,
        fds: Sequence[int] = (),
        needed: Callable[[], Awaitable[None]] | None = None,
        on_crash_loop: Callable[[str], None] = lambda _reason: None,
        on_failed: Callable[[str], None] = lambda _reason: None,
        on_crashed: Callable[[str, str], None] = lambda _reason, _traceback: None,
    ) -> None:
        self.name = name
        self._module = module
        self._args = args
        self._pid_file = pid_file
        self._on_fatal = on_fatal
        self._failure_file = failure_file
        self._fds = fds
        self._needed = needed
        self._on_crash_loop = on_crash_loop
        self._on_failed = on_failed
        self._on_crashed = on_crashed
        self._owner = TaskGroupOwner(name)
        self._process: ChildProcess | None = None
        #: Set when the process has ended, or has released what its successor needs.
        self._released = asyncio.Event()
        #: Replaced processes that are finishing their users' connections.
        self._draining: set[ChildProcess] = set()
        #: Why the process could not be started the last time; otherwise empty.
        self._not_started = ""
        self._stopping = False
        self._exit_is_expected = False

    def start(self) -> None:
        """Starts the child process in the background, and restarts it when it ends, unless its exit code says that
        a restart cannot help. A process that ended for lack of use is restarted when it is needed.
        """
        self._stopping = False
        self._owner = TaskGroupOwner(self.name)
        self._owner.keep(self._supervise, "supervise")

    async def stop(self, timeout_s: float = _STOP_TIMEOUT_S) -> None:
        """Asks the process to end, and kills it after ``timeout_s``. Returns when it has ended."""
        self._stopping = True
        if self._process is not None:
            await self._end(self._process, timeout_s)
        await asyncio.gather(*(self._end(process, timeout_s) for process in self._draining))
        await self._owner.stop()

    def restart(self, timeout_s: float = _STOP_TIMEOUT_S) -> None:
        """Sends the child process a signal to end, and kills it after ``timeout_s``, without waiting for either.
        The process is then started again with current arguments. Does nothing if it does not run.
        """
        if self._process is not None and self._process.runs:
            self._exit_is_expected = True
            self._owner.spawn(self._end(self._process, timeout_s), "end")

    async def replace(self, timeout_s: float = _STOP_TIMEOUT_S) -> None:
        """Restarts the process gracefully: the old process may stay to finish its users' connections. Returns once
        the new process can start.
        """
        if self._process is not None and self._process.runs:
            self._exit_is_expected = True
            self._owner.spawn(self._ask_to_release(self._process, self._released, timeout_s), "replace")
            await self._released.wait()

    async def _ask_to_release(self, process: ChildProcess, released: asyncio.Event, timeout_s: float) -> None:
        """Signals the process to release what its replacement needs, such as its ports, and kills it if
        ``released`` is not set after ``timeout_s``.
        """
        process.send_signal(REPLACE_SIGNAL)
        try:
            await asyncio.wait_for(released.wait(), timeout_s)
        except TimeoutError:
            log.warning("child did not stop and was killed", child=self.name)
            process.send_signal(signal.SIGKILL)

    async def _end(self, process: ChildProcess, timeout_s: float) -> None:
        if not await process.end(timeout_s):
            log.warning("child did not stop and was killed", child=self.name)

    async def _supervise(self) -> None:
        backoff = Backoff(_RESTART_FIRST_S, _RESTART_LONGEST_S)
        disk_backoff = Backoff(_DISK_FIRST_S, _DISK_LONGEST_S)
        loop = asyncio.get_running_loop()
        if self._process is not None:
            # After an exception of this loop, the former process may still hold the ports and files.
            await self._end(self._process, _STOP_TIMEOUT_S)
        while not self._stopping:
            started = loop.time()
            code = await self._run_once()
            if self._stopping:
                return
            if code == EXIT_FATAL:
                reason = self._last_failure()
                log.error(FATAL_EVENT, child=self.name, reason=reason)
                self._on_fatal(f"the {self.name} cannot run: {reason}")
                self._on_failed(reason)
                return
            if code == EXIT_IDLE and self._needed is not None:
                self._process = None
                backoff.reset()
                await self._needed()
                continue
            if self._exit_is_expected:
                self._exit_is_expected = False
                continue
            if loop.time() - started > _HEALTHY_AFTER_S:
                backoff.reset()
                if _is_crash(code):  # The process has worked since its last failure, so this is a new failure.
                    FAILURES.succeeded(process_part(self.name))
            if loop.time() - started > _DISK_LONGEST_S:
                disk_backoff.reset()
            delay_s = (disk_backoff if code == EXIT_DISK_ERROR else backoff).next_s()
            self._report_end(code, delay_s)
            if delay_s >= _CRASH_LOOP_DELAY_S:
                self._on_crash_loop(self.trouble)
            await asyncio.sleep(delay_s)

    def _report_end(self, code: int | None, delay_s: float) -> None:
        """Logs and reports that the process has ended unasked, or could not be started if ``code`` is None."""
        if code is None:
            log.warning("child not started", child=self.name, reason=self._not_started, delay_s=delay_s)
        else:
            reason, traceback = self._left_reason()
            reason = reason or _describe_exit(code)
            log.warning(ENDED_EVENT, child=self.name, exit_code=code, reason=reason, delay_s=delay_s)
            if _is_crash(code):
                self._on_crashed(reason, traceback)
        self._on_failed(self.trouble)

    @property
    def trouble(self) -> str:
        """Why the process ended or cannot be started, while it does not run. Empty while the process runs, after
        ``stop``, and while it waits to be needed after it has ended for lack of use.
        """
        if self._stopping:
            return ""
        if self._not_started:
            return self._not_started
        ended = self._process is not None and not self._process.runs
        return self._last_failure() if ended else ""

    @property
    def waits_for_disk(self) -> bool:
        """Whether the process has ended with an error of its disk, and has not been started again yet."""
        return not self._stopping and self._process is not None and self._process.exit_code == EXIT_DISK_ERROR

    def _last_failure(self) -> str:
        """Returns the reason for its failure that the child process wrote to a file before it ended, or else a
        hint to read its log.
        """
        return self._left_reason()[0] or "its log says why"

    def _left_reason(self) -> tuple[str, str]:
        return read_reason(self._failure_file) if self._failure_file is not None else ("", "")

    async def _run_once(self) -> int | None:
        """Starts the child process, and waits until it has ended or has reported that a new process can start in
        its place. Returns its exit code in the first case, 0 in the second, and None if it could not be started.
        """
        try:
            process, pipe = await self._start_process()
        except OSError as exc:
            # Memory, descriptors or disk space may be short only now, and nobody else would start the process
            # later.
            self._not_started = f"it cannot be started: {exc}"
            return None
        self._process, self._not_started, self._released = process, "", asyncio.Event()
        try:
            if not await asyncio.get_running_loop().sock_recv(pipe, 1):
                return await process.wait()
            process.remove_pid_file()
            self._process = None
            self._draining.add(process)
            self._owner.spawn(self._until_drained(process, pipe), "drain")
            return 0
        finally:
            self._released.set()
            if process not in self._draining:
                pipe.close()

    async def _until_drained(self, process: ChildProcess, pipe: socket.socket) -> None:
        with pipe:
            await process.wait()
        self._draining.remove(process)

    async def _start_process(self) -> tuple[ChildProcess, socket.socket]:
        """Starts the child process. Returns the process and the daemon's end of a socket pair, which must stay
        open until the process has ended: the child exits when that end is closed. Raises OSError.
        """
        if self._failure_file is not None:
            self._failure_file.unlink(missing_ok=True)
        daemon_end, child_end = socket.socketpair()
        daemon_end.setblocking(False)
        try:
            # Without -P, a clone named pyswarm in the working directory would replace the installed package.
            python = (sys.executable, "-P", "-m", self._module)
            argv = [*python, *self._args(), "--parent-pipe", str(child_end.fileno())]
            process = await ChildProcess.start(argv, self._pid_file, fds=(child_end.fileno(), *self._fds))
        except BaseException:
            daemon_end.close()
            raise
        finally:
            child_end.close()
        return process, daemon_end
