"""Starts, reloads and stops haproxy on this host, and manages its files in a tmpfs directory.

haproxy and its supervisor (``supervisor.py``) outlive the daemon, and the next daemon finds them through that
directory.
"""

import asyncio
import fcntl
import os
import re
import signal
import socket
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.readable import until_readable
from pyswarm.common.system import strict_path
from pyswarm.common.system.children import children_of
from pyswarm.common.system.held_sockets import start_detached
from pyswarm.common.system.programs import command, find_program
from pyswarm.common.system.tmpfs import mount_tmpfs, unmount
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.proxy import names, supervisor
from pyswarm.overlay.proxy.ports import listeners
from pyswarm.overlay.proxy.request_pipe import open_request_pipe
from pyswarm.overlay.types.proxy import PROXY_UID

log = get_logger("proxy")

#: How long haproxy may take to start or reload. Reading many thousand certificates on a busy host is slow.
_LOAD_TIMEOUT_S = 60.0
_ANSWER_TIMEOUT_S = 5.0
_POLL_S = 0.01
_MAX_REASON_CHARS = 300
_DIRECTORY = "proxy"
#: The file with the supervisor's process ID. It is locked for as long as the supervisor runs.
_PID_FILE = "supervisor.pid"
_ALERTS_FILE = "alerts"
_MASTER = re.compile(r"^(\d+) +master +(\d+) ", re.MULTILINE)
_WORKER = re.compile(r"^(\d+) +worker +(\d+) ", re.MULTILINE)
#: haproxy 3.2 ignores a reload until its master has heard that the newest worker runs.
_RELOAD_IGNORED = "Another reload is still in progress"
_ALERT_PREFIX = re.compile(r"^\[ALERT\] +\(\d+\) : (config : )?")


class Workers(NamedTuple):
    """The process IDs of haproxy's workers: the ``current`` worker, which accepts connections, and the ``old``
    workers from before reloads, which still have connections.
    """

    current: int
    old: tuple[int, ...]


class _Status(NamedTuple):
    master: int
    reloads: int
    workers: Workers


