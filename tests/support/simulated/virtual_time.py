"""An event loop whose time jumps to the next timer, and a client that runs it while it waits.

Unlike that of ``tests/sim`` it has real sockets, which the gateway needs. There is one thread, and unix sockets
deliver at once, so nothing is on its way when time jumps.
"""

import asyncio
import io
import selectors
import socket
from collections.abc import Callable
from typing import Any

_START_S = 1_800_000_000.0
#: Keeps timestamps apart, and lets a sleep of a rounding error's length end later than it began.
_TICK_S = 1e-6


class _JumpingSelector(selectors.DefaultSelector):
    now_s = 0.0

    def select(self, timeout: float | None = None) -> Any:
        ready = super().select(0)
        if not ready:
            assert timeout is not None, "nothing is left to happen"
            self.now_s += timeout
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop in virtual time, which jumps to the next timer when nothing is ready. It is also the ``Clock``
    of all components.
    """

    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)
        self.start_s = _START_S
        #: By how much the date is wrong.
        self.offset_s = 0.0

    def time(self) -> float:
        return self._jumping.now_s

    def monotonic(self) -> float:
        return self.time()

    def now(self) -> float:
        self._jumping.now_s += _TICK_S
        return self.start_s + self.offset_s + self.time()

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s + _TICK_S if delay_s > 0 else 0)

    def run_in_executor(self, _executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        async def run() -> Any:
            return func(*args)

        return self.create_task(run())


class ClientSocket(io.RawIOBase):
    """The client's connection to a server on ``loop``, which runs only while the client reads."""

    def __init__(self, loop: VirtualLoop, path: str) -> None:
        self._loop = loop
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.connect(path)
        self._socket.setblocking(False)

    def sendall(self, data: bytes) -> None:
        self._loop.run_until_complete(self._loop.sock_sendall(self._socket, data))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._loop.run_until_complete(self._loop.sock_recv_into(self._socket, buffer))

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def close(self) -> None:
        self._socket.close()
        super().close()
