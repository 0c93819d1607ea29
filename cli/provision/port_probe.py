"""A program that tries whether ports between hosts are open.

It is sent to the hosts, whatever release they have, and needs only Python itself. ``listen`` prints ``ready PID``,
and then a line for each probe that arrives over UDP. ``send`` prints the result of each TCP connection.
"""

import ctypes
import errno
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import ExitStack, suppress

#: The first bytes of a UDP probe. Neither VXLAN nor WireGuard takes a packet that begins like this for one of its
#: own.
_MAGIC = b"pswp"
_DATAGRAMS, _DATAGRAM_INTERVAL_S = 10, 0.03
#: How long to wait for a TCP connection. It is long enough for the first retransmission of a SYN.
_CONNECT_TIMEOUT_S = 1.5
_HEARTBEAT_S = 0.2
_MAX_LISTEN_S = 120.0
_UDP_HEADER_BYTES = 8
_SO_ATTACH_FILTER = 26


def listen(token: str, tcp_ports: Sequence[int]) -> None:
    """Listens on the TCP ports, and prints ``ready PID``. Then prints a line for each UDP test whose packets carry
    ``token``, the random ID of this run, and arrive on any port. The same line is not printed twice.

    It runs until it is killed, or for at most two minutes. It also ends with its SSH session, because printing the
    empty heartbeat lines then fails.
    """
    with ExitStack() as stack:
        for port in tcp_ports:
            # If the port is in use, its holder accepts the connections.
            with suppress(OSError):
                stack.enter_context(socket.create_server(("", port), backlog=1024))
        # A raw socket gets what has passed the firewall, also for a port that the overlay holds.
        udp = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP))
        _receive_only_probes(udp)
        print("ready", os.getpid(), flush=True)
        poller = select.poll()
        poller.register(udp, select.POLLIN)
        seen: set[str] = set()
        deadline = time.monotonic() + _MAX_LISTEN_S
        while time.monotonic() < deadline:
            line = _arrival(udp, token) if poller.poll(_HEARTBEAT_S * 1000) else ""
            if line not in seen:
                print(line, flush=True)
            if line:
                seen.add(line)


def _receive_only_probes(udp: socket.socket) -> None:
    """Attaches a BPF filter to the raw socket that drops all packets except this program's UDP test packets, whose
    payload starts with ``pswp``.

    Otherwise the overlay's traffic would fill the socket's buffer.
    """
    instructions = (
        (0xB1, 0, 0, 0),  # X = the length of the IP header
        (0x40, 0, 0, _UDP_HEADER_BYTES),  # A = the first word of the payload
        (0x15, 0, 1, int.from_bytes(_MAGIC, "big")),  # unless A is that, skip one
        (0x06, 0, 0, 0xFFFF),  # accept
        (0x06, 0, 0, 0),  # drop
    )
    program = ctypes.create_string_buffer(
        b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)
    )
    udp.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", len(instructions), ctypes.addressof(program))
    )


def _arrival(udp: socket.socket, token: str) -> str:
    """Receives a UDP test packet, and returns ``NUMBER open``, or ``NUMBER translated`` if NAT has changed its
    source address. NUMBER is the test's number, from the packet.

    Returns "" for a packet that does not carry ``token``, the random ID of this run.
    """
    packet, (source, _) = udp.recvfrom(512)
    payload = packet[(packet[0] & 0xF) * 4 + _UDP_HEADER_BYTES :]
    match payload.decode(errors="replace").split():
        case [_, given, number, sent_from] if given == token and number.isdecimal():
            return f"{number} {'open' if source == sent_from else 'translated'}"
    return ""


def send(token: str, probes: Sequence[str]) -> None:
    """Runs the port tests ``probes`` in parallel, each given as ``NUMBER,PROTOCOL,ADDRESS,PORT``. For each TCP
    test, prints its NUMBER followed by ``open``, ``refused`` or ``closed``.

    UDP tests only send packets with ``token``, which the listener on the target reports.
    """

    def attempt(probe: str) -> str:
        number, protocol, addr, port = probe.split(",")
        if protocol == "tcp":
            return f"{number} {_connect(addr, int(port))}"
        _send_datagrams(f"{token} {number}", addr, int(port))
        return ""

    with ThreadPoolExecutor(len(probes)) as pool:
        print(*pool.map(attempt, probes), sep="\n")


def _connect(addr: str, port: int) -> str:
    try:
        socket.create_connection((addr, port), _CONNECT_TIMEOUT_S).close()
    except OSError as exc:
        return "refused" if exc.errno == errno.ECONNREFUSED else "closed"
    return "open"


def _send_datagrams(text: str, addr: str, port: int) -> None:
    for _ in range(_DATAGRAMS):
        with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.connect((addr, port))
            udp.send(_MAGIC + f" {text} {udp.getsockname()[0]}".encode())
        time.sleep(_DATAGRAM_INTERVAL_S)


if __name__ == "__main__":
    if sys.argv[1] == "listen":
        listen(sys.argv[2], [int(port) for port in sys.argv[3:]])
    else:
        send(sys.argv[2], sys.argv[3:])
