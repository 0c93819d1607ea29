"""When tables of virtual IPs follow the desired state."""

import asyncio
import threading
from collections.abc import AsyncIterator, Collection
from typing import Self

import pytest
from msgspec.structs import replace
from support.bad_objects import failing_objects, plant_bug
from support.managers import eventually
from support.vips import VIP, state
from support.virtual_clock import VirtualClock

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import NodeEntry, OverlayState, ServiceEntry, ServiceNetwork, Synced
from pyswarm.overlay.vips import batch, plan
from pyswarm.overlay.vips.plan import VipTable
from pyswarm.overlay.vips.service import VipService

TASKS = tuple(f"10.9.0.{number}" for number in range(2, 42))
CLIENT = "10.9.0.200"


class Table:
    """Stands for the container's namespace: the content of its table."""

    is_misshapen = False

    def __init__(self) -> None:
        self.held: VipTable | None = None
        self.searches = 0
        self.refuses_changes = self.refuses_searches = False

    def of_process(self, _pid: int, _addrs: Collection[str]) -> Self:
        return self

    def close(self) -> None:
        pass

    def still_holds(self, have: VipTable) -> bool:
        return self.held == have

    def read(self) -> VipTable | None:
        return self.held

    def bring(self, want: VipTable, *_: object) -> bool:
        if self.refuses_changes:
            raise OverlayError("netlink failed")
        self.held = want
        return False

    def forget_stale(self, *_: object) -> int:
        self.searches += 1
        if self.refuses_searches:
            raise OverlayError("netlink failed")
        return 0


@pytest.fixture
def table(monkeypatch: pytest.MonkeyPatch) -> Table:
    made = Table()
    monkeypatch.setattr(batch, "Namespace", made)
    return made


class Clock(VirtualClock):
    """Wakes sleepers a little late, as real clocks do."""

    async def sleep(self, delay_s: float) -> None:
        await super().sleep(delay_s + 0.001)


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
async def service(table: Table, clock: VirtualClock) -> AsyncIterator[VipService]:
    made = VipService(None, lambda _client: None, clock=clock)
    await made.start()
    made.set_client("c", [CLIENT], ["app"], pid=1)
    yield made
    await made.stop()


async def test_further_tasks_of_a_service_come_into_tables_after_a_pause(
    service: VipService, table: Table, clock: VirtualClock
) -> None:
    for count in range(1, len(TASKS) + 1):
        await service.apply(state(*TASKS[:count], ending=()))
    assert table.held != {VIP: TASKS}, "a pause is due"
    await clock.advance(5)
    await eventually(lambda: table.held == {VIP: TASKS}, "all have followed")


async def test_a_damaged_table_is_repaired_at_the_regular_comparison(service: VipService, table: Table) -> None:
    await service.apply(state(TASKS[0], ending=()))
    table.held = None
    service.resync()
    await eventually(lambda: table.held == {VIP: TASKS[:1]}, "it is repaired")


async def test_a_withdrawn_task_leaves_the_table_at_once_during_a_pause(service: VipService, table: Table) -> None:
    for count in range(1, len(TASKS) + 1):
        await service.apply(state(*TASKS[:count], ending=()))
    await service.apply(state(*TASKS[1:], ending=()))
    assert table.held == {VIP: (TASKS[-1], *TASKS[1:-1])}, "the last task takes its position"


