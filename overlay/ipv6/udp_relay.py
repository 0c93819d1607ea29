"""The program that relays all published UDP ports of a host from IPv6 to the IPv4 routing mesh.

A flow is one client's address and port. It has a socket of its own towards the mesh, which tells its replies from
those of other flows. The rules:

- A flow ends after ``IDLE_S`` without a datagram.
- At the limit of flows, a new flow replaces the one that has been idle longest at the port with the most flows. So
  a flood of one port takes no flow from a port that has fewer.
- The sockets take turns, so that a flood of one port does not hold up the datagrams of other ports.

The daemon runs this file as a script (`udp_control`). It imports only the standard library, to stay small.
"""

import os
import resource
import select
import socket
import sys
import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from functools import partial

#: The most flows of all ports together. Each takes one of the host's 28,232 ephemeral UDP ports, which the host's
#: other programs need too.
MAX_FLOWS = 8192
#: The same time as in ``docker-proxy``.
IDLE_S = 90.0
_EXPIRE_EVERY_S = 10.0
_DATAGRAMS_PER_TURN = 16
_MAX_DATAGRAM_BYTES = 65535
_ADDR_BYTES, _IFINDEX_BYTES = 16, 4
_PKTINFO_SPACE_BYTES = socket.CMSG_SPACE(_ADDR_BYTES + _IFINDEX_BYTES)
_MAX_REQUEST_BYTES = 64

#: The client's socket address, and the address of this host to which the client sends.
_FlowKey = tuple[tuple[str, int, int, int], bytes]


class _RelayedPort:
    """A published port with its flows. Each flow has its socket towards the mesh and the time of its last
    datagram, and the flow that has been idle longest comes first.
    """

    def __init__(self, listener: socket.socket) -> None:
        self.listener = listener
        self.number: int = listener.getsockname()[1]
        self.flows: OrderedDict[_FlowKey, tuple[socket.socket, float]] = OrderedDict()

    def touch(self, key: _FlowKey, upstream: socket.socket, now_s: float) -> None:
        """Records that the flow has carried a datagram."""
        self.flows[key] = upstream, now_s
        self.flows.move_to_end(key)


