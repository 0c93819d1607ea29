"""The scheduler places slots where their data is, with the leader's loops and agents in memory, in virtual
time."""

from collections import Counter
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.swarm import Swarm, service_spec

from pyswarm.common.types import (
    Node,
    NodeAvailability,
    NodeState,
    Placement,
    Service,
    ServiceExtras,
    ServiceSpec,
    Task,
    TaskState,
)
from pyswarm.common.types.container import Mount
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.statuses import status_of
from pyswarm.manager.resources.volume_records import give_up_volume, release_service

SETTLE_S = 2.0


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.start(nodes=3)
    yield swarm
    await swarm.stop()


def with_volume(
    name: str, replicas: int = 3, placement: str = "follow", source: str = "data", **more: str
) -> ServiceSpec:
    spec = service_spec(name, replicas, **more)
    mounts = (Mount(type="volume", source=source, target="/data"),)
    template = replace(
        spec.task_template, container_spec=replace(spec.task_template.container_spec, mounts=mounts)
    )
    return replace(spec, task_template=template, pyswarm=ServiceExtras(volume_placement=placement))


async def create(swarm: Swarm, id: str = "s1", name: str = "db", **spec: object) -> Service:
    service = Service(id=id, spec=with_volume(name, **spec))  # type: ignore[arg-type]
    await swarm.store.update(lambda tx: tx.create(service))
    await swarm.clock.advance(SETTLE_S)
    return service


async def change(swarm: Swarm, service: Service, spec: ServiceSpec) -> None:
    def build(tx: Transaction) -> None:
        tx.update(replace(tx.view.services.find(service.id), spec=spec))

    await swarm.store.update(build)
    await swarm.clock.advance(SETTLE_S)


async def make(swarm: Swarm, node_id: str, availability: NodeAvailability) -> None:
    await swarm.agents.set_availability(node_id, availability)
    await swarm.clock.advance(SETTLE_S)


def hostname(swarm: Swarm, node_id: str) -> str:
    node: Node | None = swarm.store.view.nodes.get(node_id)
    assert node is not None
    return node.description.hostname


def places(swarm: Swarm, service: Service) -> dict[int, str]:
    return {task.slot: task.node_id for task in swarm.running(service)}


def claims(swarm: Swarm) -> dict[int, str]:
    return {claim.slot: v.node_id for v in swarm.store.view.volumes.values() for claim in v.claims}


async def test_claims_are_made_with_placements_and_outlive_the_tasks(swarm: Swarm) -> None:
    service = await create(swarm)
    before = places(swarm, service)
    assert claims(swarm) == before
    await change(swarm, service, with_volume("db", 0))
    assert claims(swarm) == before
    await change(swarm, service, with_volume("db", 3))
    assert places(swarm, service) == before


async def test_a_slot_waits_for_the_node_with_its_data(swarm: Swarm) -> None:
    service = await create(swarm)
    before = places(swarm, service)
    slot, node_id = next(iter(before.items()))
    await make(swarm, node_id, NodeAvailability.DRAIN)
    (waiting,) = (t for t in swarm.tasks(service) if t.status.state is TaskState.PENDING)
    assert waiting.slot == slot
    assert f"the data of volume data (slot {slot}) is on {hostname(swarm, node_id)}, which is drained" in (
        waiting.status.err
    )
    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(SETTLE_S)
    assert slot not in places(swarm, service), "the next leader knows where the data is"
    await make(swarm, node_id, NodeAvailability.ACTIVE)
    assert places(swarm, service) == before


def pending(swarm: Swarm, service: Service) -> list[Task]:
    return [t for t in swarm.tasks(service) if t.is_wanted and t.status.state is TaskState.PENDING]


async def test_a_slot_whose_node_comes_back_goes_on_with_its_data(swarm: Swarm) -> None:
    service = await create(swarm, replicas=1)
    (task,) = swarm.running(service)
    for away_s in (10, 25 * 3600):
        await swarm.agents.lose(task.node_id)
        await swarm.clock.advance(away_s)
        (waiting,) = pending(swarm, service)
        assert f"is on {hostname(swarm, task.node_id)}, which is down" in waiting.status.err
        assert status_of(swarm.store.view, service).running_tasks == 0
        await swarm.agents.heal(task.node_id)
        await swarm.clock.advance(SETTLE_S)
        assert [t.id for t in swarm.tasks(service)] == [task.id]
    assert swarm.agents.most_running[service.id] == 1


