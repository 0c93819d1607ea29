"""The leader and a host while etcd is away for long, and returns with or without its data; in virtual time."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from prometheus_client import CollectorRegistry
from support.fake_etcd import FakeEtcd
from support.state_objects import network
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Network
from pyswarm.manager.cluster.overlaymap.sync import FULL_SYNC_S, OverlaySync, OverlaySyncMetrics
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.etcd.watcher import EtcdWatcher

TEN_MINUTES_S = 600.0
#: Both try again at least this often.
BACK_S = 2.5


class World:
    """A leader that writes its store to etcd, and one host that watches it."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.etcd = FakeEtcd()
        self.store, _ = local_store(self.clock)
        self.states: list[OverlayState] = []
        self.metrics = CollectorRegistry()
        self.watcher = EtcdWatcher(
            self.etcd.client(), self.states.append, clock=self.clock, collectors=self.metrics
        )
        fence = lambda: (1, self.store.view.index)  # noqa: E731
        self.sync = OverlaySync(
            self.store, self.etcd.client(), fence, self.clock, OverlaySyncMetrics(CollectorRegistry())
        )

    async def make(self, number: int) -> None:
        made = network(f"n{number}", f"net{number}", f"10.{number}.0.0/24", 4096 + number, f"10.{number}.0.1")
        await self.store.update(lambda tx: tx.create(made), reason="test")

    async def remove(self, number: int) -> None:
        gone = self.store.view.networks.get(f"n{number}")
        assert isinstance(gone, Network)
        await self.store.update(lambda tx: tx.delete(gone), reason="test")

    @property
    def applied(self) -> set[str]:
        """The networks that the host has applied."""
        return set(self.states[-1].networks)

    def sample(self, name: str) -> float:
        return self.metrics.get_sample_value(name) or 0.0


@pytest.fixture
async def world() -> AsyncIterator[World]:
    made = World()
    made.watcher.start()
    syncing = asyncio.create_task(made.sync.run())
    await made.make(1)
    await made.make(2)
    await made.clock.advance(1)
    assert made.applied == {"n1", "n2"}
    yield made
    syncing.cancel()
    await asyncio.gather(syncing, return_exceptions=True)
    await made.watcher.stop()


@pytest.mark.parametrize("forgotten", [False, True])
async def test_hosts_keep_their_networks_while_etcd_is_away_and_then_get_all_changes(
    world: World, forgotten: bool
) -> None:
    world.etcd.go_down()
    await world.clock.advance(TEN_MINUTES_S / 2)
    asked, delivered = world.etcd.asked, len(world.states)
    await world.make(3)
    await world.remove(1)
    await world.clock.advance(TEN_MINUTES_S / 2)
    assert len(world.states) == delivered, "what was known stays in effect"
    assert not world.sample("pyswarm_etcd_connected")
    assert world.etcd.asked - asked < TEN_MINUTES_S / 2 * 3, "nobody asks without pause"
    resyncs = world.sample("pyswarm_etcd_resyncs_total")
    if forgotten:
        world.etcd.revision += 1
        world.etcd.compact()
    world.etcd.come_back()
    await world.clock.advance(BACK_S)
    assert world.sample("pyswarm_etcd_connected")
    assert world.applied == {"n2", "n3"}
    assert world.sample("pyswarm_etcd_resyncs_total") - resyncs == (1 if forgotten else 0)
    await world.make(4)
    await world.clock.advance(1)
    assert world.applied == {"n2", "n3", "n4"}


async def test_outside_changes_to_etcd_are_repaired_while_the_store_keeps_changing(world: World) -> None:
    key = next(key for key in world.etcd.kvs if key.endswith(b"/networks/n1"))
    del world.etcd.kvs[key]
    for number in range(3, 10):
        await world.make(number)
        await world.clock.advance(FULL_SYNC_S / 6)
    assert key in world.etcd.kvs


async def test_only_changed_entries_are_written_to_etcd_and_removed_ones_deleted(world: World) -> None:
    written = len(world.etcd.history)
    await world.remove(1)
    await world.clock.advance(1)
    assert world.applied == {"n2"}
    changes = {change.key.rpartition(b"/")[2] for _, change in world.etcd.history[written:]}
    assert changes == {b"n1", b"synced", b"fence"}


async def test_the_store_may_change_while_it_is_compared_with_etcd(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(3, 20):
        await world.make(number)
    await world.clock.advance(FULL_SYNC_S)
    sleep, pauses = world.clock.sleep, 0

    async def change(delay_s: float) -> None:
        nonlocal pauses
        pauses += delay_s == 0
        if delay_s == 0 and pauses == 10:
            await world.remove(1)
            await world.remove(19)
            await world.make(21)
        await sleep(delay_s)

    monkeypatch.setattr(world.clock, "sleep", change)
    monkeypatch.setattr("pyswarm.manager.consensus.state.loop.SLICE_S", 0.0)
    await world.make(20)
    await world.clock.advance(1)
    assert pauses >= 20, "others run after each object"
    assert world.applied == {f"n{number}" for number in (*range(2, 19), 20, 21)}
