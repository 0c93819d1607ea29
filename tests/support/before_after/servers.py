"""Servers that a test runs in the network namespace of a container or host, so that no image needs a program."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from socketserver import BaseServer, ThreadingTCPServer, ThreadingUDPServer
from typing import Any

from dnslib import EDNS0, QTYPE, RCODE, RR, DNSRecord

from pyswarm.overlay.linux.netns import entered

ECHO_PORT = 45998
#: The echo server joins the first group on the interface of the default route, and the second on its network's.
DEFAULT_GROUP, NETWORK_GROUP = "239.255.0.1", "239.255.0.2"
OUTSIDE_NAME, OUTSIDE_ADDRESS = "outside.example.test", "192.0.2.53"
#: The answer for this name takes 3 s.
SLOW_NAME = "slow.example.test"
#: The answer for this name is the address from which the query has come.
SOURCE_NAME = "source.example.test"
#: The addresses of this name fill more than two packets.
LARGE_NAME, LARGE_COUNT = "large.example.test", 200
_ZONE = RR.fromZone(
    "\n".join(
        [
            *(f"{name}. 60 A {OUTSIDE_ADDRESS}" for name in (OUTSIDE_NAME, SLOW_NAME, "printer")),
            *(f"{LARGE_NAME}. 60 A 198.51.100.{number}" for number in range(LARGE_COUNT)),
            f"_peers._tcp.example.test. 60 SRV 0 0 2380 {OUTSIDE_NAME}.",
            f"53.2.0.192.in-addr.arpa. 60 PTR {OUTSIDE_NAME}.",
        ]
    )
)
_PLAIN_UDP_BYTES = 512


class _UdpServer(ThreadingUDPServer):
    daemon_threads, max_packet_size = True, 2**16


class _TcpServer(ThreadingTCPServer):
    daemon_threads, allow_reuse_address, request_queue_size = True, True, 64


@contextmanager
def _serving(
    netns: str,
    address: tuple[str, int],
    answer_datagram: Callable[[bytes, str], bytes],
    serve_connection: Callable[[socket.socket, str], None],
) -> Iterator[socket.socket]:
    """Serves a port over UDP and TCP, and yields the UDP socket. Both functions also get the client's address."""

    def on_datagram(request: Any, client: Any, _server: BaseServer) -> Any:
        packet, sock = request
        with suppress(OSError):
            sock.sendto(answer_datagram(packet, client[0]), client)

    def on_connection(connection: Any, client: Any, _server: BaseServer) -> Any:
        with suppress(OSError):
            serve_connection(connection, client[0])

    with ExitStack() as stack:
        with entered(netns):
            udp = stack.enter_context(_UdpServer(address, on_datagram))
            tcp = stack.enter_context(_TcpServer(address, on_connection))
        for server in (udp, tcp):
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            stack.callback(server.shutdown)
        yield udp.socket


@contextmanager
def echo_server(netns: str, label: str, address: str) -> Iterator[None]:
    """Answers at ``ECHO_PORT`` with ``label`` and the client's address, padded to the size of the request.
    ``address`` is the namespace's address on its network.
    """

    def answer(request: bytes, client: str) -> bytes:
        return f"{label} {client}".encode().ljust(len(request))

    def serve(connection: socket.socket, client: str) -> None:
        with connection.makefile("rb") as reader:
            connection.sendall(answer(reader.read(), client))

    with _serving(netns, ("", ECHO_PORT), answer, serve) as udp:
        for group, interface in (
            (DEFAULT_GROUP, socket.INADDR_ANY.to_bytes(4)),
            (NETWORK_GROUP, socket.inet_aton(address)),
        ):
            udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + interface)
        yield


@contextmanager
def name_server(netns: str, address: str) -> Iterator[None]:
    """Answers DNS queries at an address: for the names of this module, and that no other name exists."""

    def serve(connection: socket.socket, client: str) -> None:
        while size := int.from_bytes(connection.recv(2, socket.MSG_WAITALL)):
            packet = _response(DNSRecord.parse(connection.recv(size, socket.MSG_WAITALL)), client).pack()
            connection.sendall(len(packet).to_bytes(2) + packet)

    with _serving(netns, (address, 53), _answer_datagram, serve):
        yield


def _answer_datagram(packet: bytes, client: str) -> bytes:
    query = DNSRecord.parse(packet)
    response = _response(query, client)
    limit_bytes = next((record.rclass for record in query.ar if record.rtype == QTYPE.OPT), _PLAIN_UDP_BYTES)
    if len(response.pack()) > limit_bytes:
        response = query.reply()
        response.header.tc = 1
    return bytes(response.pack())


def _response(query: DNSRecord, client: str) -> DNSRecord:
    response = query.reply()
    zone = [*_ZONE, *RR.fromZone(f"{SOURCE_NAME}. 0 A {client}")]
    records = [record for record in zone if record.rname == query.q.qname]
    response.add_answer(*(record for record in records if record.rtype == query.q.qtype))
    response.header.rcode = RCODE.NOERROR if records else RCODE.NXDOMAIN
    if query.ar:
        response.add_ar(EDNS0(udp_len=4096))
    if query.q.qname == SLOW_NAME:
        time.sleep(3)
    return response