class UdpRelay:
    """Relays the datagrams of IPv6 sockets to the same port numbers at the IPv4 address ``target``. Those
    from ``::1``, the only source that no other machine can forge, go to ``own_target`` if that is given.
    """

    def __init__(self, target: str, max_flows: int = MAX_FLOWS, own_target: str = "") -> None:
        self._target = target
        self._own_target = own_target or target
        self._max_flows = max_flows
        self._ports: dict[int, _RelayedPort] = {}
        self._flow_count = 0
        self._poller = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._now_s = self._expired_at_s = 0.0

    def open_port(self, listener: socket.socket) -> None:
        """Starts to relay the datagrams that arrive at a bound IPv6 socket with ``IPV6_RECVPKTINFO``."""
        port = _RelayedPort(listener)
        self._ports[port.number] = port
        self._watch(listener, partial(self._from_clients, port))

    def close_port(self, number: int) -> None:
        """Closes a port and all its flows."""
        if port := self._ports.pop(number, None):
            while port.flows:
                self._end_oldest_flow(port)
            self._close(port.listener)

    def close(self) -> None:
        """Closes all ports."""
        for number in list(self._ports):
            self.close_port(number)
        self._poller.close()

    def serve(self, control: socket.socket) -> None:
        """Relays datagrams and answers the daemon's requests on the listening socket ``control``, for ever."""
        self._watch(control, partial(self._accept, control))
        while True:
            self.take_turn(time.monotonic, _EXPIRE_EVERY_S if self._flow_count else None)

    def take_turn(self, monotonic: Callable[[], float], timeout_s: float | None) -> None:
        """Waits until sockets are readable, reads a few datagrams from each, and ends the flows that are idle."""
        events = self._poller.poll(timeout_s)
        self._now_s = monotonic()
        for fd, _ in events:
            # An earlier handler may have closed the socket. An error costs one datagram at most.
            if handler := self._handlers.get(fd):
                with suppress(OSError):
                    handler()
        if self._now_s - self._expired_at_s >= _EXPIRE_EVERY_S:
            self._expired_at_s = self._now_s
            for port in self._ports.values():
                self._end_idle_flows(port)

    def _from_clients(self, port: _RelayedPort) -> None:
        for _ in range(_DATAGRAMS_PER_TURN):
            data, ancillary, _flags, client = port.listener.recvmsg(_MAX_DATAGRAM_BYTES, _PKTINFO_SPACE_BYTES)
            key = client, ancillary[0][2][:_ADDR_BYTES]
            upstream = port.flows[key][0] if key in port.flows else self._begin_flow(port, key)
            port.touch(key, upstream, self._now_s)
            upstream.send(data)

    def _from_task(self, port: _RelayedPort, key: _FlowKey, upstream: socket.socket) -> None:
        client, own_addr = key
        # A client accepts a reply only from the address to which it has sent.
        source = [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, own_addr + bytes(_IFINDEX_BYTES))]
        for _ in range(_DATAGRAMS_PER_TURN):
            data = upstream.recv(_MAX_DATAGRAM_BYTES)
            port.touch(key, upstream, self._now_s)
            port.listener.sendmsg([data], source, 0, client)

    def _begin_flow(self, port: _RelayedPort, key: _FlowKey) -> socket.socket:
        if self._flow_count >= self._max_flows:
            self._end_oldest_flow(max(self._ports.values(), key=lambda candidate: len(candidate.flows)))
        upstream = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            (client_addr, *_), _ = key
            upstream.connect((self._own_target if client_addr == "::1" else self._target, port.number))
            self._watch(upstream, partial(self._from_task, port, key, upstream))
        except OSError:
            upstream.close()
            raise
        self._flow_count += 1
        return upstream

    def _end_idle_flows(self, port: _RelayedPort) -> None:
        while port.flows:
            _, active_at_s = next(iter(port.flows.values()))
            if self._now_s - active_at_s < IDLE_S:
                return
            self._end_oldest_flow(port)

    def _end_oldest_flow(self, port: _RelayedPort) -> None:
        _, (upstream, _) = port.flows.popitem(last=False)
        self._flow_count -= 1
        self._close(upstream)

    def _accept(self, control: socket.socket) -> None:
        connection, _ = control.accept()
        self._watch(connection, partial(self._answer, connection))

    def _answer(self, connection: socket.socket) -> None:
        """Carries out one request of the daemon, and replies with ``ports`` and the numbers of the open ports.

        ``open`` comes with the port's socket, the reply to ``lend NUMBER`` with that port's socket, and ``close
        NUMBER`` and ``list`` with no socket.
        """
        request, received_fds, _, _ = socket.recv_fds(connection, _MAX_REQUEST_BYTES, 1)
        try:
            lent_fds = []
            match request.decode().split():
                case ["open"] if received_fds:
                    self.open_port(socket.socket(fileno=received_fds[0]))
                case ["close", number]:
                    self.close_port(int(number))
                case ["lend", number] if int(number) in self._ports:
                    lent_fds.append(self._ports[int(number)].listener.fileno())
            socket.send_fds(connection, [" ".join(["ports", *map(str, self._ports)]).encode()], lent_fds)
        finally:
            self._close(connection)

    def _watch(self, sock: socket.socket, handler: Callable[[], None]) -> None:
        sock.setblocking(False)
        self._poller.register(sock, select.EPOLLIN)
        self._handlers[sock.fileno()] = handler

    def _close(self, sock: socket.socket) -> None:
        self._poller.unregister(sock)
        del self._handlers[sock.fileno()]
        sock.close()


def main(target: str, own_target: str, uid: int, control_fd: int) -> None:
    """Gives up root, reports on descriptor 3 that the relay runs, as ``docker-proxy`` does, and relays."""
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    # socket.recv_fds imports this module, and the relay's user may be unable to read Python's library.
    __import__("array")
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)
    os.write(3, b"0\n")
    os.close(3)
    UdpRelay(target, min(MAX_FLOWS, max_files // 2), own_target).serve(socket.socket(fileno=control_fd))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4]))
