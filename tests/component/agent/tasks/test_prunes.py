"""The agent makes again what a prune on the engine has taken."""

from pathlib import Path

import pytest
from support.agents import a_network, a_task, until
from support.fake_engine import BlockedEngine, FakeEngine
from support.worker_bench import NODE, S, bench, wanted

from pyswarm.agent.engine import NoSuchNetwork
from pyswarm.agent.tasks.steps import MAX_RECREATIONS
from pyswarm.overlay.api import OverlayError

APP = a_network()
TASK = a_task(NODE, networks=[(APP, 5)])


@pytest.mark.parametrize("containers", [True, False], ids=["system prune", "network prune"])
async def test_a_task_that_waits_for_its_start_runs_after_a_prune(tmp_path: Path, containers: bool) -> None:
    async with bench(tmp_path, assigned=[APP, wanted(TASK, S.READY)]) as node:
        await node.reaches(TASK, S.READY)
        node.engine.prune(containers=containers)
        await node.worker.incremental([TASK])
        await node.reaches(TASK, S.RUNNING)


async def test_a_container_that_has_run_is_never_created_again(tmp_path: Path) -> None:
    class PruningEngine(FakeEngine):
        async def start(self, name: str) -> None:
            await super().start(name)
            self.exit(name)
            self.prune()

        def _happened(self, task_id: str, action: str, volume_name: str = "") -> None:
            """Loses all events."""

    async with bench(tmp_path, PruningEngine(), assigned=[APP, TASK]) as node:
        await node.reaches(TASK, S.FAILED)
        assert node.engine.count("start") == 1


async def test_a_network_that_stays_missing_fails_the_task(tmp_path: Path) -> None:
    engine = FakeEngine()
    engine.start_errors[TASK.name] = NoSuchNetwork("network bridge not found")
    async with bench(tmp_path, engine, assigned=[APP, TASK]) as node:
        await node.reaches(TASK, S.FAILED)
        assert (node.err(TASK), engine.count("create")) == ("network bridge not found", 1 + MAX_RECREATIONS)


async def test_a_check_says_repaired_only_if_the_network_is_back(tmp_path: Path) -> None:
    async with bench(tmp_path, assigned=[APP, wanted(TASK, S.READY)]) as node:
        await node.reaches(TASK, S.READY)
        assert await node.worker.repair_networks(()) == []
        node.engine.prune()
        assert await node.worker.repair_networks(["another"]) == []
        assert [finding.repaired for finding in await node.worker.repair_networks(())] == [True]
        assert APP.id in node.engine.networks
        node.engine.prune()
        node.overlay.failures = [OverlayError("no such device")]
        assert [finding.repaired for finding in await node.worker.repair_networks(())] == [False]


async def test_a_task_can_be_stopped_while_it_pulls_its_pruned_image(tmp_path: Path) -> None:
    engine = BlockedEngine()
    async with bench(tmp_path, engine, assigned=[APP, wanted(TASK, S.READY)]) as node:
        await node.reaches(TASK, S.READY)
        engine.prune()
        engine.blocked.add("image")
        await node.worker.incremental([TASK])
        await until(engine.waiting.is_set, "the pull hangs")
        await node.worker.incremental([wanted(TASK, S.SHUTDOWN)])
        await node.reaches(TASK, S.SHUTDOWN)
