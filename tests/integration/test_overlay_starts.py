"""Tables of virtual IPs and of DNS that are loaded before anything runs in a network namespace."""

import asyncio
import os
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from support.env import require_binary, require_root
from support.managers import eventually
from support.overlay_net import Space, run

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.dns.containers import ContainerListeners
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.linux import dnsredirect
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.sandboxes import Sandboxes
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace
from pyswarm.overlay.vips.plan import VipTable
from pyswarm.overlay.vips.service import VipService

pytestmark = [pytest.mark.integration_netns, pytest.mark.usefixtures("machine")]
ADDR, OTHER, VIP = "10.9.7.5", "10.9.7.6", "10.9.7.250"
TABLE: VipTable = {VIP: (ADDR,)}


class Sandbox(Space):
    """A network namespace as an engine makes it: kept by a mount, with an interface to this host, without a
    process."""

    def __init__(self, number: int = 0) -> None:
        super().__init__(f"pswt{os.getpid()}-{number}")
        self.path = f"/run/netns/{self.name}"
        self._outside = f"pt{os.getpid() % 1_000_000}x{number}"
        run(*f"ip link add {self._outside} type veth peer name eth0 netns {self.name}".split())

    def give(self, addr: str) -> None:
        run("ip", "link", "set", self._outside, "up")
        self.ip("addr", "add", f"{addr}/24", "dev", "eth0")
        self.ip("link", "set", "eth0", "up")

    def remove(self) -> None:
        run("ip", "link", "del", self._outside)
        run("ip", "netns", "del", self.name)


@pytest.fixture
def sandboxes() -> Iterator[tuple[Sandbox, Sandbox]]:
    require_root()
    require_binary("ip", "nft")
    with ExitStack() as stack:
        made = Sandbox(0), Sandbox(1)
        for each in made:
            stack.callback(each.remove)
        yield made


def state() -> OverlayState:
    """One service that is reached at VIP and has one task."""
    return OverlayState(
        endpoints={("app", ADDR): EndpointEntry(ADDR, "app", ADDR, "", "node", "s", "web", 1, True)},
        services={"s": ServiceEntry("s", "web", networks=(ServiceNetwork("app", VIP),))},
    )


def table_of(sandbox: Sandbox, addr: str) -> VipTable | None:
    return Namespace(sandbox.path, [addr]).read()


async def test_the_table_of_virtual_ips_is_loaded_before_a_container_has_a_process(
    sandboxes: tuple[Sandbox, Sandbox],
) -> None:
    expected, other = sandboxes
    loaded: list[str] = []
    service = VipService(None, loaded.append)
    await service.start()
    try:
        service.set_client("t1", [ADDR], ["app"], 0)
        await service.apply(state())
        other.give(OTHER)
        expected.give(ADDR)
        await eventually(lambda: loaded == ["t1"], "the table is loaded")
        assert table_of(expected, ADDR) == TABLE
        assert table_of(other, OTHER) is None
        # A container that failed to start, and is started again, has the same address in another namespace.
        service.forget_client("t1")
        service.set_client("t1", [ADDR], ["app"], 0)
        other.give(ADDR)
        await eventually(lambda: table_of(other, ADDR) == TABLE, "the second table is loaded")
    finally:
        await service.stop()


async def test_a_table_that_was_loaded_early_is_not_read_when_the_container_runs(
    sandboxes: tuple[Sandbox, Sandbox], monkeypatch: pytest.MonkeyPatch
) -> None:
    sandbox, loaded, read = sandboxes[0], list[str](), list[str]()
    service = VipService(None, loaded.append)
    await service.start()
    process = await asyncio.create_subprocess_exec("nsenter", f"--net={sandbox.path}", "sleep", "60")
    try:
        service.set_client("t1", [ADDR], ["app"], 0)
        await service.apply(state())
        sandbox.give(ADDR)
        await eventually(lambda: loaded == ["t1"], "the table is loaded")
        namespace = os.stat(sandbox.path).st_ino
        await eventually(
            lambda: os.stat(f"/proc/{process.pid}/ns/net").st_ino == namespace, "the process runs there"
        )
        monkeypatch.setattr(Namespace, "read", lambda _self: read.append("again"))
        service.set_client("t1", [ADDR], ["app"], process.pid)
        await eventually(lambda: loaded == ["t1", "t1"], "it is known to run")
        assert not read
    finally:
        process.kill()
        await process.wait()
        await service.stop()


async def test_queries_are_redirected_before_a_container_has_a_process(sandboxes: tuple[Sandbox, Sandbox]) -> None:
    def is_redirected(sandbox: Sandbox) -> bool:
        return dnsredirect.TABLE in run("nsenter", f"--net={sandbox.path}", "nft", "list", "tables")

    metrics = DnsMetrics(None)
    listeners = ContainerListeners(Resolver(Upstream(tuple), metrics, own_addr=""), metrics, SystemClock())
    await listeners.start()
    try:
        listeners.set_client("t1", [ADDR], 0)
        for sandbox, addr in zip(sandboxes, (OTHER, ADDR), strict=True):
            sandbox.ip("link", "set", "lo", "up")
            sandbox.give(addr)
        await eventually(lambda: is_redirected(sandboxes[1]), "its queries are redirected")
        assert not is_redirected(sandboxes[0])
    finally:
        await listeners.stop()


def test_a_namespace_that_is_gone_is_not_taken_for_its_file() -> None:
    """An engine removes the file up to a minute later, and the next namespace may have the same number."""
    require_root()
    require_binary("ip")
    sandbox, finder = Sandbox(2), Sandboxes()
    try:
        sandbox.give(ADDR)
        number = next(number for addr, number in finder.given() if addr == ADDR)
        for _ in range(2):
            assert finder.path_of(number) == sandbox.path
        run("umount", sandbox.path)
        assert finder.path_of(number) is None
    finally:
        finder.free()
        os.unlink(sandbox.path)


def test_a_connection_that_began_before_the_table_was_loaded_succeeds(sandboxes: tuple[Sandbox, Sandbox]) -> None:
    """A process was faster than its table, so its first packet waits for an ARP answer that never comes."""
    sandbox = sandboxes[0]
    sandbox.give(ADDR)
    with entered(sandbox.path):
        listener = socket.create_server((ADDR, 80))
        client = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    with listener, client:
        client.setblocking(False)
        with pytest.raises(BlockingIOError):
            client.connect((VIP, 80))
        namespace = Namespace(sandbox.path, [ADDR])
        namespace.bring(TABLE, None, VipMessages())
        namespace.forget_early(TABLE)
        # The kernel gives up on ARP after 3 s; TCP repeats the packet after 1 s.
        assert select.select([], [client], [], 10)[1]
        assert client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0, "the task answers"
