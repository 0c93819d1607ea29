"""A TCP proxy that is slow, and resets connections."""

import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

_PIECE_BYTES = 16 * 1024


class SlowLink:
    """A TCP proxy whose connections share a limit of ``bytes_per_s``. Each number in ``resets_after_bytes`` resets
    the first connection that has carried that much, in both directions together.
    """

    def __init__(self, listener: socket.socket, target: str, bytes_per_s: float) -> None:
        self.endpoint = "{}:{}".format(*listener.getsockname())
        self.bytes_per_s = bytes_per_s
        self.resets_after_bytes: list[int] = []
        self.carried_bytes = 0
        self._listener = listener
        self._target = target
        self._turn = threading.Lock()
        self._free_at_s = 0.0

    def serve(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._connect, args=(self._listener.accept()[0],), daemon=True).start()

    def _connect(self, client: socket.socket) -> None:
        host, _, port = self._target.rpartition(":")
        with suppress(OSError), client, socket.create_connection((host, int(port))) as server:
            carried_bytes = [0]
            replies = threading.Thread(target=self._copy, args=(server, client, carried_bytes), daemon=True)
            replies.start()
            self._copy(client, server, carried_bytes)
            replies.join()

    def _copy(self, source: socket.socket, sink: socket.socket, carried_bytes: list[int]) -> None:
        with suppress(OSError):
            while piece := source.recv(_PIECE_BYTES):
                with self._turn:
                    self.carried_bytes += len(piece)
                    carried_bytes[0] += len(piece)
                    if self.resets_after_bytes and carried_bytes[0] >= self.resets_after_bytes[0]:
                        del self.resets_after_bytes[0]
                        for end in (source, sink):
                            end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                        break
                    self._free_at_s = max(self._free_at_s, time.monotonic() - 0.05) + len(piece) / self.bytes_per_s
                    wait_s = self._free_at_s - time.monotonic()
                time.sleep(max(wait_s, 0))
                sink.sendall(piece)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RD)  # ends the other direction, and sends nothing before the reset


@contextmanager
def slow_link(target: str, bytes_per_s: float, host: str = "127.0.0.1") -> Iterator[SlowLink]:
    """Runs a proxy for the ``host:port`` in ``target``."""
    with socket.create_server((host, 0)) as listener:
        # What the kernel accepts for the proxy is progress to the sender.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
        link = SlowLink(listener, target, bytes_per_s)
        threading.Thread(target=link.serve, daemon=True).start()
        try:
            yield link
        finally:
            listener.shutdown(socket.SHUT_RDWR)