def proxy_runs(run_dir: Path) -> bool:
    """Returns whether haproxy's supervisor runs for the daemon with this run directory. It also works while the
    daemon itself is not running.
    """
    with suppress(FileNotFoundError), (run_dir / _DIRECTORY / _PID_FILE).open() as pid_file:
        try:
            fcntl.flock(pid_file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


class HaproxyProcess:
    """Controls the haproxy process, and the files that it reads, for the daemon with this run directory. haproxy
    listens on ``address`` or, if that is empty, on all addresses.
    """

    def __init__(
        self, run_dir: Path, clock: Clock, *, address: str = "", http_port: int = 80, https_port: int = 443
    ) -> None:
        self.directory = run_dir / _DIRECTORY
        self.master_socket = self.directory / names.MASTER_SOCKET
        self.admin_socket = self.directory / names.ADMIN_SOCKET
        self._clock = clock
        self._address = address
        self._ports = {names.HTTP_VARIABLE: http_port, names.HTTPS_VARIABLE: https_port}

    def write(self, name: str, text: str) -> None:
        """Atomically writes a file in haproxy's directory, so that haproxy can read it. Raises OverlayError."""
        path = self.directory / name
        with _translated(f"cannot write the proxy's file {name}"):
            self._mount()
            if not strict_path.exists(path.parent):
                path.parent.mkdir()
                path.parent.chmod(0o2750)
            aside = self.directory / ".new"
            aside.write_text(text, encoding="utf-8")
            aside.chmod(0o640)
            aside.rename(path)

    def read(self, name: str) -> str | None:
        """Returns the text of a file in haproxy's directory, or None if the file does not exist."""
        try:
            return (self.directory / name).read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:
            return None

    def delete(self, name: str) -> None:
        """Removes a file from haproxy's directory, if it exists."""
        (self.directory / name).unlink(missing_ok=True)

    def names(self, subdirectory: str) -> list[str]:
        """Returns the sorted names of the files in a subdirectory of haproxy's directory, without any path."""
        return [path.name for path in strict_path.children(self.directory / subdirectory)]

    @property
    def running(self) -> bool:
        """Whether the supervisor runs: the process that keeps haproxy running and holds its listening sockets. An
        earlier run of the daemon may have started it.
        """
        return proxy_runs(self.directory.parent)

    async def start(self) -> None:
        """Starts haproxy with the files that were written, and returns once it serves. Does nothing if haproxy's
        supervisor runs already. Raises OverlayError, or ProgramMissing if ``setpriv`` is not installed; the proxy
        holds no ports then.
        """
        if self.running:
            return
        with _translated("cannot start haproxy"):
            self._start_supervisor()
        try:
            await self._status(fail_on_alert=True)
        except OverlayError:
            await self._end_supervisor()
            raise

    async def reload(self) -> None:
        """Reloads haproxy, so that a new worker reads the files, and returns once that worker serves.

        Raises OverlayError if the reload fails, for example because haproxy does not run, is still starting, takes
        too long, or refuses the files. After a refusal the previous worker keeps serving.
        """
        try:
            before = await self._status()
        except OverlayError:
            # A master may hang while its worker serves. Its successor reads the new files.
            if await self._is_silent_on(self.master_socket):
                self.kill_hung()
            raise
        with _translated("cannot clear the proxy's alerts"):
            os.truncate(self.directory / _ALERTS_FILE, 0)
        if _RELOAD_IGNORED in await self._ask_master("reload"):
            raise OverlayError("haproxy cannot reload yet, as it is still starting")
        after = await self._status(until=lambda now: (now.master, now.reloads) != (before.master, before.reloads))
        if after.workers.current == before.workers.current:
            raise OverlayError(f"haproxy refused its configuration: {self._alerts() or 'it gave no reason'}")

    async def workers(self) -> Workers:
        """Returns the process IDs of haproxy's current and old workers. Waits for a haproxy that is being
        restarted. Raises OverlayError if haproxy does not run, or does not answer in time.
        """
        return (await self._status()).workers

    async def old_workers(self) -> tuple[int, ...]:
        """Returns the process IDs of the haproxy workers from before reloads, or none if the master does not
        answer now.
        """
        status = _parse_status(await self._ask_master("show proc"))
        return () if status is None else status.workers.old

    async def ask_worker(self, worker: int, line: str) -> str:
        """Sends a runtime API command to the worker with this process ID, and returns its answer. The command goes
        through haproxy's master, which also reaches old workers. Returns an empty string if the master does not
        answer.
        """
        return await self._ask_master(f"@!{worker} {line}")

    async def is_silent(self) -> bool:
        """Returns whether haproxy's current worker has its socket for commands, and leaves a command unanswered
        for some seconds. That is not so for a haproxy that does not run, or that still reads its files.
        """
        return await self._is_silent_on(self.admin_socket)

    async def _is_silent_on(self, socket_path: Path) -> bool:
        try:
            await _exchange(socket_path, "show version")
        except TimeoutError:
            return True
        except BlockingIOError:  # Earlier commands have filled the socket's queue.
            await self._clock.sleep(_ANSWER_TIMEOUT_S)
            return True
        except OSError:
            return False
        return False

    def kill_hung(self) -> None:
        """Kills all of haproxy's processes, so that the supervisor starts new ones. The supervisor holds the
        listening sockets, so the connections that wait there are served afterwards.
        """
        if not self.running or not (supervisor_pid := self.read(_PID_FILE)):
            return
        with suppress(ProcessLookupError):
            for master in children_of(int(supervisor_pid)):
                log.warning("haproxy does not answer: replacing it")
                os.killpg(master, signal.SIGKILL)
            os.kill(int(supervisor_pid), signal.SIGCONT)  # The same signal may have stopped the supervisor.

    async def stop(self) -> None:
        """Stops haproxy, giving requests in flight a few seconds, and removes its files. Raises OverlayError."""
        await self._end_supervisor()
        with _translated("cannot remove the proxy's files"), suppress(FileNotFoundError):
            unmount(self.directory)
            self.directory.rmdir()

    def _mount(self) -> None:
        if not strict_path.is_mount(self.directory):
            self.directory.mkdir(parents=True, exist_ok=True)
            # The directory gives its group to new files: haproxy reads them, and cannot change them.
            mount_tmpfs(self.directory, f"mode=2750,gid={PROXY_UID}")

    def _start_supervisor(self) -> None:
        if find_program("haproxy") is None:
            raise OverlayError("haproxy is not installed: run 'apt-get install haproxy'")
        haproxy = command("haproxy", "-W", "-S", f"unix@{names.MASTER_SOCKET},mode,600", "-f", names.CONFIG_FILE)
        haproxy.insert(1, "--no-new-privs")  # an option of setpriv
        for parent in self.directory.resolve().parents:
            if not parent.stat().st_mode & stat.S_IXOTH:
                raise OverlayError(f"the proxy's user cannot enter {parent}: run 'chmod o+x' on it")
        self._mount()
        self.master_socket.parent.mkdir(mode=0o700, exist_ok=True)
        os.chown(self.master_socket.parent, PROXY_UID, PROXY_UID)
        with ExitStack() as opened:
            fds = {
                variable: [opened.enter_context(listener).fileno() for listener in listeners(self._address, port)]
                for variable, port in self._ports.items()
            }
            sockets = [fd for port_fds in fds.values() for fd in port_fds]
            files = [
                opened.enter_context((self.directory / name).open("wb")).fileno()
                for name in (_PID_FILE, _ALERTS_FILE)
            ]
            fcntl.flock(files[0], fcntl.LOCK_EX)
            requests = open_request_pipe(self.directory.parent)
            opened.callback(os.close, requests)
            arguments = [PROXY_UID, self.directory, *files, ",".join(map(str, sockets))]
            start_detached(
                [sys.executable, "-I", "-S", supervisor.__file__, *map(str, arguments), *haproxy],
                [*files, *sockets],
                stdout=requests,
                environment={
                    variable: ",".join(f"fd@{fd}" for fd in port_fds) for variable, port_fds in fds.items()
                },
            )

    async def _end_supervisor(self) -> None:
        kill_at_s = self._clock.monotonic() + supervisor.GRACE_S + _ANSWER_TIMEOUT_S
        terminated = False
        while self.running:
            is_late = self._clock.monotonic() > kill_at_s
            # A supervisor that is starting has not written its id yet.
            if (is_late or not terminated) and (pid := self.read(_PID_FILE)):
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL if is_late else signal.SIGTERM)
                terminated = True
            await self._clock.sleep(_POLL_S)

    async def _status(
        self, until: Callable[[_Status], bool] = lambda _: True, *, fail_on_alert: bool = False
    ) -> _Status:
        """Polls haproxy's master until ``until`` is true of its status and the current worker serves, and returns
        that status.

        Raises OverlayError after a timeout, if the supervisor has ended, or, with ``fail_on_alert``, if haproxy
        has logged an alert.
        """
        deadline_s = self._clock.monotonic() + _LOAD_TIMEOUT_S
        while True:
            status = _parse_status(await self._ask_master("show proc"))
            if status is not None and until(status) and await self._serves(status.workers.current):
                return status
            if not self.running or (fail_on_alert and self._alerts()) or self._clock.monotonic() > deadline_s:
                raise OverlayError(f"haproxy does not run: {self._alerts() or 'it gave no reason'}")
            await self._clock.sleep(_POLL_S)

    async def _serves(self, worker: int) -> bool:
        """Returns whether the haproxy worker with this process ID answers commands. Being listed is not enough:
        haproxy 3.2 lists a worker that still reads its files, and may yet refuse them.
        """
        return f"Pid: {worker}\n" in await self.ask_worker(worker, "show info")

    async def _ask_master(self, line: str) -> str:
        """Sends a command to haproxy's master and returns the answer. Returns an empty string if the master does
        not answer, as while it starts or reloads.
        """
        with suppress(OSError):
            return await _exchange(self.master_socket, line)
        return ""

    def _alerts(self) -> str:
        """Returns the first of haproxy's recorded alerts since the last start or reload, or an empty string if
        there is none.
        """
        first = (self.read(_ALERTS_FILE) or "").partition("\n")[0]
        return _ALERT_PREFIX.sub("", first)[:_MAX_REASON_CHARS].rstrip(". ")


