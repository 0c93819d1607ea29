"""Sends the probes of a routed network, and reads the answers from the interface. Blocking."""

import ipaddress
import os
import select
import socket
import time
from contextlib import suppress

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.arp import ETH_P_ALL, narrow
from pyswarm.overlay.reachability.plan import HEADERS_BYTES, Probe

_TRIES = 3
_TOKEN_BYTES = 16


def answering(probe: Probe, timeout_s: float) -> frozenset[str]:
    """Probes all hosts at once, and up to three times within ``timeout_s``; returns those that answered. Raises
    OverlayError when nothing can be sent at all."""
    waiting = {os.urandom(_TOKEN_BYTES): host for host in probe.hosts}
    if not waiting:
        return frozenset()
    try:
        with (
            socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as sender,
            socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as receiver,
        ):
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, os.fsencode(probe.device))
            sender.setblocking(False)
            narrow(receiver, _addressed_to(probe.destination))
            receiver.bind((probe.device, ETH_P_ALL))
            for _ in range(_TRIES):
                for token, host in waiting.items():
                    with suppress(OSError):  # no route, or a full queue: the host stays unanswered
                        # Never by a router, which knows no route to containers.
                        sender.sendto(probe.packet(token), socket.MSG_DONTROUTE, (host, 0))
                _read_answers(receiver, waiting, time.monotonic() + timeout_s / _TRIES)
    except OSError as exc:
        raise OverlayError(f"cannot probe other hosts by {probe.device}: {exc.strerror or exc}") from exc
    return probe.hosts - frozenset(waiting.values())


def _addressed_to(addr: str) -> tuple[tuple[int, int, int, int], ...]:
    """Returns a socket filter that accepts the beginning of packets with this destination (word at 16)."""
    wanted = int(ipaddress.ip_address(addr))
    return (0x20, 0, 0, 16), (0x15, 0, 1, wanted), (0x06, 0, 0, HEADERS_BYTES + _TOKEN_BYTES), (0x06, 0, 0, 0)


def _read_answers(receiver: socket.socket, waiting: dict[bytes, str], until_s: float) -> None:
    poller = select.poll()
    poller.register(receiver, select.POLLIN)
    while waiting and (left_s := until_s - time.monotonic()) > 0 and poller.poll(left_s * 1000):
        waiting.pop(receiver.recv(HEADERS_BYTES + _TOKEN_BYTES)[HEADERS_BYTES:], None)
