"""Starts, finds and ends the relays that forward published ports from IPv6 to IPv4. A relay is one process of the
Docker Engine's ``docker-proxy``, for one port.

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
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.system.programs import find_program
from pyswarm.common.text import one_line
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.types.proxy import RELAY_UID

#: Where relays connect to. The mesh forwards a published port at any address of the host. If its rules are ever
#: missing, a relay to 127.0.0.1 would lead IPv6 clients to a program that listens on loopback only.
RELAY_TARGET = "127.0.0.6"
_DIRECTORY = "ipv6"
_PROGRAM = "docker-proxy"
#: Where the engine looks for the program before it tries ``PATH``.
_ENGINE_DIRECTORIES = "/usr/local/libexec/docker:/usr/libexec/docker:/usr/local/lib/docker:/usr/lib/docker"
#: The relay's file is its standard input. docker-proxy reports on descriptor 3 whether it listens, and ends when
#: it runs out of descriptors, of which a connection takes six. Not every container may raise that limit.
_LAUNCHER = 'echo $$ >&0; ulimit -n 1048576 2>/dev/null; exec "$@" 3>&1 >/dev/null 2>&1'
_LISTENS = b"0\n"
_START_TIMEOUT_S = 20.0
_MAX_REASON_CHARS = 200
_IN_USE = "another program listens there"
_SOCKET_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


class _Relay(NamedTuple):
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
    """Starts, watches and stops the ``docker-proxy`` processes that relay published ports from IPv6, for the
    daemon with this run directory. ``on_crash`` is called when a relay ends by itself.
    """

    def __init__(self, run_dir: Path, on_crash: Callable[[RelayPort], None] = lambda _port: None) -> None:
        self._directory = run_dir / _DIRECTORY
        self._on_crash = on_crash
        self._relays: dict[RelayPort, _Relay] = {}
        self._stopping: set[RelayPort] = set()

    @property
    def running(self) -> frozenset[RelayPort]:
        """The published ports for which a ``docker-proxy`` process relays IPv6 traffic."""
        return frozenset(self._relays)

    def adopt(self) -> None:
        """Starts watching the ``docker-proxy`` relay processes that a previous run of the daemon has started, and
        removes the pid files of those that have ended.
        """
        for path in self._directory.glob("*.pid"):
            protocol, _, number = path.stem.partition("-")
            port = RelayPort(protocol, int(number))
            if port in self._relays:
                continue
            if (pidfd := _open_owner(path)) is None:
                path.unlink(missing_ok=True)
            else:
                self._watch(port, pidfd, None)

    def release(self) -> None:
        """Stops watching the ``docker-proxy`` relay processes for their end. The processes go on running."""
        for port in self.running:
            self._unwatch(port)

    async def start(self, port: RelayPort) -> None:
        """Starts a ``docker-proxy`` process that relays ``port`` from IPv6 to IPv4, and returns once it listens.
        Raises OverlayError with the reason why it does not.
        """
        command = _command(port)
        try:
            _require_free(port)
            child = self._launch(port, command)
        except OSError as exc:
            raise OverlayError(f"its relay cannot start: {exc.strerror or exc}") from exc
        report = await _read_report(child)
        if report == _LISTENS:
            return
        await self.stop([port])
        reason = one_line(report.removeprefix(b"1\n").decode(errors="replace"), _MAX_REASON_CHARS)
        raise OverlayError(f"{_PROGRAM} does not start: {reason or 'it gave no reason'}")

    async def stop(self, ports: Iterable[RelayPort]) -> None:
        """Kills the ``docker-proxy`` processes that relay these ports from IPv6, which cuts their connections, and
        returns once the ports are free.
        """
        relays = {port: self._relays[port] for port in ports if port in self._relays}
        self._stopping.update(relays)
        for relay in relays.values():
            with suppress(ProcessLookupError):
                signal.pidfd_send_signal(relay.pidfd, signal.SIGKILL)
        for relay in relays.values():
            await relay.ended.wait()

    async def remove_all(self) -> None:
        """Kills all ``docker-proxy`` processes that relay published ports from IPv6, also those from a previous
        run of the daemon, and removes the directory with their pid files.
        """
        self.adopt()
        await self.stop(self.running)
        shutil.rmtree(self._directory, ignore_errors=True)

    def _path(self, port: RelayPort) -> Path:
        return self._directory / f"{port.protocol}-{port.number}.pid"

    def _launch(self, port: RelayPort, command: list[str]) -> subprocess.Popen[bytes]:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with self._path(port).open("wb") as pid_file:
            fcntl.flock(pid_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            child = subprocess.Popen(
                ["/bin/sh", "-c", _LAUNCHER, "sh", *command],
                stdin=pid_file,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={},
                start_new_session=True,
            )
        self._watch(port, os.pidfd_open(child.pid), child)
        return child

    def _watch(self, port: RelayPort, pidfd: int, child: subprocess.Popen[bytes] | None) -> None:
        self._relays[port] = _Relay(pidfd, asyncio.Event(), child)
        asyncio.get_running_loop().add_reader(pidfd, self._note_end, port)

    def _unwatch(self, port: RelayPort) -> _Relay:
        relay = self._relays.pop(port)
        asyncio.get_running_loop().remove_reader(relay.pidfd)
        os.close(relay.pidfd)
        return relay

    def _note_end(self, port: RelayPort) -> None:
        relay = self._unwatch(port)
        if relay.child is not None:
            relay.child.poll()
        self._path(port).unlink(missing_ok=True)
        relay.ended.set()
        if port in self._stopping:
            self._stopping.remove(port)
        else:
            self._on_crash(port)


def _command(port: RelayPort) -> list[str]:
    """Returns the command line of a ``docker-proxy`` that relays ``port`` from IPv6 to IPv4, and keeps no
    privilege but that of binding a port below 1024. Every Docker Engine from 20.10 on supports these options.
    Raises OverlayError if ``docker-proxy`` or ``setpriv`` is missing.
    """
    program = shutil.which(_PROGRAM, path=_ENGINE_DIRECTORIES) or find_program(_PROGRAM)
    if program is None:
        raise OverlayError(f"{_PROGRAM}, which comes with Docker Engine, is not installed")
    setpriv = find_program("setpriv")
    if setpriv is None:
        raise OverlayError("setpriv, of the package util-linux, is not installed")
    return [
        *(setpriv, f"--reuid={RELAY_UID}", f"--regid={RELAY_UID}", "--clear-groups", "--no-new-privs"),
        *("--inh-caps=-all,+net_bind_service", "--ambient-caps=+net_bind_service", "--"),
        *(program, "-proto", port.protocol, "-host-ip", "::", "-host-port", str(port.number)),
        *("-container-ip", RELAY_TARGET, "-container-port", str(port.number)),
    ]


def _require_free(port: RelayPort) -> None:
    """Raises OverlayError if the port is in use on IPv6. Checking first avoids starting a process at each retry
    during a conflict.
    """
    with socket.socket(socket.AF_INET6, _SOCKET_KINDS[port.protocol]) as trial:
        trial.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if port.protocol == "tcp":
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind(("::", port.number))
        except OSError as exc:
            if exc.errno == errno.EADDRINUSE:
                raise OverlayError(_IN_USE) from exc
            raise


async def _read_report(child: subprocess.Popen[bytes]) -> bytes:
    """Returns the status that a starting ``docker-proxy`` writes to its pipe: a line with ``0`` if it listens, or
    a line with ``1`` and then the error. Returns empty bytes if the process ends without a status, or hangs.
    """
    reader = asyncio.StreamReader()
    pipe, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), child.stdout
    )
    try:
        async with asyncio.timeout(_START_TIMEOUT_S):
            return await reader.read()
    except TimeoutError:
        return b""
    finally:
        pipe.close()


def _open_owner(path: Path) -> int | None:
    """Returns a pidfd of the relay process that the pid file at ``path`` names, or None if that relay has
    ended.
    """
    with path.open("rb") as pid_file:
        try:
            pidfd = os.pidfd_open(int(pid_file.read()))
        except (ValueError, OSError):
            return None
        # The lock is tried last. If it is still held, the id has not passed to another process.
        try:
            fcntl.flock(pid_file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return pidfd
    os.close(pidfd)
    return None
