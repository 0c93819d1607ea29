"""Receives the kernel's netlink notifications on the event loop."""

import asyncio
import errno
import itertools
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ClassVar

from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import nsid
from pyswarm.overlay.linux.receive_buffers import enlarge_receive_buffer

log = get_logger("overlay")

_READS_AT_ONCE = 64
#: The pause after the socket was read empty. An engine that starts a container causes more than a hundred
#: notifications, one by one, and the pause lets them be read together.
_REST_S = 0.05
#: The receive buffer holds the notifications caused by a change of thousands of entries. If some are lost, that
#: only costs another reconciliation.
_RECEIVE_BUFFER_BYTES = 8 << 20


class KernelNotifications:
    """The base class of listeners for netlink notifications. It calls ``on_change`` when the subclass finds a
    notification relevant, or when notifications were lost.
    """

    #: What the reports are about, for messages to users.
    _subject: ClassVar[str]
    _protocol: ClassVar[int] = socket.NETLINK_ROUTE

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._socket: socket.socket | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._lost = False
        self._is_held = False

    def start(self) -> None:
        """Opens the netlink socket in this process's network namespace, and starts reading it on the event loop.
        Raises OverlayError.
        """
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        try:
            sock = socket.socket(socket.AF_NETLINK, kind, self._protocol)
            enlarge_receive_buffer(sock, _RECEIVE_BUFFER_BYTES)
            self._subscribe(sock)
        except OSError as exc:
            raise OverlayError(f"cannot watch this host's {self._subject}: {exc.strerror}") from exc
        self._socket, self._loop = sock, asyncio.get_running_loop()
        self._listen()

    def stop(self) -> None:
        """Stops listening."""
        self._pause()
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    def _listen(self) -> None:
        if self._socket is not None and self._loop is not None and not self._is_held:
            self._loop.add_reader(self._socket.fileno(), self._read)

    def _read(self) -> None:
        """Reads the waiting notifications. A notification that cannot be handled counts as lost."""
        with Containment("overlay.kernel-notifications", None) as attempt:
            self._readable()
        if attempt.failure is not None:
            self._lost = True
            self._on_change()

    def _pause(self) -> None:
        if self._socket is not None and self._loop is not None:
            self._loop.remove_reader(self._socket.fileno())

    @contextmanager
    def held(self) -> Iterator[None]:
        """Pauses the reading of notifications for the duration of the block. Notifications that arrive meanwhile
        are read afterwards.
        """
        self._is_held = True
        self._pause()
        try:
            yield
        finally:
            self._is_held = False
            self._listen()

    def _subscribe(self, sock: socket.socket) -> None:
        """Binds the socket to the netlink groups that the subclass wants to receive."""
        raise NotImplementedError

    def _matters(self, data: bytes) -> bool:
        """Returns whether a datagram of notifications is a reason to call ``on_change``."""
        raise NotImplementedError

    def _readable(self) -> None:
        changed = False
        for received in self._received():
            changed = changed or received is None or self._matters(received[0])
        if changed:
            self._on_change()

    def _received(self) -> Iterator[tuple[bytes, int] | None]:
        """Yields the netlink datagrams that have arrived, each with the ID of its network namespace. It stops
        after a batch, so that the event loop is not held up. Yields None if datagrams were lost, so that the
        caller compares all of the kernel's state again.

        The kernel reports a loss only once, and goes on dropping datagrams until the socket is read empty. So
        after a loss everything is read, and None comes last.
        """
        for done in itertools.count():
            if self._socket is None:
                return
            if done >= _READS_AT_ONCE and not self._lost:
                return  # the rest is read later, as the event loop has other work too
            try:
                data, ancillary, _, _ = self._socket.recvmsg(1 << 16, nsid.ANCILLARY_BYTES)
            except BlockingIOError:
                if self._loop is not None:
                    self._pause()
                    self._loop.call_later(_REST_S, self._listen)
                if self._lost:
                    self._lost = False
                    yield None
                return
            except OSError as exc:
                self._lost = True
                if exc.errno != errno.ENOBUFS:
                    log.warning(f"missed changes to this host's {self._subject}", reason=str(exc))
                continue
            yield data, nsid.origin(ancillary)
