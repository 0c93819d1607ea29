"""A worker that asks for much is slowed down, and others do not notice."""

import asyncio
import time

import pytest
from support.bare_agent import BareAgent, agent_of, dispatching

from pyswarm.common.errors import Unavailable
from pyswarm.proto import callbudget
from pyswarm.proto.callbudget import SAVED_S, SHARE
from pyswarm.proto.v1 import dispatcher_pb2 as pb

GREEDY = 30
#: A call is taken to cost this much, so that a slow machine makes no difference.
CALL_S = 0.1


async def tell(agent: BareAgent) -> None:
    """One of the calls that agents make most often."""
    await agent.call(agent.stub.Applied(pb.AppliedRequest(session_id=agent.session_id, term=1, index=1)))


async def test_a_greedy_worker_gets_its_share_and_others_do_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callbudget, "CALL_S", CALL_S)
    async with dispatching(heartbeat_s=30) as cluster, agent_of(cluster) as one, agent_of(cluster) as other:
        await one.open()
        await other.open()
        answered = 0

        async def greedy() -> None:
            nonlocal answered
            while True:
                await tell(one)
                answered += 1

        began_s = time.monotonic()
        calls = [asyncio.ensure_future(greedy()) for _ in range(GREEDY)]
        for _ in range(5):
            await one.heartbeat()  # which is not taken for dead
            await tell(other)
        took_s = time.monotonic() - began_s
        assert answered <= (took_s * SHARE + SAVED_S) / CALL_S + 1
        held = cluster.managers[0].collectors.get_sample_value("pyswarm_node_calls_held_total")
        assert held is not None
        assert held >= GREEDY - SAVED_S / CALL_S
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)


async def test_a_call_that_would_wait_too_long_is_refused_with_a_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callbudget, "CALL_S", 0.1)
    monkeypatch.setattr(callbudget, "MAX_WAIT_S", 2.0)
    async with dispatching(heartbeat_s=30) as cluster, agent_of(cluster) as agent:
        await agent.open()
        results = await asyncio.gather(*(tell(agent) for _ in range(50)), return_exceptions=True)
        refused = [each for each in results if isinstance(each, BaseException)]
        assert 0 < len(refused) < 50
        assert all(isinstance(each, Unavailable) for each in refused)
        assert "about 1 calls a second; send fewer, and try again in 2 s" in str(refused[0])
