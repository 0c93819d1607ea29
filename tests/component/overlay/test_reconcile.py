"""What the kernel is asked while a network follows the desired state."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pytest
from msgspec.structs import replace
from support.bad_objects import failing_objects, plant_bug

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, NodeEntry, OverlayState
from pyswarm.overlay.forwarding import plan, reconcile
from pyswarm.overlay.forwarding.reconcile import Reconciler
from pyswarm.overlay.linux.networks import Devices
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import KernelNetwork, LocalNetwork, NetworkOp, Underlay

NETWORK = LocalNetwork("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)


class Kernel:
    """Has no devices yet. ``looks`` counts how often it was asked for them; it refuses the next ``refusals``
    plans."""

    def __init__(self) -> None:
        self.looks = self.refusals = 0

    def underlay(self, addr: str) -> Underlay:
        return Underlay(addr, 1, 1500)

    def devices(self) -> Devices:
        self.looks += 1
        return Devices({}, {}, {})

    def network(self, _vni: int, _devices: Devices) -> KernelNetwork:
        return KernelNetwork()

    def apply(self, _ops: Sequence[NetworkOp]) -> None:
        if self.refusals:
            self.refusals -= 1
            raise OverlayError("there is no such device")

    def index_of(self, _device: str) -> int:
        return 7

    def spare_overlay_bridges(self, _devices: Devices) -> bool:
        return False


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> Kernel:
    made = Kernel()

    @contextmanager
    def netlink(_access: object) -> Iterator[Kernel]:
        yield made

    monkeypatch.setattr(reconcile, "netlink", netlink)
    return made


def state(tasks: int) -> OverlayState:
    """So many tasks run on another host."""
    endpoints = {
        ("n", f"t{number}"): EndpointEntry(
            f"t{number}", "n", f"10.0.0.{number}", f"02:42:0a:00:00:0{number}", "h2"
        )
        for number in range(2, tasks + 2)
    }
    return OverlayState(
        nodes={"h2": NodeEntry("h2", "", "192.0.2.2")},
        networks={"n": NetworkEntry("n", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)},
        endpoints=endpoints,
    )


def test_the_kernel_is_looked_at_when_it_refuses_an_entry(kernel: Kernel) -> None:
    reconciler = Reconciler("h1", "192.0.2.1", lambda: Transports(Vxlan()))
    assert not reconciler.run(state(1), [NETWORK]).failures
    looks = kernel.looks
    assert reconciler.follow(state(2), [NETWORK]).operations
    assert kernel.looks == looks, "what is in place is known"
    kernel.refusals = 1
    assert not reconciler.follow(state(3), [NETWORK]).failures
    assert kernel.looks == looks + 1


@pytest.mark.usefixtures("kernel", "failures")
def test_a_bad_endpoint_keeps_its_entries_while_its_network_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    reconciler = Reconciler("h1", "192.0.2.1", lambda: Transports(Vxlan()))
    reconciler.run(state(1), [NETWORK])
    wanted = state(2)
    wanted.endpoints["n", "t2"] = replace(wanted.endpoints["n", "t2"], mac="poison")
    plant_bug(monkeypatch, plan, "normal_mac", "poison")
    assert not reconciler.follow(wanted, [NETWORK]).failures
    [entries] = reconciler.applied_entries()
    assert entries.neighbours == {"10.0.0.2": "02:42:0a:00:00:02", "10.0.0.3": "02:42:0a:00:00:03"}
    assert failing_objects() == {("task", "t2")}


@pytest.mark.usefixtures("kernel", "failures")
def test_a_bug_for_one_network_stops_no_other_network(monkeypatch: pytest.MonkeyPatch) -> None:
    reconciler = Reconciler("h1", "192.0.2.1", lambda: Transports(Vxlan()))
    plant_bug(monkeypatch, reconcile, "plan_network", "poison")
    outcome = reconciler.run(state(1), [replace(NETWORK, network_id="bad", name="poison", vni=1), NETWORK])
    assert (list(outcome.failures), len(reconciler.applied_entries())) == (["bad"], 1)


@pytest.mark.parametrize(("tasks_in_failed_pass", "repairs"), [(1, 2), (2, 0)])
def test_a_repair_counts_after_a_failed_attempt_but_a_half_applied_change_does_not(
    kernel: Kernel, tasks_in_failed_pass: int, repairs: int
) -> None:
    reconciler = Reconciler("h1", "192.0.2.1", lambda: Transports(Vxlan()))
    reconciler.run(state(1), [NETWORK])
    kernel.refusals = 2
    for _ in range(2):
        assert reconciler.run(state(tasks_in_failed_pass), [NETWORK]).failures
    outcome = reconciler.run(state(1), [NETWORK])
    assert (outcome.repairs, len(outcome.repaired)) == (repairs, repairs), "the bridge and the VXLAN device"
