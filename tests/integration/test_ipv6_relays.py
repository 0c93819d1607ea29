"""The IPv6 relays with the engine's real docker-proxy, in a namespace. Servers take the place of the mesh."""

import asyncio
import errno
import os
import re
import signal
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
from support.agents import until
from support.bad_objects import failing_objects, plant_bug
from support.descriptors import only_free_descriptors, open_descriptors
from support.env import require_binary
from support.overlay_net import add_address, run

from pyswarm.agent.host.listening import read_sockets
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system import linux_calls
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, PublishedPort, ServiceEntry
from pyswarm.overlay.host.leftovers import remove_leftover_relays
from pyswarm.overlay.ipv6 import process, service
from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.ipv6.service import Ipv6Relays
from pyswarm.overlay.ipv6.udp_control import UdpControl
from pyswarm.overlay.types.mesh import MeshBackend, Publication
from pyswarm.overlay.types.names import OWN_IPV6_TABLE, OWN_RELAY_TARGET, RELAY_TARGET
from pyswarm.overlay.types.proxy import RELAY_UID

# A relay outlives the object that has started it, of which Python warns.
pytestmark = [pytest.mark.integration_netns, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]

WEB, NAMES = PublishedPort("tcp", 80, 8000), PublishedPort("udp", 53, 5353)


@pytest.fixture
async def run_dir(machine: None, tmp_path: Path) -> AsyncIterator[Path]:
    """The daemon's run directory. Meanwhile, a server echoes at the relay's target for ``WEB``."""
    require_binary("ss", "docker-proxy")
    run("ip", "link", "set", "lo", "up")

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(100):
            writer.write(data)
        writer.close()

    async with await asyncio.start_server(echo, RELAY_TARGET, WEB.published):
        try:
            yield tmp_path
        finally:
            await remove_leftover_relays(tmp_path)


@asynccontextmanager
async def daemon(run_dir: Path) -> AsyncIterator[Ipv6Relays]:
    relays = Ipv6Relays(run_dir, SystemClock())
    await relays.start()
    try:
        yield relays
    finally:
        await relays.stop()


def publish(relays: Ipv6Relays, *ports: PublishedPort) -> None:
    relays.update(OverlayState(services={"s": ServiceEntry("s", "web", ports=ports, ipv6_ports=ports)}))
    relays.follow_mesh((Publication(port.protocol, port.published, ()) for port in ports), {})


def relay_pids() -> dict[int, int]:
    """Returns the id of each listening relay, by its port."""
    found = re.findall(r'\[::\]:(\d+) .*",pid=(\d+)', run("ss", "-6", "-Htulpn"))
    return {int(port): int(pid) for port, pid in found if int(pid) != os.getpid()}


async def echoed(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter], text: bytes) -> bytes:
    reader, writer = connection
    writer.write(text)
    return await asyncio.wait_for(reader.read(100), 30)


async def test_tcp_and_udp_are_relayed_without_privileges(run_dir: Path) -> None:
    loop = asyncio.get_running_loop()
    async with daemon(run_dir) as relays:
        publish(relays, WEB, NAMES)
        await until(lambda: len(relay_pids()) == 2, "both relays listen")
        connection = await asyncio.open_connection("::1", WEB.published)
        assert await echoed(connection, b"hello") == b"hello"
        connection[1].close()
        with (
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server,
            socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client,
        ):
            server.bind((OWN_RELAY_TARGET, NAMES.published))
            server.setblocking(False)
            client.setblocking(False)
            client.sendto(b"question", ("::1", NAMES.published))
            async with asyncio.timeout(30):
                question, sender = await loop.sock_recvfrom(server, 100)
                server.sendto(question.upper(), sender)
                assert await loop.sock_recv(client, 100) == b"QUESTION"

        status = Path(f"/proc/{relay_pids()[WEB.published]}/status").read_text()
        assert f"Uid:\t{RELAY_UID}\t{RELAY_UID}" in status
        assert "CapEff:\t0000000000000400" in status

        publish(relays, WEB)
        await until(lambda: list(relay_pids()) == [WEB.published], "the other relay ends")