async def _exchange(socket_path: Path, line: str) -> str:
    """Sends a command to one of haproxy's sockets, and returns the answer. Raises TimeoutError, BlockingIOError if
    the socket's queue is full, or another OSError.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.setblocking(False)
        connection.connect(str(socket_path))  # A Unix socket connects or fails at once.
        connection.sendall(f"{line}\n".encode())
        connection.shutdown(socket.SHUT_WR)
        answer = b""
        while received := await _receive(connection):
            answer += received
        return answer.decode(errors="replace")


async def _receive(connection: socket.socket) -> bytes:
    """Returns the next part of an answer, or no bytes at its end. Raises TimeoutError or another OSError."""
    # The socket is read after the timeout too, because the daemon may have been held up, and not haproxy.
    with suppress(TimeoutError):
        async with asyncio.timeout(_ANSWER_TIMEOUT_S):
            await until_readable(connection.fileno())
    try:
        return connection.recv(65536)
    except BlockingIOError:
        raise TimeoutError from None


def _parse_status(text: str) -> _Status | None:
    """Parses the master's answer to ``show proc``. Returns None unless the answer shows a master and a worker.

    The current worker is the one that has seen the fewest reloads. After a refused reload, haproxy 3.2 lists it
    among the old workers.
    """
    master = _MASTER.search(text)
    pids = [int(pid) for pid, _ in sorted(_WORKER.findall(text), key=lambda worker: int(worker[1]))]
    if master is None or not pids:
        return None
    return _Status(int(master[1]), int(master[2]), Workers(pids[0], tuple(pids[1:])))


@contextmanager
def _translated(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        raise OverlayError(f"{what}: {exc.strerror or exc}") from exc
