"""Bandwidth limits on real devices: how exact they are, that all interfaces share them, and that they are
repaired."""

import asyncio
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial

import pytest
from prometheus_client import CollectorRegistry
from support.agents import until
from support.bad_objects import failing_objects, plant_bug
from support.env import require_binary

from pyswarm.common.types import Finding
from pyswarm.overlay.shaping import service as shaping
from pyswarm.overlay.shaping.plan import IN, OUT, BandwidthLimits, device_name
from pyswarm.overlay.shaping.service import LimitedContainer, ShapingService, bring_all
from pyswarm.overlay.shaping.traffic_control import space_of

TASK = "shaped-task"
#: The part of a full Ethernet frame that is payload of TCP with timestamps.
PAYLOAD_SHARE = 1448 / 1514
_SINK = """
import socket, time
server = socket.create_server(("", 0)); print(server.getsockname()[1], flush=True)
while True:
    conn, _ = server.accept()
    if conn.recv(1) == b"s":
        end = time.monotonic() + float(conn.recv(8).decode())
        while time.monotonic() < end:
            conn.sendall(bytes(65536))
    else:
        total, started = 0, time.monotonic()
        while data := conn.recv(1 << 20):
            total += len(data)
        conn.sendall(str(total * 8 / (time.monotonic() - started)).encode())
    conn.close()
"""


