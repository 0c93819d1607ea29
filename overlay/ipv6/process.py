"""Starts, finds and ends the relays that forward published ports from IPv6 to IPv4. Each TCP port has a process of
the Docker Engine's ``docker-proxy``, and all UDP ports share one process of `udp_relay`.

Relays outlive the daemon, so that its restart cuts no connection. Each relay has a file in the run directory with
its process id, and keeps that file locked. The next run of the daemon finds the relays by these locks.
"""

import asyncio
import errno
import fcntl
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, NamedTuple, cast

from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.lasting import Lasting
from pyswarm.common.runtime.readable import until_readable
from pyswarm.common.system import linux_calls
from pyswarm.common.system.programs import find_program
from pyswarm.common.text import one_line
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.ipv6 import tcp_relay
from pyswarm.overlay.ipv6.admission import set_admission
from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.ipv6.udp_control import UdpControl
from pyswarm.overlay.linux.tcp_sockets import tcp_listeners
from pyswarm.overlay.types.names import OWN_RELAY_TARGET, RELAY_TARGET
from pyswarm.overlay.types.proxy import RELAY_UID

_DIRECTORY = "ipv6"
_PROGRAM = "docker-proxy"
#: Where the engine looks for the program before it tries ``PATH``.
_ENGINE_DIRECTORIES = "/usr/local/libexec/docker:/usr/libexec/docker:/usr/local/lib/docker:/usr/lib/docker"
#: The relay's file is its standard input. docker-proxy reports on descriptor 3 whether it listens, and ends when
#: it runs out of descriptors, of which a connection takes six. Not every container may raise that limit.
_LAUNCHER = 'echo $$ >&0; ulimit -n 1048576 2>/dev/null; exec "$@" 3>&1 >/dev/null 2>&1'
_LISTENS = b"0\n"
_START_TIMEOUT_S = 20.0
_HUNG_S = 20.0
_READ_BYTES = 4096
_MAX_REASON_CHARS = 200
_IN_USE = "another program listens there"
_SOCKET_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
#: Begins the name of the file of a TCP relay that may have a filter. The next daemon knows that any other TCP
#: relay takes all clients.
_FILTERED = "filtered_"
#: Stands for the process that relays all UDP ports.
_ALL_UDP = RelayPort("udp", 0)
#: Begins the protocol of a TCP port's second relay, which takes the host's own connections (`own_connections`).
#: The number of the port on which that relay listens follows, so that the next daemon finds it in the file's name.
_OWN = "own_"


class _Relay(NamedTuple):
    pid: int
    pidfd: int
    ended: asyncio.Event
    #: None if an earlier daemon has started the relay.
    child: subprocess.Popen[bytes] | None


def host_has_ipv6() -> bool:
    """Returns whether any interface of this host has an IPv6 address."""
    try:
        with open("/proc/thread-self/net/if_inet6", "rb") as addresses:
            return bool(addresses.read(1))
    except FileNotFoundError:
        return False


