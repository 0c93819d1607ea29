"""Unix sockets on this manager's host, each a tunnel to the engine of another node.

A client speaks Docker's API on such a socket, as it does with the local engine. If the tunnel cannot be opened,
the client gets an error response of that API.
"""

import asyncio
import socket
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path

from pyswarm.common.docker.raw_errors import raw_error
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.listener import bind_socket
from pyswarm.manager.nodes.enginelinks.links import EngineLinks

log = get_logger("engine-links")

#: How long to wait after ``accept`` has failed, as when the process has no file descriptor left.
_ACCEPT_RETRY_S = 1.0


class EngineSockets:
    """Creates Unix sockets in ``folder`` on demand, each of which tunnels to one node's Docker engine. Only root
    may connect.

    The sockets of removed nodes are deleted whenever a new socket is created.
    """

    def __init__(self, links: EngineLinks, folder: Path) -> None:
        self._links = links
        self._folder = folder
        #: The task that accepts at each socket. The socket is removed when it ends.
        self._listeners: dict[Path, asyncio.Task[None]] = {}
        self._accepting = TaskGroupOwner("engine-sockets")
        self._connections = TaskGroupOwner("engine-connections")

    def is_linked(self, node_id: str) -> bool:
        """Returns whether the node has a stream open on which it takes this manager's requests for tunnels to its
        Docker engine. If so, that stream's idle timeout is restarted.
        """
        return self._links.is_linked(node_id)

    def open(self, node_id: str, *, for_user: bool) -> str:
        """Returns the path of the socket that tunnels to the node's engine, and creates the socket if necessary.
        Raises Unavailable if the socket cannot be created.

        Requests of API users with a client certificate (``for_user``) have a separate socket, because a lower
        limit applies to the number of their connections.
        """
        path = self._folder / f"{node_id}.{'user' if for_user else 'sock'}"
        if path not in self._listeners:
            for former, task in self._listeners.items():
                if not self._links.is_member(former.stem):
                    task.cancel()
            try:
                self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                listener = bind_socket(path, group="")
            except OSError as exc:
                raise Unavailable(f"cannot listen at {path}: {exc.strerror or exc}") from exc
            task = self._listeners[path] = self._accepting.keep(
                partial(self._accept, node_id, listener, for_user), "accept"
            )
            task.add_done_callback(lambda _task: self._remove(path, listener))
        return str(path)

    def _remove(self, path: Path, listener: socket.socket) -> None:
        del self._listeners[path]
        listener.close()
        path.unlink(missing_ok=True)

    async def _accept(self, node_id: str, listener: socket.socket, for_user: bool) -> None:
        while True:
            try:
                sock, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError as exc:
                log.warning("cannot accept a connection for a remote engine", node=node_id, reason=exc.strerror)
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            self._connections.spawn(self._serve(node_id, sock, for_user), "connection")

    async def _serve(self, node_id: str, sock: socket.socket, for_user: bool) -> None:
        with sock:
            try:
                await self._links.connect(node_id, sock, for_user=for_user)
            except PyswarmError as exc:
                response = raw_error(HTTPStatus.SERVICE_UNAVAILABLE, str(exc))
                with suppress(OSError):
                    await asyncio.get_running_loop().sock_sendall(sock, response)

    async def stop(self) -> None:
        """Ends all connections, and removes the sockets."""
        await self.stop_listening()
        await self._connections.stop()

    async def drained(self) -> None:
        """Waits until all tunnelled connections to other nodes' Docker engines have ended."""
        await self._connections.ended()

    async def stop_listening(self) -> None:
        """Removes the sockets. Connections that are open continue."""
        await self._accepting.stop()