def sh(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


class Container:
    """A network namespace with two interfaces, and a process that receives or sends on command."""

    def __init__(self, name: str) -> None:
        self.name, self.veths = name, ("veth0", "veth1", "veth2")
        sh("ip", "netns", "add", name)
        for number in (0, 1):
            veth, inside = self.veths[number], f"eth{number}"
            sh("ip", "link", "add", veth, "type", "veth", "peer", "name", inside, "netns", name)
            sh("ip", "addr", "add", f"10.213.{number}.1/24", "dev", veth)
            sh("ip", "link", "set", veth, "up")
            sh("ip", "-n", name, "addr", "add", f"10.213.{number}.2/24", "dev", inside)
            sh("ip", "-n", name, "link", "set", inside, "up")
        self.sinks = [
            subprocess.Popen(
                ["ip", "netns", "exec", self.name, sys.executable, "-c", _SINK], stdout=subprocess.PIPE, text=True
            )
            for _ in range(2)
        ]
        self.ports = [int(sink.stdout.readline()) for sink in self.sinks if sink.stdout is not None]
        self.pid = self.sinks[0].pid

    def stop(self) -> None:
        for sink in self.sinks:
            sink.kill()
            sink.wait()

    def end(self) -> None:
        self.stop()
        subprocess.run(["ip", "netns", "del", self.name], check=False, capture_output=True)


@pytest.fixture
def container(machine: None, token: str) -> Iterator[Container]:
    require_binary("tc")
    made = Container(f"{token}c")
    yield made
    made.end()


@pytest.fixture
def repaired() -> list[Finding]:
    """What the service reports as repaired."""
    return []


@pytest.fixture
async def service(container: Container, repaired: list[Finding]) -> AsyncIterator[ShapingService]:
    made = ShapingService(CollectorRegistry(), repaired.extend)
    await made.start()
    yield made
    await made.stop()


def received_bps(addr: str, port: int, seconds: float) -> float:
    """What the container sends, as the host receives it, from the first byte to the last."""
    with socket.create_connection((addr, port)) as conn:
        conn.sendall(b"s" + f"{seconds:8.3f}".encode())
        started, total = time.monotonic(), 0
        while data := conn.recv(1 << 20):
            total += len(data)
        return total * 8 / (time.monotonic() - started)


def sent_bps(addr: str, port: int, seconds: float) -> float:
    """What the host sends, as the container receives it, from the first byte to the last."""
    with socket.create_connection((addr, port)) as conn:
        conn.sendall(b"r")
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            conn.sendall(bytes(65536))
        conn.shutdown(socket.SHUT_WR)
        return float(conn.recv(100))


def rules(container: Container) -> str:
    shown = [sh("tc", "qdisc", "show", "dev", device_name(TASK, way)) for way in (IN, OUT)]
    for number in (0, 1):
        shown += [sh("tc", "filter", "show", "dev", container.veths[number], way) for way in ("ingress", "egress")]
    return "\n".join(shown)


def gone() -> bool:
    shown = sh("ip", "-o", "link")
    return not any(device_name(TASK, way) in shown for way in (IN, OUT))


def complete(container: Container) -> bool:
    shown = rules(container)
    return shown.count("qdisc tbf") == 2 and shown.count("Redirect to device") == 4


@pytest.mark.parametrize("mbit", [10, 100])
async def test_a_limit_is_kept_within_six_percent_both_ways(
    service: ShapingService, container: Container, mbit: int
) -> None:
    await service.limit(TASK, container.pid, BandwidthLimits(mbit * 10**6, 2 * mbit * 10**6))
    # The container sends what the host receives.
    for measure, factor in ((received_bps, 2), (sent_bps, 1)):
        once = partial(asyncio.to_thread, measure, "10.213.0.2", container.ports[0], 2.5)
        await assert_rate(once, factor * mbit * 10**6, 0.06)


async def assert_rate(measure: Callable[[], Awaitable[float]], limit_bps: float, tolerance: float) -> None:
    """Passes if one of five measurements is that near to the limit. On a busy machine the measuring process may be
    delayed between two readings of the clock; a wrong limit is wrong each time."""
    wanted = pytest.approx(limit_bps * PAYLOAD_SHARE, rel=tolerance)
    found = []
    while len(found) < 5:
        found.append(await measure())
        if found[-1] == wanted:
            return
    raise AssertionError(f"{found} of {wanted}")


async def test_all_interfaces_of_a_container_share_its_bandwidth_limit(
    service: ShapingService, container: Container
) -> None:
    await service.limit(TASK, container.pid, BandwidthLimits(egress_bps=20_000_000))

    async def both() -> float:
        through = (
            asyncio.to_thread(received_bps, f"10.213.{number}.2", container.ports[number], 2.5)
            for number in (0, 1)
        )
        return sum(await asyncio.gather(*through))

    await assert_rate(both, 20_000_000, 0.1)


async def test_removed_limits_are_restored(
    service: ShapingService, container: Container, repaired: list[Finding]
) -> None:
    limits = BandwidthLimits(10_000_000, 20_000_000)
    await service.limit(TASK, container.pid, limits)
    assert complete(container), rules(container)
    space = space_of(container.pid)
    assert space is not None
    seen = await asyncio.to_thread(bring_all, {TASK: LimitedContainer(space, limits)})
    assert not seen.changed, "what is in place is left alone"
    for damage in (
        ("tc", "qdisc", "del", "dev", container.veths[0], "clsact"),
        ("tc", "qdisc", "del", "dev", device_name(TASK, IN), "root"),
        ("tc", "filter", "del", "dev", container.veths[1], "egress"),
        ("ip", "link", "del", device_name(TASK, OUT)),
    ):
        repaired.clear()
        sh(*damage)
        await until(lambda: _quiet(lambda: complete(container)), "limited")
        await until(lambda: bool(repaired), "said")
        assert {(finding.kind, finding.what) for finding in repaired} == {("limits", "wrong")}
    assert await service.check() == (1, [])
    sh("tc", "qdisc", "del", "dev", container.veths[0], "clsact")
    assert await service.check() == (1, [])
    assert complete(container), "a check repairs at once"


def _quiet(check: Callable[[], bool]) -> bool:
    try:
        return check()
    except subprocess.CalledProcessError:
        return False  # the device is not there yet


async def test_a_new_interface_is_limited_too(service: ShapingService, container: Container) -> None:
    await service.limit(TASK, container.pid, BandwidthLimits(10_000_000))
    sh("ip", "link", "add", container.veths[2], "type", "veth", "peer", "eth2", "netns", container.name)
    await until(
        lambda: "Redirect to device" in sh("tc", "filter", "show", "dev", container.veths[2], "egress"),
        "limited",
    )


async def test_devices_that_limit_bandwidth_are_removed_with_their_container(
    service: ShapingService, container: Container
) -> None:
    await service.limit(TASK, container.pid, BandwidthLimits(10_000_000, 10_000_000))
    assert space_of(container.pid) is not None
    container.stop()
    service.forget_client(TASK)
    await until(gone, "limited")


async def test_a_restarted_daemon_keeps_the_limits(container: Container) -> None:
    first = ShapingService(None, lambda _found: None)
    await first.start()
    await first.limit(TASK, container.pid, BandwidthLimits(10_000_000, 10_000_000))
    await first.stop()
    before = sh("ip", "-o", "link", "show", "type", "ifb")
    assert complete(container), rules(container)
    second = ShapingService(None, lambda _found: None)
    await second.start()
    try:
        await second.limit(TASK, container.pid, BandwidthLimits(10_000_000, 10_000_000))
        assert sh("ip", "-o", "link", "show", "type", "ifb") == before
    finally:
        container.stop()
        second.forget_client(TASK)
        await until(lambda: device_name(TASK, IN) not in sh("ip", "-o", "link"), "limited")
        await second.stop()


@pytest.mark.usefixtures("failures")
def test_a_bug_for_one_task_keeps_no_other_from_its_limits(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    space = space_of(container.pid)
    assert space is not None
    limited = LimitedContainer(space, BandwidthLimits(10**7, 10**7))
    plant_bug(monkeypatch, shaping, "plan_task", "poison")
    assert list(bring_all({"poison": limited, TASK: limited}).failures) == ["poison"]
    assert complete(container)
    assert failing_objects() == {("task", "poison")}
