"""Virtual IPs in real network namespaces."""

import asyncio
import os
import random

import pytest
from support.managers import eventually
from support.vips import ADDRS, VIP, Container, bring, state
from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.vips.batch import ClientContainer, TableJob, apply_batch
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace, NamespaceGone
from pyswarm.overlay.vips.plan import TABLE, VipTable
from pyswarm.overlay.vips.service import VipService

pytestmark = pytest.mark.integration_netns


def test_a_virtual_ip_reaches_each_of_its_tasks(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    assert namespace.read() is None
    bring(namespace, {VIP: ADDRS}, None)
    assert namespace.read() == {VIP: ADDRS}
    with container.server(ADDRS[0]), container.server(ADDRS[1]):
        assert {container.connect(VIP) for _ in range(40)} == set(ADDRS)
        bring(namespace, {VIP: ADDRS[1:]}, {VIP: ADDRS})
        assert {container.connect(VIP) for _ in range(10)} == {ADDRS[1]}


def test_a_virtual_ip_without_tasks_refuses_connections_at_once(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    bring(namespace, {VIP: ()}, None)
    assert namespace.read() == {VIP: ()}
    with pytest.raises(ConnectionRefusedError):
        container.connect(VIP)
    bring(namespace, {VIP: ADDRS[:1]}, {VIP: ()})
    with container.server(ADDRS[0]):
        assert container.connect(VIP) == ADDRS[0]


def test_a_table_that_cannot_be_loaded_is_recorded_as_a_failure(
    container: Container, failures: FailureRecord
) -> None:
    client = ClientContainer(frozenset({"10.9.0.99"}), frozenset({"app"}), container.pid)
    apply_batch([TableJob("t1", client, {VIP: ADDRS}, 0)], frozenset(), lambda _client_id: None)
    (failing,) = failures.failing()
    assert (failing.failed_object.id, "none of the container's addresses" in failing.error) == ("t1", True)


def test_a_client_behind_the_container_reaches_its_virtual_ips(container: Container) -> None:
    namespace = Namespace.of_process(container.pid, ADDRS)
    client = Container(addrs=())
    try:
        tunnel = f"ip link add tunnel up type veth peer name tunnel netns {client.pid}"
        assert container.start("sh", "-ec", f"{tunnel}; ip addr add 192.0.2.1/24 dev tunnel").wait() == 0
        route = "ip addr add 192.0.2.2/24 dev tunnel; ip link set tunnel up; ip route add default via 192.0.2.1"
        assert client.start("sh", "-ec", route).wait() == 0
        bring(namespace, {VIP: ()}, None)
        with pytest.raises(ConnectionRefusedError):
            client.connect(VIP)
        bring(namespace, {VIP: ADDRS[:1]}, {VIP: ()})
        with container.server(ADDRS[0]):
            assert client.connect(VIP) == ADDRS[0]
    finally:
        client.end()


async def test_more_containers_than_fit_into_a_batch_are_loaded(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.overlay.vips.service.BATCH", 2)
    others = [Container() for _ in range(4)]
    loaded: list[str] = []
    service = VipService(None, loaded.append)
    await service.start()
    try:
        for number, each in enumerate([container, *others]):
            service.set_client(f"t{number}", ADDRS, ["app"], each.pid)
        for addrs in (ADDRS[:1], ADDRS, ADDRS[1:]):
            await service.apply(state(*addrs))
            assert {f"t{number}" for number in range(5)} == set(loaded)
            for each in (container, *others):
                namespace = await asyncio.to_thread(Namespace.of_process, each.pid, ADDRS)
                assert namespace.read() == {VIP: addrs}
    finally:
        await service.stop()
        for each in others:
            each.end()


async def test_while_many_tasks_are_added_a_table_follows_later(
    container: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.overlay.vips.service._ADDITION_S", 0.1)  # as if there were many containers
    clock = VirtualClock()
    service = VipService(None, lambda _client: None, clock=clock)
    await service.start()
    service.set_client("t1", ADDRS, ["app"], container.pid)
    namespace = Namespace.of_process(container.pid, ADDRS)
    more = (*ADDRS, "10.9.0.7")

    def held() -> tuple[str, ...]:
        return tuple(sorted((namespace.read() or {})[VIP]))

    try:
        for ready, there in ((ADDRS[:1], ADDRS[:1]), (ADDRS, ADDRS), (more, ADDRS), (more[1:], more[1:])):
            await service.apply(state(*ready))
            assert held() == there, "only a further task waits"
        await service.apply(state(*more))
        assert held() == more[1:]
        await clock.advance(6)
        await eventually(lambda: held() == more, "it follows")
    finally:
        await service.stop()


def test_a_changed_table_equals_one_loaded_whole(container: Container) -> None:
    """Whatever the table had before, and with so many tasks that they take several messages."""
    draw = random.Random(3)
    addrs = [f"10.{high}.{low // 200}.{low % 200 + 1}" for high in (1, 2) for low in range(1100)]
    namespace, other = Namespace.of_process(container.pid, ADDRS), Container()
    try:
        fresh = Namespace.of_process(other.pid, ADDRS)
        have: VipTable = {}
        bring(namespace, have, None)
        for count in (0, 1, 2, 3, 30, 2200, 5, 1):
            want = {
                f"10.9.1.{n}": tuple(draw.sample(addrs, draw.choice((0, count)))) for n in draw.sample(range(9), 4)
            }
            assert not namespace.bring(want, have, VipMessages()), "it is not recreated"
            bring(fresh, want, None)
            assert namespace.read() == want
            assert listing(container) == listing(other)
            have = want
    finally:
        other.end()


def test_nftables_reproduces_our_table_from_its_listing(container: Container) -> None:
    """This shows that nftables understands the messages as they are meant."""
    bring(Namespace.of_process(container.pid, ADDRS), {VIP: ADDRS, "10.9.1.9": ()}, None)
    before = listing(container)
    with entered(container.netns), Nft() as nft:
        text = nft.run(f"list table ip {TABLE}")
        nft.run(f"delete table ip {TABLE}\n{text}")
    assert listing(container) == before
    assert "reject with tcp reset" in text


def listing(container: Container) -> list[str]:
    """The lines of its table; what was made first comes first there."""
    with entered(container.netns), Nft() as nft:
        return sorted(nft.run(f"list table ip {TABLE}").splitlines())


def test_only_the_network_namespace_of_the_container_is_changed(container: Container) -> None:
    with pytest.raises(OverlayError, match="none of the container's addresses"):
        Namespace.of_process(container.pid, ["10.9.0.99"])
    with pytest.raises(OverlayError, match="no network namespace of its own"):
        Namespace.of_process(os.getpid(), ADDRS)
    namespace = Namespace.of_process(container.pid, ADDRS)
    container.end()
    with pytest.raises(NamespaceGone):
        namespace.read()
