"""A small process that holds the resolver's sockets while the daemon restarts: ``python holder.py UDP TCP
LISTENER``, with three descriptors as arguments.

Whoever connects to the listener receives the two sockets. The process ends when nobody has been connected for ten
seconds. It imports little to stay small, as it runs on every host.
"""

import contextlib
import socket
import sys

#: How long the process waits for a daemon: longer than a restart takes. Afterwards another program can listen
#: on the resolver's address.
WAIT_S = 10.0


def main(udp: int, tcp: int, holder_socket: int) -> None:
    """Sends the resolver's UDP and TCP sockets to each daemon that connects to ``holder_socket``, and waits for
    that daemon to end. Returns when no daemon connects within `WAIT_S`.
    """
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
