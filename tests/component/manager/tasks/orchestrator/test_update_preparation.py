"""A stop-first update stops a task only once the new one is prepared, in virtual time."""

from typing import Any

import pytest
from support.swarm import SETTLE_S, Swarm
from support.user import User

from pyswarm.common.types import (
    SECOND_NS,
    DiscreteGenericResource,
    EndpointSpec,
    GenericResource,
    GlobalService,
    NamedGenericResource,
    Placement,
    PortConfig,
    ResourceRequirements,
    Resources,
    Service,
    ServiceExtras,
    ServiceMode,
    TaskState,
    UpdateConfig,
)

GPU = GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="g1"))
ANY_GPU = GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu", value=1))
HOST_PORT = EndpointSpec(ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),))
#: With four replicas on four nodes, all but the first leave no room for a further task.
KINDS: dict[str, dict[str, Any]] = {
    "plain": {},
    "host port": {"endpoint_spec": HOST_PORT},
    "host port, start-first": {"endpoint_spec": HOST_PORT, "update_config": UpdateConfig(order="start-first")},
    "maximum per node": {"placement": Placement(max_replicas=1)},
    "memory": {"resources": ResourceRequirements(reservations=Resources(memory_bytes=1 << 30))},
    "gpu": {"resources": ResourceRequirements(reservations=Resources(generic_resources=(ANY_GPU,)))},
    "global": {"mode": ServiceMode(everywhere=GlobalService()), "endpoint_spec": HOST_PORT},
    "all at once": {"endpoint_spec": HOST_PORT, "update_config": UpdateConfig(parallelism=0)},
}


async def four_tasks(swarm: Swarm, **spec: Any) -> tuple[Service, set[str]]:
    """A service with a task on each node, and the ids of their containers."""
    for node in list(swarm.store.view.nodes.values()):
        await swarm.agents.set_resources(node.id, Resources(memory_bytes=1 << 30, generic_resources=(GPU,)))
    web = await User(swarm).create("web", 4, **spec)
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.agents.containers) == 4
    return web, set(swarm.agents.containers)


@pytest.mark.parametrize("spec", KINDS.values(), ids=KINDS)
async def test_an_image_that_is_missing_stops_no_task(swarm: Swarm, spec: dict[str, Any]) -> None:
    web, before = await four_tasks(swarm, **spec)
    await User(swarm).update("web", replicas=4, image="missing", **spec)
    await swarm.clock.advance(30)
    assert (swarm.update_state(web), set(swarm.agents.containers)) == ("paused", before)

    swarm.agents.pull_s, swarm.agents.stop_s = 10, 1
    await User(swarm).update("web", replicas=4, image="busybox:2", **spec)
    await swarm.clock.advance(5)
    # A new leader takes the old and the new task for no overbooking.
    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(4)
    assert set(swarm.agents.containers) == before
    await swarm.clock.advance(60)
    assert swarm.update_state(web) == "completed"
    assert [(t.spec.container_spec.image, t.reason) for t in swarm.running(web)] == [("busybox:2", "update")] * 4
    assert len({task.node_id for task in swarm.running(web)}) == 4
    assert swarm.agents.most_running[web.id] == 4


async def test_an_automatic_rollback_finds_the_old_tasks_running(swarm: Swarm) -> None:
    config = UpdateConfig(failure_action="rollback")
    web, before = await four_tasks(swarm, update_config=config)
    await User(swarm).update("web", replicas=4, image="missing", update_config=config)
    await swarm.clock.advance(30)
    assert (swarm.update_state(web), set(swarm.agents.containers)) == ("rollback_completed", before)


async def test_tasks_that_are_tried_again_never_run_beside_the_old_ones(swarm: Swarm) -> None:
    config = UpdateConfig(failure_action="continue")
    web, before = await four_tasks(swarm, update_config=config)
    swarm.agents.missing.add("busybox:2")
    await User(swarm).update("web", replicas=4, image="busybox:2", update_config=config)
    await swarm.clock.advance(60)
    assert set(swarm.agents.containers) == before
    swarm.agents.missing.clear()
    swarm.agents.start_s = 3
    for _ in range(60):
        await swarm.clock.advance(0.5)
        assert 3 <= len(swarm.agents.containers) <= 4, "one at a time"
    assert swarm.agents.most_running[web.id] == 4
    assert [task.spec.container_spec.image for task in swarm.running(web)] == ["busybox:2"] * 4


