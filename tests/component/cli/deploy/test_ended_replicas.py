"""Deployments and rollbacks tell a replica that has done its work from a replica that has failed."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated import agents
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import TaskState
from pyswarm.manager.consensus.state import Transaction

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made


def test_a_rollback_does_not_run_a_migration_that_has_inherited_expose(world: World) -> None:
    for image in ("brief:1", "web:2"):
        migration = {"image": image, "restart": "no", "expose": ["8000"]}
        world.write_project({"migrate": migration, "web": {"image": "web:1"}}, {})
        assert world.pyswarm("compose", "up", "--detach").is_ok
        world.wait(100)
    earlier_ids = {task.id for task in world.store.view.tasks.values()}
    assert world.pyswarm("compose", "rollback", "1").is_ok
    world.wait(5)
    (skipped,) = (task for task in world.store.view.tasks.values() if task.id not in earlier_ids)
    assert (skipped.status.state, skipped.status.container_status) == (TaskState.COMPLETE, None)


def test_up_retries_a_failed_update_whose_old_task_still_runs(world: World) -> None:
    def deploy(image: str) -> bool:
        update = {"order": "start-first", "failure_action": "continue"}
        world.write_project({"web": {"image": image, "restart": "no", "deploy": {"update_config": update}}}, {})
        outcome = world.pyswarm("compose", "up", "--wait")
        world.wait(60)
        return outcome.is_ok

    assert deploy("web:1")
    with mock.patch.object(agents, "_refusal", return_value="no such image"):
        assert not deploy("web:2")
    assert deploy("web:2")


def test_a_job_that_completes_after_it_was_told_to_stop_is_complete(world: World) -> None:
    def tell_to_stop(tx: Transaction) -> None:
        (task,) = tx.view.tasks.values()
        tx.update(replace(task.with_stop_reason("node down"), desired_state=TaskState.SHUTDOWN))

    world.write_project({"migrate": {"image": "brief:1", "deploy": {"mode": "replicated-job"}}}, {})
    assert world.pyswarm("compose", "up", "--wait").is_ok
    world.run(world.store.update(tell_to_stop))
    world.wait(30)
    assert world.pyswarm("compose", "up", "--wait").is_ok
