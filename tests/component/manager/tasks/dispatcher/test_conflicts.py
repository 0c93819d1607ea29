"""Two agents with one identity, as on a cloned virtual machine, and a whole manager."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.agents import an_agent
from support.fake_engine import FakeEngine
from support.managers import eventually
from support.whole_manager import WholeManager, whole_manager

from pyswarm.agent.agent import Agent
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.tasks.dispatcher import conflicts


class Hosts:
    """Starts agents of one worker."""

    def __init__(self, manager: WholeManager, identity: TLSIdentity, folder: Path, stack: AsyncExitStack) -> None:
        self._manager, self._identity, self._folder, self._stack = manager, identity, folder, stack
        self.sessions: dict[str, set[str]] = {}

    async def start(self, name: str) -> Agent:
        (self._folder / name).mkdir()
        seen = self.sessions[name] = set()
        agent = an_agent(
            self._identity,
            [self._manager.addr],
            FakeEngine(),
            self._folder / name,
            on_session=lambda message: seen.add(message.session_id),
        )
        await agent.start()
        self._stack.push_async_callback(agent.stop)
        return agent

    async def until_sessions(self, name: str, count: int) -> None:
        await eventually(lambda: len(self.sessions[name]) >= count, f"{name} has had {count} sessions")


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    async with whole_manager(tmp_path / "h1") as manager, AsyncExitStack() as stack:
        yield Hosts(manager, await manager.join("worker"), tmp_path, stack)


async def test_a_clone_is_refused_and_the_original_keeps_its_session(hosts: Hosts) -> None:
    original = await hosts.start("original")
    await hosts.until_sessions("original", 1)
    clone = await hosts.start("clone")
    await eventually(lambda: "another host is node" in clone.error, "the clone is refused")
    assert original.connected
    assert {name: len(seen) for name, seen in hosts.sessions.items()} == {"original": 1, "clone": 0}


async def test_an_agent_is_not_refused_because_of_its_own_earlier_session(hosts: Hosts) -> None:
    agent = await hosts.start("moving")
    for count in range(1, 4):
        await hosts.until_sessions("moving", count)
        agent.move(f"127.0.0.{count + 1}")
    await hosts.until_sessions("moving", 4)


async def test_the_newcomer_gets_a_node_whose_session_does_not_answer(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await hosts.start("silent")
    await hosts.until_sessions("silent", 1)
    monkeypatch.setattr(conflicts, "ANSWER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(QueryBroker, "answer", lambda *_args: None)
    await hosts.start("restored")
    await hosts.until_sessions("restored", 1)
