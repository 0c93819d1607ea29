"""Connects the daemon to ``redirect_holder.py``, the process that holds containers' DNS sockets while the daemon
restarts. Blocking, for one thread.
"""

import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system.held_sockets import start_holder
from pyswarm.overlay.dns import redirect_holder
from pyswarm.overlay.dns.redirect_holder import END, KEY_BYTES, SOCKETS_PER_KEY
from pyswarm.overlay.linux.descriptors import with_high_descriptor
from pyswarm.overlay.linux.dnsredirect import DnsRedirect

_TIMEOUT_S = 5.0


class HeldRedirects:
    """A client of the holder process that listens at ``path`` and keeps a copy of each container's DNS sockets
    across restarts of the daemon. The sockets are keyed by the inode of the container's network namespace.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: socket.socket | None = None
        self._held: dict[int, DnsRedirect] = {}

    def reclaim(self) -> dict[int, DnsRedirect]:
        """Connects to the helper process that keeps containers' DNS sockets open while the daemon restarts.
        Returns the sockets that the daemon's previous run left there, by the inode of the container's network
        namespace. The result is empty if no such process runs.
        """
        with suppress(OSError):
            self._connect()
        return dict(self._held)

    def store(self, redirects: Mapping[int, DnsRedirect]) -> None:
        """Makes the helper process that keeps DNS sockets open across restarts of the daemon hold exactly
        ``redirects``: the sockets of each container, by the inode of its network namespace. Starts the process if
        necessary. Raises OSError.
        """
        try:
            if self._connection is not None and self._has_ended(self._connection):
                self.close()
            if self._connection is None and not redirects:
                return
            connection = self._connection or self._start()
            for inode in self._held.keys() - redirects.keys():
                connection.sendall(inode.to_bytes(KEY_BYTES, "big"))
            for inode, redirect in redirects.items():
                if self._held.get(inode) is not redirect:
                    socket.send_fds(connection, [inode.to_bytes(KEY_BYTES, "big")], [s.fileno() for s in redirect])
            self._held = dict(redirects)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Disconnects from the helper process that holds containers' DNS sockets. The process keeps them open for
        a few seconds, for the next run of the daemon.
        """
        if self._connection is not None:
            self._connection.close()
        self._connection, self._held = None, {}

    @staticmethod
    def _has_ended(connection: socket.socket) -> bool:
        try:
            connection.send(b"")
        except OSError:
            return True
        return False

    def _start(self) -> socket.socket:
        start_holder(Path(redirect_holder.__file__), (), self._path)
        return self._connect()

    def _connect(self) -> socket.socket:
        connection = self._connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.settimeout(_TIMEOUT_S)
            connection.connect(str(self._path))
            while (message := socket.recv_fds(connection, KEY_BYTES, SOCKETS_PER_KEY))[0] != END:
                key, sockets = message[0], [with_high_descriptor(socket.socket(fileno=fd)) for fd in message[1]]
                if len(sockets) != SOCKETS_PER_KEY:
                    raise ConnectionError("the holder of containers' DNS sockets has ended")
                self._held[int.from_bytes(key, "big")] = DnsRedirect(*sockets)
        except OSError:
            for redirect in self._held.values():
                redirect.close()
            self.close()
            raise
        return connection
