"""An agent with managers over real gRPC: sessions, redirects, failover, reports. The engine is a fake."""

import asyncio

import pytest
from support.agent_node import Node
from support.agents import a_network, a_task, an_agent, until
from support.dispatcher import FakeDispatcher, gone
from support.fake_engine import BlockedEngine
from support.pki import Pki
from support.virtual_clock import VirtualClock

from pyswarm.agent.host import engine_monitor
from pyswarm.agent.leader import late_replies, session
from pyswarm.agent.leader.session import BACKOFF_FIRST_S
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
)
from pyswarm.common.nodes.control import AttachOptions
from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.types import TaskState

S = TaskState


async def test_a_task_runs_and_each_step_is_reported_in_order(node: Node, leader: FakeDispatcher) -> None:
    task = a_task(node.node_id)
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        leader.assign(items=[task])
        await leader.until((task, S.RUNNING))
        ranks = [status.state.rank for status in leader.statuses[task.id]]
        assert ranks == sorted(ranks)
        node.engine.exit(task.container_name, 7)
        await leader.until((task, S.FAILED))
        last = leader.statuses[task.id][-1]
        assert last.err == "task: non-zero exit (7)"
        assert last.container_status is not None
        assert last.container_status.exit_code == 7


async def test_the_egress_network_exists_before_the_first_task(node: Node, leader: FakeDispatcher) -> None:
    async with node.running(leader):
        await until(lambda: node.engine.count("egress") == 1, "the egress network")


async def test_the_leader_gets_the_description_of_a_host_and_its_changes(
    node: Node, leader: FakeDispatcher
) -> None:
    async with node.running(leader) as agent:
        await until(lambda: leader.heartbeats > 1, "heartbeats")
        assert leader.descriptions[-1].hostname == "h1"
        assert leader.descriptions[-1].resources.nano_cpus == 2_000_000_000
        node.engine.go_down()
        await until(lambda: "cannot connect" in leader.descriptions[-1].engine_error, "the engine's absence")
        node.engine.come_back()
        await until(lambda: not leader.descriptions[-1].engine_error, "the engine's return")
        agent.set_role_error("cannot become a manager yet")
        await until(lambda: leader.descriptions[-1].role_error == "cannot become a manager yet", "the role")
        agent.set_role_error("")
        await until(lambda: not leader.descriptions[-1].role_error, "the role's change")
        assert len(leader.sessions) == 1
        assert agent.connected


async def test_a_new_address_of_the_host_is_reported_to_the_leader_at_once(
    node: Node, leader: FakeDispatcher
) -> None:
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        agent.move("127.0.0.2")
        await until(lambda: leader.underlays == ["127.0.0.1", "127.0.0.2"], "a session from there")
        await until(lambda: agent.connected, "the session")


