"""The daemon of a command, to which all its clients connect."""

import os
import socket
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from pyswarm.cli.api.endpoint import DEFAULT_CONTEXT, DaemonEndpoint, KnownSwarm
from pyswarm.cli.api.http import SocketLike
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.remote.failover import Failover

#: An older daemon is not starting any more: if it does not listen here, it has another socket.
STARTING_S = 10.0
_POLL_S = 0.05
#: The kernel's name for the process of a script.
_PROGRAM = b"pyswarmd"


class DaemonTransport(Protocol):
    """Opens connections to one daemon."""

    #: How many connections a command may have besides its first.
    max_parallel: int

    def open(self, timeout_s: float) -> SocketLike:
        """Opens a connection. Raises OSError."""
        ...

    def close(self) -> None:
        """Ends what the connections share."""
        ...


class UnixTransport:
    """Connects to a socket of this host."""

    max_parallel = 32

    def __init__(self, path: str) -> None:
        self._path = path

    def open(self, timeout_s: float) -> SocketLike:
        """Waits for a daemon that is starting."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        sock.settimeout(timeout_s)
        try:
            connect_when_started(sock, self._path)
        except OSError:
            sock.close()
            raise
        return sock

    def close(self) -> None:
        """The connections share nothing."""


class DaemonHost:
    """An endpoint and its transport. Raises CliError for an invalid address or unusable TLS files.

    A command passes its own ``transport`` for a host that it names in its output. With ``any_manager``, a
    context stands for all managers of its swarm.
    """

    def __init__(
        self, endpoint: DaemonEndpoint, transport: DaemonTransport | None = None, *, any_manager: bool = False
    ) -> None:
        self._endpoint = endpoint
        self.failover = _failover(endpoint) if any_manager else None
        self.transport = transport or self.failover or _transport(endpoint)
        self._is_named = transport is not None

    @property
    def endpoint(self) -> DaemonEndpoint:
        """The endpoint, with the manager that is in use."""
        return self._endpoint._replace(url=self.failover.url) if self.failover else self._endpoint

    @property
    def own_node_id(self) -> str:
        """The node of the context's own host, while another manager is in use."""
        return self.failover.own_node_id if self.failover else ""

    def __str__(self) -> str:
        return str(self.endpoint)

    def announce(self) -> None:
        """Names a remote swarm once, as a forgotten context or variable may have chosen it."""
        if self.endpoint.is_remote and not self._is_named:
            self._is_named = True
            print(escaped(f"Using the swarm at {self}"), file=sys.stderr)

    def forget_swarm(self) -> None:
        """Makes a context forget its managers, as its own host has begun a new swarm."""
        if self._endpoint.context != DEFAULT_CONTEXT:
            from pyswarm.cli.api.context_store import store_swarm

            with suppress(CliError):
                store_swarm(self._endpoint, KnownSwarm())

    def close(self) -> None:
        """Ends the transport."""
        self.transport.close()


def _failover(endpoint: DaemonEndpoint) -> "Failover | None":
    is_tls = endpoint.url.startswith("tcp://") and endpoint.tls is not None
    if endpoint.context == DEFAULT_CONTEXT or not (is_tls or endpoint.url.startswith("ssh://")):
        return None
    from pyswarm.cli.api.context_store import load_context
    from pyswarm.cli.api.remote.failover import Failover

    return Failover(load_context(endpoint.context))


def _transport(endpoint: DaemonEndpoint) -> DaemonTransport:
    scheme, _, rest = endpoint.url.partition("://")
    if scheme == "unix":
        return UnixTransport(rest)
    if scheme == "tcp":
        from pyswarm.cli.api.remote.tcp import TcpTransport

        return TcpTransport(endpoint.url, endpoint.tls)
    if scheme == "ssh":
        from pyswarm.cli.api.remote.ssh import SshTransport

        return SshTransport(endpoint.url)
    raise CliError(f"invalid host {endpoint}: it must be unix:///PATH, tcp://HOST:PORT or ssh://USER@HOST")


def connect_when_started(sock: socket.socket, path: str) -> None:
    """Connects; if nothing listens, waits for a daemon that is starting, as after ``systemctl restart pyswarmd``.
    Raises OSError."""
    while True:
        try:
            sock.connect(path)
            return
        except (FileNotFoundError, ConnectionRefusedError):
            if not a_daemon_starts():
                raise
            time.sleep(_POLL_S)


def a_daemon_starts() -> bool:
    """Whether a ``pyswarmd`` of this host has just started. One in another network namespace belongs to another
    host."""
    return sys.platform == "linux" and any(_starts(name) for name in os.listdir("/proc") if name.isdecimal())


def _starts(pid: str) -> bool:
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            name, _, rest = file.read().partition(b"(")[2].rpartition(b") ")
        if name != _PROGRAM:
            return False
        began_s = int(rest.split()[19]) / os.sysconf("SC_CLK_TCK")
        if time.clock_gettime(time.CLOCK_BOOTTIME) - began_s > STARTING_S:
            return False
    except OSError:  # the process has ended
        return False
    try:
        return os.stat(f"/proc/{pid}/ns/net").st_ino == os.stat("/proc/self/ns/net").st_ino
    except PermissionError:  # only root can see the namespace
        return True
    except OSError:
        return False
