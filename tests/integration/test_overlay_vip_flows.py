"""What becomes of connections and other flows to a virtual IP when its tasks change, in real namespaces."""

import asyncio
import select
import socket
from typing import Any

import pytest
from msgspec.structs import replace
from support.managers import eventually
from support.vips import ADDRS, VIP, Container, started, state

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.conntrack import Conntrack
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.types.flows import FlowSearch

pytestmark = pytest.mark.integration_netns


async def test_a_udp_client_gets_another_task_when_its_own_is_withdrawn(container: Container) -> None:
    service = await started(container, ADDRS[0])
    with entered(container.netns):
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sender.settimeout(3)

    def ask() -> str:
        sender.sendto(b"?", (VIP, 80))
        return sender.recv(100).decode()

    try:
        with sender, container.server(ADDRS[0], socket.SOCK_DGRAM), container.server(ADDRS[1], socket.SOCK_DGRAM):
            assert ask() == ADDRS[0]
            await service.apply(state(*ADDRS))
            assert ask() == ADDRS[0], "an open flow stays where it is"
            for routed_to in (1, 0, 1):
                await service.apply(state(ADDRS[routed_to]))
                assert ask() == ADDRS[routed_to]
    finally:
        await service.stop()


async def test_datagrams_are_lost_without_an_error_until_there_is_a_task(container: Container) -> None:
    service = await started(container)
    with entered(container.netns):
        sender, own_server = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
    # Only a connected socket is told of ICMP errors.
    sender.connect((VIP, 80))
    try:
        with sender, own_server:
            own_server.bind(("", 80))
            for _ in range(2):
                for _ in range(1000):  # more than the socket's buffer holds
                    sender.send(bytes(1000), socket.MSG_DONTWAIT)
                assert select.select([sender, own_server], [], [], 0.1)[0] == []
                await service.apply(state(ADDRS[0]))
                sender.send(b"first")
                assert select.select([own_server], [], [], 3)[0]
                assert own_server.recv(100) == b"first"
                await service.apply(state())
    finally:
        await service.stop()


async def test_a_ping_is_lost_without_an_error_while_there_is_no_task(container: Container) -> None:
    service = await started(container)
    echo_request = bytes.fromhex("0800f7fe00010000")
    with entered(container.netns):
        pinger = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_ICMP)
    try:
        with pinger:
            pinger.connect((VIP, 0))
            pinger.send(echo_request)
            assert select.select([pinger], [], [], 0.1)[0] == []
            await service.apply(state(ADDRS[1]))
            pinger.send(echo_request)
            assert select.select([pinger], [], [], 3)[0]
    finally:
        await service.stop()


def silence(container: Container, addr: str) -> None:
    """Drops everything to and from there, as if the host was lost."""
    with entered(container.netns), Nft() as nft:
        nft.run(
            "add table ip loss; add chain ip loss in { type filter hook input priority 0; }; "
            f"add rule ip loss in ip saddr {addr} tcp sport 80 drop; "
            f"add rule ip loss in ip daddr {addr} tcp dport 80 drop"
        )


@pytest.mark.parametrize("was_suspect", [False, True])
async def test_a_new_connection_from_the_same_port_avoids_a_lost_task(
    container: Container, was_suspect: bool
) -> None:
    """A busy client reuses its ports while the kernel still remembers unanswered connections."""
    service = await started(container, ADDRS[0])

    def connect(timeout_s: float) -> str:
        with entered(container.netns), socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.settimeout(timeout_s)
            sock.bind((ADDRS[0], 40000))
            sock.connect((VIP, 80))
            return sock.recv(100).decode()

    silence(container, ADDRS[0])
    try:
        with container.server(ADDRS[1]):
            with pytest.raises(TimeoutError):
                await asyncio.to_thread(connect, 0.3)
            if was_suspect:
                await service.apply(state(ADDRS[1]))
            await service.apply(state(ADDRS[1], ending=()), state(ADDRS[0], ending=()).endpoints.values())
            assert await asyncio.to_thread(connect, 5) == ADDRS[1]
    finally:
        await service.stop()


