"""No command gives a known database a second replica on its volume: the real client, gateway and manager."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.types import ReplicatedMode, ServiceMode
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.orchestrator.actions import RollBack
from pyswarm.manager.tasks.orchestrator.rollback import roll_back

REFUSAL = "would share app_data at /var/lib/mysql"
DB = {"image": "db", "pull_policy": "never", "volumes": ["data:/var/lib/mysql"]}
UPDATE = ("service", "update", "-d", "--no-resolve-image")


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        swarm.write({"db": DB}, volumes={"data": {}})
        yield swarm


async def scale_as_an_earlier_release(swarm: ComposeSwarm, replicas: int) -> None:
    def build(tx: Transaction) -> None:
        service, mode = tx.view.services.find("app_db"), ServiceMode(replicated=ReplicatedMode(replicas=replicas))
        tx.update(replace(service, spec=replace(service.spec, mode=mode)))

    await swarm.store.update(build)


async def test_no_command_adds_a_second_replica(swarm: ComposeSwarm) -> None:
    mount = "--mount=source=app_data,target=/var/lib/mysql"
    create = ("service", "create", "-d", "--no-resolve-image", "--replicas=2", mount, "db")
    assert REFUSAL in await swarm.pyswarm(*create, code=1)
    assert REFUSAL in await swarm.compose("up", "-d", "--scale=db=2", code=1)
    assert not swarm.store.view.services

    await swarm.compose("up", "-d")
    assert REFUSAL in await swarm.compose("up", "-d", "--scale=db=2", code=1)
    assert REFUSAL in await swarm.pyswarm("service", "scale", "-d", "app_db=2", code=1)
    assert REFUSAL in await swarm.pyswarm(*UPDATE, "--replicas=2", "app_db", code=1)
    assert swarm.service("db").spec.replicas == 1


async def test_a_stack_is_refused_before_its_first_service_is_created(swarm: ComposeSwarm) -> None:
    db = {"image": "db", "volumes": DB["volumes"], "deploy": {"replicas": 2}}
    swarm.write({"api": {"image": "api"}, "db": db}, volumes={"data": {}})
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", str(swarm.directory / "compose.yaml"), "app")
    assert REFUSAL in await swarm.pyswarm(*deploy, code=1)
    assert not swarm.store.view.services


async def test_several_replicas_are_updated_and_scaled_down_but_do_not_return(swarm: ComposeSwarm) -> None:
    await swarm.compose("up", "-d")
    await scale_as_an_earlier_release(swarm, 3)
    await swarm.pyswarm(*UPDATE, "--env-add=A=1", "app_db")
    assert REFUSAL in await swarm.pyswarm("service", "scale", "-d", "app_db=4", code=1)
    await swarm.compose("up", "-d", "--scale=db=2")
    await swarm.compose("up", "--scale=db=2")
    await swarm.pyswarm(*UPDATE, "--replicas=1", "--env-add=A=2", "app_db")

    assert REFUSAL in await swarm.pyswarm("service", "rollback", "-d", "app_db", code=1)
    assert REFUSAL in await swarm.compose("rollback", code=1)
    failure = RollBack(UpdateFacts(UpdateCause.TASK_FAILED))
    await swarm.store.update(lambda tx: tx.update(roll_back(tx, tx.view.services.find("app_db"), failure)))
    spec = swarm.service("db").spec
    assert (spec.replicas, "A=2" in spec.task_template.container_spec.env) == (1, False)


async def test_a_failed_update_does_not_return_two_replicas_to_one_volume(swarm: ComposeSwarm) -> None:
    await swarm.compose("up", "-d")
    await scale_as_an_earlier_release(swarm, 2)
    await swarm.compose("up", "--scale=db=2")
    await swarm.pyswarm(*UPDATE, "--mount-rm=/var/lib/mysql", "app_db")
    failure = RollBack(UpdateFacts(UpdateCause.TASK_FAILED))
    await swarm.store.update(lambda tx: tx.update(roll_back(tx, tx.view.services.find("app_db"), failure)))
    assert not swarm.service("db").spec.task_template.container_spec.mounts


async def test_the_stable_version_gets_no_second_replica_beside_canaries(swarm: ComposeSwarm) -> None:
    await swarm.compose("up")
    without_volume = (*UPDATE, "--update-canary=1", "--mount-rm=/var/lib/mysql")
    assert REFUSAL in await swarm.pyswarm(*without_volume, "--replicas=3", "app_db", code=1)
    await swarm.pyswarm(*without_volume, "app_db")
    assert REFUSAL in await swarm.pyswarm("service", "scale", "-d", "app_db=3", code=1)
