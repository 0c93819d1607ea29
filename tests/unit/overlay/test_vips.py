"""Tables of virtual IPs: their desired content, and that the steps lead from any table to any other."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.types.flows import Flow
from pyswarm.overlay.vips.base_chains import base_chains
from pyswarm.overlay.vips.plan import (
    ReadyTasks,
    VipAction,
    VipStep,
    VipTable,
    can_wait,
    gone,
    is_stale,
    parse,
    steps,
    tables,
    withdrawn,
)

APP, BACK = frozenset({"app"}), frozenset({"back"})


def endpoint(
    task: str, addr: str, *, service: str = "s1", network: str = "app", ready: bool = True
) -> EndpointEntry:
    return EndpointEntry(task, network, addr, "", "node", service, "web", 1, ready)


def state(*endpoints: EndpointEntry, **vips: str) -> OverlayState:
    """``s1="10.0.1.250"`` is a service with its virtual IP on the network app."""
    services = {
        name: ServiceEntry(name, name, networks=(ServiceNetwork("app", vip),) if vip else ())
        for name, vip in vips.items()
    }
    return OverlayState(endpoints={(e.network_id, e.endpoint_id): e for e in endpoints}, services=services)


def test_a_virtual_ip_has_the_ready_tasks_of_its_service_on_its_network() -> None:
    found = tables(
        state(
            endpoint("t1", "10.0.1.10"),
            endpoint("t2", "10.0.1.9"),
            endpoint("t3", "10.0.1.4", ready=False),
            endpoint("t4", "10.0.2.5", network="back"),
            endpoint("t5", "10.0.1.6", service="s2"),
            s1="10.0.1.250",
            s2="10.0.1.249",
            s3="10.0.1.248",
        ),
        [APP, BACK, APP | BACK],
    )
    assert found[APP] == {"10.0.1.250": ("10.0.1.9", "10.0.1.10"), "10.0.1.249": ("10.0.1.6",), "10.0.1.248": ()}
    assert found[BACK] == {}
    assert found[APP | BACK] == found[APP]


def test_only_valid_addresses_get_into_tables() -> None:
    evil = "10.0.1.9 } ; flush ruleset"
    assert tables(state(endpoint("t1", evil), s1="10.0.1.250"), [APP])[APP] == {"10.0.1.250": ()}
    assert tables(state(endpoint("t1", "10.0.1.9"), s1=evil), [APP])[APP] == {}
    assert tables(state(endpoint("t1", "fd00::1"), s1="10.0.1.250"), [APP])[APP] == {"10.0.1.250": ()}


def test_tables_follow_a_state_and_keep_what_did_not_change() -> None:
    first, second = endpoint("t1", "10.0.1.9"), endpoint("t2", "10.0.1.10")
    other = endpoint("t3", "10.0.1.6", service="s2")
    vips = {"s1": "10.0.1.250", "s2": "10.0.1.249"}
    tasks = ReadyTasks()
    before = tables(state(first, other, **vips), [APP], tasks)[APP]
    for endpoints in ([first, second, other], [second, other], [other], [first, second, other]):
        now = state(*endpoints, **vips)
        table = tables(now, [APP], tasks)[APP]
        assert sorted(table["10.0.1.250"]) == sorted(tables(now, [APP])[APP]["10.0.1.250"])
        assert table["10.0.1.249"] is before["10.0.1.249"]


@given(st.lists(st.sets(st.integers(2, 40), min_size=1), min_size=2, max_size=5))
def test_a_change_writes_no_more_entries_than_tasks_have_come_and_gone(generations: list[set[int]]) -> None:
    tasks = ReadyTasks()
    have: VipTable = {}
    for numbers in generations:
        addrs = {f"10.0.1.{number}" for number in numbers}
        want = tables(state(*(endpoint(addr, addr) for addr in addrs), s1="10.0.1.250"), [APP], tasks)[APP]
        assert sorted(want["10.0.1.250"]) == sorted(addrs)
        written = sum(len(step.tasks) for step in steps(have, want) if step.what is VipAction.ADD_TASKS)
        assert written <= len(addrs.symmetric_difference(have.get("10.0.1.250", ())))
        have = want


def test_equal_tables_need_no_changes() -> None:
    table = {"10.0.1.250": ("10.0.1.9", "10.0.1.10"), "10.0.1.248": ()}
    assert not list(steps(table, dict(table)))


def test_virtual_ips_that_lost_a_task_are_found() -> None:
    have = {"10.0.1.250": ("10.0.1.9", "10.0.1.10"), "10.0.1.249": ("10.0.1.6",), "10.0.1.248": ("10.0.1.7",)}
    want = {"10.0.1.250": ("10.0.1.10", "10.0.1.11"), "10.0.1.248": ("10.0.1.7", "10.0.1.8")}
    assert withdrawn(have, want) == {"10.0.1.250", "10.0.1.249"}


def test_a_virtual_ip_that_no_longer_leads_to_the_sink_is_found() -> None:
    have: dict[str, tuple[str, ...]] = {"10.0.1.250": (), "10.0.1.249": (), "10.0.1.248": ()}
    want = {"10.0.1.250": ("10.0.1.10",), "10.0.1.248": (), "10.0.1.247": ("10.0.1.7",)}
    assert withdrawn(have, want) == {"10.0.1.250", "10.0.1.249"}


VIP, TASK, GONE = "10.0.1.250", "10.0.1.9", "10.0.1.10"
TCP, UDP, ICMP = 6, 17, 1


@pytest.mark.parametrize(
    ("have", "want", "waits"),
    [
        ({VIP: ("10.0.1.9",)}, {VIP: ("10.0.1.10", "10.0.1.9")}, True),
        ({VIP: ("10.0.1.9",)}, {VIP: ("10.0.1.10",)}, False),
        ({VIP: ()}, {VIP: ("10.0.1.9",)}, False),
        ({VIP: ()}, {VIP: (), "10.0.1.249": ()}, False),
        ({VIP: (), "10.0.1.249": ("10.0.1.9",)}, {VIP: (), "10.0.1.249": ("10.0.1.10", "10.0.1.9")}, True),
        ({VIP: (), "10.0.1.249": ()}, {VIP: ()}, False),
    ],
)
def test_only_further_tasks_of_a_service_can_wait(have: VipTable, want: VipTable, waits: bool) -> None:
    assert can_wait(have, want) is waits


@pytest.mark.parametrize(
    ("protocol", "sent_to", "routed_to", "answered", "stale"),
    [
        (UDP, VIP, GONE, True, True),
        (ICMP, VIP, GONE, True, True),
        (UDP, VIP, TASK, True, False),
        (UDP, VIP, VIP, False, True),  # sent before there was a table
        (TCP, VIP, GONE, True, False),  # an open connection stays where it is
        (TCP, VIP, GONE, False, True),
        (UDP, "10.0.1.251", GONE, True, False),  # not asked for
        (UDP, "192.0.2.1", "192.0.2.1", True, False),
    ],
)
def test_flows_to_tasks_that_are_gone_are_stale(
    protocol: int, sent_to: str, routed_to: str, answered: bool, stale: bool
) -> None:
    flow = Flow(protocol, sent_to, routed_to, answered)
    assert is_stale(flow, {VIP}, {VIP: (TASK,), "10.0.1.251": (TASK,)}) == stale


def test_a_connection_ends_with_its_task_but_not_before() -> None:
    """Otherwise a new one from the same port would be sent to an address without a task."""
    flow = Flow(TCP, VIP, GONE, answered=True)
    assert not is_stale(flow, {VIP}, {VIP: (TASK,)}, lost=())
    assert is_stale(flow, {VIP}, {VIP: (TASK,)}, lost={GONE})
    assert not is_stale(Flow(TCP, "10.0.1.251", GONE, answered=True), {VIP}, {VIP: (TASK,)}, lost={GONE})


def test_addresses_of_ended_tasks_are_found() -> None:
    have = {VIP: (TASK, GONE), "10.0.1.251": ("10.0.1.12",)}
    assert gone(have, {VIP: (TASK,)}, {TASK}) == {GONE, "10.0.1.12"}
    assert gone(have, {VIP: (TASK,)}, {TASK, GONE}) == {"10.0.1.12"}, "it is still ending"
    assert gone(have, have, ()) == set()


def test_flows_of_a_removed_service_are_stale() -> None:
    assert is_stale(Flow(UDP, VIP, TASK, True), {VIP}, {})


def dnat(count: int, data: str = "@t0a0001fa") -> dict[str, Any]:
    """The rule that forwards to one of the first ``count`` tasks of a map."""
    target = {"map": {"key": {"numgen": {"mode": "random", "mod": count, "offset": 0}}, "data": data}}
    return {"rule": {"chain": "v0a0001fa", "expr": [{"dnat": {"addr": target}}]}}


def led(vip: Any, chain: str) -> list[Any]:
    """An element of the map of virtual IPs."""
    return [vip, {"goto": {"target": chain}}]


def listing(**changes: Any) -> list[dict[str, Any]]:
    """nftables' listing of a table with one virtual IP that has a task, and one that has none."""
    objects: dict[str, Any] = {
        "metainfo": {"metainfo": {}},
        "table": {"table": {"name": "pswarm"}},
        "vips": {"map": {"name": "vips", "elem": [led(VIP, "v0a0001fa"), led("10.0.1.248", "refuse")]}},
        "tasks": {"map": {"name": "t0a0001fa", "elem": [[0, TASK]]}},
        "counter": {"counter": {"name": "datagrams"}},
        "out": {"chain": {"name": "out", "type": "nat", "hook": "output", "prio": -105}},
        "forwarded": {"chain": {"name": "forwarded", "type": "nat", "hook": "prerouting", "prio": -105}},
        "rule0": {"rule": {"chain": "forwarded", "expr": [{}, {}]}},
        "refuse": {"chain": {"name": "refuse"}},
        "chain": {"chain": {"name": "v0a0001fa"}},
        "rule1": {"rule": {"chain": "out", "expr": [{}, {}]}},
        "rule2": {"rule": {"chain": "refuse", "expr": [{}, {}]}},
        **{f"rule{number}": {"rule": {"chain": "refuse", "expr": [{}]}} for number in range(3, 7)},
        "count": {"rule": {"chain": "v0a0001fa", "expr": [{"match": {}}, {"counter": "datagrams"}]}},
        "dnat": dnat(1),
    }
    return [item for item in (objects | changes).values() if item is not None]


