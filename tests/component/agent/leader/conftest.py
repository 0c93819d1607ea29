"""An agent, and the leader that it has a session with."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.agent_node import Node
from support.dispatcher import FakeDispatcher
from support.pki import Pki


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(Pki(), tmp_path)


@pytest.fixture
async def leader(node: Node) -> AsyncIterator[FakeDispatcher]:
    async with FakeDispatcher(node.pki) as dispatcher:
        yield dispatcher
