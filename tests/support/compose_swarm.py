"""A swarm for ``pyswarm compose``: the real gateway and manager with its loops, and agents in memory.

The image decides what a task does, as ``FakeAgents`` says.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner
from msgspec.structs import replace

from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NodeState, NodeStatus, Service
from pyswarm.manager.consensus.state import StoreLoop
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.tasks.orchestrator import Orchestrator, TaskReaper
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from support.fake_agents import FakeAgents
from support.user_api import UserApi, serving_users


class ComposeSwarm:
    """Runs ``pyswarm`` commands for the Compose project ``app`` against a swarm with agents in memory."""

    def __init__(self, api: UserApi, agents: FakeAgents, directory: Path) -> None:
        self.api, self.agents, self.directory = api, agents, directory
        self.store = api.cluster.store

    def write(self, services: dict[str, Any], **top: Any) -> None:
        (self.directory / "compose.yaml").write_text(yaml.safe_dump({"services": services, **top}))

    async def pyswarm(self, *argv: str, code: int = 0) -> str:
        """Runs a ``pyswarm`` command in a thread, asserts its exit code, and returns its output with any error
        message.
        """
        result = await asyncio.to_thread(CliRunner().invoke, root, ["-H", self.api.rig.host, *argv])
        error = result.exception
        if error is not None and not isinstance(error, CliError | SystemExit):
            raise error
        output = result.output + (str(error) if isinstance(error, CliError) else "")
        assert (error.exit_code if isinstance(error, CliError) else result.exit_code) == code, output
        return output

    async def compose(self, *argv: str, code: int = 0) -> str:
        """Runs ``pyswarm compose`` and returns its output. ``up`` gets a default ``--wait-timeout``, as an endless
        wait would keep its thread, and so the test, from ending.
        """
        argv = (*argv, "--wait-timeout", "8") if "up" in argv and "--wait-timeout" not in argv else argv
        return await self.pyswarm("compose", *argv, code=code)

    def service(self, name: str) -> Service:
        return self.store.view.services.find(f"app_{name}")

    def running(self) -> dict[str, str]:
        """Returns the IDs of the running tasks, by task name."""
        return {task.name: task.id for task in self.agents.containers.values()}


@asynccontextmanager
async def compose_swarm(parent: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    """Yields a swarm with the fake nodes h1 and h2, and changes into the project's directory. The client's
    timeouts are shortened.
    """
    directory = parent / "app"
    directory.mkdir()
    monkeypatch.chdir(directory)
    for name, value in (
        ("CLIENT_STABLE_S", 0.0),
        ("CLIENT_STABLE_AFTER_FAILURE_S", 0.0),
        ("CRASH_TIMEOUT_S", 0.1),
    ):
        monkeypatch.setattr(f"pyswarm.cli.deploy.waiting.health.{name}", value)
    monkeypatch.setattr("pyswarm.cli.deploy.waiting.watch._POLL_S", 0.02)
    # These nodes answer no query, and each `up` has several.
    monkeypatch.setattr("support.managers.QUERY_TIMEOUT_S", 0.02)
    # So that a command's writes are over when it ends, and do not depend on how long it takes.
    monkeypatch.setattr("pyswarm.manager.access.audit.trail.COLLECT_S", 0.0)
    monkeypatch.setattr("pyswarm.cli.deploy.history.lock.RENEWAL_INTERVAL_S", 600.0)
    async with serving_users(parent) as api:
        store, clock = api.cluster.store, SystemClock()
        # These agents answer no queries.
        monkeypatch.setattr(api.cluster.managers[0].queries, "_timeout_s", 0.01)
        (manager,) = store.view.nodes.values()
        await store.update(lambda tx: tx.update(replace(manager, status=NodeStatus(state=NodeState.DOWN))))
        agents = FakeAgents(store, clock)
        for name in ("h1", "h2"):
            await agents.add_node(name)
        kinds: list[type[StoreLoop]] = [Allocator, Scheduler, Orchestrator, TaskReaper]
        for loop in (agents, *(kind(store, clock) for kind in kinds)):
            api.cluster.owner.spawn(loop.run(), loop.name)
        yield ComposeSwarm(api, agents, directory)