@pytest.mark.parametrize(
    ("release", "chains"),
    [("5.4.0-216-generic", ["out"]), ("5.10.0-28-amd64", ["out", "forwarded"]), ("6.1", ["out", "forwarded"])],
)
def test_only_kernels_that_can_reject_forwarded_packets_get_their_chain(release: str, chains: list[str]) -> None:
    assert list(base_chains(release)) == chains


def test_the_table_of_virtual_ips_is_parsed() -> None:
    assert parse(listing()) == {VIP: (TASK,), "10.0.1.248": ()}


@pytest.mark.parametrize(
    "name", ["vips", "counter", "out", "forwarded", "rule0", "rule1", "rule2", "rule3", "count", "dnat", "tasks"]
)
def test_a_table_with_a_missing_part_is_not_ours(name: str) -> None:
    assert parse(listing(**{name: None})) is None


@pytest.mark.parametrize(
    ("name", "item"),
    [
        ("vips", {"map": {"name": "vips", "elem": [{"elem": {"val": VIP}}]}}),
        ("vips", {"map": {"name": "vips", "elem": [[VIP, {"goto": None}]]}}),
        ("vips", {"map": {"name": "vips", "elem": [led("nonsense", "v0a0001fa")]}}),
        ("vips", {"map": {"name": "vips", "elem": [led(VIP, "v0a0001fa"), led(80, "refuse")]}}),
        ("vips", {"map": {"name": "vips", "elem": [led(VIP, "v0a0001fa"), led({"range": [VIP, VIP]}, "refuse")]}}),
        ("refused", {"set": {"name": "refused", "elem": ["10.0.1.248"]}}),
        ("dnat", dnat(1, "@other")),
        ("dnat", dnat(2)),
        ("dnat", {"rule": {"chain": "v0a0001fa", "expr": [{"dnat": {"addr": TASK}}]}}),
        ("dnat", {"rule": {"chain": "v0a0001fa", "expr": [{"dnat": None}]}}),
        ("tasks", {"map": {"name": "t0a0001fa"}}),
        ("tasks", {"map": {"name": "t0a0001fa", "elem": [[1, TASK]]}}),
        ("dnat", {"rule": {"chain": "v0a0001fa"}}),
        ("other", {"flowtable": {}}),
        ("other", {}),
    ],
)
def test_any_table_of_a_container_is_parsed_without_errors(name: str, item: dict[str, Any]) -> None:
    assert parse(listing(**{name: item})) is None


