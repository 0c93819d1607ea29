"""The resolver answers in a container's network namespace before the engine's resolver does."""

import asyncio
import select
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from dnslib import RCODE, RR, A, DNSRecord
from dnslib.server import BaseResolver, DNSLogger, DNSServer
from support.env import require_binary, require_root
from support.lookups import records
from support.managers import eventually
from support.vips import ADDRS, Container, state

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.dns import containers, messages
from pyswarm.overlay.dns.containers import ContainerListeners
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState
from pyswarm.overlay.linux.dnsredirect import ENGINE_RESOLVER, TABLE, DnsRedirect
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.integration_netns, pytest.mark.usefixtures("machine")]

TASK_ADDR, EGRESS_ADDR, LOCAL_ADDR = ADDRS[1], "172.18.0.2", "172.19.0.2"


class EngineResolver(BaseResolver):
    """Gives the egress address for a task's name, as the engine does, and knows a network of its own."""

    def resolve(self, request: DNSRecord, handler: object) -> DNSRecord:
        reply = request.reply()
        reply.add_answer(RR(request.q.qname, rdata=A(LOCAL_ADDR if request.q.qname == "local" else EGRESS_ADDR)))
        return reply


@pytest.fixture
def container() -> Iterator[Container]:
    require_root()
    require_binary("ip", "nft")
    made, silent = Container(), DNSLogger(logf=lambda _line: None)
    with entered(made.netns):
        servers = [DNSServer(EngineResolver(), *ENGINE_RESOLVER, tcp=tcp, logger=silent) for tcp in (False, True)]
    for server in servers:
        server.start_thread()
    yield made
    for server in servers:
        server.stop()
        server.server.server_close()
    made.end()


@asynccontextmanager
async def daemon(
    container: Container | None, holder_path: Path | None = None
) -> AsyncIterator[ContainerListeners]:
    """Runs a resolver that knows the container."""
    metrics = DnsMetrics(None)
    resolver = Resolver(Upstream(tuple), metrics, own_addr="127.53.53.53")
    resolver.update(state(TASK_ADDR, ending=()))
    listeners = ContainerListeners(resolver, metrics, SystemClock(), holder_path)
    await listeners.start()
    if container is not None:
        resolver.set_client("t1", ADDRS, ["app"], egress_addr=EGRESS_ADDR)
        listeners.set_client("t1", ADDRS, container.pid)
    try:
        yield listeners
    finally:
        await listeners.stop()


async def lookup(container: Container, name: str, *, tcp: bool = False) -> list[str]:
    return await asyncio.to_thread(records, container.pid, name, tcp=tcp)


def nft(container: Container, *argv: str) -> str:
    return subprocess.run(
        ["nsenter", f"--net={container.netns}", "nft", *argv], capture_output=True, text=True, check=False
    ).stdout


async def redirected(container: Container, wanted: bool = True) -> None:
    await eventually(lambda: (TABLE in nft(container, "list", "tables")) == wanted, f"redirected: {wanted}")


async def test_the_resolver_answers_first_until_the_container_leaves(container: Container) -> None:
    assert await lookup(container, "web.1") == [EGRESS_ADDR]
    async with daemon(container) as listeners:
        await redirected(container)
        nft(container, "flush", "ruleset")
        for tcp in (False, True):
            assert await lookup(container, "web.1", tcp=tcp) == [TASK_ADDR]
            assert await lookup(container, "local", tcp=tcp) == [LOCAL_ADDR]
            assert await lookup(container, "on-another-network", tcp=tcp) == []
        listeners.forget_client("t1")
        await redirected(container, False)
        assert await lookup(container, "web.1") == [EGRESS_ADDR]


@pytest.mark.parametrize("tcp", [False, True])
@pytest.mark.parametrize("transport", [NetworkTransport.VXLAN, NetworkTransport.ENCRYPTED])
async def test_a_name_server_on_an_overlay_network_is_asked_from_the_container(
    container: Container, transport: NetworkTransport, tcp: bool
) -> None:
    # The server's address is a loopback address, so that only a socket in the container can reach the server.
    network = NetworkEntry("app", "app", 4097, "127.0.0.0/24", "127.0.0.1", 1370, transport=transport)
    with entered(container.netns):
        server = DNSServer(EngineResolver(), "127.0.0.9", tcp=tcp, logger=DNSLogger(logf=lambda _line: None))
    server.start_thread()
    resolver = Resolver(Upstream(tuple), DnsMetrics(None), own_addr="127.53.53.53")
    resolver.update(OverlayState(networks={"app": network}))
    listeners = ContainerListeners(resolver, DnsMetrics(None), SystemClock())
    await listeners.start()
    try:
        resolver.set_client("t1", ADDRS, ["app"], ["127.0.0.8", "127.0.0.9"], EGRESS_ADDR)
        listeners.set_client("t1", ADDRS, container.pid)
        await redirected(container)
        assert await lookup(container, "local") == [LOCAL_ADDR]
        query = messages.read(bytes(DNSRecord.question("local").pack()), tcp=tcp)
        assert isinstance(query, messages.DnsQuery)
        response = await resolver.answer(query, EGRESS_ADDR, tcp=tcp)
        assert list(messages.addresses_in(response)) == [LOCAL_ADDR]
    finally:
        await listeners.stop()
        server.stop()
        server.server.server_close()


