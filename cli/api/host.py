"""Represents the daemon that a command talks to, and chooses the transport to it: a Unix socket, TCP or SSH."""

import os
import socket
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from pyswarm.cli.api.endpoint import DEFAULT_CONTEXT, DaemonEndpoint, KnownSwarm
from pyswarm.cli.api.http import SocketLike
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.remote.failover import Failover

#: How long after its start a daemon counts as starting. If an older process does not listen on the socket, it is
#: assumed to use another socket.
STARTING_S = 10.0
_POLL_S = 0.05
#: The daemon's process name in ``/proc``. The kernel names the process of a script after the script.
_PROGRAM = b"pyswarmd"


class DaemonTransport(Protocol):
    """Opens connections to one daemon."""

    #: How many connections a command may have besides its first.
    max_parallel: int

    def open(self, timeout_s: float) -> SocketLike:
        """Opens a connection. Raises OSError."""
        ...

    def close(self) -> None:
        """Releases what the connections share, such as an SSH login."""
        ...


class UnixTransport:
    """Opens connections to a daemon's Unix socket on this host."""

    max_parallel = 32

    def __init__(self, path: str) -> None:
        self._path = path

    def open(self, timeout_s: float) -> SocketLike:
        """Connects to the socket, and waits for that if the daemon is just starting. Raises OSError."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        sock.settimeout(timeout_s)
        try:
            connect_when_started(sock, self._path)
        except OSError:
            sock.close()
            raise
        return sock

    def close(self) -> None:
        """Does nothing, as connections to a Unix socket share nothing."""


class DaemonHost:
    """The daemon that a command talks to: its endpoint (URL and TLS files), and the transport, which opens the
    connections for all the command's API clients.

    With ``any_manager``, a Docker context that uses TLS or SSH stands for all managers of its swarm, and the
    transport switches between them. A command passes its own ``transport`` if it names the host in its output
    itself; ``announce`` then does not print which swarm is used. The constructor raises CliError for an invalid
    address or unusable TLS files.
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
        """The daemon's URL, TLS files and Docker context. If the context has several managers, the URL is that of
        the manager which is currently in use.
        """
        return self._endpoint._replace(url=self.failover.url) if self.failover else self._endpoint

    @property
    def own_node_id(self) -> str:
        """The node id of the host with which the Docker context was created, if that id is known and this or an
        earlier command has switched to another manager; otherwise empty.
        """
        return self.failover.own_node_id if self.failover else ""

    def __str__(self) -> str:
        return str(self.endpoint)

    def announce(self) -> None:
        """Prints to stderr which remote swarm is used, at most once, because a forgotten Docker context or
        environment variable may have selected it. Prints nothing for a local daemon, or if the command has
        supplied its own transport.
        """
        if self.endpoint.is_remote and not self._is_named:
            self._is_named = True
            print(escaped(f"Using the swarm at {self}"), file=sys.stderr)

    def forget_swarm(self) -> None:
        """Erases the swarm's id and managers from the file of the Docker context in use. Call it after the host
        with which the context was created has started a new swarm.
        """
        if self._endpoint.context != DEFAULT_CONTEXT:
            from pyswarm.cli.api.context_store import store_swarm

            with suppress(CliError):
                store_swarm(self._endpoint, KnownSwarm())

    def close(self) -> None:
        """Closes the transport."""
        self.transport.close()


def _failover(endpoint: DaemonEndpoint) -> "Failover | None":
    """Returns the transport that switches between the managers of a Docker context's swarm. Returns None unless
    the endpoint comes from a stored context that uses TLS or SSH.
    """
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
    """Connects the socket to ``path``. If nothing listens there yet, retries for as long as a daemon is starting
    on this host, as after ``systemctl restart pyswarmd``. Raises OSError.
    """
    for _ in rounds(_POLL_S):
        try:
            sock.connect(path)
            return
        except (FileNotFoundError, ConnectionRefusedError):
            if not is_daemon_starting():
                raise


def is_daemon_starting() -> bool:
    """Returns whether a ``pyswarmd`` process has started on this host within the last ``STARTING_S``; always False
    on other systems than Linux. A process in another network namespace counts as belonging to another host, if the
    user is allowed to see its namespace.
    """
    return sys.platform == "linux" and any(
        _is_starting_daemon(name) for name in os.listdir("/proc") if name.isdecimal()
    )


def _is_starting_daemon(pid: str) -> bool:
    """Returns whether the process is a ``pyswarmd`` of this host that has started within the last
    ``STARTING_S``.
    """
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