async def test_the_hosts_own_connections_to_a_local_task_have_a_relay_of_their_own(run_dir: Path) -> None:
    def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"own")
        writer.close()

    def has_table() -> bool:
        return OWN_IPV6_TABLE in run("nft", "list", "tables")

    async def answer(addr: str) -> bytes:
        reader, writer = await asyncio.open_connection(addr, WEB.published)
        with closing(writer):
            return await asyncio.wait_for(reader.read(100), 30)

    add_address(partial(run, "ip"), "2001:db8::1/128", "lo")
    with_task = [Publication("tcp", WEB.published, (MeshBackend("10.50.0.11", 80, "172.18.0.9"),))]
    async with await asyncio.start_server(greet, OWN_RELAY_TARGET, WEB.published):
        async with daemon(run_dir) as relays:
            publish(relays, WEB)
            relays.follow_mesh(with_task, {})
            await until(has_table, "the connections are redirected")
            assert [await answer(addr) for addr in ("::1", "2001:db8::1")] == [b"own", b"own"]
        listeners = run("ss", "-6Htln")
        run("nft", "flush", "ruleset")
        async with daemon(run_dir) as relays:
            publish(relays, WEB)
            await until(has_table, "the next daemon restores the table")
            assert await answer("::1") == b"own"
            assert run("ss", "-6Htln") == listeners
            publish(relays)
            await until(lambda: not has_table() and not run("ss", "-6Htln"), "the port's relays end")


async def test_the_relay_for_own_connections_leaves_its_port_to_a_service(run_dir: Path) -> None:
    def redirected_to() -> list[int]:
        return [int(port) for port in re.findall(rf"{WEB.published} : (\d+)", run("nft", "list", "ruleset"))]

    with_task = Publication("tcp", WEB.published, (MeshBackend("10.50.0.11", 80, "172.18.0.9"),))
    async with daemon(run_dir) as relays:
        publish(relays, WEB)
        relays.follow_mesh([with_task], {})
        await until(redirected_to, "the connections are redirected")
        (taken,) = redirected_to()
        publish(relays, WEB, PublishedPort("tcp", taken, 8000))
        relays.follow_mesh([with_task, Publication("tcp", taken, ())], {})
        await until(lambda: taken in relay_pids(), "the service has the port")
        assert taken not in redirected_to()
        await until(redirected_to, "the connections are redirected to another port")


async def test_a_relay_is_not_reported_as_a_program_of_the_host(run_dir: Path) -> None:
    async with daemon(run_dir) as relays:
        publish(relays, PublishedPort("tcp", 8080, 80), NAMES)
        await until(lambda: len(relay_pids()) == 2, "both relays listen")
        assert {bound.port for bound in read_sockets()[0]} == {WEB.published}  # the test's own server


async def test_a_connection_outlasts_the_daemon_and_the_next_one_takes_over(run_dir: Path) -> None:
    async with daemon(run_dir) as relays:
        publish(relays, WEB)
        await until(lambda: relay_pids(), "the relay listens")
    first = relay_pids()[WEB.published]
    connection = await asyncio.open_connection("::1", WEB.published)
    assert await echoed(connection, b"away") == b"away"

    async with daemon(run_dir) as relays:
        publish(relays, WEB, NAMES)
        await until(lambda: len(relay_pids()) == 2, "a further relay listens")
        assert await echoed(connection, b"back") == b"back"
        connection[1].close()
        assert relays.faults == ()

        os.kill(first, signal.SIGKILL)
        await until(lambda: relay_pids().get(WEB.published, first) != first, "the relay is started again")

        await relays.leave()
        assert relay_pids() == {}
        assert list(run_dir.iterdir()) == []


async def test_the_next_daemon_takes_over_the_udp_ports(run_dir: Path) -> None:
    async with daemon(run_dir) as relays:
        publish(relays, NAMES)
        await until(lambda: relay_pids(), "the relay listens")
    first = relay_pids()[NAMES.published]

    async with daemon(run_dir) as relays:
        publish(relays, NAMES, PublishedPort("udp", 54, 5353))
        await until(lambda: relay_pids() == {53: first, 54: first}, "one process has both ports")
        assert Path(f"/proc/{first}").stat().st_uid == RELAY_UID
        os.kill(first, signal.SIGKILL)
        await until(lambda: len(relay_pids()) == 2 and first not in relay_pids().values(), "it is started again")


