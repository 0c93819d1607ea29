"""When the leader looks after etcd, in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Mapping

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.security.credentials import Credentials, with_credentials
from pyswarm.common.types import Cluster, ManagerStatus, Node, NodeDescription, NodeState, NodeStatus, timestamp
from pyswarm.manager.cluster.overlaymap.etcd import CHECK_INTERVAL_S, TICK_S, managers_of, run_controller
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.dispatcher.liveness import described
from pyswarm.overlay.etcd.controller import EtcdHosts, EtcdPlan
from pyswarm.overlay.etcd.plan import EtcdStep, Settled, Wait


class Controller:
    """Counts how often it is called."""

    def __init__(self) -> None:
        self.looks = 0
        self.step: EtcdStep = Settled()

    async def tick(self, _plan: EtcdPlan, _managers: EtcdHosts, _roles: Mapping[str, str]) -> EtcdStep:
        """Returns what the test sets."""
        self.looks += 1
        return self.step


class Rig:
    """The leader's loop with a fake keeper of etcd."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.controller = Controller()

    async def looks_in(self, seconds: float) -> int:
        """The number of calls while time passes."""
        before = self.controller.looks
        await self.clock.advance(seconds)
        return self.controller.looks - before


def found(tx: Transaction) -> None:
    tx.create(Cluster(id="c"))
    tx.create(Node(id="n"))


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    rig = Rig()
    await rig.store.update(found)
    running = asyncio.ensure_future(run_controller(rig.controller, rig.store, "n", rig.clock, {}))
    await rig.clock.settle()
    yield rig
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_a_healthy_etcd_is_checked_seldom(rig: Rig) -> None:
    assert await rig.looks_in(20 * CHECK_INTERVAL_S) == 20


async def test_an_etcd_that_changes_is_checked_each_second(rig: Rig) -> None:
    rig.controller.step = Wait("a member is not healthy yet")
    await rig.clock.advance(CHECK_INTERVAL_S)
    assert await rig.looks_in(10 * TICK_S) == 10


async def test_a_change_is_acted_on_at_once(rig: Rig) -> None:
    await rig.store.update(lambda tx: tx.create(Node(id="new")))
    assert await rig.looks_in(TICK_S) == 1


async def test_the_keeper_knows_which_etcd_release_each_manager_has(rig: Rig) -> None:
    manager = Node(id="m", manager_status=ManagerStatus(addr="192.0.2.1:2377"))
    await rig.store.update(lambda tx: tx.create(manager))
    releases = {"m": (3, 4), "n": (3, 5), "removed": (3, 5)}
    assert managers_of(rig.store.view, "m", releases).releases == {"m": (3, 4)}


async def test_the_host_of_a_locked_manager_gets_no_etcd(rig: Rig) -> None:
    told = with_credentials(NodeDescription(hostname="h"), Credentials("key", "root", ("root",), 0))
    ready = Node(
        id="m", manager_status=ManagerStatus(addr="192.0.2.1:2377"), status=NodeStatus(state=NodeState.READY)
    )
    await rig.store.update(lambda tx: tx.create(ready))
    assert managers_of(rig.store.view, "n", {}).alive == {"n", "m"}
    await rig.store.update(
        lambda tx: tx.update(described(tx.view.nodes.find("m"), told, timestamp(0), is_locked=True))
    )
    assert managers_of(rig.store.view, "n", {}).alive == {"n"}
