"""Sends the UDP probes that test which hosts can exchange a network's packets without VXLAN, and reads the answers
from the data-path interface. Blocking.
"""

import ipaddress
import os
import select
import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.arp import ETH_P_ALL, narrow
from pyswarm.overlay.reachability.plan import HEADERS_BYTES, RouteProbe

_TRIES = 3
_TOKEN_BYTES = 16


def answering(probes: Sequence[RouteProbe], timeout_s: float) -> dict[RouteProbe, frozenset[str]]:
    """Sends the UDP probes that test which hosts can be reached without VXLAN, and returns the hosts that answered
    each probe.

    There is one probe for each network. All are sent at once, each up to three times within ``timeout_s``. Probes
    without hosts are left out. A host to which the probe cannot be sent counts as silent. Raises OverlayError if a
    socket cannot be opened or read.
    """
    try:
        with ExitStack() as sockets:
            rounds = [_Round(probe, sockets) for probe in probes if probe.hosts]
            for _ in range(_TRIES):
                for probe_round in rounds:
                    probe_round.send()
                _read_answers(rounds, time.monotonic() + timeout_s / _TRIES)
    except OSError as exc:
        raise OverlayError(f"cannot probe other hosts by {probes[0].device}: {exc.strerror or exc}") from exc
    return {
        probe_round.probe: probe_round.probe.hosts - frozenset(probe_round.waiting.values())
        for probe_round in rounds
    }


class _Round:
    """Sends one network's UDP probe, which tests routing without VXLAN, to its hosts, and tracks which have not
    answered yet. Each network has its own sockets, so that the packets of many networks do not overflow one
    buffer.
    """

    def __init__(self, probe: RouteProbe, sockets: ExitStack) -> None:
        self.probe = probe
        #: The hosts that have not answered, by their tokens.
        self.waiting = {os.urandom(_TOKEN_BYTES): host for host in probe.hosts}
        self._sender = sockets.enter_context(socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW))
        self._sender.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, os.fsencode(probe.device))
        self._sender.setblocking(False)
        self.receiver = sockets.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0))
        narrow(self.receiver, _addressed_to(probe.destination))
        self.receiver.bind((probe.device, ETH_P_ALL))

    def send(self) -> None:
        for token, host in self.waiting.items():
            with suppress(OSError):  # no route, or a full queue: the host stays unanswered
                # The probe must not go through a router, which knows no route to containers.
                self._sender.sendto(self.probe.packet(token), socket.MSG_DONTROUTE, (host, 0))

    def receive(self) -> None:
        self.waiting.pop(self.receiver.recv(HEADERS_BYTES + _TOKEN_BYTES)[HEADERS_BYTES:], None)


def _addressed_to(addr: str) -> tuple[tuple[int, int, int, int], ...]:
    """Returns a BPF socket filter that accepts only IP packets for this destination (the word at offset 16). It
    cuts them off after the IP and UDP headers and the 16 random bytes that identify a probe.
    """
    wanted = int(ipaddress.ip_address(addr))
    return (0x20, 0, 0, 16), (0x15, 0, 1, wanted), (0x06, 0, 0, HEADERS_BYTES + _TOKEN_BYTES), (0x06, 0, 0, 0)


def _read_answers(rounds: Sequence[_Round], until_s: float) -> None:
    by_fd = {probe_round.receiver.fileno(): probe_round for probe_round in rounds}
    poller = select.poll()
    for fd in by_fd:
        poller.register(fd, select.POLLIN)
    while any(probe_round.waiting for probe_round in rounds) and (left_s := until_s - time.monotonic()) > 0:
        for fd, _ in poller.poll(left_s * 1000):
            by_fd[fd].receive()
