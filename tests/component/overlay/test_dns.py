"""The resolver on real sockets of the loopback device, with a name server of the host."""

import asyncio
import errno
import socket
import struct
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from dnslib import RR, A, DNSRecord
from prometheus_client import CollectorRegistry
from support.bad_objects import failing_objects, plant_bug

from pyswarm.overlay.dns import messages, open_queries, redirect_holder
from pyswarm.overlay.dns.answers import ClusterNames
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import HOLD_S, Resolver
from pyswarm.overlay.dns.server import DnsServer
from pyswarm.overlay.dns.upstream import Server, Upstream
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.types.network import RESOLVER_NAME, LocalNetwork

ADDR = "127.53.53.53"
CLIENT = "127.0.7.1"
STRANGER = "127.0.7.2"


def state(count: int = 2, ready: bool = True) -> OverlayState:
    endpoints = {
        ("n1", f"t{i}"): EndpointEntry(
            f"t{i}", "n1", f"10.0.{i // 200}.{i % 200 + 2}", "", "node", "id", "web", i + 1, ready
        )
        for i in range(count)
    }
    return OverlayState(
        networks={"n1": NetworkEntry("n1", "app", 4097, "10.0.0.0/16", "10.0.0.1", 1450)}, endpoints=endpoints
    )


def attached(name: str) -> LocalNetwork:
    return LocalNetwork("n1", name, 4097, "10.0.0.0/16", "10.0.0.1", 1450)


class HostServer(asyncio.DatagramProtocol):
    """A name server that knows one name, or never answers."""

    def __init__(self) -> None:
        self.silent = False
        self.delay_s = 0.0
        self.asked: list[str] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def reply(self, packet: bytes) -> bytes:
        record = DNSRecord.parse(packet)
        self.asked.append(str(record.q.qname))
        reply = record.reply()
        if str(record.q.qname) == "example.com.":
            reply.add_answer(RR("example.com", rdata=A("192.0.2.1")))
        else:
            reply.header.rcode = 3
        return bytes(reply.pack())

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        reply = self.reply(data)
        if not self.silent:
            forged = bytes([reply[0] ^ 255]) + reply[1:-1] + b"\x07"
            self.transport.sendto(forged, addr)  # type: ignore[attr-defined]
            asyncio.get_running_loop().call_later(self.delay_s, self.transport.sendto, reply, addr)  # type: ignore[attr-defined]

    async def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        (size,) = struct.unpack("!H", await reader.readexactly(2))
        reply = self.reply(await reader.readexactly(size))
        writer.write(struct.pack("!H", len(reply)) + reply)
        writer.close()


class Bench:
    def __init__(self, hold_s: float = 0.3) -> None:
        self.collectors = CollectorRegistry()
        self.host = HostServer()
        self.servers: list[Server] = []
        metrics = DnsMetrics(self.collectors)
        self.upstream = Upstream(lambda: self.servers)
        self.resolver = Resolver(self.upstream, metrics, own_addr=ADDR, hold_s=hold_s)
        self.server = DnsServer(self.resolver, metrics, ADDR, 0)

    def metric(self, name: str, **labels: str) -> float:
        return self.collectors.get_sample_value(f"pyswarm_dns_{name}", labels) or 0.0

    async def until(self, name: str, value: float) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + 5
        while self.metric(name) < value:
            assert loop.time() < deadline, f"{name} stays at {self.metric(name)}"
            await asyncio.sleep(0.01)

    async def raw(self, packet: bytes, source: str = CLIENT) -> bytes:
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.bind((source, 0))
            sock.connect((ADDR, self.server.port))
            await loop.sock_sendall(sock, packet)
            async with asyncio.timeout(5):
                return await loop.sock_recv(sock, 65535)

    async def ask(self, name: str, qtype: str = "A", source: str = CLIENT) -> DNSRecord:
        record = DNSRecord.question(name, qtype)
        reply = DNSRecord.parse(await self.raw(record.pack(), source))
        assert reply.header.id == record.header.id
        return reply

    async def ask_tcp(self, *names: str, source: str = CLIENT) -> list[DNSRecord]:
        reader, writer = await asyncio.open_connection(ADDR, self.server.port, local_addr=(source, 0))
        replies = []
        async with asyncio.timeout(5):
            for name in names:
                packet = DNSRecord.question(name).pack()
                writer.write(struct.pack("!H", len(packet)) + packet)
                (size,) = struct.unpack("!H", await reader.readexactly(2))
                replies.append(DNSRecord.parse(await reader.readexactly(size)))
        writer.close()
        return replies


