"""The overlay closes each descriptor once, and never uses the number of a descriptor that it has closed."""

import asyncio
import fcntl
import io
import os
import socket
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvloop
from prometheus_client import CollectorRegistry
from support.descriptors import open_descriptors

from pyswarm.overlay.dns.handler import QueryHandler
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.open_queries import OpenQueries
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.ipv6 import process
from pyswarm.overlay.ipv6.udp_control import UdpControl
from pyswarm.overlay.linux.dnsredirect import DnsRedirect


def test_the_pipe_with_a_relays_report_is_closed_once() -> None:
    was_open = []

    class Pipe(io.FileIO):
        def close(self) -> None:
            if not self.closed:
                was_open.append(os.path.lexists(f"/proc/self/fd/{self.fileno()}"))
            super().close()

    read_end, write_end = os.pipe()
    with open(write_end, "wb") as writer:
        writer.write(b"1\n" + b"x" * 10_000)
    assert uvloop.run(process._read_report(SimpleNamespace(stdout=Pipe(read_end)))) == b"1\n" + b"x" * 10_000
    assert was_open == [True]


async def test_the_udp_relay_gets_no_other_file_after_a_cancelled_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_sending, may_send, send_fds = threading.Event(), threading.Event(), socket.send_fds

    def send_late(*arguments: object) -> int:
        is_sending.set()
        may_send.wait(30)
        return send_fds(*arguments)

    monkeypatch.setattr(socket, "send_fds", send_late)
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as relay, (tmp_path / "key").open("wb") as key:
        relay.bind("udp.sock")
        relay.listen()
        with socket.socket(type=socket.SOCK_DGRAM) as listener:
            number, inode = listener.fileno(), os.fstat(listener.fileno()).st_ino
            asking = asyncio.create_task(UdpControl(tmp_path).ask("open", listener))
            await asyncio.to_thread(is_sending.wait, 30)
            asking.cancel()
            await asyncio.wait([asking])
        with io.FileIO(os.dup2(key.fileno(), number), "w"), relay.accept()[0] as connection:
            may_send.set()
            _, (received,), _, _ = socket.recv_fds(connection, 100, 1)
    with io.FileIO(received):
        assert os.fstat(received).st_ino == inode


def test_no_query_is_sent_from_the_namespace_of_a_socket_that_has_got_the_number_of_a_closed_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.socket() as table, socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:

        def namespace_of_another_socket(_descriptor: int, _request: int) -> int:
            udp.close()
            return os.open("/proc/self/ns/net", os.O_RDONLY)

        monkeypatch.setattr(fcntl, "ioctl", namespace_of_another_socket)
        with pytest.raises(OSError, match="DNS sockets are closed"):
            DnsRedirect(table, udp, tcp).socket_to_network(socket.AF_INET, socket.SOCK_DGRAM)


@pytest.mark.parametrize("turns", range(1, 6))
def test_a_resolver_whose_start_is_cancelled_closes_its_sockets(turns: int) -> None:
    async def left_open() -> set[tuple[str, str]]:
        metrics = DnsMetrics(CollectorRegistry())
        handler = QueryHandler(Resolver(Upstream(list), metrics, own_addr="127.0.0.1"), metrics, OpenQueries())
        udp, tcp = socket.socket(type=socket.SOCK_DGRAM), socket.create_server(("127.0.0.1", 0))
        udp.bind(tcp.getsockname())
        own = {entry for entry in open_descriptors() if int(entry[0]) in (udp.fileno(), tcp.fileno())}
        starting = asyncio.create_task(handler.start(udp, tcp))
        for _ in range(turns):
            await asyncio.sleep(0)
        starting.cancel()
        await asyncio.wait([starting])
        await handler.stop()
        await asyncio.sleep(0)
        return own & open_descriptors()

    assert uvloop.run(left_open()) == set()
