"""Detects that the peer of a connection has closed its socket, as opposed to a half-close."""

import asyncio
import select
import socket
from collections.abc import Callable


class Hangup:
    """Watches a connection on which the event loop neither reads nor writes: then it would not notice.

    ``on_closed`` is called once the other end has closed. Raises OSError if the socket is closed here.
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
        """Stops watching; may be repeated."""
        if not self._watch.closed:
            asyncio.get_running_loop().remove_reader(self._watch.fileno())
            self._watch.close()