async def with_one_port(start: Callable[[], Awaitable[Any]]) -> Any:
    """Starts a server again if the port that it got for TCP is taken for UDP, as other tests use ports too."""
    for _ in range(5):
        with suppress(OSError):
            return await start()
    return await start()


async def listening(host: HostServer) -> tuple[asyncio.Server, asyncio.DatagramTransport]:
    with ExitStack() as undo:
        tcp = await asyncio.start_server(host.connected, "127.0.0.1", 0)
        undo.callback(tcp.close)
        loop = asyncio.get_running_loop()
        udp, _ = await loop.create_datagram_endpoint(lambda: host, local_addr=tcp.sockets[0].getsockname())
        undo.pop_all()
    return tcp, udp


@pytest.fixture
async def bench(request: pytest.FixtureRequest) -> AsyncIterator[Bench]:
    """A resolver with all it needs. Its parameter is how long it holds a question, in seconds."""
    bench = Bench(getattr(request, "param", 0.3))
    tcp, udp = await with_one_port(lambda: listening(bench.host))
    bench.servers = [tcp.sockets[0].getsockname()]
    bench.resolver.set_client("task", [CLIENT], ["n1"])
    bench.resolver.update(state())
    await with_one_port(bench.server.start)
    try:
        yield bench
    finally:
        await bench.server.stop()
        udp.close()
        tcp.close()


def addrs(reply: DNSRecord) -> list[str]:
    return [str(rr.rdata) for rr in reply.rr]


async def test_the_resolver_finds_a_service_and_its_tasks_take_turns(bench: Bench) -> None:
    replies = [addrs(await bench.ask("WEB")) for _ in range(2)]
    assert sorted(replies[0]) == ["10.0.0.2", "10.0.0.3"]
    assert replies[1] == replies[0][::-1]
    assert addrs(await bench.ask("web.2")) == ["10.0.0.3"]
    empty = await bench.ask("web", "AAAA")
    assert (addrs(empty), empty.header.rcode) == ([], 0)
    assert bench.host.asked == []
    assert bench.metric("queries_total", transport="udp") == 4


async def test_the_resolver_asks_a_containers_own_name_servers_instead_of_the_hosts(bench: Bench) -> None:
    own = HostServer()
    loop = asyncio.get_running_loop()
    bench.upstream.port = bench.servers[0][1]
    udp, _ = await loop.create_datagram_endpoint(lambda: own, local_addr=("127.0.0.2", bench.upstream.port))
    try:
        await bench.ask("example.com", source=STRANGER)
        bench.resolver.set_client("task", [CLIENT], ["n1"], ["127.0.0.2"])
        assert addrs(await bench.ask("example.com")) == ["192.0.2.1"]
        assert (own.asked, bench.host.asked) == (["example.com."], ["example.com."])
        early = asyncio.ensure_future(bench.ask("example.com", source="127.0.7.3"))
        await bench.until("held_total", 1)
        bench.resolver.set_client("early", ["127.0.7.3"], ["n1"], ["127.0.0.2"])
        await early
        assert len(own.asked) == 2, "one not heard of yet is not asked for elsewhere"
        assert addrs(await bench.ask("web.2")) == ["10.0.0.3"]
        assert bench.host.asked == ["example.com."]
    finally:
        udp.close()


async def test_the_next_answer_follows_a_new_state_of_the_cluster(bench: Bench) -> None:
    bench.resolver.update(state(1))
    assert addrs(await bench.ask("web")) == ["10.0.0.2"]
    bench.resolver.update(state(1, ready=False))
    gone = await bench.ask("web")
    assert (addrs(gone), gone.header.rcode) == ([], 0)


async def test_names_outside_the_cluster_are_looked_up_at_the_hosts_name_servers(bench: Bench) -> None:
    assert addrs(await bench.ask("example.com")) == ["192.0.2.1"]
    assert (await bench.ask("nothing.example.com")).header.rcode == 3
    assert addrs((await bench.ask_tcp("example.com"))[0]) == ["192.0.2.1"]
    assert bench.metric("forwarded_total") == 3


async def test_without_name_servers_a_lookup_fails_at_once(bench: Bench) -> None:
    bench.servers = []
    assert (await bench.ask("example.com")).header.rcode == 2
    assert bench.metric("unanswered_total") == 1


