"""Serves DNS on a UDP and a TCP socket. No packet, however malformed, ends the server."""

import asyncio
import socket
import struct
from functools import partial

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, uninterrupted
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.messages import MAX_QUERY_BYTES, DnsQuery, DnsRefusal
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.open_queries import MAX_OPEN, MAX_OPEN_EACH, OpenQueries
from pyswarm.overlay.dns.resolver import TEST_LABELS, Resolver, response_to_probe
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.linux.receive_buffers import enlarge_receive_buffer

log = get_logger("dns")

IDLE_S = 5.0
#: The room for a burst of queries in the UDP socket. The kernel charges about 1 KiB for a small packet, so its
#: default holds only some 250 queries.
_RECEIVE_BUFFER_BYTES = MAX_OPEN * 1024
#: The receive buffer of each TCP connection. The event loop reads all of that buffer at once, so its size bounds
#: the memory that a client can fill while its query waits.
_TCP_RECEIVE_BUFFER_BYTES = 4 * MAX_QUERY_BYTES


class QueryHandler:
    """Answers DNS queries on one UDP and one TCP socket, between `start` and `stop`.

    On the host's sockets, a client is identified by its address. In a container's namespace, all queries belong to
    ``client_id``, and ``engine`` asks the engine's resolver there.
    """

    def __init__(
        self,
        resolver: Resolver,
        metrics: DnsMetrics,
        counts: OpenQueries,
        client_id: str = "",
        engine: Upstream | None = None,
    ) -> None:
        self.client_id = client_id
        self._resolver = resolver
        self._metrics = metrics
        self._engine = engine
        self._addr = ""
        self._tasks = TaskGroupOwner("dns")
        self._open, self._connections = counts, counts.connections
        self._udp: asyncio.DatagramTransport | None = None
        self._tcp: asyncio.Server | None = None

    async def start(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Starts answering on these sockets, and owns them from now on."""
        for listener in (udp, tcp):
            listener.setblocking(False)
        enlarge_receive_buffer(udp, _RECEIVE_BUFFER_BYTES)
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _TCP_RECEIVE_BUFFER_BYTES)
        self._addr = udp.getsockname()[0]
        # If this were cancelled half-way, uvloop would keep a socket open that `stop` knows nothing of.
        await uninterrupted(self._serve(udp, tcp))

    async def _serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        self._tcp = await asyncio.start_server(
            self._connected, sock=tcp, backlog=MAX_OPEN_EACH, limit=MAX_QUERY_BYTES
        )
        self._udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: _Datagrams(self), sock=udp
        )

    async def stop(self) -> None:
        """Closes the sockets. Open queries stay unanswered."""
        if self._udp is not None:
            self._udp.close()
        if self._tcp is not None:
            self._tcp.close()
        await self._tasks.stop()

    # --- UDP ---

    def datagram(self, transport: asyncio.DatagramTransport, packet: bytes, peer: tuple[str, int]) -> None:
        """Handles one DNS query received over UDP. It is answered at once if possible. Otherwise it is answered in
        an asyncio task or, if too many queries are waiting already, gets SERVFAIL.
        """
        query = self._read(packet, tcp=False)
        if isinstance(query, DnsRefusal):
            self._send(transport, query.packet, peer)
            return
        source = self.client_id or peer[0]
        reply = self._answer_now(query, source)
        if reply is not None:
            self._send(transport, reply, peer)
            return

        def refuse() -> None:
            self._metrics.refused.inc()
            self._send(transport, messages.failure(query), peer)

        def give_way() -> None:
            if task.cancel():
                refuse()

        if not self._open.make_room(source):
            refuse()
            return
        task = self._tasks.spawn(self._answer_later(transport, query, source, peer), "query")
        self._open.add(source, task, give_way)
        # A callback also runs if the task is cancelled before its first step. That matters, as the counts outlive
        # this handler.
        task.add_done_callback(partial(self._open.remove, source))

    async def _answer_later(
        self, transport: asyncio.DatagramTransport, query: DnsQuery, source: str, peer: tuple[str, int]
    ) -> None:
        self._send(transport, await self._resolver.answer(query, source, tcp=False, engine=self._engine), peer)

    def _send(self, transport: asyncio.DatagramTransport, reply: bytes | None, peer: tuple[str, int]) -> None:
        if reply is not None and not transport.is_closing():
            self._metrics.answers.labels(messages.rcode_name(reply)).inc()
            transport.sendto(reply, peer)

    # --- TCP ---

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = self.client_id or writer.get_extra_info("peername")[0]
        if self._connections.is_full(source):
            self._metrics.refused.inc()
        # asyncio's task for this callback has no owner; this one ends with the server.
        task = self._tasks.spawn(self._serve_connection(reader, writer, source), "connection")

        def close() -> None:
            writer.transport.abort()
            task.cancel()

        # No connection is marked as busy, or those that wait for a silent name server would keep all others out.
        self._connections.admit(writer, source, close)
        task.add_done_callback(lambda _task: self._connections.release(writer))

    async def _serve_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: str
    ) -> None:
        """Answers the DNS queries on one TCP connection in turn, until the connection ends, is idle for too long,
        or carries a message that gets no reply, such as a response or a message over ``MAX_QUERY_BYTES``.
        """
        try:
            while True:
                async with asyncio.timeout(IDLE_S):
                    (size,) = struct.unpack("!H", await reader.readexactly(2))
                    if size > MAX_QUERY_BYTES:
                        self._metrics.malformed.inc()
                        return
                    packet = await reader.readexactly(size)
                self._connections.set_idle(writer)  # it is now the client's last connection to make room
                reply = await self._answer(packet, source)
                if reply is None:
                    return
                self._metrics.answers.labels(messages.rcode_name(reply)).inc()
                writer.write(struct.pack("!H", len(reply)) + reply)
                async with asyncio.timeout(IDLE_S):
                    await writer.drain()
        except TimeoutError:
            writer.transport.abort()  # a close would wait for a client that does not read
        except (OSError, asyncio.IncompleteReadError):
            return
        finally:
            writer.close()

    async def _answer(self, packet: bytes, source: str) -> bytes | None:
        query = self._read(packet, tcp=True)
        if isinstance(query, DnsRefusal):
            return query.packet
        reply = self._answer_now(query, source)
        return reply or await self._resolver.answer(query, source, tcp=True, engine=self._engine)

    # --- both ---

    def _answer_now(self, query: DnsQuery, source: str) -> bytes | None:
        """Returns the response to a DNS query if it is available without waiting, and None otherwise.

        The test name ``resolver.pyswarm.internal`` is answered only on the host's sockets, and not on those in a
        container. A container's query for it is therefore forwarded like a name outside the cluster, and tests
        that whole path.
        """
        if query.labels == TEST_LABELS and not self.client_id:
            return response_to_probe(query, self._addr)
        return self._resolver.answer_now(query, source)

    def _read(self, packet: bytes, *, tcp: bool) -> DnsQuery | DnsRefusal:
        self._metrics.queries.labels("tcp" if tcp else "udp").inc()
        query = messages.read(packet, tcp=tcp)
        if isinstance(query, DnsRefusal):
            self._metrics.malformed.inc()
        return query


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, server: QueryHandler) -> None:
        self._server = server
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        if self._transport is None:
            return
        try:
            self._server.datagram(self._transport, data, addr)
        except Exception as exc:  # noqa: BLE001 - the socket must go on for the next query
            FAILURES.report("dns.packet", exc)
