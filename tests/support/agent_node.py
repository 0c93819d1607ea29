"""A whole agent with a fake engine, for tests against fake dispatchers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from pyswarm.agent.agent import Agent
from support.agents import RememberingOverlay, an_agent
from support.dispatcher import FakeDispatcher, agent_identity
from support.fake_engine import FakeEngine
from support.pki import Pki


class Node:
    """A test node with a worker's certificate, a fake engine and a recording overlay. ``running`` runs a real
    agent on them.
    """

    def __init__(self, pki: Pki, folder: Path) -> None:
        self.pki = pki
        self.identity = agent_identity(pki)
        self.node_id = self.identity.node_id
        self.engine = FakeEngine()
        self.overlay = RememberingOverlay()
        self.folder = folder
        self.messages: list[Any] = []
        self.removed: list[str] = []

    @asynccontextmanager
    async def running(self, *managers: FakeDispatcher) -> AsyncIterator[Agent]:
        addrs = [manager.addr for manager in managers]
        for manager in managers:
            manager.managers = addrs
        agent = an_agent(
            self.identity,
            addrs,
            self.engine,
            self.folder,
            self.overlay,
            self.messages.append,
            on_removed=self.removed.append,
        )
        await agent.start()
        try:
            yield agent
        finally:
            await agent.stop()
