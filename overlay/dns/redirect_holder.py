"""Holds the sockets in containers while the daemon is replaced: ``python redirect_holder.py LISTENER``.

Each message is a key of eight bytes. With descriptors it stores them under that key, and without any it closes
them. A daemon that connects first receives all that is held, then the key 0. The process ends when no daemon has
been connected for ten seconds. It imports little, because one runs on every host.
"""

import contextlib
import os
import socket
import sys
import threading

KEY_BYTES = 8
END = bytes(KEY_BYTES)
SOCKETS_PER_KEY = 3
#: Longer than a restart of the daemon takes. After it, the engine's resolver answers the containers.
WAIT_S = 10.0


def main(listener: socket.socket) -> None:
    """Serves one daemon after the other."""
    held: dict[bytes, list[int]] = {}
    listener.settimeout(WAIT_S)
    with listener, contextlib.suppress(TimeoutError):
        while True:
            daemon, _ = listener.accept()
            with daemon, contextlib.suppress(OSError):
                _serve(daemon, held)
    for descriptors in held.values():
        _close_soon(descriptors)


def _serve(daemon: socket.socket, held: dict[bytes, list[int]]) -> None:
    for key, descriptors in held.items():
        socket.send_fds(daemon, [key], descriptors)
    daemon.sendall(END)
    while True:
        key, descriptors, _, _ = socket.recv_fds(daemon, KEY_BYTES, SOCKETS_PER_KEY)
        if not key:
            return
        if key in held:
            _close_soon(held.pop(key))
        if descriptors:
            held[key] = descriptors


def _close_soon(descriptors: list[int]) -> None:
    """Closes in a thread: the kernel takes 15 ms to remove a table, but no longer for many at once."""

    def close() -> None:
        for descriptor in descriptors:
            os.close(descriptor)

    threading.Thread(target=close).start()


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
