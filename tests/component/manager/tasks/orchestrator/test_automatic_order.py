"""The order of updates that a Compose project leaves to the managers, in virtual time."""

from operator import methodcaller
from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm, service_spec
from support.user import User

from pyswarm.common.docker import labels as label
from pyswarm.common.docker.image_volumes import with_volumes
from pyswarm.common.types import (
    EndpointSpec,
    GlobalService,
    Mount,
    Placement,
    PortConfig,
    ResourceRequirements,
    Resources,
    Service,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
)
from pyswarm.common.types.task import ContainerTraits

PROJECT = {label.PROJECT_LABEL: "shop"}
EXPOSED = {**PROJECT, label.EXPOSE_LABEL: "80"}
GIB = Resources(memory_bytes=1 << 30)
FULL = {"replicas": 4, "resources": ResourceRequirements(reservations=GIB)}
ROLLS_BACK = UpdateConfig(failure_action="rollback")


def published(**port: Any) -> dict[str, Any]:
    ports = (PortConfig(target_port=80, published_port=8080, **port),)
    return {"labels": PROJECT, "endpoint_spec": EndpointSpec(ports=ports)}


STARTS_FIRST: dict[str, dict[str, Any]] = {
    "expose": {},
    "domain": {"labels": {**PROJECT, label.DOMAIN_LABEL: "shop.test"}},
    "port": published(),
    "UDP port": published(protocol="udp"),
    "tmpfs": {"mounts": (Mount(type="tmpfs", target="/tmp"),)},
    "read-only volume": {"mounts": (Mount(type="volume", source="data", target="/v", read_only=True),)},
    "no order in the file": {"update_config": ROLLS_BACK, "labels": {**EXPOSED, label.UPDATE_ORDER_LABEL: "auto"}},
    "room for one more": {**FULL, "replicas": 1},
    "a free node": {"replicas": 3, "placement": Placement(max_replicas=1)},
    "global": {"mode": ServiceMode(everywhere=GlobalService())},
}
STOPS_FIRST: dict[str, dict[str, Any]] = {
    "worker": {"labels": PROJECT},
    "no project": {**published(), "labels": {}},
    "the file says so": {"update_config": UpdateConfig()},
    "volume": {"mounts": (Mount(type="volume", source="data", target="/v"),)},
    "host port": published(publish_mode="host"),
    "sidecars": {"labels": {**EXPOSED, label.HAS_SIDECARS_LABEL: "true"}},
    "no memory": FULL,
    "maximum per node": {"replicas": 4, "placement": Placement(max_replicas=1)},
}


def spec_of(
    image: str, labels: dict[str, str] = EXPOSED, mounts: tuple[Mount, ...] = (), **more: Any
) -> ServiceSpec:
    spec = service_spec("web", image=image, **more)
    container = replace(spec.task_template.container_spec, mounts=mounts)
    return replace(spec, labels=labels, task_template=replace(spec.task_template, container_spec=container))


async def deployed(swarm: Swarm, **spec: Any) -> Service:
    for node in list(swarm.store.view.nodes.values()):
        described = replace(node.description, resources=GIB)
        await swarm.store.update(methodcaller("update", replace(node, description=described)))
    web = (await User(swarm).actions.create(spec_of("one", **spec))).service
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = swarm.agents.stop_s = swarm.agents.pull_s = 1
    return web


async def update(swarm: Swarm, image: str, **spec: Any) -> None:
    user = User(swarm)
    await user.actions.update("web", user.service("web").version.index, spec_of(image, **spec))
    await swarm.clock.advance(SETTLE_S)


async def most_missing(swarm: Swarm, web: Service) -> int:
    """How many of the tasks that run now are missing at the worst moment of the next 40 s."""
    counts = [len(swarm.running(web))]
    for _ in range(80):
        await swarm.clock.advance(0.5)
        counts.append(len(swarm.running(web)))
    return counts[0] - min(counts)


@pytest.mark.parametrize("kind", [*STARTS_FIRST, *STOPS_FIRST])
async def test_the_order_of_an_update_and_of_its_rollback(swarm: Swarm, kind: str) -> None:
    spec, missing = {**STARTS_FIRST, **STOPS_FIRST}[kind], int(kind in STOPS_FIRST)
    web = await deployed(swarm, **spec)
    replicas = len(swarm.running(web))
    await update(swarm, "two", **spec)
    assert (await most_missing(swarm, web), swarm.update_state(web)) == (missing, "completed")
    await User(swarm).roll_back("web")
    assert (await most_missing(swarm, web), swarm.update_state(web)) == (missing, "rollback_completed")
    assert kind in STARTS_FIRST or swarm.agents.most_running[web.id] == replicas


async def test_a_task_that_fails_to_start_leaves_the_old_one_running(swarm: Swarm) -> None:
    web = await deployed(swarm)
    before = swarm.running(web)
    await update(swarm, "crash")
    assert (await most_missing(swarm, web), swarm.update_state(web)) == (0, "paused")
    assert swarm.running(web) == before


async def test_a_new_leader_finishes_the_update(swarm: Swarm) -> None:
    web = await deployed(swarm)
    await update(swarm, "two")
    await swarm.clock.advance(1)
    await swarm.depose()
    swarm.lead()
    assert (await most_missing(swarm, web), swarm.update_state(web)) == (0, "completed")


async def test_a_written_volume_of_the_image_is_a_writable_mount(swarm: Swarm) -> None:
    web = await deployed(swarm)
    await update(swarm, "two")
    (old,) = swarm.running(web)
    await swarm.store.update(lambda tx: tx.update(with_volumes(old, {"/data": "web-data"})))
    assert (await most_missing(swarm, web), swarm.agents.most_running[web.id]) == (1, 1)


@pytest.mark.parametrize(
    ("labels", "traits", "missing"),
    [
        (PROJECT, ContainerTraits(has_checked_port=True), 0),
        (PROJECT, ContainerTraits(has_checked_port=True, has_image_volume=True), 1),
        (EXPOSED, ContainerTraits(has_image_volume=True), 1),
        (PROJECT, ContainerTraits(), 1),
    ],
)
async def test_the_new_image_says_whether_it_is_a_server(
    swarm: Swarm, labels: dict[str, str], traits: ContainerTraits, missing: int
) -> None:
    web = await deployed(swarm, labels=labels)
    await update(swarm, "two", labels=labels)
    new = swarm.tasks(web)[-1]
    await swarm.store.update(lambda tx: tx.update(replace(new, status=replace(new.status, traits=traits))))
    assert await most_missing(swarm, web) == missing