class RelayProcesses:
    """Starts, watches and stops the processes that relay published ports from IPv6, for the daemon with this
    run directory. ``on_crash`` is called when a relay ends by itself.
    """

    def __init__(self, run_dir: Path, on_crash: Callable[[RelayPort], None] = lambda _port: None) -> None:
        self._directory = run_dir / _DIRECTORY
        self._on_crash = on_crash
        self._relays: dict[RelayPort, _Relay] = {}
        self._stopping: set[RelayPort] = set()
        self._waiting = Lasting[tuple[RelayPort, frozenset[str]]](_HUNG_S)
        self._udp = UdpControl(self._directory)
        #: Whether each port's socket takes only admitted clients, where that is known.
        self._is_restricted: dict[RelayPort, bool] = {}

    @property
    def running(self) -> frozenset[RelayPort]:
        """The published ports that are relayed. Those of an adopted UDP relay are known after `refresh`."""
        # The UDP relay's last reply may be read after its end was noticed.
        numbers = self._udp.numbers if _ALL_UDP in self._relays else ()
        udp_ports = {RelayPort("udp", number) for number in numbers}
        return frozenset(self._relays.keys() - {_ALL_UDP, *self._own_relays()} | udp_ports)

    @property
    def own_listeners(self) -> dict[int, int]:
        """For each TCP port with a relay for the host's own connections, that relay's port on ``::1``."""
        return {relay.number: _listener_of(relay) for relay in self._own_relays()}

    def _own_relays(self) -> list[RelayPort]:
        return [relay for relay in self._relays if relay.protocol.startswith(_OWN)]

    def adopt(self) -> None:
        """Starts watching the relays that a previous run of the daemon has started, and removes the pid files of
        those that have ended.
        """
        for path in self._directory.glob("*.pid"):
            protocol, _, number = path.stem.partition("-")
            port = RelayPort(protocol.removeprefix(_FILTERED), int(number))
            if port in self._relays:
                continue
            if (owner := _open_owner(path)) is None:
                path.unlink(missing_ok=True)
            else:
                self._watch(port, *owner, None)
                if not protocol.startswith(_FILTERED):
                    self._is_restricted[port] = False

    async def refresh(self) -> None:
        """Asks the UDP relay which ports it has. A relay that has none, or does not answer, is ended."""
        await self._tell_udp_relay("list")

    def release(self) -> None:
        """Stops watching the relays for their end. The processes go on running."""
        for port in list(self._relays):
            self._unwatch(port)

    async def start(self, port: RelayPort, *, is_restricted: bool = False) -> None:
        """Starts to relay ``port`` from IPv6 to IPv4, and returns once it is open. If ``is_restricted``, the relay
        takes only the clients that the table of allowlists admits. Raises OverlayError with the reason why the
        port is not relayed.
        """
        try:
            if port.protocol == "udp":
                await self._open_udp_port(port, is_restricted=is_restricted)
            else:
                command = _command(port)
                # Binding first avoids starting a process at each retry during a conflict.
                _bound_socket(port, is_restricted=False).close()
                await self._run(port, command, _PROGRAM)
                self._is_restricted[port] = False
        except OSError as exc:
            raise OverlayError(f"its relay cannot start: {exc.strerror or exc}") from exc
        await self.restrict(port, is_restricted=is_restricted)

    async def start_own(self, numbers: Set[int]) -> None:
        """Starts a relay for the host's own connections for each of these TCP ports that is relayed and lacks one.
        Such a relay stays while its port is relayed, even without a local task. Raises OverlayError.
        """
        relayed = {port.number for port in self._relays if port.protocol == "tcp"}
        await self._kill([relay for relay in self._own_relays() if relay.number not in relayed])
        for number in sorted((numbers & relayed) - self.own_listeners.keys()):
            try:
                with socket.create_server(("::1", 0), family=socket.AF_INET6) as trial:
                    listener = trial.getsockname()[1]
                command = _command(RelayPort("tcp", number), ("::1", listener), OWN_RELAY_TARGET)
                await self._run(RelayPort(f"{_OWN}{listener}", number), command, _PROGRAM)
            except OSError as exc:
                raise OverlayError(f"the relay of port {number} cannot start: {exc.strerror or exc}") from exc

    async def stop_own(self, listeners: Iterable[RelayPort]) -> bool:
        """Ends the relays for the host's own connections that listen on one of these ports. Returns whether there
        were any.
        """
        kinds = {f"{_OWN}{port.number}" for port in listeners if port.protocol == "tcp"}
        relays = [relay for relay in self._own_relays() if relay.protocol in kinds]
        await self._kill(relays)
        return bool(relays)

    async def restrict(self, port: RelayPort, *, is_restricted: bool) -> None:
        """Lets a running relay take only the clients that the table of allowlists admits, or all clients. If the
        relay cannot be restricted, it is stopped, and OverlayError is raised.
        """
        if self._is_restricted.get(port) == is_restricted or port not in self.running:
            return
        try:
            if port.protocol == "tcp":
                await self._restrict_tcp_relay(port, is_restricted=is_restricted)
            else:
                await self._restrict_udp_port(port, is_restricted=is_restricted)
        except OSError as exc:
            await self.stop([port])
            raise OverlayError(f"its relay cannot be given the allowlist: {exc.strerror or exc}") from exc
        self._is_restricted[port] = is_restricted

    async def end_idle_connections(self, max_connections: int) -> dict[RelayPort, int]:
        """Ends the connections beyond ``max_connections`` of each TCP port, those first that have been idle
        longest. Returns how many were ended, for each port that had too many.
        """
        relays = {port: relay for port, relay in self._relays.items() if port.protocol == "tcp"}
        if not relays:
            return {}
        with ExitStack() as opened:
            processes = {port: (relay.pid, _duplicate_pidfd(relay, opened)) for port, relay in relays.items()}
            return await uninterrupted(asyncio.to_thread(_end_idle_connections, processes, max_connections))

    @property
    def may_hang(self) -> bool:
        """Whether the last call of ``end_hung`` has found connections that wait for a relay."""
        return bool(self._waiting.found)

    async def end_hung(self, now_s: float) -> list[RelayPort]:
        """Kills the TCP relays that have left connections waiting for ``_HUNG_S``, and have accepted and closed
        none in that time. Returns their ports.
        """
        listeners = {_listener_of(port): (port, relay.pid) for port, relay in self._relays.items()}
        listeners.pop(_ALL_UDP.number, None)
        waiting = await asyncio.to_thread(_with_waiting_connections, listeners) if listeners else []
        hung = [port for port, _ in self._waiting.note(waiting, now_s)]
        await self.stop(hung)
        return hung

    async def stop(self, ports: Iterable[RelayPort]) -> None:
        """Stops relaying these ports, which cuts their connections, and returns once the ports are free."""
        ports = list(ports)
        await self._kill(ports)
        for port in ports:
            self._is_restricted.pop(port, None)
            if port.protocol == "udp" and port.number in self._udp.numbers:
                await self._tell_udp_relay(f"close {port.number}")

    async def remove_all(self) -> None:
        """Kills all relays, also those from a previous run of the daemon, and removes their directory."""
        self.adopt()
        await self._kill(list(self._relays))
        shutil.rmtree(self._directory, ignore_errors=True)

    async def _open_udp_port(self, port: RelayPort, *, is_restricted: bool) -> None:
        with _bound_socket(port, is_restricted=is_restricted) as listener:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            # The agent tells the swarm's sockets from those of the host's programs by their owner.
            os.fchown(listener.fileno(), RELAY_UID, RELAY_UID)
            if _ALL_UDP not in self._relays:
                self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                with self._udp.new_relay(RELAY_TARGET, OWN_RELAY_TARGET, RELAY_UID) as (command, control_fd):
                    await self._run(_ALL_UDP, command, "the UDP relay", [control_fd])
            await self._udp.ask("open", listener)
        self._is_restricted[port] = is_restricted

    async def _tell_udp_relay(self, request: str) -> None:
        """Sends a request to the UDP relay if it runs. Kills the relay if it fails, or has no port afterwards."""
        if _ALL_UDP not in self._relays:
            return
        try:
            await self._udp.ask(request)
        except OSError:
            await self._kill([_ALL_UDP])
            self._on_crash(_ALL_UDP)
        if not self._udp.numbers:
            await self._kill([_ALL_UDP])

    async def _restrict_tcp_relay(self, port: RelayPort, *, is_restricted: bool) -> None:
        relay, plain, filtered = self._relays[port], self._path(port), self._path(port, _FILTERED)
        with suppress(FileNotFoundError):
            plain.rename(filtered)
        with ExitStack() as opened:
            pidfd = _duplicate_pidfd(relay, opened)
            await uninterrupted(
                asyncio.to_thread(tcp_relay.restrict_sockets, relay.pid, pidfd, is_restricted=is_restricted)
            )
        if not is_restricted:
            filtered.rename(plain)

    async def _restrict_udp_port(self, port: RelayPort, *, is_restricted: bool) -> None:
        listener = await self._udp.ask(f"lend {port.number}") if port.number in self._udp.numbers else None
        if listener is None:
            raise OSError(errno.ENOTCONN, "its socket was not found")
        with listener:
            set_admission(listener, is_restricted=is_restricted)

    async def _run(self, port: RelayPort, command: list[str], name: str, pass_fds: Sequence[int] = ()) -> None:
        """Starts a relay's process, and returns once it reports that it runs. ``name`` is for the error."""
        report = await _read_report(self._launch(port, command, pass_fds))
        if report == _LISTENS:
            return
        await self._kill([port])
        reason = one_line(report.removeprefix(b"1\n").decode(errors="replace"), _MAX_REASON_CHARS)
        raise OverlayError(f"{name} does not start: {reason or 'it gave no reason'}")

    async def _kill(self, ports: Iterable[RelayPort]) -> None:
        relays = {port: self._relays[port] for port in ports if port in self._relays}
        self._stopping.update(relays)
        for relay in relays.values():
            with suppress(ProcessLookupError):
                linux_calls.pidfd_send_signal(relay.pidfd, signal.SIGKILL)
        for relay in relays.values():
            await relay.ended.wait()

    def _path(self, port: RelayPort, prefix: str = "") -> Path:
        return self._directory / f"{prefix}{port.protocol}-{port.number}.pid"

    def _launch(self, port: RelayPort, command: list[str], pass_fds: Sequence[int]) -> subprocess.Popen[bytes]:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with self._path(port).open("wb") as pid_file:
            fcntl.flock(pid_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            child = subprocess.Popen(
                ["/bin/sh", "-c", _LAUNCHER, "sh", *command],
                stdin=pid_file,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                pass_fds=pass_fds,
                cwd="/",
                env={},
                start_new_session=True,
            )
        try:
            pidfd = linux_calls.pidfd_open(child.pid)
        except OSError:
            # A relay that nobody watches would keep its port, and never be restricted or stopped.
            with child:
                child.kill()
            raise
        self._watch(port, child.pid, pidfd, child)
        return child

    def _watch(self, port: RelayPort, pid: int, pidfd: int, child: subprocess.Popen[bytes] | None) -> None:
        self._relays[port] = _Relay(pid, pidfd, asyncio.Event(), child)
        asyncio.get_running_loop().add_reader(pidfd, self._note_end, port)

    def _unwatch(self, port: RelayPort) -> _Relay:
        relay = self._relays.pop(port)
        asyncio.get_running_loop().remove_reader(relay.pidfd)
        os.close(relay.pidfd)
        if port == _ALL_UDP:
            self._udp.numbers = frozenset()
        return relay

    def _note_end(self, port: RelayPort) -> None:
        relay = self._unwatch(port)
        if relay.child is not None:
            relay.child.poll()
        for path in (self._path(port), self._path(port, _FILTERED)):
            with suppress(OSError):  # a file that is left has no lock, and so stands for no relay
                path.unlink()
        relay.ended.set()
        if port in self._stopping:
            self._stopping.remove(port)
        else:
            self._on_crash(port)


def _command(port: RelayPort, listener: tuple[str, int] | None = None, target: str = RELAY_TARGET) -> list[str]:
    """Returns the command line of a ``docker-proxy`` that relays ``port`` from IPv6 to IPv4, and keeps no
    privilege but that of binding a port below 1024. Every Docker Engine from 20.10 on supports these options.
    The relay listens on ``listener``, by default the port on all addresses. Raises OverlayError if
    ``docker-proxy`` or ``setpriv`` is missing.
    """
    addr, number = listener or ("::", port.number)
    program = shutil.which(_PROGRAM, path=_ENGINE_DIRECTORIES) or find_program(_PROGRAM)
    if program is None:
        raise OverlayError(f"{_PROGRAM}, which comes with Docker Engine, is not installed")
    setpriv = find_program("setpriv")
    if setpriv is None:
        raise OverlayError("setpriv, of the package util-linux, is not installed")
    return [
        *(setpriv, f"--reuid={RELAY_UID}", f"--regid={RELAY_UID}", "--clear-groups", "--no-new-privs"),
        *("--inh-caps=-all,+net_bind_service", "--ambient-caps=+net_bind_service", "--"),
        *(program, "-proto", port.protocol, "-host-ip", addr, "-host-port", str(number)),
        *("-container-ip", target, "-container-port", str(port.number)),
    ]


def _bound_socket(port: RelayPort, *, is_restricted: bool) -> socket.socket:
    """Returns a socket that is bound to the port on all IPv6 addresses. Raises OverlayError if the port is in use,
    or OSError.
    """
    sock = socket.socket(socket.AF_INET6, _SOCKET_KINDS[port.protocol])
    try:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if port.protocol == "tcp":
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        set_admission(sock, is_restricted=is_restricted)
        sock.bind(("::", port.number))
    except OSError as exc:
        sock.close()
        if exc.errno == errno.EADDRINUSE:
            raise OverlayError(_IN_USE) from exc
        raise
    return sock


def _duplicate_pidfd(relay: _Relay, opened: ExitStack) -> int:
    """Returns a duplicate of the relay's pidfd for a thread, which ``opened`` closes. The relay's own pidfd is
    closed when the relay ends, which may be while the thread works.
    """
    pidfd = os.dup(relay.pidfd)
    opened.callback(os.close, pidfd)
    return pidfd


def _listener_of(port: RelayPort) -> int:
    """Returns the number of the port on which a relay listens."""
    return int(port.protocol.removeprefix(_OWN)) if port.protocol.startswith(_OWN) else port.number


def _with_waiting_connections(
    relays: Mapping[int, tuple[RelayPort, int]],
) -> list[tuple[RelayPort, frozenset[str]]]:
    """Returns the port and the open files of each TCP relay that has connections to accept. ``relays`` has the
    port and the id of each relay, by the number on which it listens. Blocking.
    """
    found = []
    with suppress(OSError, OverlayError):  # The kernel cannot be asked, or a relay has just ended.
        for listener in tcp_listeners(socket.AF_INET6):
            if listener.waiting and listener.uid == RELAY_UID and listener.port in relays:
                port, pid = relays[listener.port]
                found.append((port, tcp_relay.open_files(pid)))
    return found


def _end_idle_connections(
    processes: dict[RelayPort, tuple[int, int]], max_connections: int
) -> dict[RelayPort, int]:
    """Limits the connections of the TCP relays with these ids and pidfds. Returns how many connections were
    ended, for each port that had too many. Blocking.
    """
    ended = {}
    for port, (pid, pidfd) in processes.items():
        with suppress(OSError):  # the relay has ended
            if count := tcp_relay.end_idle_connections(pid, pidfd, max_connections):
                ended[port] = count
    return ended


async def _read_report(child: subprocess.Popen[bytes]) -> bytes:
    """Returns the status that a starting relay writes to its pipe: a line with ``0`` if it listens, or
    a line with ``1`` and then the error. Returns empty bytes if the process ends without a status, or hangs.
    """
    report = b""
    with cast(IO[bytes], child.stdout) as pipe, suppress(TimeoutError):
        async with asyncio.timeout(_START_TIMEOUT_S):
            while True:
                await until_readable(pipe.fileno())
                if not (data := os.read(pipe.fileno(), _READ_BYTES)):
                    return report
                report += data
    return b""


def _open_owner(path: Path) -> tuple[int, int] | None:
    """Returns the id and a pidfd of the relay process that the pid file at ``path`` names, or None if that relay
    has ended.
    """
    with path.open("rb") as pid_file:
        try:
            pid = int(pid_file.read())
            pidfd = linux_calls.pidfd_open(pid)
        except (ValueError, OSError):
            return None
        # The lock is tried last. If it is still held, the id has not passed to another process.
        try:
            fcntl.flock(pid_file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return pid, pidfd
    os.close(pidfd)
    return None
