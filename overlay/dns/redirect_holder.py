"""A small process that holds the resolver's sockets in containers while the daemon restarts: ``python
redirect_holder.py LISTENER``.

Each message from the daemon is a key of eight bytes. Descriptors that come with it are stored under that key, and
a key without descriptors closes the stored ones. A daemon that connects first receives everything that is held,
and then the key 0. If no daemon connects in time, the process hands the containers back to the engine's resolver
and ends. It imports little to stay small, as it runs beside the daemon on most hosts.
"""

import contextlib
import os
import socket
import sys
import threading
import time

KEY_BYTES = 8
END = bytes(KEY_BYTES)
SOCKETS_PER_KEY = 3
#: How long the process waits for a daemon: longer than a restart usually takes, and shorter than the five seconds
#: that DNS clients wait.
WAIT_S = 4.0
_ENGINE_RESOLVER = ("127.0.0.11", 53)
#: How long waiting queries are relayed to the engine, which may wait that long for its own name servers.
_RELAY_S = 5.0


def main(listener: socket.socket) -> None:
    """Holds containers' DNS sockets for each daemon that connects to ``listener``. When no daemon connects within
    `WAIT_S`, hands the containers' queries back to the engine's resolver.
    """
    held: dict[bytes, list[int]] = {}
    listener.settimeout(WAIT_S)
    with listener, contextlib.suppress(TimeoutError):
        while True:
            daemon, _ = listener.accept()
            with daemon, contextlib.suppress(OSError):
                _serve(daemon, held)
    for descriptors in held.values():
        threading.Thread(target=_hand_back, args=descriptors).start()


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
    """Closes the descriptors that were held for a container, in a new thread: its two DNS sockets, and the netlink
    socket that owns the nftables table which redirects its queries.

    Closing the netlink socket removes the table, for which the kernel takes some 15 ms. With a thread for each
    container, these waits overlap.
    """

    def close() -> None:
        for descriptor in descriptors:
            os.close(descriptor)

    threading.Thread(target=close).start()


def _hand_back(table: int, udp: int, tcp: int) -> None:
    """Ends the redirection of a container's DNS queries, and relays the UDP queries that are already waiting to
    the engine's resolver.
    """
    os.close(table)
    os.close(tcp)
    clients: dict[bytes, tuple[str, int]] = {}  # by the query's id
    until_s = time.monotonic() + _RELAY_S
    with socket.socket(fileno=udp) as relay, contextlib.suppress(OSError):
        while (left_s := until_s - time.monotonic()) > 0:
            relay.settimeout(left_s if clients else 0.0)
            packet, sender = relay.recvfrom(65535)
            if sender != _ENGINE_RESOLVER:
                clients[packet[:2]] = sender
                relay.sendto(packet, _ENGINE_RESOLVER)
            elif packet[:2] in clients:
                relay.sendto(packet, clients.pop(packet[:2]))


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))