async def test_a_withdrawal_does_not_wait_until_the_socket_of_an_ended_container_is_closed(
    service: VipService, table: Table, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_closing, may_finish = threading.Event(), threading.Event()

    def close() -> None:
        is_closing.set()
        may_finish.wait()

    service.set_client("ended", ["10.9.0.201"], ["app"], pid=2)
    await service.apply(state(*TASKS[:2], ending=()))
    monkeypatch.setattr(table, "close", close)
    try:
        service.forget_client("ended")
        await eventually(is_closing.is_set, "the socket is being closed")
        await asyncio.wait_for(service.apply(state(TASKS[0], ending=())), 20)
    finally:
        may_finish.set()
    assert table.held == {VIP: TASKS[:1]}


async def test_a_table_that_could_not_be_changed_is_tried_again(
    service: VipService, table: Table, clock: VirtualClock
) -> None:
    await service.apply(state(*TASKS[:2], ending=()))
    table.refuses_changes = True
    await service.apply(state(TASKS[0], ending=()))
    await service.apply(state(TASKS[0], ending=()))  # also waits for a pass that was woken before
    assert table.held == {VIP: TASKS[:2]}
    table.refuses_changes = False
    await clock.advance(1)
    await eventually(lambda: table.held == {VIP: TASKS[:1]}, "the withdrawn task is gone")


async def test_a_container_that_keeps_failing_does_not_delay_the_retry_of_another(
    service: VipService, table: Table, clock: VirtualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    hopeless = Table()
    hopeless.refuses_changes = True
    monkeypatch.setattr(table, "of_process", lambda pid, _addrs: table if pid == 1 else hopeless)
    service.set_client("hopeless", ["10.9.0.201"], ["app"], pid=2)
    both = state(*TASKS[:2], ending=())
    for wait_s in (0.0, 1.0, 2.0, 3.0, 5.0):  # each ends one wait, and the next is of eight seconds
        await clock.advance(wait_s)
        await service.apply(both)
    table.refuses_changes = True
    await service.apply(state(TASKS[0], ending=()))
    await service.apply(state(TASKS[0], ending=()))  # also waits for a pass that was woken before
    table.refuses_changes = False
    await clock.advance(1)
    await eventually(lambda: table.held == {VIP: TASKS[:1]}, "the withdrawn task is gone")


async def test_flows_that_could_not_be_forgotten_are_tried_again_each_time(
    service: VipService, table: Table, clock: VirtualClock
) -> None:
    await service.apply(state(*TASKS[:3], ending=()))
    for count in (2, 1):
        table.refuses_searches = True
        await service.apply(state(*TASKS[:count], ending=()))
        table.refuses_searches, table.searches = False, 0
        await clock.advance(1)
        await eventually(lambda: table.searches == 1, "they are searched again")


async def test_a_task_that_is_lost_after_it_has_left_the_table_causes_one_search(
    service: VipService, table: Table
) -> None:
    await service.apply(state(*TASKS[:3], ending=()))
    await service.apply(state(TASKS[0], ending=TASKS[1:3]))
    table.searches = 0
    await service.apply(state(TASKS[0], ending=TASKS[2:3]))
    assert table.searches == 0, "a task that stops closes its connections itself"
    for _ in range(2):
        await service.apply(state(TASKS[0], ending=()), state(TASKS[2], ending=()).endpoints.values())
    assert table.searches == 1


async def test_the_removal_of_a_suspect_node_causes_a_search(service: VipService, table: Table) -> None:
    suspect = state(TASKS[0], ending=TASKS[1:2])
    suspect.endpoints["app", TASKS[1]] = replace(suspect.endpoints["app", TASKS[1]], started=True)
    await service.apply(suspect)
    assert table.searches == 0
    await service.apply(state(TASKS[0], ending=()))
    assert table.searches == 1


def with_second_node(*, has_task: bool, has_node: bool, write: int) -> OverlayState:
    """Returns a state with one ready task, and perhaps a second node with a task that was told to stop. ``write``
    is the number of the leader's last finished write.
    """
    made = state(TASKS[0], ending=TASKS[1:2] if has_task else ())
    if has_task:
        made.endpoints["app", TASKS[1]] = replace(made.endpoints["app", TASKS[1]], node_id="second")
    if has_node:
        made.nodes["second"] = NodeEntry("second", "second", "192.0.2.2")
    return replace(made, synced=Synced((1, write)))


@pytest.mark.parametrize(
    "writes_in_between", [(), (1, 1), (2, 2)], ids=["one transaction", "several", "several after another write"]
)
async def test_a_stopping_task_that_vanishes_with_its_node_causes_one_search(
    service: VipService, table: Table, writes_in_between: tuple[int, ...]
) -> None:
    await service.apply(with_second_node(has_task=True, has_node=True, write=1))
    for write in writes_in_between:
        await service.apply(with_second_node(has_task=False, has_node=True, write=write))
    assert table.searches == 0
    for _ in range(2):
        await service.apply(with_second_node(has_task=False, has_node=False, write=3))
    assert table.searches == 1


async def test_a_task_that_has_stopped_long_before_its_node_is_removed_causes_no_search(
    service: VipService, table: Table
) -> None:
    await service.apply(with_second_node(has_task=True, has_node=True, write=1))
    for write in (2, 3):
        await service.apply(with_second_node(has_task=False, has_node=True, write=write))
    await service.apply(with_second_node(has_task=False, has_node=False, write=4))
    assert table.searches == 0


async def test_a_restarted_daemon_searches_the_containers_that_it_finds_after_a_loss(
    service: VipService, table: Table
) -> None:
    after, away = state(TASKS[0], ending=()), state(TASKS[1], ending=()).endpoints.values()
    service.forget_client("c")
    table.held = {VIP: TASKS[:1]}
    await service.apply(after, away)
    service.set_client("c", [CLIENT], ["app"], pid=1)
    await service.apply(after, away)
    assert table.searches == 1


async def test_a_container_that_starts_or_ends_does_not_have_the_others_looked_at(
    table: Table, clock: VirtualClock
) -> None:
    loaded: list[str] = []
    service = VipService(None, loaded.append, clock=clock)
    await service.start()
    try:
        same = state(*TASKS, ending=())
        service.set_client("first", [CLIENT], ["app"], pid=1)
        await service.apply(same)
        service.set_client("short-lived", [TASKS[0]], ["app"], pid=2)
        service.forget_client("short-lived")
        service.set_client("on two networks", [TASKS[1]], ["app", "other"], pid=3)
        await service.apply(same)
        assert loaded == ["first", "on two networks"]
    finally:
        await service.stop()


@pytest.mark.usefixtures("failures")
async def test_a_bad_service_keeps_its_virtual_ip_while_another_service_changes(
    service: VipService, table: Table, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_bad(task: str, vip: str) -> OverlayState:
        good = state(task, ending=())
        bad = ServiceEntry("bad", "bad", (ServiceNetwork("app", vip),))
        return replace(good, services=good.services | {"bad": bad})

    await service.apply(with_bad(TASKS[0], "10.9.0.251"))
    plant_bug(monkeypatch, plan, "is_ipv4", "10.9.0.252")
    await service.apply(with_bad(TASKS[1], "10.9.0.252"))
    assert (table.held, failing_objects()) == ({VIP: (TASKS[1],), "10.9.0.251": ()}, {("service", "bad")})
