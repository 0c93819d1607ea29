"""When the kernel's reports are read, and what happens when some were lost."""

import asyncio
import errno
import socket
import struct
from typing import Any

import pytest

from pyswarm.overlay.coordination.nftmonitor import NftMonitor
from pyswarm.overlay.forwarding.monitor import Monitor, WatchedDevices
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.notifications import KernelNotifications
from pyswarm.overlay.linux.routing import RTM_DELROUTE
from pyswarm.overlay.types.mesh import MeshRoute
from pyswarm.overlay.types.names import ROUTE_PROTOCOL, TASKS_TABLE


class FullSocket:
    """Reports an overflow first, then has some more datagrams, like a netlink socket."""

    def __init__(self, *more: bytes) -> None:
        self.left = [OSError(errno.ENOBUFS, "No buffer space available"), *more]

    def recvmsg(self, _size: int, _ancillary: int) -> Any:
        if not self.left:
            raise BlockingIOError
        found = self.left.pop(0)
        if isinstance(found, OSError):
            raise found
        return found, [], 0, None


class Listener(KernelNotifications):
    def __init__(self, full: FullSocket) -> None:
        super().__init__(lambda: None)
        self._socket = full  # type: ignore[assignment]

    def received(self) -> list[bytes | None]:
        return [each if each is None else each[0] for each in self._received()]


def test_a_loss_is_told_once_everything_else_was_read() -> None:
    """The kernel goes on losing reports until then, and does not say so again."""
    listener = Listener(FullSocket(b"one", b"two"))
    assert listener.received() == [b"one", b"two", None]
    assert listener.received() == []


def test_a_loss_is_told_in_the_same_turn() -> None:
    """Otherwise nobody might ask again before the next change."""
    many = [b"more"] * 500
    assert Listener(FullSocket(*many)).received() == [*many, None]


def test_everything_is_compared_after_a_loss_of_reports_about_nftables() -> None:
    called: list[str] = []

    class Deafened(NftMonitor):
        def __init__(self) -> None:
            parts = ("mesh", "tables", "engine", "firewall")
            super().__init__(*(lambda part=part: called.append(part) for part in parts))
            self._socket = FullSocket()  # type: ignore[assignment]

        def read(self) -> None:
            self._readable()

    Deafened().read()
    assert sorted(called) == ["engine", "firewall", "mesh", "tables"]


class Judge(KernelNotifications):
    """Notes what it judges, as it comes in by a socket of its own."""

    def __init__(self) -> None:
        super().__init__(lambda: None)
        self._socket, self.kernel = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket.fileno(), self._readable)
        self.judged: list[bytes] = []
        self.news = asyncio.Event()

    def _matters(self, data: bytes) -> bool:
        self.judged.append(data)
        self.news.set()
        return False


async def test_reports_of_a_pass_are_judged_after_it() -> None:
    judge = Judge()
    try:
        judge.kernel.send(b"before")
        await judge.news.wait()
        judge.news.clear()
        with judge.held():
            judge.kernel.send(b"meanwhile")
            for _ in range(10):
                await asyncio.sleep(0)
            assert judge.judged == [b"before"]
        await judge.news.wait()
        assert judge.judged == [b"before", b"meanwhile"]
    finally:
        judge.stop()
        judge.kernel.close()


async def test_reports_that_follow_others_are_read_together() -> None:
    judge = Judge()
    try:
        judge.kernel.send(b"one")
        await judge.news.wait()
        judge.news.clear()
        for report in (b"two", b"three"):
            judge.kernel.send(report)
            for _ in range(3):
                await asyncio.sleep(0)
        assert judge.judged == [b"one"]
        await judge.news.wait()
        assert judge.judged == [b"one", b"two", b"three"]
    finally:
        judge.stop()
        judge.kernel.close()


async def test_a_listener_can_be_stopped_during_a_pass() -> None:
    judge = Judge()
    with judge.held():
        judge.stop()
    judge.kernel.close()


@pytest.mark.parametrize(("event", "compares"), [(None, True), (2, False), (4, True)])
def test_new_features_of_a_bridge_are_no_reason_to_compare_everything(event: int | None, compares: bool) -> None:
    """Linux 7.3 reports them (IFLA_EVENT_FEATURES, 2) for each container that starts."""
    body = struct.pack("=BxHiII", 0, 1, 5, 0, 0) + rtnetlink.attr(rtnetlink.IFLA_IFNAME, b"pswb4097\0")
    body += b"" if event is None else rtnetlink.attr(44, struct.pack("=I", event))
    assert Told(lambda: None).matters(rtnetlink.message(rtnetlink.RTM_NEWLINK, 0, 0, body)) is compares


class Told(Monitor):
    def matters(self, data: bytes) -> bool:
        return self._matters(data)


@pytest.mark.parametrize(
    ("routes", "compares"),
    [
        (frozenset({MeshRoute(TASKS_TABLE, "10.0.1.5", "169.254.224.2")}), True),
        (frozenset({MeshRoute(TASKS_TABLE, "10.0.1.6"), MeshRoute(TASKS_TABLE + 1, "10.0.1.5")}), False),
        (None, True),
    ],
)
def test_a_deleted_route_is_damage_only_if_it_may_be_needed(
    routes: frozenset[MeshRoute] | None, compares: bool
) -> None:
    watched, monitor = WatchedDevices(), Told(lambda: None)
    watched.routes = routes
    monitor.watch(watched)
    destination, table = 1, 15  # RTA_DST, RTA_TABLE
    body = struct.pack("=8BI", socket.AF_INET, 32, 0, 0, 0, ROUTE_PROTOCOL, 0, 1, 0)
    body += rtnetlink.attr(destination, socket.inet_aton("10.0.1.5"))
    body += rtnetlink.attr(table, struct.pack("=I", TASKS_TABLE))
    assert monitor.matters(rtnetlink.message(RTM_DELROUTE, 0, 0, body)) is compares
