"""The daemon's side of the socket on which the UDP relay (`udp_relay`) takes requests."""

import asyncio
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from pyswarm.overlay.ipv6 import udp_relay

_SOCKET = "udp.sock"
_TIMEOUT_S = 20.0
_MAX_REPLY_BYTES = 1 << 16


class UdpControl:
    """Sends requests to the UDP relay whose socket is in ``directory``. Its methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        #: The numbers of the ports that the relay had open at its last reply.
        self.numbers: frozenset[int] = frozenset()

    @contextmanager
    def new_relay(self, target: str, own_target: str, uid: int) -> Iterator[tuple[list[str], int]]:
        """Yields the command line of a new relay, and the descriptor that its process must inherit."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as control, self._socket_path() as path:
            Path(path).unlink(missing_ok=True)
            control.bind(path)
            control.listen()
            fd = control.fileno()
            yield [sys.executable, "-I", "-S", udp_relay.__file__, target, own_target, str(uid), str(fd)], fd

    async def ask(self, request: str, sock: socket.socket | None = None) -> socket.socket | None:
        """Sends a request, with the socket ``sock`` if one is given. Returns the socket that comes with the reply,
        or None.
        """
        # A caller that is cancelled closes its socket while the thread goes on. The thread would then send the
        # relay whichever file has got that descriptor, so it gets a duplicate of its own.
        sent = [] if sock is None else [sock.dup()]
        reply, lent = await asyncio.to_thread(self._exchange, request, sent)
        if not reply:
            raise ConnectionError("the relay has ended")
        self.numbers = frozenset(int(number) for number in reply.split()[1:])
        return lent

    def _exchange(self, request: str, sent: Sequence[socket.socket]) -> tuple[bytes, socket.socket | None]:
        """Sends a request with the sockets ``sent``, closes these sockets, and returns the reply. Blocking."""
        with ExitStack() as opened:
            fds = [opened.enter_context(sock).fileno() for sock in sent]
            connection = opened.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
            connection.settimeout(_TIMEOUT_S)
            connection.connect(opened.enter_context(self._socket_path()))
            socket.send_fds(connection, [request.encode()], fds)
            reply, lent_fds, _, _ = socket.recv_fds(connection, _MAX_REPLY_BYTES, 1)
        return reply, socket.socket(fileno=lent_fds[0]) if lent_fds else None

    @contextmanager
    def _socket_path(self) -> Iterator[str]:
        """Yields a path of the socket that fits into a socket address, however long the directory's path is."""
        directory_fd = os.open(self._directory, os.O_PATH)
        try:
            yield f"/proc/self/fd/{directory_fd}/{_SOCKET}"
        finally:
            os.close(directory_fd)