async def test_a_udp_relay_that_ends_just_after_its_reply_has_no_ports(
    run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_ended = threading.Event()
    processes = process.RelayProcesses(run_dir, lambda _port: has_ended.set())
    await processes.start(RelayPort("udp", NAMES.published))
    pid, exchange = relay_pids()[NAMES.published], UdpControl._exchange

    def reply_and_end(*args: object) -> object:
        reply = exchange(*args)
        os.kill(pid, signal.SIGKILL)
        assert has_ended.wait(30)
        return reply

    monkeypatch.setattr(UdpControl, "_exchange", reply_and_end)
    await processes.refresh()
    assert processes.running == frozenset()


async def test_the_connections_beyond_the_limit_that_have_been_idle_longest_end(run_dir: Path) -> None:
    processes, port = process.RelayProcesses(run_dir), RelayPort("tcp", WEB.published)
    await processes.start(port)
    busy, idle = [await asyncio.open_connection("::1", WEB.published) for _ in range(2)]
    assert await echoed(idle, b"once") == b"once"
    assert await processes.end_idle_connections(2) == {}
    await asyncio.sleep(0.05)  # The kernel counts idle times in ticks of up to 10 ms.
    assert await echoed(busy, b"later") == b"later"

    assert await processes.end_idle_connections(1) == {port: 1}
    assert await asyncio.wait_for(idle[0].read(), 30) == b""
    assert await echoed(busy, b"still") == b"still"
    for _, writer in (busy, idle):
        writer.close()
    await processes.remove_all()


async def test_an_open_connection_follows_the_restriction_of_its_port(run_dir: Path) -> None:
    # No table marks packets here, as after a flush.
    processes, port = process.RelayProcesses(run_dir), RelayPort("tcp", WEB.published)
    await processes.start(port)
    reader, writer = connection = await asyncio.open_connection("::1", WEB.published)
    assert await echoed(connection, b"open") == b"open"

    await processes.restrict(port, is_restricted=True)
    writer.write(b"held")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(100), 0.3)

    await processes.restrict(port, is_restricted=False)
    assert await asyncio.wait_for(reader.read(100), 30) == b"held"
    writer.close()
    await processes.remove_all()


async def test_the_next_daemon_lifts_the_restriction_of_a_relay_that_it_takes_over(run_dir: Path) -> None:
    unfiltered_file, port = run_dir / "ipv6" / "tcp-80.pid", RelayPort("tcp", WEB.published)
    earlier = process.RelayProcesses(run_dir)
    await earlier.start(port, is_restricted=True)
    earlier.release()
    assert not unfiltered_file.exists()

    first = relay_pids()
    async with daemon(run_dir) as relays:
        publish(relays, WEB)
        await until(unfiltered_file.exists, "the next daemon lifts the restriction")
        connection = await asyncio.open_connection("::1", WEB.published)
        assert await echoed(connection, b"hello") == b"hello"
        connection[1].close()
        assert relay_pids() == first


