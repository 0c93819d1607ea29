"""Holds the resolver's sockets while the daemon is replaced: ``python holder.py UDP TCP LISTENER``, three
descriptors.

Whoever connects to the listener receives the two sockets. The process ends when nobody has been connected for ten
seconds. It imports little, so that it costs little: one runs on every host.
"""

import contextlib
import socket
import sys

#: Longer than a restart of the daemon takes. Another program, such as an earlier release, can listen after it.
WAIT_S = 10.0


def main(udp: int, tcp: int, holder_socket: int) -> None:
    """Serves one daemon after the other."""
    listener = socket.socket(fileno=holder_socket)
    listener.settimeout(WAIT_S)
    while True:
        try:
            daemon, _ = listener.accept()
        except TimeoutError:
            return
        with daemon, contextlib.suppress(OSError):
            socket.send_fds(daemon, [b"\0"], [udp, tcp])
            daemon.recv(1)  # returns when the daemon has ended


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