@pytest.mark.parametrize("is_node_removed", [False, True])
async def test_an_open_connection_to_a_stopping_task_is_kept_until_the_task_has_ended(
    container: Container, is_node_removed: bool
) -> None:
    service = await started(container, ADDRS[0])

    def remembered() -> bool:
        with entered(container.netns), Conntrack() as found:
            return any(
                flow.routed_to == ADDRS[0] for flow in found.delete(FlowSearch(lambda _flow: False, protocol=6))
            )

    with entered(container.netns):
        listener = socket.create_server((ADDRS[0], 80))
        client = socket.create_connection((VIP, 80))
    try:
        with listener, client, listener.accept()[0]:
            await service.apply(state(ADDRS[1]))
            assert remembered(), "it ends"
            if is_node_removed:
                await service.apply(replace(state(ending=()), nodes={}))
            else:
                await service.apply(state(*ADDRS))
                await service.apply(state(ADDRS[1], ending=()))
            assert not remembered(), "it is lost"
    finally:
        await service.stop()


async def test_a_running_ping_gets_another_task_when_its_own_is_withdrawn(container: Container) -> None:
    service = await started(container, ADDRS[0])
    ping = container.start("busybox", "ping", "-i", "0.1", VIP)

    def leads_to(addr: str) -> bool:
        with entered(container.netns), Conntrack() as found:
            return [flow.routed_to for flow in found.delete(FlowSearch(lambda _flow: False, protocol=1))] == [addr]

    try:
        await eventually(lambda: leads_to(ADDRS[0]), "it is led to the one task")
        await service.apply(state(ADDRS[1]))
        await eventually(lambda: leads_to(ADDRS[1]), "it is led to the other")
    finally:
        ping.kill()
        ping.wait()
        await service.stop()


async def test_a_udp_client_from_before_the_table_was_loaded_reaches_a_task(container: Container) -> None:
    """The namespace has flows already, like a container's for the engine's resolver."""
    with entered(container.netns), Nft() as nft:
        nft.run(
            "add table ip engine; add chain ip engine out { type nat hook output priority -100; }; "
            "add rule ip engine out ip daddr 127.0.0.11 dnat to 127.0.0.1"
        )
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sender.settimeout(3)
        sender.sendto(b"lost", (VIP, 80))
        with Conntrack() as found:
            assert found.count() == 1
    with sender, container.server(ADDRS[0], socket.SOCK_DGRAM):
        service = await started(container, ADDRS[0])
        try:
            sender.sendto(b"?", (VIP, 80))
            assert sender.recv(100).decode() == ADDRS[0]
        finally:
            await service.stop()


async def test_flows_are_searched_only_in_containers_that_may_have_some(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks: list[Any] = []
    forget = Conntrack.delete
    monkeypatch.setattr(Conntrack, "delete", lambda *a, **how: looks.append(how) or forget(*a, **how))
    service = await started(container, *ADDRS)

    async def withdraw_and_count() -> int:
        looks.clear()
        await service.apply(state(ADDRS[0]))
        await service.apply(state(*ADDRS))
        return len(looks)

    try:
        with container.server(ADDRS[0]), container.server(ADDRS[1]):
            await withdraw_and_count()
            assert container.connect(VIP) in ADDRS
            assert await withdraw_and_count() == 0, "a connection needs none to be forgotten"
        with entered(container.netns), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            sender.sendto(b"?", (VIP, 80))
        assert await withdraw_and_count() > 0
    finally:
        await service.stop()


async def test_a_udp_client_leaves_a_lost_task_also_if_its_flow_could_not_be_forgotten_at_once(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = await started(container, ADDRS[0])
    forget, refusals = Conntrack.delete, [OverlayError("the dump was interrupted")]

    def refused_once(*args: Any, **how: Any) -> Any:
        if refusals:
            raise refusals.pop()
        return forget(*args, **how)

    monkeypatch.setattr(Conntrack, "delete", refused_once)
    try:
        with entered(container.netns):
            sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sender.settimeout(3)
        with sender, container.server(ADDRS[1], socket.SOCK_DGRAM):
            sender.sendto(b"?", (VIP, 80))
            await service.apply(state(ADDRS[1], ending=()))
            assert not refusals
            await service.check()
            sender.sendto(b"?", (VIP, 80))
            assert sender.recv(100).decode() == ADDRS[1]
    finally:
        await service.stop()