async def test_a_silent_name_server_is_skipped(bench: Bench) -> None:
    bench.servers.insert(0, ("127.0.0.1", 9))
    assert addrs(await bench.ask("example.com")) == ["192.0.2.1"]
    bench.host.silent, bench.upstream.timeout_s = True, 0.3
    assert (await bench.ask("example.com")).header.rcode == 2


@contextmanager
def silent_server() -> Iterator[Server]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock.getsockname()


async def test_an_answer_that_takes_three_seconds_arrives_although_the_next_server_is_asked(bench: Bench) -> None:
    bench.host.delay_s = 3.0
    with silent_server() as second:
        bench.servers.append(second)
        assert addrs(await bench.ask("example.com")) == ["192.0.2.1"]


async def test_the_next_server_is_asked_before_a_dead_server_times_out(bench: Bench) -> None:
    bench.upstream.timeout_s, bench.upstream.next_after_s = 60.0, 0.05
    with silent_server() as first:
        bench.servers.insert(0, first)
        assert addrs(await bench.ask("example.com")) == ["192.0.2.1"]


@pytest.mark.parametrize("is_reachable", [True, False])
async def test_a_loopback_server_is_asked_from_the_host_only_if_the_container_cannot_reach_it(
    bench: Bench, is_reachable: bool
) -> None:
    sockets = []

    async def in_container(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
        sockets.append(kind)
        if not is_reachable:
            raise OSError(errno.ENETUNREACH, "Network is unreachable")
        return socket.socket(family, kind)

    own_addr, bench.upstream.port = bench.servers.pop()
    bench.resolver.sockets_in = {"own": in_container}.get
    bench.resolver.set_client("own", [STRANGER], ["n1"], [own_addr])
    assert addrs(await bench.ask("example.com", source=STRANGER)) == ["192.0.2.1"]
    assert (sockets, bench.host.asked) == ([socket.SOCK_DGRAM], ["example.com."])


@pytest.mark.parametrize("bench", [2.0], indirect=True)
async def test_a_container_gets_names_of_the_cluster_only_once_it_is_known(bench: Bench) -> None:
    asking = asyncio.ensure_future(bench.ask("web", source=STRANGER))
    await bench.until("held_total", 1)
    bench.resolver.set_client("new", [STRANGER], ["n1"])
    assert len(addrs(await asking)) == 2
    bench.resolver.forget_client("new")
    assert (await bench.ask("web", source=STRANGER)).header.rcode == 3
    assert bench.host.asked == ["web."]


async def test_an_address_counts_for_the_container_that_got_it_last(bench: Bench) -> None:
    bench.resolver.set_client("other", [CLIENT], ["n2"])
    bench.resolver.forget_client("task")
    assert (await bench.ask("web")).header.rcode == 3


async def test_an_answer_that_does_not_fit_into_udp_is_complete_over_tcp(bench: Bench) -> None:
    bench.resolver.update(state(300))
    short = await bench.ask("web")
    assert (short.header.tc, 0 < len(short.rr) < 300) == (1, True)
    one, other = await bench.ask_tcp("web", "tasks.web")
    assert (len(one.rr), one.header.tc, len(other.rr)) == (300, 0, 300)


async def test_before_the_first_state_a_name_of_the_cluster_gets_a_temporary_error(bench: Bench) -> None:
    await bench.server.stop()
    speed = 4
    fresh = Bench(HOLD_S / speed)
    fresh.servers = bench.servers
    fresh.resolver.set_client("task", [CLIENT], ["n1"])
    await fresh.server.start()
    try:
        began_s = time.monotonic()
        assert (await fresh.ask("web")).header.rcode == 2
        waited_s = redirect_holder.WAIT_S + (time.monotonic() - began_s) * speed
        assert round(waited_s, 1) >= 8, "failures.md lets queries wait that long for a daemon"
        assert addrs(await fresh.ask("example.com")) == ["192.0.2.1"]
    finally:
        await fresh.server.stop()


@pytest.mark.parametrize(("limit", "most"), [("MAX_OPEN_EACH", 30), ("MAX_OPEN", 40)])
async def test_a_container_with_too_many_questions_does_not_block_others(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, limit: str, most: int
) -> None:
    monkeypatch.setattr(open_queries, limit, most)
    bench.host.silent = True
    bench.upstream.timeout_s = 60.0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((CLIENT, 0))
        for _ in range(most + 20):
            sock.sendto(DNSRecord.question("example.com").pack(), (ADDR, bench.server.port))
    await bench.until("refused_total", 20)
    assert len(addrs(await bench.ask("web"))) == 2
    bench.host.silent = False
    bench.resolver.set_client("second", [STRANGER], ["n1"])
    assert addrs(await bench.ask("example.com", source=STRANGER)) == ["192.0.2.1"]


async def test_the_resolver_survives_random_packets(bench: Bench) -> None:
    good = DNSRecord.question("web").pack()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((CLIENT, 0))
        for packet in (b"", b"x", good[:14], b"\0" * 600, good[:12] + b"\xc0\x0c" * 20, b"\xff" * 1400):
            sock.sendto(packet, (ADDR, bench.server.port))
    _, writer = await asyncio.open_connection(ADDR, bench.server.port)
    writer.write(b"\xff\xff" + b"x" * 100)
    writer.close()
    assert len(addrs(await bench.ask("web"))) == 2
    assert len(addrs((await bench.ask_tcp("web"))[0])) == 2


@pytest.mark.parametrize("bench", [5.0], indirect=True)
async def test_a_virtual_ip_is_answered_once_its_table_is_loaded(bench: Bench) -> None:
    service = ServiceEntry("id", "web", networks=(ServiceNetwork("n1", "10.0.0.250"),))
    bench.resolver.update(msgspec.structs.replace(state(), services={"id": service}))
    bench.resolver.set_client("c", [CLIENT], ["n1"])
    assert len((await bench.ask("tasks.web")).rr) == 2, "tasks' own addresses need no table"
    asking = asyncio.ensure_future(bench.ask("web"))
    await bench.until("held_total", 1)
    assert not asking.done()
    bench.resolver.tables_loaded("c")
    assert [str(rr.rdata) for rr in (await asking).rr] == ["10.0.0.250"]
    assert [str(rr.rdata) for rr in (await bench.ask("web")).rr] == ["10.0.0.250"]
    # Another address of the same container changes nothing about its table.
    bench.resolver.set_client("c", [CLIENT, STRANGER], ["n1"])
    assert [str(rr.rdata) for rr in (await bench.ask("web", source=STRANGER)).rr] == ["10.0.0.250"]
    assert bench.metric("held_total") == 1


async def test_an_answer_waits_for_its_table_for_a_while_only(bench: Bench) -> None:
    service = ServiceEntry("id", "web", networks=(ServiceNetwork("n1", "10.0.0.250"),))
    bench.resolver.update(msgspec.structs.replace(state(), services={"id": service}))
    bench.resolver.set_client("c", [CLIENT], ["n1"])
    assert [str(rr.rdata) for rr in (await bench.ask("web")).rr] == ["10.0.0.250"]
    assert bench.metric("held_total") == 1


async def test_questions_are_answered_after_a_restart_of_the_daemon(bench: Bench, tmp_path: Path) -> None:
    async def daemon(port: int) -> DnsServer:
        server = DnsServer(bench.resolver, DnsMetrics(CollectorRegistry()), ADDR, port, tmp_path / "names.sock")
        await server.start()
        return server

    await bench.server.stop()
    bench.server = await daemon(0)
    assert len(addrs(await bench.ask("web"))) == 2
    for _ in range(2):
        await bench.server.stop()
        asking = asyncio.gather(bench.ask("web"), bench.ask_tcp("web"))
        done, _ = await asyncio.wait((asking,), timeout=0.2)
        assert not done, "neither refused nor answered"
        bench.server = await daemon(bench.server.port)
        by_udp, (by_tcp,) = await asking
        assert len(addrs(by_udp)) == len(addrs(by_tcp)) == 2


class FailingEngine(Upstream):
    """The resolver of an engine that forwards no query."""

    async def ask(self, query: messages.DnsQuery, **_options: Any) -> bytes:
        return messages.failure(query)


async def ask_as_task(resolver: Resolver, engine: Upstream, name: str) -> DNSRecord:
    """Returns the response to the client ``task``, whose query has not passed the engine's resolver yet."""
    question = messages.read(DNSRecord.question(name).pack(), tcp=False)
    assert isinstance(question, messages.DnsQuery)
    return DNSRecord.parse(await resolver.answer(question, "task", tcp=False, engine=engine))


@pytest.mark.parametrize(
    ("egress_addr", "name", "expected"),
    [("", "example.com", ["192.0.2.1"]), ("", RESOLVER_NAME, [ADDR]), ("172.18.0.2", "example.com", [])],
)
async def test_only_a_container_without_egress_is_answered_when_its_engine_forwards_nothing(
    bench: Bench, egress_addr: str, name: str, expected: list[str]
) -> None:
    bench.resolver.update(state(1))
    bench.resolver.set_client("task", [CLIENT], ["n1"], egress_addr=egress_addr)
    assert addrs(await ask_as_task(bench.resolver, FailingEngine(tuple), name)) == expected


async def test_a_saved_state_answers_at_once_until_a_newer_state_comes(bench: Bench) -> None:
    resolver = Resolver(bench.upstream, DnsMetrics(None), own_addr=ADDR, hold_s=60.0)
    resolver.set_client("task", [CLIENT], ["n1"])
    saved = msgspec.structs.replace(
        state(1), services={"id": ServiceEntry("id", "web", (ServiceNetwork("n1", "10.0.9.9"),))}
    )
    resolver.use_saved(saved)
    ask = partial(ask_as_task, resolver, bench.upstream)
    async with asyncio.timeout(10):
        assert addrs(await ask("web")) == ["10.0.9.9"], "no table is awaited"
        resolver.update(state(2))
        resolver.use_saved(saved)
        assert len(addrs(await ask("tasks.web"))) == 2


@pytest.mark.parametrize("has_managers", [True, False])
async def test_a_name_that_the_saved_state_lacks_waits_for_the_managers(bench: Bench, has_managers: bool) -> None:
    resolver = Resolver(bench.upstream, DnsMetrics(None), own_addr=ADDR, hold_s=60.0)
    resolver.set_client("task", [CLIENT], ["n1"])
    resolver.use_saved(state(0))
    asking = asyncio.ensure_future(ask_as_task(resolver, bench.upstream, "web"))
    assert addrs(await ask_as_task(resolver, bench.upstream, "example.com")) == ["192.0.2.1"]
    assert not asking.done()
    if has_managers:
        resolver.update(state(1))
    resolver.stop_waiting()
    reply = await asyncio.wait_for(asking, 10)
    assert (addrs(reply), reply.header.rcode) == ((["10.0.0.2"], 0) if has_managers else ([], 3))


async def test_an_external_name_that_has_waited_for_the_first_state_is_forwarded(bench: Bench) -> None:
    resolver = Resolver(
        bench.upstream, DnsMetrics(None), own_addr=ADDR, attached=lambda: [attached("com")], hold_s=5.0
    )
    resolver.set_client("task", [CLIENT], ["n1"])

    asking = asyncio.ensure_future(ask_as_task(resolver, FailingEngine(tuple), "example.com"))
    await asyncio.sleep(0)
    assert not asking.done()
    resolver.update(state(1))

    assert addrs(await asking) == ["192.0.2.1"]


@pytest.mark.parametrize("name", ["web", "web.app"])
async def test_before_the_first_state_only_external_names_pass_an_engine_that_forwards_nothing(
    bench: Bench, name: str
) -> None:
    resolver = Resolver(
        bench.upstream, DnsMetrics(None), own_addr=ADDR, attached=lambda: [attached("App")], hold_s=5.0
    )
    resolver.set_client("task", [CLIENT], ["n1"])
    ask = partial(ask_as_task, resolver, FailingEngine(tuple))

    asking = asyncio.ensure_future(ask(name))
    assert addrs(await ask("example.com")) == ["192.0.2.1"]
    assert not asking.done()
    resolver.update(state(1))
    assert addrs(await asking) == ["10.0.0.2"]
    assert bench.host.asked == ["example.com."]


@pytest.mark.parametrize("name", ["web", "web.app"])
async def test_before_the_first_state_the_engine_does_not_deny_a_name_of_the_cluster(
    bench: Bench, name: str
) -> None:
    resolver = Resolver(
        Upstream(tuple), DnsMetrics(None), own_addr=ADDR, attached=lambda: [attached("App")], hold_s=5.0
    )
    resolver.set_client("task", [CLIENT], ["n1"])
    ask = partial(ask_as_task, resolver, bench.upstream)

    asking = asyncio.ensure_future(ask(name))
    assert addrs(await ask("example.com")) == ["192.0.2.1"]
    assert (await ask("nothing.example.com")).header.rcode == 3
    assert not asking.done()
    resolver.update(state(1))
    assert addrs(await asking) == ["10.0.0.2"]


@pytest.mark.usefixtures("failures")
async def test_a_bug_in_one_answer_is_recorded_for_its_service(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant_bug(monkeypatch, ClusterNames, "_find", "'web.1'")
    assert (await bench.ask("web.1")).header.rcode == messages.SERVFAIL
    assert (addrs(await bench.ask("web.2")), failing_objects()) == (["10.0.0.3"], {("service", "id")})


_INTERNAL = NetworkEntry("inner", "inner", 4098, "127.0.7.0/24", "127.0.7.254", 1450, internal=True)
_EGRESS_ADDR = "127.0.8.1"


def with_internal_network() -> OverlayState:
    return OverlayState(networks={**state().networks, "inner": _INTERNAL})


@pytest.mark.parametrize("has_state", [True, False])
async def test_no_query_of_an_internal_network_reaches_the_hosts_name_server(
    bench: Bench, has_state: bool
) -> None:
    local = LocalNetwork("inner", "inner", 4098, _INTERNAL.subnet, _INTERNAL.gateway, 1450, internal=True)
    resolver = Resolver(bench.upstream, DnsMetrics(None), own_addr=ADDR, hold_s=0.01, attached=lambda: [local])
    if has_state:
        resolver = bench.resolver
        resolver.update(with_internal_network())
    resolver.set_client("task", [CLIENT], ["inner"])
    query = messages.read(DNSRecord.question("example.com").pack(), tcp=False)
    assert isinstance(query, messages.DnsQuery)

    assert (await ask_as_task(resolver, FailingEngine(tuple), "example.com")).header.rcode == messages.SERVFAIL
    for source in (CLIENT, STRANGER):
        for tcp in (False, True):
            assert messages.rcode_of(await resolver.answer(query, source, tcp=tcp)) == messages.SERVFAIL
    assert bench.host.asked == []
    assert addrs(await ask_as_task(resolver, FailingEngine(tuple), RESOLVER_NAME)) == [ADDR]


async def test_an_unknown_address_is_not_forwarded_for_before_the_first_state(bench: Bench) -> None:
    resolver = Resolver(bench.upstream, DnsMetrics(None), own_addr=ADDR, hold_s=0.01)
    query = messages.read(DNSRecord.question("example.com").pack(), tcp=False)
    assert isinstance(query, messages.DnsQuery)
    await resolver.answer(query, STRANGER, tcp=False)
    assert bench.host.asked == []


async def test_a_container_with_a_way_out_resolves_external_names_by_that_way(bench: Bench) -> None:
    bench.resolver.update(with_internal_network())
    bench.resolver.set_client("task", [CLIENT], ["inner", "n1"], egress_addr=_EGRESS_ADDR)
    assert addrs(await bench.ask("example.com", source=CLIENT)) == []
    assert addrs(await bench.ask("example.com", source=_EGRESS_ADDR)) == ["192.0.2.1"]


@pytest.mark.parametrize("is_reachable", [True, False])
async def test_the_own_name_server_of_an_internal_container_is_asked_only_from_the_container(
    bench: Bench, is_reachable: bool
) -> None:
    async def in_container(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
        if not is_reachable:
            raise OSError(errno.ENETUNREACH, "Network is unreachable")
        return socket.socket(family, kind)

    server_addr, bench.upstream.port = bench.servers[0]
    bench.resolver.sockets_in = lambda _client_id: in_container
    bench.resolver.update(with_internal_network())
    bench.resolver.set_client("task", [CLIENT], ["inner"], [server_addr])
    await bench.ask("example.com")
    assert bench.host.asked == (["example.com."] if is_reachable else [])


@pytest.mark.parametrize("bench", [5.0], indirect=True)
async def test_a_name_of_two_stacks_waits_until_the_state_tells_the_clients_stack(bench: Bench) -> None:
    services = {
        stack: ServiceEntry(stack, f"{stack}_db", (ServiceNetwork("n1", vip, ("db",)),), stack=stack)
        for stack, vip in (("shop", "10.0.9.1"), ("wiki", "10.0.9.2"))
    }
    unlisted = OverlayState(networks=state().networks, services=services)
    bench.resolver.tables_loaded("task")
    bench.resolver.update(unlisted)
    asking = asyncio.ensure_future(bench.ask("db"))
    await bench.until("held_total", 1)
    assert addrs(await bench.ask("shop_db")) == ["10.0.9.1"]
    assert not asking.done()

    task = EndpointEntry("task", "n1", CLIENT, "", "node", "wiki", "wiki_db", 1)
    bench.resolver.update(msgspec.structs.replace(unlisted, endpoints={("n1", "task"): task}))
    assert addrs(await asking) == ["10.0.9.2"]