async def test_two_tasks_of_a_slot_never_use_its_data_at_once(swarm: Swarm) -> None:
    swarm.agents.stop_s = 8
    service = await create(swarm, replicas=1)
    (node_id,) = places(swarm, service).values()
    await swarm.agents.lose(node_id)
    await change(swarm, service, with_volume("db", 1, image="newer"))
    await swarm.agents.heal(node_id)
    await swarm.clock.advance(7)
    assert not swarm.running(service), "the task before it still stops"
    await swarm.clock.advance(SETTLE_S)
    assert [t.spec.container_spec.image for t in swarm.running(service)] == ["newer"]
    assert swarm.agents.most_running[service.id] == 1


async def test_a_task_with_data_goes_on_while_its_engine_is_away(swarm: Swarm) -> None:
    service = await create(swarm, replicas=1)
    (task,) = swarm.running(service)
    await swarm.agents.lose_engine(task.node_id)
    await swarm.clock.advance(25 * 3600)
    assert status_of(swarm.store.view, service).running_tasks == 1
    await swarm.agents.heal(task.node_id)
    await swarm.clock.advance(SETTLE_S)
    assert [t.id for t in swarm.tasks(service)] == [task.id]
    # The whole host is lost now, not only its engine.
    await swarm.agents.lose_engine(task.node_id)
    await swarm.agents.set_state(task.node_id, NodeState.DOWN)
    await swarm.clock.advance(SETTLE_S)
    assert status_of(swarm.store.view, service).running_tasks == 0


async def test_a_service_with_free_volume_placement_leaves_its_data(swarm: Swarm) -> None:
    service = await create(swarm)
    before = places(swarm, service)
    slot, node_id = next(iter(before.items()))
    await make(swarm, node_id, NodeAvailability.DRAIN)
    await change(swarm, service, with_volume("db", placement="free"))
    moved = places(swarm, service)
    assert moved[slot] != node_id
    assert claims(swarm) == moved


async def test_a_service_of_the_same_name_finds_the_data_again(swarm: Swarm) -> None:
    service = await create(swarm)
    before = places(swarm, service)

    def remove(tx: Transaction) -> None:
        current = tx.view.services.find(service.id)
        release_service(tx, current)
        tx.delete(current)

    await swarm.store.update(remove)
    await swarm.clock.advance(SETTLE_S)
    again = await create(swarm, "s2")
    assert places(swarm, again) == before


async def leave_a_volume(swarm: Swarm) -> str:
    """Creates and removes a service; returns the node that still has its volume."""
    service = await create(swarm, "s0", replicas=1, name="former")
    (node_id,) = places(swarm, service).values()

    def remove(tx: Transaction) -> None:
        current = tx.view.services.find(service.id)
        release_service(tx, current)
        tx.delete(current)

    await swarm.store.update(remove)
    await swarm.clock.advance(SETTLE_S)
    return node_id


async def test_a_slot_waits_for_data_on_a_lost_host_until_it_is_given_up(swarm: Swarm) -> None:
    service = await create(swarm, replicas=1)
    (node_id,) = places(swarm, service).values()
    await swarm.agents.lose(node_id)
    await swarm.clock.advance(3600)
    assert len(pending(swarm, service)) == 1
    await swarm.store.update(lambda tx: give_up_volume(tx, node_id, "data"))
    await swarm.clock.advance(SETTLE_S)
    assert set(places(swarm, service).values()) == set(claims(swarm).values()) != {node_id}


async def test_an_unclaimed_volume_attracts_only_one_slot(swarm: Swarm) -> None:
    node_id = await leave_a_volume(swarm)
    service = await create(swarm, replicas=7)
    by_node = Counter(places(swarm, service).values())
    assert sorted(by_node.values()) == [2, 2, 3]
    drawn = [t for t in swarm.running(service) if any("which nobody claims" in e.why for e in t.history)]
    assert [task.node_id for task in drawn] == [node_id]


async def test_an_unclaimed_volume_attracts_no_slot_of_a_service_with_free_placement(swarm: Swarm) -> None:
    node_id = await leave_a_volume(swarm)
    await swarm.create("busy", 1, placement=Placement(constraints=(f"node.id == {node_id}",)))
    await swarm.clock.advance(SETTLE_S)
    service = await create(swarm, replicas=2, placement="free")
    assert node_id not in places(swarm, service).values()


async def test_data_on_a_file_server_does_not_bind_tasks(swarm: Swarm) -> None:
    service = await create(swarm, source="")
    assert len(places(swarm, service)) == 3
    assert len(swarm.store.view.volumes) == 0
