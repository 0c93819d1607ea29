"""Detects that the peer of a unix socket has closed its end, as opposed to a half-close."""

import asyncio
import select
import socket
from collections.abc import Callable


class Hangup:
    """Calls ``on_closed`` when the peer of a unix socket has closed its end, and again on each turn of the event
    loop until ``stop``.

    It is for a connection on which the event loop neither reads nor writes, and so would not notice the close.
    Raises OSError if the socket is already closed on this side.
    """

    def __init__(self, sock: socket.socket, on_closed: Callable[[], None]) -> None:
        self._watch = select.epoll()
        try:
            self._watch.register(sock.fileno(), 0)
        except OSError:
            self._watch.close()
            raise
        asyncio.get_running_loop().add_reader(self._watch.fileno(), on_closed)

    @property
    def is_closed(self) -> bool:
        """Whether the other end has closed already."""
        return bool(self._watch.poll(0))

    def stop(self) -> None:
        """Stops watching the connection. Calling it again has no effect."""
        if not self._watch.closed:
            asyncio.get_running_loop().remove_reader(self._watch.fileno())
            self._watch.close()