async def test_the_engine_answers_once_the_daemon_is_gone(container: Container) -> None:
    async with daemon(container):
        await redirected(container)
    await redirected(container, False)
    assert await lookup(container, "local") == [LOCAL_ADDR]


def client_socket(container: Container) -> socket.socket:
    with entered(container.netns):
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.connect(ENGINE_RESOLVER)
    client.settimeout(20)
    return client


async def test_a_client_that_keeps_its_socket_is_answered_by_the_next_daemon(container: Container) -> None:
    # As the engine's rules do, this keeps connection tracking on while no daemon runs.
    nft(container, "add table ip engine; add chain ip engine out { type nat hook output priority -100; }")
    nft(container, "add rule ip engine out udp dport 1 dnat to 127.0.0.11:2")
    with client_socket(container) as client:
        for _ in range(2):
            async with daemon(container):
                await redirected(container)
                assert await lookup(container, "web.1") == [TASK_ADDR]
                client.send(DNSRecord.question("web.1").pack())
                assert str(DNSRecord.parse(await asyncio.to_thread(client.recv, 512)).a.rdata) == TASK_ADDR
            await redirected(container, False)


async def test_a_query_that_waits_in_the_engine_gets_its_response(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after a time without a daemon. The client is redirected afterwards."""
    monkeypatch.setattr(containers, "_ENGINE_TIMEOUT_S", 0.0)
    with entered(container.netns):
        engine = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with engine, client_socket(container) as client:
        engine.bind((ENGINE_RESOLVER[0], 0))
        to_engine = f"udp dport 53 dnat to :{engine.getsockname()[1]}"
        nft(container, f"table ip engine {{ chain out {{ type nat hook output priority -100; {to_engine}; }}; }}")
        client.send(b"query")
        _, sender = engine.recvfrom(512)
        async with daemon(container) as listeners:
            await redirected(container)
            assert await lookup(container, "web.1") == [TASK_ADDR]
            engine.sendto(b"response", sender)
            assert await asyncio.to_thread(client.recv, 512) == b"response"

            def is_answered() -> bool:
                client.send(DNSRecord.question("web.1").pack())
                return bool(select.select([client], [], [], 0)[0])

            listeners.resync()
            await eventually(is_answered, "the daemon answers")
            assert str(DNSRecord.parse(client.recv(512)).a.rdata) == TASK_ADDR


async def test_a_burst_of_queries_for_the_engines_names_is_answered(container: Container) -> None:
    async with daemon(container):
        await redirected(container)
        assert await lookup(container, "local") == [LOCAL_ADDR]
        with client_socket(container) as client:
            for _ in range(150):
                client.send(DNSRecord.question("local").pack())
            replies = await asyncio.to_thread(lambda: [DNSRecord.parse(client.recv(512)) for _ in range(150)])
    assert {RCODE[reply.header.rcode] for reply in replies} == {"NOERROR"}


async def test_queries_wait_for_the_next_daemon(container: Container, tmp_path: Path) -> None:
    async with daemon(container, tmp_path / "dns.sock"):
        await redirected(container)
    asking = asyncio.gather(lookup(container, "web.1"), lookup(container, "web.1", tcp=True))
    done, _ = await asyncio.wait([asking], timeout=0.2)
    assert not done, "neither refused nor answered by the engine"
    async with daemon(container, tmp_path / "dns.sock") as listeners:
        assert await asking == [[TASK_ADDR], [TASK_ADDR]]
        await listeners.stop(for_good=True)
        await redirected(container, False)


async def test_waiting_queries_go_to_the_engine_if_no_daemon_comes(container: Container, tmp_path: Path) -> None:
    # The kernel translates replies only while some rule needs it to, as the engine's does.
    nft(
        container, "table ip engine { chain out { type nat hook output priority -100; udp dport 1 dnat to :2; }; }"
    )
    async with daemon(container, tmp_path / "dns.sock"):
        await redirected(container)
    assert await asyncio.to_thread(records, container.pid, "local", timeout_s=30.0) == [LOCAL_ADDR]
    await redirected(container, False)


async def test_held_sockets_of_an_unknown_container_are_closed(
    container: Container, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with daemon(container, tmp_path / "dns.sock"):
        await redirected(container)
    monkeypatch.setattr(containers, "UNCONFIRMED_S", 0.0)
    async with daemon(None, tmp_path / "dns.sock") as listeners:
        listeners.resync()
        await redirected(container, False)


async def test_a_lost_table_is_made_again(container: Container, monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[DnsRedirect] = []
    real = containers.redirect_queries
    monkeypatch.setattr(containers, "redirect_queries", lambda *args: made.append(real(*args)) or made[-1])
    async with daemon(container) as listeners:
        await eventually(lambda: bool(made), "the first table")
        assert made[0].has_table()
        made[0].table.close()
        listeners.resync()
        await eventually(lambda: len(made) == 2, "the second table")
        assert await lookup(container, "web.1") == [TASK_ADDR]


async def test_a_namespace_without_the_containers_address_is_left_alone(container: Container) -> None:
    other = Container()
    try:
        async with daemon(None) as listeners:
            listeners.set_client("reused-pid", ["10.9.9.9"], container.pid)
            listeners.set_client("t2", ADDRS, other.pid)
            await redirected(other)
            assert TABLE not in nft(container, "list", "tables")
    finally:
        other.end()
