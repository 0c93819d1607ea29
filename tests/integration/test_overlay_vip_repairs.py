"""Tables of virtual IPs that somebody else changes are repaired, in real network namespaces."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from support.managers import eventually
from support.vips import ADDRS, VIP, Container, bring, started, state

from pyswarm.overlay.coordination.nftmonitor import NftMonitor
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.rtnetlink import NETLINK_NETFILTER
from pyswarm.overlay.vips.namespace import Namespace
from pyswarm.overlay.vips.plan import TABLE, VipTable
from pyswarm.overlay.vips.service import VipService

pytestmark = pytest.mark.integration_netns


def command(*argv: str) -> None:
    """Runs a program in another process."""
    subprocess.run(argv, check=True, timeout=10)


def test_a_table_is_read_again_only_after_an_outside_change(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    both, last = {VIP: ADDRS}, {VIP: ADDRS[1:]}
    bring(namespace, both, None)
    assert not namespace.still_holds(both), "it was not looked at yet"
    namespace.read()
    bring(namespace, last, both)
    assert namespace.still_holds(last)
    assert not namespace.still_holds(both), "that was before"
    with entered(container.netns), Nft() as nft:
        nft.run("add table ip others")
    assert not namespace.still_holds(last)
    bring(namespace, both, last)
    assert not namespace.still_holds(both)
    assert namespace.read() == both
    assert namespace.still_holds(both)


def test_a_table_that_was_changed_from_outside_is_recreated(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    bring(namespace, {VIP: ADDRS[:1]}, None)
    for damage in (f"delete table ip {TABLE}", f"flush table ip {TABLE}", f"flush chain ip {TABLE} out"):
        with entered(container.netns), Nft() as nft:
            nft.run(damage)
        assert namespace.read() is None
        bring(namespace, {VIP: ADDRS[1:]}, namespace.read())
        assert namespace.read() == {VIP: ADDRS[1:]}
    with entered(container.netns), Nft() as nft:
        nft.run(f"delete table ip {TABLE}")
    bring(namespace, {VIP: ADDRS}, {VIP: ADDRS[1:]})
    assert namespace.read() == {VIP: ADDRS}


def test_a_table_that_nft_cannot_list_is_recreated(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    bring(namespace, {VIP: ADDRS}, None)
    with entered(container.netns):
        command("nft", f'add rule ip {TABLE} out oifname "a\udcffb" accept')
    assert (namespace.read(), namespace.is_misshapen) == (None, True)
    bring(namespace, {VIP: ADDRS}, None)
    assert namespace.read() == {VIP: ADDRS}


async def test_tables_of_virtual_ips_are_kept_and_repaired(container: Container) -> None:
    collectors = CollectorRegistry()
    loaded: list[str] = []
    service = VipService(collectors, loaded.append)
    await service.start()
    try:
        service.set_client("t1", ADDRS, ["app"], 0)
        await service.apply(state(ADDRS[0]))
        assert loaded == [], "it does not run yet"
        service.set_client("t1", ADDRS, ["app"], container.pid)
        await eventually(lambda: loaded == ["t1"], "the table is loaded")
        namespace = await asyncio.to_thread(Namespace.of_process, container.pid, ADDRS)
        assert namespace.read() == {VIP: ADDRS[:1]}
        await service.apply(state(*ADDRS))
        assert namespace.read() == {VIP: ADDRS}
        with entered(container.netns), Nft() as nft:
            nft.run("flush ruleset")
        service.resync()
        await eventually(lambda: collectors.get_sample_value("pyswarm_vip_repairs_total") == 1, "it is repaired")
        assert namespace.read() == {VIP: ADDRS}
    finally:
        await service.stop()
    # The next process finds the table in order, and repairs nothing.
    collectors = CollectorRegistry()
    second = VipService(collectors, loaded.append)
    await second.start()
    second.set_client("t1", ADDRS, ["app"], container.pid)
    await second.apply(state(ADDRS[1]))
    assert namespace.read() == {VIP: ADDRS[1:]}
    assert collectors.get_sample_value("pyswarm_vip_repairs_total") == 0
    container.end()
    second.resync()
    await second.apply(state(*ADDRS))
    assert collectors.get_sample_value("pyswarm_vip_failing") == 0
    second.forget_client("t1")
    await second.stop()


async def test_a_table_that_is_damaged_while_it_is_compared_is_repaired(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The comparison has seen the table whole, and ends after the report of the damage."""
    collectors = CollectorRegistry()
    service = await started(container, *ADDRS, collectors=collectors)
    loop, still_holds, damages = asyncio.get_running_loop(), Namespace.still_holds, ["flush ruleset"]

    async def report() -> None:
        service.resync()

    def overtaken(namespace: Namespace, have: VipTable) -> bool:
        held = still_holds(namespace, have)
        if damages:
            command("nsenter", f"--net={container.netns}", "nft", damages.pop())
            asyncio.run_coroutine_threadsafe(report(), loop).result(10)
        return held

    try:
        await service.check()
        monkeypatch.setattr(Namespace, "still_holds", overtaken)
        service.resync()
        await eventually(lambda: collectors.get_sample_value("pyswarm_vip_repairs_total") == 1, "it is repaired")
    finally:
        await service.stop()