async def test_a_paused_update_stops_no_further_task_and_can_be_resumed(swarm: Swarm) -> None:
    spec = {"pyswarm": ServiceExtras(progress_deadline_ns=5 * SECOND_NS)}
    web, before = await four_tasks(swarm, **spec)
    swarm.agents.pull_s = 10
    await User(swarm).update("web", replicas=4, image="busybox:2", **spec)
    await swarm.clock.advance(30)
    assert (swarm.update_state(web), set(swarm.agents.containers)) == ("paused", before)
    swarm.agents.pull_s = 0
    await User(swarm).update("web", replicas=4, image="busybox:2", **spec)
    await swarm.clock.advance(30)
    assert swarm.update_state(web) == "completed"
    assert not before & set(swarm.agents.containers)


async def test_a_new_task_that_fits_nowhere_stops_no_task(swarm: Swarm) -> None:
    _, before = await four_tasks(swarm)
    await User(swarm).update("web", replicas=4, placement=Placement(constraints=("node.labels.typo==1",)))
    await swarm.clock.advance(30)
    assert set(swarm.agents.containers) == before


async def test_a_network_without_a_free_address_is_updated_one_task_at_a_time(swarm: Swarm) -> None:
    spec = {"networks": [await swarm.network("full", "10.77.0.0/29")]}
    web = await swarm.create("web", 8, **spec)
    await swarm.clock.advance(SETTLE_S)
    size = len(swarm.running(web))
    assert size < 8
    await swarm.update(web, replicas=size, **spec)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = swarm.agents.stop_s = 1
    await swarm.update(web, replicas=size, image="busybox:2", **spec)
    for _ in range(120):
        await swarm.clock.advance(0.5)
        assert len(swarm.running(web)) >= size - 1
    assert swarm.update_state(web) == "completed"
    assert [task.spec.container_spec.image for task in swarm.running(web)] == ["busybox:2"] * size


async def test_an_update_goes_on_if_its_successor_has_the_address_that_a_lost_task_needs(swarm: Swarm) -> None:
    spec = {"networks": [await swarm.network("full", "10.77.0.0/29")]}
    other = await swarm.create("other", 1, **spec)
    web = await swarm.create("web", 8, **spec)
    await swarm.clock.advance(SETTLE_S)
    size = len(swarm.running(web))
    await swarm.update(web, replicas=size, **spec)
    await swarm.update(other, replicas=0, **spec)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.pull_s = 20
    await swarm.update(web, replicas=size, image="busybox:2", **spec)
    await swarm.clock.advance(1)
    (successor,) = (task for task in swarm.tasks(web) if task.replaces)
    busy = {task.node_id for task in swarm.tasks(web) if task.slot == successor.slot}
    await swarm.agents.lose(next(task.node_id for task in swarm.running(web) if task.node_id not in busy))
    await swarm.clock.advance(60)
    assert successor.id in {task.id for task in swarm.running(web)}


async def test_a_full_network_that_an_update_adds_stops_no_task(swarm: Swarm) -> None:
    networks = [await swarm.network("full", "10.77.0.0/29")]
    web = await swarm.create("web", 2)
    await swarm.create("other", 8, networks=networks)
    await swarm.clock.advance(SETTLE_S)
    before = set(swarm.agents.containers)
    await swarm.update(web, replicas=2, networks=networks)
    await swarm.clock.advance(30)
    assert set(swarm.agents.containers) == before


async def test_tasks_stay_spread_while_their_successors_are_prepared(swarm: Swarm) -> None:
    config = UpdateConfig(parallelism=5)
    web = await swarm.create("web", 12, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.pull_s = 2
    await swarm.update(web, replicas=12, image="busybox:2", update_config=config)
    await swarm.clock.advance(30)
    nodes = [task.node_id for task in swarm.running(web) if task.reason == "update"]
    assert [nodes.count(node_id) for node_id in set(nodes)] == [3] * 4


async def test_a_task_that_hangs_keeps_its_successor_from_its_host_port(swarm: Swarm) -> None:
    web, before = await four_tasks(swarm, endpoint_spec=HOST_PORT)
    swarm.agents.hung |= before
    await User(swarm).update("web", replicas=4, image="busybox:2", endpoint_spec=HOST_PORT)
    await swarm.clock.advance(200)
    assert set(swarm.agents.containers) == before
    assert [task.status.state for task in swarm.tasks(web) if task.reason == "update"] == [TaskState.READY]
