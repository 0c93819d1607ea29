"""Runs the gateway with socket activation, as systemd would.

The daemon holds the API's listening Unix sockets. A gateway that nobody uses normally ends, which frees its
memory; a gateway that also serves a TCP port stays. After the gateway has ended, new connections wait in the
sockets while the daemon starts the next gateway.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from http import HTTPStatus

from pyswarm.common.docker.raw_errors import raw_error
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.process_end import reason_file
from pyswarm.common.system.listener import BACKLOG, bind_socket
from pyswarm.daemon.addresses import endpoint_of
from pyswarm.daemon.children import Child, process_part
from pyswarm.daemon.options import DaemonOptions
from pyswarm.daemon.state import Folders

#: The gateway may end after this long without a connection.
IDLE_S = 120.0
#: The same timeout on a manager. It is longer so that a user's successive commands do not wait for a restart.
MANAGER_IDLE_S = 600.0


def _note_failure(reason: str) -> None:
    FAILURES.note(process_part("gateway"), Unavailable(reason))


class Gateway:
    """Owns the Unix socket of the Docker API, and supervises the gateway. The gateway also serves ``containers``,
    the listening socket that is mounted into containers. ``on_crashed`` gets the reason and the traceback of each
    crash of the gateway.
    """

    def __init__(
        self,
        options: DaemonOptions,
        containers: socket.socket,
        on_crashed: Callable[[str, str], None],
        idle_s: float = IDLE_S,
        manager_idle_s: float = MANAGER_IDLE_S,
    ) -> None:
        self._options = options
        self._folders = Folders(options.data_dir, options.run_dir)
        self._idle_s, self._manager_idle_s = idle_s, manager_idle_s
        self._api = bind_socket(self._folders.api_socket, options.socket_group)
        self._listeners = (self._api, containers)
        self._fds = tuple(listener.fileno() for listener in self._listeners)
        pid_file = self._folders.run / "gateway.pid"
        self._child = Child(
            "gateway",
            "pyswarm.gateway",
            self._args,
            pid_file,
            failure_file=reason_file(self._folders.run, "gateway"),
            fds=self._fds,
            needed=self._wait_for_client,
            on_crash_loop=self._refuse_waiting_clients,
            on_failed=_note_failure,
            on_crashed=on_crashed,
        )

    def start(self) -> None:
        """Starts the gateway. From then on it is restarted after a crash, and after an idle exit once a client
        connects.
        """
        self._child.start()

    async def stop(self) -> None:
        """Removes the Unix socket of the Docker API, and ends the gateway."""
        # The socket goes first, so that no further client waits for a gateway that will not come.
        self._folders.api_socket.unlink(missing_ok=True)
        await self._child.stop()
        self._api.close()

    def _args(self) -> Sequence[str]:
        options, folders = self._options, self._folders
        tcp = ("--tcp", *map(str, endpoint_of(options.api_addr)), *(options.tls or ())) if options.api_addr else ()
        return (
            *("--listen-fds", *map(str, self._fds)),
            *("--idle-s", str(self._idle_s), "--manager-idle-s", str(self._manager_idle_s)),
            *("--run-dir", str(folders.run.absolute()), "--node-socket", str(folders.node_socket)),
            *("--log-level", options.log_level, *tcp),
        )

    def _refuse_waiting_clients(self, reason: str) -> None:
        """Answers the clients that wait on the API's listening sockets with status 503 and ``reason``. It is
        called while the gateway keeps crashing.
        """
        message = f"the gateway of pyswarmd on this host does not start: {reason}"
        response = raw_error(HTTPStatus.SERVICE_UNAVAILABLE, message)
        for listener in self._listeners:
            for _ in range(BACKLOG):
                try:
                    connection, _address = listener.accept()
                except OSError:
                    break
                with connection, suppress(OSError):
                    connection.send(response, socket.MSG_DONTWAIT)

    async def _wait_for_client(self) -> None:
        """Waits until a client connects to one of the listening sockets."""
        loop, waiting = asyncio.get_running_loop(), asyncio.Event()
        for fd in self._fds:
            loop.add_reader(fd, waiting.set)
        try:
            await waiting.wait()
        finally:
            for fd in self._fds:
                loop.remove_reader(fd)