@pytest.mark.usefixtures("machine")
async def test_the_kernel_reports_outside_changes_in_a_containers_namespace(container: Container) -> None:
    collectors = CollectorRegistry()
    service = await started(container, *ADDRS, collectors=collectors)
    looks = 0

    def damaged() -> None:
        nonlocal looks
        looks += 1
        service.damaged()

    monitor = NftMonitor(lambda: None, damaged, lambda: None, lambda: None)
    command("ip", "link", "add", "v0", "type", "veth", "peer", "name", "v1", "netns", str(container.pid))
    monitor.start()
    try:
        namespace = await asyncio.to_thread(Namespace.of_process, container.pid, ADDRS)
        await service.apply(state(ADDRS[0]))
        for number, damage in enumerate(("flush ruleset", f"flush chain ip {TABLE} out"), start=1):
            command("nsenter", f"--net={container.netns}", "nft", damage)
            await eventually(
                lambda number=number: collectors.get_sample_value("pyswarm_vip_repairs_total") == number,  # type: ignore[misc]
                "it is repaired",
            )
            assert namespace.read() == {VIP: ADDRS[:1]}
        assert looks == 2, "its own changes are no news to it"
    finally:
        monitor.stop()
        await service.stop()


async def test_a_table_of_another_form_is_replaced_if_no_service_is_left(container: Container) -> None:
    with entered(container.netns), Nft() as nft:
        nft.run(f"add table ip {TABLE}; add set ip {TABLE} refused {{ type ipv4_addr; elements = {{ {VIP} }}; }}")
    service = VipService(None, lambda _client: None)
    await service.start()
    service.set_client("t1", ADDRS, ["app"], container.pid)
    try:
        await service.apply(OverlayState())
        assert Namespace.of_process(container.pid, ADDRS).read() == {}
    finally:
        await service.stop()


def netfilter_sockets(netns: str) -> set[str]:
    """Returns the inodes of the netfilter sockets that processes have open in a network namespace."""
    with entered(netns):
        rows = [line.split() for line in Path("/proc/thread-self/net/netlink").read_text().splitlines()[1:]]
    return {
        inode for _, protocol, port_id, *_, inode in rows if int(protocol) == NETLINK_NETFILTER and int(port_id)
    }


@pytest.mark.parametrize("end", ["forgotten", "restarted", "unreported"])
async def test_a_container_has_one_socket_which_ends_with_it(container: Container, end: str) -> None:
    service, restarted = await started(container, *ADDRS), Container()
    held = os.open(container.netns, os.O_RDONLY)
    netns = f"/proc/self/fd/{held}"
    try:
        (first,) = netfilter_sockets(netns)
        await service.apply(state(ADDRS[0]))
        assert netfilter_sockets(netns) == {first}
        container.end()
        if end == "forgotten":
            service.forget_client("t1")
        elif end == "restarted":
            service.set_client("t1", ADDRS, ["app"], restarted.pid)
            await service.apply(state(ADDRS[1]))
            assert Namespace.of_process(restarted.pid, ADDRS).read() == {VIP: ADDRS[1:]}
        else:
            service.resync()
        await eventually(lambda: not netfilter_sockets(netns), "the socket is closed")
    finally:
        os.close(held)
        restarted.end()
        await service.stop()
