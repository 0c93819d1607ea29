"""What the passes over networks and published ports bring to the kernel."""

import asyncio
import threading

import pytest
from msgspec.structs import replace
from support.agents import until
from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    PublishedPort,
    ServiceEntry,
    Synced,
)
from pyswarm.overlay.forwarding.monitor import Monitor, WatchedDevices
from pyswarm.overlay.forwarding.reconcile import NetworkOutcome
from pyswarm.overlay.forwarding.service import Forwarding
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.mesh.flows import StaleFlows
from pyswarm.overlay.mesh.reconcile import MeshOutcome
from pyswarm.overlay.mesh.service import MeshService
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.reporting.repairs import Repairs
from pyswarm.overlay.state.applied import AppliedState
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import UpdateOrder
from pyswarm.overlay.types.network import LocalNetwork
from pyswarm.overlay.types.proxy import ProxyRoute

RETRY_S = 5.0
NETWORK = LocalNetwork("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)
WITHOUT_SERVICES = OverlayState(networks={"n": NetworkEntry("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)})
WITH_A_PORT = replace(
    WITHOUT_SERVICES,
    endpoints={
        ("n", "t"): EndpointEntry("t", "n", "10.0.0.5", "02:42:0a:00:00:05", "h2", "s", "web", 1, ready=True)
    },
    services={"s": ServiceEntry("s", "web", ports=(PublishedPort("tcp", 80, 80),))},
)


class Networks:
    """Stands for the reconciler. What is in ``failures`` fails. ``looks`` counts comparisons with the kernel."""

    def __init__(self):
        self.failures, self.looks = {}, 0

    def run(self, _state, _networks):
        self.looks += 1
        return self.follow()

    def follow(self, *_):
        return NetworkOutcome(failures=self.failures)

    def watched(self):
        return WatchedDevices()

    def applied_entries(self):
        return ()

    def close(self):
        pass


class FakeReconciler:
    """Stands for the mesh's keeper, and remembers what it was brought to last. ``refusals`` are raised when it is
    to be removed, ``failure`` at each pass."""

    publications = proxy_routes = ()

    def __init__(self):
        self.state, self.guarded, self.refusals, self.removed = None, frozenset(), [], False
        self.failure = None
        #: A search for flows lasts until this is set.
        self.searches_end = threading.Event()
        self.routes = None
        self.flows = StaleFlows(lambda *_searches: self.searches_end.wait(10))

    def run(self, state, _addrs, guarded, *, compare):
        if self.failure is not None:
            raise self.failure
        self.state, self.guarded = state, guarded
        return MeshOutcome()

    def watched(self):
        return {}

    def remove(self):
        if self.refusals:
            raise self.refusals.pop()
        self.removed = True


class Host:
    """A host whose kernel is these two."""

    def __init__(self, clock=None, thread=None):
        clock, metrics, thread = clock or SystemClock(), OverlayMetrics(None), thread or KernelThread("test")
        self.thread, self.desired, self.networks = thread, DesiredState(), Networks()
        self.reconciler = FakeReconciler()
        self.applied_state, self.told = AppliedState(lambda fence, _asked: self.told.append(fence)), []
        self.forwarding = Forwarding(
            clock=clock,
            thread=thread,
            reconciler=self.networks,
            mesh=MeshService(self.reconciler, thread.run),
            desired=self.desired,
            order=UpdateOrder(),
            on_routes=self._on_routes,
            metrics=metrics,
            repairs=Repairs(clock, metrics),
            longest_retry_s=30.0,
        )
        self.routes = None

    def _on_routes(self, routes, synced):
        self.routes = routes
        self.applied_state.ports_applied(synced)


@pytest.fixture
def host():
    made = Host()
    made.thread.start()
    yield made
    made.thread.stop()


async def test_names_that_are_behind_do_not_bring_back_ports_of_a_removed_service(host) -> None:
    host.desired.take(WITH_A_PORT)
    await host.forwarding.attach(NETWORK)
    host.desired.take(WITHOUT_SERVICES)
    # Names and virtual IPs still follow the state before.
    await host.forwarding.make_entries(WITH_A_PORT)
    assert host.reconciler.state is host.desired.state


@pytest.mark.parametrize(
    ("before", "needs_pass"),
    [
        (WITHOUT_SERVICES, False),
        (replace(WITH_A_PORT, endpoints={}), True),
        (replace(WITHOUT_SERVICES, nodes={"h1": NodeEntry("h1", "h1", "192.0.2.1", encrypted=True)}), True),
        (
            replace(
                WITHOUT_SERVICES, endpoints={("n", "t"): replace(WITH_A_PORT.endpoints["n", "t"], http_port=80)}
            ),
            True,
        ),
    ],
    ids=["plain", "published", "encrypted", "proxied"],
)
async def test_other_tasks_cause_a_pass_only_if_the_mesh_can_depend_on_them(host, before, needs_pass) -> None:
    mesh, after = MeshService(host.reconciler, host.thread.run), replace(before, endpoints=WITH_A_PORT.endpoints)
    assert await mesh.reconcile(before, compare=False)
    assert bool(await mesh.reconcile(after, compare=False)) == needs_pass
    mesh.guard(NETWORK.vni)
    assert await mesh.reconcile(after, compare=False)
    host.reconciler.failure = OverlayError("netlink failed")
    for compare in (True, False):
        with pytest.raises(OverlayError):
            await mesh.reconcile(after, compare=compare)


async def test_frames_of_another_program_with_the_same_vni_are_not_refused_after_a_failed_join(host) -> None:
    host.desired.take(WITHOUT_SERVICES)
    host.networks.failures = {"n": OverlayError("VNI 4097 belongs to another device")}
    with pytest.raises(OverlayError, match="VNI 4097"):
        await host.forwarding.attach(NETWORK)
    assert host.reconciler.guarded == {NETWORK.vni}, "before it was tried"
    await host.forwarding.check()
    assert not host.reconciler.guarded


async def test_published_ports_that_could_not_be_removed_are_removed_the_next_time(host) -> None:
    host.desired.take(WITH_A_PORT)
    host.reconciler.refusals = [OverlayError("iptables refused it")]
    with pytest.raises(OverlayError):
        await host.forwarding.leave()
    await host.forwarding.check()
    assert host.reconciler.state is None, "no pass brings them back"
    await host.forwarding.leave()
    assert host.reconciler.removed


class SlowKernel(VirtualClock, KernelThread):
    """The thread for calls to the kernel, and a clock, of which each call takes a second."""

    def __init__(self):
        VirtualClock.__init__(self)
        KernelThread.__init__(self, "test")
        self.calls = 0

    def monotonic(self):
        return super().monotonic() + self.calls

    async def run(self, work, _afterwards=None):
        self.calls += 1
        return work()


@pytest.fixture
async def clock():
    return SlowKernel()


@pytest.fixture
async def following(clock, monkeypatch):
    """A host that follows its desired state, in virtual time. It hears nothing of this machine's kernel."""
    monkeypatch.setattr(Monitor, "start", lambda _self: None)
    made = Host(clock, clock)
    await made.forwarding.start()
    yield made
    made.reconciler.searches_end.set()
    await made.forwarding.stop()


async def test_published_ports_follow_a_withdrawn_task_at_once_though_many_others_start(following, clock) -> None:
    async def bring(number: int, *, at_once: bool = False) -> OverlayState:
        following.desired.take(replace(WITH_A_PORT, nodes={str(number): NodeEntry(str(number), "", "")}))
        following.forwarding.follow(at_once=at_once)
        await clock.settle()
        return following.desired.state

    first = await bring(1, at_once=True)
    assert following.reconciler.state is first
    await bring(2)
    assert following.reconciler.state is first, "a stream of new tasks is followed with pauses"
    withdrawn = await bring(3, at_once=True)
    assert following.reconciler.state is withdrawn
    last = await bring(4)
    assert following.reconciler.state is withdrawn, "the next ones wait again"
    await clock.advance(1)
    assert following.reconciler.state is last


async def test_the_kernel_is_looked_at_after_an_outside_change_though_the_state_is_followed(
    following, clock
) -> None:
    following.desired.take(WITH_A_PORT)
    following.forwarding.follow()
    await clock.advance(1)
    looks = following.networks.looks
    following.forwarding.follow()
    await clock.advance(1)
    assert following.networks.looks == looks, "it is followed"
    following.forwarding.resync()
    await clock.advance(1)
    assert following.networks.looks == looks + 1


async def test_a_state_is_not_in_effect_while_published_ports_cannot_be_put_in_order(following, clock) -> None:
    following.reconciler.failure = OverlayError("nftables refused it")
    for number in (1, 2):
        synced = Synced((1, number))
        following.applied_state.names_applied(synced)
        following.desired.take(replace(WITH_A_PORT, synced=synced))
        following.forwarding.follow(at_once=True)
        await clock.settle()
    assert following.told == []
    following.reconciler.failure = None
    await clock.advance(RETRY_S)
    assert following.told == [(1, 2)]


async def test_the_kernels_reports_do_not_repeat_a_failing_pass_without_a_pause(following, clock) -> None:
    following.reconciler.failure = OverlayError("nftables refused it")
    following.desired.take(WITH_A_PORT)
    for _ in range(100):  # until the pause between the retries has grown
        await clock.advance(0.1)
        following.forwarding.resync()
    looks = following.networks.looks
    for _ in range(50):
        await clock.advance(0.1)
        following.forwarding.resync()
    assert following.networks.looks - looks <= 7


async def test_a_pass_does_not_wait_behind_the_search_of_a_container_that_stops(host, monkeypatch):
    ends = threading.Event()
    monkeypatch.setattr("pyswarm.overlay.forwarding.service.delete_flows", lambda _search: ends.wait(10))
    stop = asyncio.ensure_future(host.forwarding.forget_ended(["10.0.0.2"]))
    await asyncio.sleep(0)  # it has begun
    host.desired.take(WITH_A_PORT)
    await host.forwarding.attach(NETWORK)
    assert not stop.done()
    ends.set()
    await stop


@pytest.mark.parametrize("does_shared_search_fail", [False, True])
async def test_containers_that_stop_during_a_search_share_the_next(host, monkeypatch, does_shared_search_fail):
    ends, searched = threading.Event(), []

    def delete(*searches):
        searched.append([search.routed_to for search in searches])
        ends.wait(10)
        if does_shared_search_fail and len(searches) == 2:
            raise OverlayError("no buffer space")

    monkeypatch.setattr("pyswarm.overlay.forwarding.service.delete_flows", delete)
    first, second, third = "10.0.0.2", "10.0.0.3", "10.0.0.4"
    stops = asyncio.gather(*(host.forwarding.forget_ended([addr]) for addr in (first, second, third)))
    await asyncio.sleep(0)  # all have begun
    ends.set()
    await stops
    assert searched == [[first], [second, third], *([[third]] if does_shared_search_fail else [])]


async def test_the_next_task_is_withdrawn_while_flows_are_searched_and_the_leader_is_told_after(following, clock):
    following.reconciler.flows.changed(in_doubt=True)
    for number in (1, 2):
        synced = Synced((1, number))
        following.applied_state.names_applied(synced)
        nodes = {str(number): NodeEntry(str(number), "", "")}
        following.desired.take(replace(WITH_A_PORT, nodes=nodes, synced=synced))
        following.forwarding.follow(at_once=True)
        await clock.settle()
        assert following.reconciler.state is following.desired.state
    assert following.told == []
    following.reconciler.searches_end.set()
    await until(lambda: (1, 2) in following.told, "the report")


async def test_the_proxy_gets_the_routes_that_are_in_place_even_if_a_part_of_the_mesh_fails(following, clock):
    following.reconciler.failure = OverlayError("the tunnel is missing")
    following.reconciler.proxy_routes = (ProxyRoute("s", "web", ()),)
    following.desired.take(WITH_A_PORT)
    following.forwarding.follow(at_once=True)
    await clock.settle()
    assert following.routes == following.reconciler.proxy_routes
