"""A service and its dependency get new versions together, in virtual time."""

from typing import Any

import pytest
from support.swarm import ROLLBACK, Swarm
from support.update_walks import UpdateWalk
from support.user import User

from pyswarm.common.causes import UpdateCause
from pyswarm.common.types import (
    SECOND_NS,
    Dependency,
    EndpointSpec,
    PortConfig,
    RestartPolicy,
    ServiceExtras,
    ServiceMode,
    Task,
)
from pyswarm.common.types.service import Placement, ReplicatedJob
from pyswarm.common.types.task import MADE_BY_UPDATE

AFTER_DB = ServiceExtras(depends_on=(Dependency(service="db", condition="healthy"),))
JOB: dict[str, Any] = {"mode": ServiceMode(replicated_job=ReplicatedJob())}


def with_image(user: User, name: str, image: str) -> list[Task]:
    return [task for task in user.wanted(name) if task.spec.container_spec.image == image]


def serving(user: User, name: str) -> list[str]:
    return [task.spec.container_spec.image for task in user.wanted(name) if task.is_serving]


async def deploy_both(user: User, db_image: str, web: dict[str, Any], **db: Any) -> None:
    await user.create("db", image="v1")
    await user.create("web", image="v1", pyswarm=AFTER_DB, **web)
    await user.swarm.clock.advance(10)
    user.swarm.agents.start_s = 2
    await user.update("db", image=db_image, **db)
    await user.update("web", image="v2", pyswarm=AFTER_DB, **web)


@pytest.mark.parametrize("seed", range(16))
async def test_no_task_of_an_update_starts_before_its_changed_dependency_is_ready(seed: int) -> None:
    walk = UpdateWalk(seed, has_dependency=True)
    await walk.start()
    user, was_ready = walk.user, False

    def waits_for_db(walk: UpdateWalk) -> None:
        nonlocal was_ready
        was_ready |= serving(user, "db") == [user.image("db")] * walk.db_replicas
        # The replacement of a lost task never waits.
        assert was_ready or not [task for task in user.wanted("web") if task.reason == MADE_BY_UPDATE]

    await walk.run(waits_for_db, duration_s=20)
    assert set(serving(user, "web")) == {user.image("web")}
    assert user.status("web")[0] == "completed"
    await walk.swarm.stop()


async def test_added_replicas_wait_too(swarm: Swarm, user: User) -> None:
    await deploy_both(user, "v2", {})
    await user.update("web", image="v2", replicas=2, pyswarm=AFTER_DB)
    await swarm.clock.advance(1)
    assert (serving(user, "web"), with_image(user, "web", "v2")) == (["v1"], [])
    await swarm.clock.advance(20)
    assert serving(user, "web") == ["v2", "v2"]


async def test_a_job_waits_for_the_new_task_of_its_dependency(swarm: Swarm, user: User) -> None:
    await deploy_both(user, "v2", JOB)
    while serving(user, "db") != ["v2"]:
        assert all(task.waiting_for for task in with_image(user, "web", "v2"))
        await swarm.clock.advance(0.25)
    await swarm.clock.advance(5)
    assert serving(user, "web") == ["v2"]


async def test_a_service_that_has_ended_waits_too(swarm: Swarm, user: User) -> None:
    spec: dict[str, Any] = {
        "image": "once",
        "pyswarm": AFTER_DB,
        "restart_policy": RestartPolicy(condition="none"),
    }
    await user.create("db", image="v1")
    await user.create("migrate", **spec)
    await swarm.clock.advance(10)
    swarm.agents.start_s = 5
    await user.update("db", image="v2")
    await user.update("migrate", force_update=1, **spec)
    await swarm.clock.advance(3)
    assert user.wanted("migrate") == []
    await swarm.clock.advance(20)
    assert user.status("migrate")[0] == "completed"


async def test_an_update_waits_while_that_of_its_dependency_is_paused(swarm: Swarm, user: User) -> None:
    await deploy_both(user, "crash", {})
    await swarm.clock.advance(30)
    status = user.service("web").update_status
    assert status is not None
    assert (status.facts.cause, serving(user, "web")) == (UpdateCause.AWAITS_PAUSED_UPDATE, ["v1"])
    await user.update("db", image="v3")
    await swarm.clock.advance(30)
    assert serving(user, "web") == ["v2"]


@pytest.mark.parametrize("is_job", [False, True])
async def test_no_new_task_starts_beside_a_dependency_that_was_rolled_back(
    swarm: Swarm, user: User, is_job: bool
) -> None:
    web = JOB if is_job else {}
    await deploy_both(user, "crash", web, update_config=ROLLBACK)
    await swarm.clock.advance(60)
    assert (serving(user, "db"), serving(user, "web")) == (["v1"], [] if is_job else ["v1"])
    await user.update("web", image="v2", pyswarm=AFTER_DB, force_update=1, **web)
    await swarm.clock.advance(30)
    assert serving(user, "web") == ["v2"]


@pytest.mark.parametrize("is_db_going_back", [False, True])
async def test_a_rollback_waits_only_for_a_dependency_that_goes_back_and_not_for_ever(
    swarm: Swarm, user: User, is_db_going_back: bool
) -> None:
    extras = ServiceExtras(depends_on=AFTER_DB.depends_on, progress_deadline_ns=20 * SECOND_NS)
    await user.create("db", image="v1")
    await user.create("web", image="v1", pyswarm=extras)
    await swarm.clock.advance(20)
    await user.update("db", image="v2")
    await user.update("web", image="v2", pyswarm=extras)
    await swarm.clock.advance(20)
    swarm.agents.start_s = 1000
    await (user.roll_back("db") if is_db_going_back else user.update("db", image="v3"))
    await user.roll_back("web")
    await swarm.clock.advance(15)
    assert bool(with_image(user, "web", "v1")) is not is_db_going_back
    await swarm.clock.advance(10)
    assert with_image(user, "web", "v1")


def on_host_port(number: int, constraint: str = "node.hostname==h1") -> dict[str, Any]:
    port = PortConfig(target_port=80, published_port=number, publish_mode="host")
    return {"endpoint_spec": EndpointSpec(ports=(port,)), "placement": Placement(constraints=(constraint,))}


@pytest.mark.parametrize("extras", [ServiceExtras(), AFTER_DB])
@pytest.mark.parametrize("web_port", [8001, 8003])
async def test_services_exchange_or_hand_over_the_ports_of_one_host(
    swarm: Swarm, user: User, extras: ServiceExtras, web_port: int
) -> None:
    await user.create("db", image="v1", **on_host_port(8001))
    await user.create("web", image="v1", pyswarm=extras, **on_host_port(8002))
    await swarm.clock.advance(10)
    await user.update("db", image="v2", **on_host_port(8002))
    await user.update("web", image="v2", pyswarm=extras, **on_host_port(web_port))
    await swarm.clock.advance(30)
    assert (serving(user, "db"), serving(user, "web")) == (["v2"], ["v2"])


async def test_an_exchange_that_fits_nowhere_stops_no_task(swarm: Swarm, user: User) -> None:
    for name, port in (("db", 8001), ("web", 8002)):
        await user.create(name, image="v1", **on_host_port(port))
    await swarm.clock.advance(10)
    for name, port in (("db", 8002), ("web", 8001)):
        await user.update(name, image="v2", **on_host_port(port, "node.labels.gpu==yes"))
    await swarm.clock.advance(30)
    assert (serving(user, "db"), serving(user, "web")) == (["v1"], ["v1"])
