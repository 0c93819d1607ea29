"""An object whose entries cannot be computed keeps them in etcd, and nothing is opened, in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.fake_etcd import FakeEtcd
from support.planted_bugs import CURSED, Bug, failing
from support.state_objects import add, network, service
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.failures import LONGEST_PAUSE_S, FailureRecord
from pyswarm.common.types import (
    ClosedPath,
    Cluster,
    Domain,
    DomainOptions,
    Endpoint,
    Node,
    NodeState,
    NodeStatus,
    PortConfig,
    Task,
    TaskNetwork,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.cluster.overlaymap.closed_paths import CLOSED_PATHS_ID
from pyswarm.manager.cluster.overlaymap.sync import OverlaySync, OverlaySyncMetrics
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror
from pyswarm.overlay.etcd.model import OverlayState

pytestmark = pytest.mark.usefixtures("failures")

MAP = "cluster.overlaymap.map"
HOST_PORT = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="host")
RESTRICTED = Endpoint(ports=(HOST_PORT,), ports_allow=("192.0.2.0/24",))
ADMIN = Domain("example.org", "/admin")


def task(number: int, service_id: str, **fields: Any) -> Task:
    attached = TaskNetwork(network_id="net", addr=f"10.1.0.{number + 1}/24", mac=f"02:00:00:00:00:{number:02x}")
    return Task(
        id=f"t{number}",
        service_id=service_id,
        slot=number,
        node_id="h1",
        networks=(attached,),
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=TaskState.RUNNING),
        **fields,
    )


class Leaders:
    """A store and an etcd, and one leader after the other."""

    def __init__(self) -> None:
        self.clock, self.etcd, self._term = VirtualClock(), FakeEtcd(), 0
        self.store, _ = local_store(self.clock)
        self._syncing: asyncio.Task[None] | None = None

    async def elect(self) -> None:
        await self.stop()
        self._term += 1
        metrics = OverlaySyncMetrics(CollectorRegistry())
        sync = OverlaySync(
            self.store, self.etcd.client(), lambda: (self._term, self.store.view.index), self.clock, metrics
        )
        self._syncing = asyncio.create_task(sync.run())
        await self.clock.advance(1)

    async def stop(self) -> None:
        if self._syncing is not None:
            assert not self._syncing.done(), self._syncing.exception()
            self._syncing.cancel()
            await asyncio.wait([self._syncing])

    async def add(self, *objects: Any) -> None:
        await add(self.store, *objects)
        await self.clock.advance(1)

    async def change(self, kind: str, object_id: str, **fields: Any) -> None:
        await self.store.update(lambda tx: tx.update(replace(tx.view.tables[kind].find(object_id), **fields)))
        await self.clock.advance(1)

    @property
    def written(self) -> OverlayState:
        mirror = Mirror(KeyLayout())
        mirror.load((key, entry.value) for key, entry in self.etcd.kvs.items())
        return replace(mirror.snapshot(), synced=None)


@pytest.fixture
async def leaders() -> AsyncIterator[Leaders]:
    made = Leaders()
    await made.add(
        Cluster(id="cluster", closed_paths=(ClosedPath(ADMIN, "gone"),)),
        Node(id="h1", underlay_addr="192.0.2.1", status=NodeStatus(state=NodeState.READY)),
        network("net", "net", "10.1.0.0/24", 4097, "10.1.0.1"),
        replace(service(CURSED, CURSED), endpoint=RESTRICTED),
        replace(service("web", "web"), endpoint=Endpoint(domains=(Domain("example.org"),))),
        task(1, CURSED, ports=(HOST_PORT,)),
    )
    await made.elect()
    yield made
    await made.stop()


@pytest.mark.parametrize(
    ("target", "failed"),
    [
        ("service_entry", ("service", CURSED)),
        ("endpoints_of", ("service", CURSED)),
        ("restricted_ports", ("service", CURSED)),
        ("network_entry", ("network", "net")),
        ("node_entry", ("node", "h1")),
    ],
)
async def test_a_new_leader_keeps_the_entries_that_it_cannot_compute(
    leaders: Leaders,
    failures: FailureRecord,
    monkeypatch: pytest.MonkeyPatch,
    target: str,
    failed: tuple[str, str],
) -> None:
    before = leaders.written
    assert before.nodes["h1"].restricted
    bug = Bug(monkeypatch, f"{MAP}.{target}", marker=repr(failed[1]))
    await leaders.elect()
    assert leaders.written == before
    assert failing(failures) == {("leader.overlay-map", *failed)}

    await leaders.add(task(2, "web"))
    after = leaders.written
    assert after.endpoints.pop(("net", "t2")).ready
    assert after == before

    bug.is_active = False
    await leaders.clock.advance(LONGEST_PAUSE_S + 1)
    assert not failures.failing()


async def test_a_change_is_written_when_the_bug_is_over(leaders: Leaders, monkeypatch: pytest.MonkeyPatch) -> None:
    before, bug = leaders.written, Bug(monkeypatch, f"{MAP}.endpoints_of")
    await leaders.change("task", "t1", desired_state=TaskState.SHUTDOWN)
    assert leaders.written == before
    bug.is_active = False
    await leaders.clock.advance(LONGEST_PAUSE_S + 1)
    assert not leaders.written.endpoints["net", "t1"].ready


async def test_a_task_that_has_ended_gives_up_its_address(
    leaders: Leaders, monkeypatch: pytest.MonkeyPatch
) -> None:
    Bug(monkeypatch, f"{MAP}.endpoints_of")
    await leaders.elect()
    await leaders.change("task", "t1", status=TaskStatus(state=TaskState.FAILED))
    assert not leaders.written.endpoints


@pytest.mark.parametrize(
    ("endpoint", "is_ready"),
    [
        (RESTRICTED, True),
        (replace(RESTRICTED, ports_allow=("192.0.2.7/32",)), False),
        (replace(RESTRICTED, domain_options=DomainOptions(allow=("192.0.2.7/32",))), False),
    ],
)
async def test_a_new_task_gets_no_traffic_without_its_protection(
    leaders: Leaders, monkeypatch: pytest.MonkeyPatch, endpoint: Endpoint, is_ready: bool
) -> None:
    bug = Bug(monkeypatch, f"{MAP}.service_entry")
    await leaders.change("service", CURSED, endpoint=endpoint)
    await leaders.elect()
    await leaders.add(task(2, CURSED))
    assert [entry.ready for entry in leaders.written.endpoints.values()] == [True, is_ready]
    bug.is_active = False
    await leaders.clock.advance(LONGEST_PAUSE_S + 1)
    assert leaders.written.endpoints["net", "t2"].ready


async def test_a_closed_path_stays_closed_until_its_new_service_has_it(
    leaders: Leaders, monkeypatch: pytest.MonkeyPatch
) -> None:
    bug = Bug(monkeypatch, f"{MAP}.service_entry")
    await leaders.change("service", CURSED, endpoint=Endpoint(domains=(ADMIN,)))
    await leaders.change("cluster", "cluster", closed_paths=())
    await leaders.elect()
    assert leaders.written.services[CLOSED_PATHS_ID].domains == (ADMIN,)
    bug.is_active = False
    await leaders.clock.advance(LONGEST_PAUSE_S + 1)
    assert CLOSED_PATHS_ID not in leaders.written.services


async def test_an_emptied_etcd_gets_no_map_that_lacks_entries(
    leaders: Leaders, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, bug = leaders.written, Bug(monkeypatch, f"{MAP}.restricted_ports")
    leaders.etcd.kvs.clear()
    await leaders.elect()
    assert not leaders.etcd.kvs
    bug.is_active = False
    await leaders.clock.advance(LONGEST_PAUSE_S + 1)
    assert leaders.written == before