async def test_the_relay_of_a_removed_port_keeps_its_filter_until_it_ends(
    run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    earlier = process.RelayProcesses(run_dir)
    await earlier.start(RelayPort("udp", NAMES.published), is_restricted=True)
    earlier.release()
    changes: list[bool] = []
    monkeypatch.setattr(process, "set_admission", lambda _sock, is_restricted: changes.append(is_restricted))
    async with daemon(run_dir) as relays:
        publish(relays)
        await until(lambda: not relay_pids(), "the relay ends")
    assert changes == []


async def test_a_port_in_use_is_named_and_relayed_once_it_is_free(run_dir: Path) -> None:
    async with daemon(run_dir) as relays:
        with socket.create_server(("::", WEB.published), family=socket.AF_INET6):
            publish(relays, WEB, NAMES)
            await until(lambda: relays.faults, "the conflict is named")
            assert relays.faults == ("80/tcp: another program listens there",)
            assert list(relay_pids()) == [NAMES.published]
        await until(lambda: len(relay_pids()) == 2 and not relays.faults, "the port is relayed")


@pytest.mark.usefixtures("machine")
def test_a_host_on_which_ipv6_is_disabled_is_recognized() -> None:
    run("ip", "link", "set", "lo", "up")
    run("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
    assert not process.host_has_ipv6()
    run("sh", "-c", "echo 0 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
    assert process.host_has_ipv6()


async def test_a_program_that_fails_is_named(run_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with daemon(run_dir) as relays:
        monkeypatch.setattr(process, "_PROGRAM", "false")
        publish(relays, WEB)
        await until(lambda: relays.faults, "the failure is named")
        assert relays.faults == ("80/tcp: false does not start: it gave no reason",)


async def test_the_file_of_an_ended_relay_never_leads_to_another_process(run_dir: Path) -> None:
    bystander = await asyncio.create_subprocess_exec("sleep", "60")
    (run_dir / "ipv6").mkdir()
    (run_dir / "ipv6" / "tcp-80.pid").write_text(f"{bystander.pid}\n")
    await remove_leftover_relays(run_dir)
    bystander.terminate()
    assert await bystander.wait() == -signal.SIGTERM
    assert list(run_dir.iterdir()) == []


async def test_a_relay_that_cannot_be_watched_does_not_keep_its_port(
    run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    launched = []

    def no_descriptor(pid: int) -> int:
        launched.append(pid)
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    with monkeypatch.context() as patched:
        patched.setattr(linux_calls, "pidfd_open", no_descriptor)
        with pytest.raises(OverlayError, match="Too many open files"):
            await process.RelayProcesses(run_dir).start(RelayPort("tcp", WEB.published))
    assert [Path(f"/proc/{pid}").exists() for pid in launched] == [False]


async def test_relays_outlast_a_lack_of_descriptors_and_a_pid_file_that_cannot_be_removed(run_dir: Path) -> None:
    processes, ports = process.RelayProcesses(run_dir), [RelayPort("tcp", 8000), RelayPort("tcp", 8001)]
    for port in ports:
        await processes.start(port)
    before = open_descriptors()
    with only_free_descriptors(1), pytest.raises(OSError, match="Too many open files"):
        await processes.end_idle_connections(1)
    assert open_descriptors() <= before
    obstacle = run_dir / "ipv6" / "filtered_tcp-8000.pid"
    obstacle.mkdir()
    try:
        await asyncio.wait_for(processes.stop(ports), 30)
    finally:
        obstacle.rmdir()
    assert (processes.running, relay_pids()) == (frozenset(), {})


@pytest.mark.usefixtures("failures")
async def test_a_relay_stays_while_its_service_cannot_be_planned(
    run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    poison = PublishedPort("tcp", 666, 8000)
    async with daemon(run_dir) as relays:
        publish(relays, WEB)
        await until(relay_pids, "the relay listens")
        before = relay_pids()
        plant_bug(monkeypatch, service, "wanted_ports", "666")
        ports = {"s": (poison,), "other": (NAMES,)}
        services = {key: ServiceEntry(key, key, ports=own, ipv6_ports=own) for key, own in ports.items()}
        relays.update(OverlayState(services=services))
        relays.follow_mesh((Publication(port.protocol, port.published, ()) for port in (WEB, NAMES)), {})
        await until(lambda: NAMES.published in relay_pids(), "the other relay listens")
        assert before.items() < relay_pids().items()
        assert failing_objects() == {("service", "s")}


async def test_a_relay_that_hangs_is_replaced_and_an_idle_relay_is_not(
    run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "_HUNG_S", 0.2)
    async with daemon(run_dir) as relays:
        publish(relays, WEB, PublishedPort("tcp", 81, 8001))
        await until(lambda: len(relay_pids()) == 2, "both relays listen")
        before = relay_pids()
        os.kill(before[WEB.published], signal.SIGSTOP)
        # A thread that the signal has not reached yet would accept the connection.
        states = ("ps", "-L", "-o", "state=", "-p", str(before[WEB.published]))
        await until(lambda: set(run(*states).split()) == {"T"}, "the relay is frozen")

        def is_replaced() -> bool:
            return relay_pids().get(WEB.published) not in (None, before[WEB.published])

        with socket.create_connection(("::1", WEB.published)):
            relays.resync()  # The further looks come without a request.
            await until(is_replaced, "another relay listens")
        connection = await asyncio.open_connection("::1", WEB.published)
        assert await echoed(connection, b"hello") == b"hello"
        connection[1].close()
        assert relay_pids()[81] == before[81]
