"""How long the leader waits for a silent node, by what its host answers. In virtual time."""

import asyncio
import math
from collections.abc import AsyncIterator

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.types import HostRoute, ManagerStatus, Node, NodeDescription, NodeState, NodeStatus
from pyswarm.manager.cluster.membership.rescue import RESTORED_GRACE_S
from pyswarm.manager.nodes.nat import with_public_addr
from pyswarm.manager.tasks.dispatcher.liveness import ADMISSION_GRACE_S, HUNG_UP_MESSAGE, Liveness
from pyswarm.manager.tasks.dispatcher.session import AgentSession
from pyswarm.manager.tasks.dispatcher.silence import SilenceWatch, probed_host

ACCEPTS, REFUSES, DROPS = TcpProbeResult.CONNECTED, TcpProbeResult.REFUSED, TcpProbeResult.UNREACHABLE
READY = NodeStatus(state=NodeState.READY)
STEP_S = 0.25


class Rig:
    """A worker, a manager, and a second worker that always reports. Their names are their addresses."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.liveness = Liveness()
        self.sessions: dict[str, AgentSession] = {}
        self.period_s = 1.0
        self.hosts = {"worker": REFUSES, "manager": ACCEPTS, "other": REFUSES}
        self.silent: set[str] = set()
        self.probed: list[str] = []
        self.lost_primaries: set[str] = set()
        self.checks = 0
        self.cut_off_at_s = math.inf
        self.watch = SilenceWatch(
            self.store,
            self.clock,
            self.liveness,
            self.sessions,
            end=lambda node_id: self.sessions.pop(node_id, None),
            period_s=lambda: self.period_s,
            settled=self._checked,
            probe=self._probe,
            lost_primaries=lambda: self.lost_primaries,
            cut_off_s=self._cut_off_s,
        )

    def _cut_off_s(self) -> float:
        unheard_s = self.clock.monotonic() - self.cut_off_at_s
        return unheard_s if unheard_s > 1.2 else 0.0

    def _checked(self) -> None:
        self.checks += 1

    async def _probe(self, addr: str, limit_s: float) -> TcpProbeResult:
        name = addr.partition(":")[0]
        self.probed.append(name)
        result = self.hosts[name]
        await self.clock.sleep(limit_s if result is DROPS else 0)
        return result

    async def add(self, node: Node) -> None:
        await self.store.update(lambda tx: tx.create(node))

    def hear(self, name: str) -> None:
        self.liveness.heard(name, self.clock.monotonic(), self.period_s)

    async def connect(self, *names: str) -> None:
        """Opens the sessions of these nodes, or of all, and lets them report for a while."""
        for name in names or self.hosts:
            self.hear(name)
            self.sessions[name] = AgentSession(name)
            self.liveness.opened(name, name)
        self.watch.check()
        await self.run(4 * self.period_s)

    def begin_leading(self, grace_s: float = 0.0) -> None:
        """Begins to lead. Only the second worker opens a session."""
        self.watch.begin_leading(grace_s)
        self.sessions["other"] = AgentSession("other")

    async def run(self, seconds: float) -> None:
        for _ in range(round(seconds / STEP_S)):
            await self.clock.advance(STEP_S)
            for name in self.sessions.keys() - self.silent:
                self.hear(name)

    def status(self, name: str) -> NodeStatus:
        return self.store.view.nodes.find(name).status

    async def course(self, name: str) -> dict[str, float]:
        """Silences the node. Returns after how many seconds it has which state, until it is down."""
        self.silent.add(name)
        began_s, found = self.clock.monotonic(), dict[str, float]()
        while "down" not in found:
            await self.run(STEP_S)
            if (status := self.status(name)).state is not NodeState.READY:
                label = "suspect" if status.is_suspect else status.state.value
                found.setdefault(label, self.clock.monotonic() - began_s)
        return found


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    rig = Rig()
    for name in rig.hosts:
        manager = ManagerStatus(addr="manager:2377") if name == "manager" else None
        await rig.add(Node(id=name, underlay_addr=name, status=READY, manager_status=manager))
    running = asyncio.ensure_future(rig.watch.run())
    yield rig
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_a_leader_that_is_cut_off_counts_silence_only_from_its_return(rig: Rig) -> None:
    await rig.connect()
    rig.cut_off_at_s, rig.silent = rig.clock.monotonic(), {"worker", "manager"}
    rig.hosts |= {"worker": DROPS, "manager": DROPS}
    await rig.run(9)
    assert rig.status("worker") == rig.status("manager") == READY
    rig.cut_off_at_s, rig.silent, rig.hosts["manager"] = math.inf, {"worker"}, ACCEPTS
    assert 2 < (await rig.course("worker"))["down"] <= 3.5
    assert rig.status("manager") == READY


async def test_while_all_nodes_are_heard_checks_and_probes_are_rare(rig: Rig) -> None:
    await rig.connect()
    rig.checks, rig.probed = 0, []
    await rig.run(20)
    assert (rig.checks, sorted(rig.probed)) == (20, ["other", "other", "worker", "worker"])


@pytest.mark.parametrize(
    ("name", "before", "after", "course"),
    [
        ("worker", REFUSES, DROPS, {"down": 3.5}),
        ("worker", DROPS, DROPS, {"suspect": 3.5, "down": 15}),
        ("worker", REFUSES, REFUSES, {"suspect": 3.5, "down": 30}),
        ("manager", DROPS, DROPS, {"down": 3.5}),
        ("manager", ACCEPTS, ACCEPTS, {"suspect": 3.5, "down": 30}),
    ],
)
async def test_a_silent_node_is_down_quickly_only_if_its_host_has_stopped_answering(
    rig: Rig, name: str, before: TcpProbeResult, after: TcpProbeResult, course: dict[str, float]
) -> None:
    rig.hosts[name] = before
    await rig.connect()
    rig.hosts[name] = after
    assert await rig.course(name) == course
    assert name not in rig.sessions


@pytest.mark.parametrize(("answer", "period_s", "down_s"), [(REFUSES, 12, 36.5), (DROPS, 6, 18.5)])
async def test_a_longer_heartbeat_allows_a_longer_silence(
    rig: Rig, answer: TcpProbeResult, period_s: float, down_s: float
) -> None:
    rig.hosts["worker"], rig.period_s = answer, period_s
    await rig.connect()
    assert await rig.course("worker") == {"down": down_s}


async def test_a_suspect_node_keeps_its_session_and_is_ready_with_its_next_heartbeat(rig: Rig) -> None:
    await rig.connect()
    rig.silent.add("worker")
    await rig.run(29)
    assert rig.status("worker").is_suspect
    rig.silent.clear()
    await rig.run(1.25)
    assert rig.status("worker").state is NodeState.READY


async def test_a_slow_host_survives_a_lost_probe_but_not_its_loss(rig: Rig) -> None:
    await rig.connect()
    rig.silent.add("worker")
    for answer, seconds in ((REFUSES, 6.5), (DROPS, 1), (REFUSES, 5)):
        rig.hosts["worker"] = answer
        await rig.run(seconds)
    rig.hosts["worker"] = DROPS
    assert 2.5 <= (await rig.course("worker"))["down"] <= 3.5


@pytest.mark.parametrize(("before", "after", "down_s"), [(REFUSES, DROPS, 15), (DROPS, REFUSES, 3.5)])
async def test_a_change_of_a_workers_firewall_is_noticed(
    rig: Rig, before: TcpProbeResult, after: TcpProbeResult, down_s: float
) -> None:
    rig.hosts["worker"] = before
    await rig.connect()
    rig.hosts["worker"] = after
    await rig.run(12)
    rig.hosts["worker"] = DROPS
    assert (await rig.course("worker"))["down"] == down_s


async def test_a_firewall_is_tried_less_and_less_often(rig: Rig) -> None:
    rig.hosts["worker"] = DROPS
    await rig.connect()
    await rig.run(120)
    assert rig.probed.count("worker") == 6


@pytest.mark.parametrize(
    ("source", "local_addrs", "host"),
    [
        ("192.0.2.1", (), "192.0.2.1"),
        ("198.51.100.1", ("192.0.2.1", "198.51.100.1"), "198.51.100.1"),
        ("203.0.113.1", ("192.0.2.1",), ""),
    ],
)
def test_no_router_is_probed_in_place_of_its_host(source: str, local_addrs: tuple[str, ...], host: str) -> None:
    assert probed_host(source, "192.0.2.1", local_addrs) == host


async def test_a_leader_that_gets_to_heartbeats_late_suspects_nobody_but_finds_a_lost_host(rig: Rig) -> None:
    await rig.connect()
    rig.silent = set(rig.hosts)
    for _ in range(3):
        await rig.run(2)
        for name in rig.hosts:
            rig.hear(name)
    rig.hosts["manager"] = DROPS
    for _ in range(10):
        await rig.run(2)
        rig.hear("other")
        assert rig.status("worker").state is NodeState.READY
    assert rig.status("manager").state is NodeState.DOWN


async def test_a_leader_that_hears_nobody_suspects_nobody(rig: Rig) -> None:
    rig.hosts["worker"] = DROPS
    await rig.connect()
    rig.silent = set(rig.hosts)
    assert await rig.course("worker") == {"down": 30}


async def test_one_slow_node_does_not_make_the_leader_count_as_behind(rig: Rig) -> None:
    await rig.connect()
    rig.silent.add("manager")
    for _ in range(10):
        await rig.run(2)
        rig.hear("manager")
    assert (await rig.course("worker"))["suspect"] == 3.5


async def test_a_silent_primary_whose_standby_has_lost_it_is_down_although_its_host_answers(rig: Rig) -> None:
    await rig.connect()
    rig.lost_primaries.add("worker")
    await rig.run(5)
    assert await rig.course("worker") == {"down": 3.5}


async def test_a_node_that_closed_its_connection_is_disconnected_at_once_and_never_suspect(rig: Rig) -> None:
    await rig.connect()
    del rig.sessions["worker"]
    rig.liveness.hung_up("worker", rig.clock.monotonic())
    rig.watch.check()
    assert await rig.course("worker") == {"disconnected": STEP_S, "down": 15}


@pytest.mark.parametrize(
    ("name", "answer", "course"),
    [
        ("manager", DROPS, {"down": 3.5}),
        ("manager", REFUSES, {"disconnected": 3.5, "down": 15}),
        ("manager", ACCEPTS, {"suspect": 3.5, "down": 30}),
        ("worker", DROPS, {"suspect": 3.5, "down": 15}),
        ("worker", REFUSES, {"suspect": 3.5, "down": 30}),
    ],
)
async def test_a_new_leader_waits_by_the_same_rule(
    rig: Rig, name: str, answer: TcpProbeResult, course: dict[str, float]
) -> None:
    rig.hosts[name] = answer
    rig.begin_leading()
    assert await rig.course(name) == course


async def test_a_new_leader_gives_up_a_host_that_is_lost_while_its_daemon_is_awaited(rig: Rig) -> None:
    rig.hosts["manager"] = REFUSES
    rig.begin_leading()
    await rig.run(5)
    rig.hosts["manager"] = DROPS
    assert (await rig.course("manager"))["down"] <= 3.5


async def test_a_new_leader_probes_no_node_behind_nat_and_none_whose_daemon_has_exited(rig: Rig) -> None:
    behind_nat = with_public_addr(NodeDescription(), "203.0.113.1")
    await rig.add(Node(id="private", underlay_addr="private", description=behind_nat, status=READY))
    hung_up = NodeStatus(state=NodeState.DISCONNECTED, message=HUNG_UP_MESSAGE)
    await rig.add(Node(id="exited", underlay_addr="exited", status=hung_up))
    rig.begin_leading()
    assert await rig.course("private") == {"suspect": 3.5, "down": 15}
    assert rig.status("exited").state is NodeState.DOWN
    assert set(rig.probed) <= set(rig.hosts)


async def test_workers_of_a_restored_swarm_are_expected_for_longer(rig: Rig) -> None:
    rig.hosts["worker"] = DROPS
    rig.begin_leading(RESTORED_GRACE_S)
    assert (await rig.course("worker"))["down"] == RESTORED_GRACE_S


async def test_hundreds_of_nodes_that_fall_silent_at_once_are_all_marked_as_down(rig: Rig) -> None:
    routes = tuple(HostRoute(subnet=f"10.{n}.0.0/16", device=f"br-{n:012x}") for n in range(250))
    names = [f"n{number}" for number in range(300)]
    for name in names:
        await rig.add(Node(id=name, description=NodeDescription(routes=routes), status=READY))
        rig.hear(name)
    await rig.clock.advance(30.1)
    assert {rig.status(name).state for name in names} == {NodeState.DOWN}


async def test_a_node_that_was_admitted_and_never_came_is_down_after_a_while(rig: Rig) -> None:
    for name in ("lost", "slow"):
        await rig.add(Node(id=name, underlay_addr=name))
    await rig.clock.advance(ADMISSION_GRACE_S - 1)
    assert (rig.status("lost").state, rig.status("slow").state) == (NodeState.UNKNOWN, NodeState.UNKNOWN)
    rig.hear("slow")
    await rig.clock.advance(2)
    assert (rig.status("lost").state, rig.status("slow").state) == (NodeState.DOWN, NodeState.UNKNOWN)