class Kernel:
    """Applies steps as the kernel would, and refuses what it would refuse."""

    def __init__(self) -> None:
        #: How many tasks the chain of a virtual IP has; 0 while it has no rules.
        self.chains: dict[str, int] = {}
        self.tasks: dict[str, dict[int, str]] = {}
        self.led: set[str] = set()
        self.refused: set[str] = set()

    def run(self, step: VipStep) -> None:
        vip = step.vips[0]
        match step.what:
            case VipAction.UNMAP:
                assert self.led | self.refused >= set(step.vips)
                self.led -= set(step.vips)
                self.refused -= set(step.vips)
            case VipAction.FLUSH_CHAIN:
                self.chains[vip] = 0
            case VipAction.DELETE_CHAIN:
                assert not self.chains.pop(vip), "it has rules"
                assert vip not in self.led, "still used"
                del self.tasks[vip]
            case VipAction.CREATE_CHAIN:
                assert vip not in self.chains
                self.chains[vip], self.tasks[vip] = 0, {}
            case VipAction.REMOVE_TASKS:
                for number, addr in step.tasks:
                    assert self.tasks[vip].pop(number) == addr
            case VipAction.ADD_TASKS:
                assert self.tasks[vip].keys().isdisjoint(number for number, _ in step.tasks)
                self.tasks[vip] |= dict(step.tasks)
            case VipAction.FILL_CHAIN:
                assert not self.chains[vip], "it would have its rules twice"
                assert sorted(self.tasks[vip]) == list(range(step.count))
                self.chains[vip] = step.count
            case VipAction.MAP:
                assert (self.led | self.refused).isdisjoint(step.vips)
                assert all(self.chains[each] for each in step.vips)
                self.led |= set(step.vips)
            case VipAction.REFUSE:
                assert (self.led | self.refused).isdisjoint(step.vips)
                self.refused |= set(step.vips)

    def table(self) -> VipTable:
        assert self.chains.keys() == self.tasks.keys() == self.led
        led = {vip: tuple(addr for _, addr in sorted(self.tasks[vip].items())) for vip in self.led}
        return led | dict.fromkeys(self.refused, ())


vip_tables = st.dictionaries(
    st.integers(200, 210).map(lambda n: f"10.0.1.{n}"),
    st.lists(st.integers(2, 9).map(lambda n: f"10.0.1.{n}"), unique=True, max_size=4).map(tuple),
    max_size=6,
)


@given(st.lists(vip_tables, min_size=1, max_size=5))
def test_any_table_can_be_changed_into_any_other(turns: list[VipTable]) -> None:
    kernel = Kernel()
    have: VipTable = {}
    for want in turns:
        for step in steps(have, want):
            kernel.run(step)
        assert kernel.table() == want
        have = want