async def test_a_node_finds_managers_with_new_addresses_if_the_user_gives_one(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as former:
        pass
    async with node.running(former) as agent:
        await until(lambda: agent.error, "a reason why there is no session")
        agent.add_managers([leader.addr])
        await until(lambda: agent.connected, "a session")


async def test_a_node_finds_its_known_managers_even_if_the_user_gives_a_wrong_address(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as former:
        pass
    leader.leads = False
    async with node.running(leader) as agent:
        agent.add_managers([former.addr])
        leader.leads = True
        await until(lambda: agent.connected, "a session")


async def test_a_node_returns_to_a_leader_that_lists_itself_under_a_lost_address(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as former:
        pass
    async with node.running(leader) as agent:
        leader.managers = [former.addr]
        await until(lambda: agent.managers == (former.addr,), "the leader's list")
        await leader.kill()
        await until(lambda: not agent.connected, "the end of the session")
        await leader.start()
        await until(lambda: agent.connected, "a new session")


async def test_a_busy_engine_does_not_keep_a_restarted_agent_from_its_leader(
    node: Node, leader: FakeDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(engine_monitor, "FIRST_ANSWER_S", 0.01)
    node.engine = engine = BlockedEngine("describe")
    async with node.running(leader):
        await until(lambda: leader.heartbeats, "a heartbeat")
        assert leader.descriptions[-1].engine_error
        engine.release()
        await until(lambda: not leader.descriptions[-1].engine_error, "the engine's description")


async def test_the_daemon_gets_the_list_of_managers_from_the_session(node: Node, leader: FakeDispatcher) -> None:
    async with node.running(leader):
        await until(lambda: node.messages, "a session message")
        assert [peer.addr for peer in node.messages[0].managers] == [leader.addr]


async def test_an_agent_follows_the_redirection_of_a_manager_that_does_not_lead(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as follower:
        follower.leads, follower.leader_addr = False, leader.addr
        async with node.running(follower) as agent:
            await until(lambda: agent.connected, "a session with the leader")
        assert leader.sessions
        assert not follower.sessions


async def test_an_agent_escapes_two_managers_that_redirect_to_each_other(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as other:
        leader.leads = other.leads = False
        leader.leader_addr, other.leader_addr = other.addr, leader.addr
        async with node.running(leader, other) as agent:
            await until(lambda: "not the leader" in agent.error, "a reason")
            other.leads = True
            await until(lambda: agent.connected, "a session")


class PauseSeen(VirtualClock):
    """Notes when the agent waits before it looks for a leader again."""

    def __init__(self) -> None:
        super().__init__()
        self.paused = asyncio.Event()

    async def sleep(self, delay_s: float) -> None:
        if 0 < delay_s <= BACKOFF_FIRST_S:
            self.paused.set()
        await super().sleep(delay_s)


async def test_managers_that_redirect_to_each_other_are_not_asked_without_a_pause(
    node: Node, leader: FakeDispatcher
) -> None:
    clock = PauseSeen()
    async with FakeDispatcher(node.pki) as other, asyncio.timeout(20.0):
        leader.refusing, other.refusing = NotLeader(other.addr), NotLeader(leader.addr)
        agent = an_agent(node.identity, [leader.addr, other.addr], node.engine, node.folder, clock=clock)
        await agent.start()
        await clock.paused.wait()
        assert (leader.refused, other.refused) == (2, 2)
        await agent.stop()


async def test_tasks_keep_running_when_the_leader_dies_and_the_next_one_gets_all_reports(
    node: Node, leader: FakeDispatcher
) -> None:
    task, short = a_task(node.node_id), a_task(node.node_id, slot=2)
    async with FakeDispatcher(node.pki) as follower:
        follower.leads = False
        async with node.running(leader, follower) as agent:
            leader.assign(items=[task, short])
            await leader.until((task, S.RUNNING), (short, S.RUNNING))
            await leader.kill()
            await until(lambda: not agent.connected, "the loss of the session")
            node.engine.exit(short.container_name, 5)
            await until(lambda: agent.statuses[short.id].state is S.FAILED, "the exit to be seen")
            assert node.engine.found[task.container_name].running
            assert node.engine.count("stop") == 0
            follower.objects = dict(leader.objects)
            follower.leads = True
            await follower.until((short, S.FAILED), timeout_s=5)
            assert node.engine.count("start") == 2


async def test_an_agent_leaves_a_silent_leader_within_seconds(node: Node, leader: FakeDispatcher) -> None:
    async with FakeDispatcher(node.pki) as follower:
        follower.leads = False
        async with node.running(leader, follower) as agent:
            await until(lambda: agent.connected, "a session")
            leader.silent = True
            follower.leads = True
            await until(lambda: follower.sessions, "a session with the next leader", timeout_s=6)


async def test_an_agent_waits_for_a_late_leader_until_another_manager_names_the_next(
    node: Node, leader: FakeDispatcher
) -> None:
    async with FakeDispatcher(node.pki) as follower, FakeDispatcher(node.pki) as successor:
        follower.leads, follower.leader_addr = False, leader.addr
        leader.delay_s = 3.0
        async with node.running(leader, follower):
            await until(lambda: leader.heartbeats, "a late reply")
            assert len(leader.sessions) == 1
            leader.silent, follower.leader_addr = True, successor.addr
            await until(lambda: successor.sessions, "a session with the next leader", timeout_s=4)


async def test_an_agent_leaves_a_leader_whose_host_does_not_answer(
    node: Node, leader: FakeDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def unanswered(_addr: str, _limit_s: float) -> TcpProbeResult:
        return TcpProbeResult.UNREACHABLE

    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        monkeypatch.setattr(late_replies, "tcp_probe", unanswered)
        leader.silent = True
        await until(lambda: len(leader.sessions) > 1, "another session", timeout_s=3)


async def test_reports_are_repeated_until_they_are_acknowledged(node: Node, leader: FakeDispatcher) -> None:
    task = a_task(node.node_id)
    leader.refusals = [Unavailable("no quorum"), OutcomeUnknown("leadership was lost")]
    async with node.running(leader):
        leader.assign(items=[task])
        await leader.until((task, S.RUNNING))
    assert not leader.refusals


async def test_a_report_refused_for_good_does_not_hold_up_others(node: Node, leader: FakeDispatcher) -> None:
    tasks = [a_task(node.node_id, slot=slot) for slot in (1, 2)]
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        leader.refused_tasks[tasks[0].id] = InvalidArgument("no")
        leader.assign(items=tasks)
        await leader.until((tasks[1], S.RUNNING))
        await until(lambda: sum(info.running for info in node.engine.found.values()) == 2, "both containers run")
        assert tasks[0].id not in leader.statuses
        leader.refused_tasks.clear()
        node.engine.exit(tasks[0].container_name, 1)
        await leader.until((tasks[0], S.FAILED))
        assert len(leader.sessions) == 1


async def test_an_agent_that_missed_an_assignment_asks_for_the_full_set(
    node: Node, leader: FakeDispatcher
) -> None:
    one, two = a_task(node.node_id), a_task(node.node_id, slot=2)
    async with node.running(leader):
        leader.assign(items=[one])
        await leader.until((one, S.RUNNING))
        leader.skip_sequence = True
        leader.assign(items=[two])
        await leader.until((two, S.RUNNING))
        assert len(leader.sessions) == 1


async def test_a_renewed_certificate_is_used_at_once(node: Node, leader: FakeDispatcher) -> None:
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        agent.set_identity(node.pki.identity("worker", node.node_id))
        await until(lambda: len(leader.sessions) == 2, "a new session")
        await until(lambda: agent.connected, "to be connected")


async def test_a_users_container_waits_a_moment_for_the_next_session(
    node: Node, leader: FakeDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader.leads = False
    async with node.running(leader) as agent:
        monkeypatch.setattr(session, "NEXT_SESSION_S", 0.01)
        with pytest.raises(Unavailable, match="cannot ask the swarm's managers for an address"):
            await agent.attach(AttachOptions(network="shop"))
        monkeypatch.setattr(session, "NEXT_SESSION_S", 30.0)
        asking = asyncio.ensure_future(agent._session.attach(AttachOptions(network="shop")))
        leader.leads = True
        assert await asking == "place-on-shop"


async def test_a_user_is_told_if_the_session_ends_before_a_container_has_its_address(
    node: Node, leader: FakeDispatcher
) -> None:
    leader.period_ms, leader.silent = 60_000, True
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        given_up, asking = (asyncio.ensure_future(agent.attach(AttachOptions(network="shop"))) for _ in range(2))
        await until(lambda: leader.attachments == 2, "the requests")
        given_up.cancel()
        with pytest.raises(asyncio.CancelledError):
            await given_up
        agent.set_identity(node.pki.identity("worker", node.node_id))
        with pytest.raises(Unavailable, match="the session with the leader ended"):
            await asking


async def test_an_agent_refuses_a_manager_of_another_swarm(node: Node) -> None:
    async with FakeDispatcher(Pki()) as stranger, node.running(stranger) as agent:
        await until(lambda: agent.error, "a reason")
        assert not stranger.sessions
        assert "certificate" in agent.error


async def test_unreachable_managers_are_named(node: Node, leader: FakeDispatcher) -> None:
    await leader.kill()
    async with node.running(leader) as agent:
        await until(lambda: leader.addr in agent.error, "the address in the reason")


async def test_networks_are_made_before_their_tasks_and_removed_after_them(
    node: Node, leader: FakeDispatcher
) -> None:
    network = a_network()
    task = a_task(node.node_id, networks=[(network, 5)])
    async with node.running(leader) as agent:
        leader.assign(items=[network, task])
        await leader.until((task, S.RUNNING))
        assert set(node.overlay.networks) == {network.id}
        calls = [call.partition(" ")[0] for call in node.engine.calls]
        assert calls.index("network") < calls.index("create") < calls.index("start")
        assert node.engine.egress[task.container_name]
        leader.assign(gone(task), gone(network))
        await until(lambda: not agent.statuses and not node.engine.networks, "task and network to be gone")
        assert not node.overlay.networks
        assert not node.engine.found


async def test_a_refused_status_is_reported_again_later(
    node: Node, leader: FakeDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(session, "REFUSED_AGAIN_S", 0.2)
    task = a_task(node.node_id)
    async with node.running(leader) as agent:
        leader.assign(items=[task])
        await leader.until((task, S.RUNNING))
        leader.refusals = [FailedPrecondition("this change is too large")] * 3
        node.engine.exit(task.container_name, 1)
        await leader.until((task, S.FAILED))
        assert not leader.refusals
        assert agent.connected
