"""A bug that strikes one service in a loop of the leader harms no other service, in virtual time."""

import asyncio

import pytest
from msgspec.structs import replace
from support.planted_bugs import CURSED, Bug, failing
from support.state_objects import add, service
from support.store import local_store
from support.swarm import SETTLE_S, WATCHED_S, Swarm
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import OutcomeUnknown
from pyswarm.common.runtime.failures import LONGEST_PAUSE_S, FailureRecord
from pyswarm.common.types import Network, NetworkSpec, ResourceRequirements, Resources, Service
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.retries import ObjectRetries

CURSED_ID = f"svc-{CURSED}"


@pytest.fixture(autouse=True)
def _virtual_failures(swarm: Swarm, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failures, "monotonic", swarm.clock.monotonic)


def images(swarm: Swarm, of: Service) -> list[str]:
    return [task.spec.container_spec.image for task in swarm.running(of)]


@pytest.mark.parametrize(
    ("part", "target"),
    [
        ("orchestrator", "tasks.orchestrator.loop.plan_service"),
        ("orchestrator", "tasks.orchestrator.commit._new_task"),
        ("allocator", "resources.allocator.allocator.why_address_is_busy"),
        ("allocator", "resources.allocator.allocator._carry_out"),
        ("scheduler", "tasks.scheduler.scheduler.why_held"),
        ("scheduler", "tasks.scheduler.plan._add_to_batch"),
        ("scheduler", "tasks.scheduler.plan._batch_order"),
        ("scheduler", "tasks.scheduler.plan._assign"),
        ("scheduler", "tasks.scheduler.scheduler._carry_out"),
    ],
)
async def test_only_the_bad_service_waits_and_it_goes_on_by_itself(
    swarm: Swarm, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch, part: str, target: str
) -> None:
    network = await swarm.network("app")
    cursed = await swarm.create(CURSED, 2, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    before = swarm.running(cursed)
    bug = Bug(monkeypatch, target)
    _, web = await asyncio.gather(
        swarm.update(cursed, replicas=4, networks=[network]), swarm.create("web", 2, networks=[network])
    )
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 2
    assert failing(failures) == {(f"leader.{part}", "service", CURSED_ID)}

    await swarm.depose()
    swarm.lead()
    await swarm.update(web, replicas=2, image="new", networks=[network])
    await swarm.clock.advance(70)
    assert images(swarm, web) == ["new", "new"]
    assert swarm.running(cursed) == before
    assert [failure.is_lasting for failure in failures.failing()] == [True]
    hits = bug.hits
    await swarm.clock.advance(LONGEST_PAUSE_S)
    assert 1 <= bug.hits - hits <= 4

    bug.is_active = False
    await swarm.clock.advance(LONGEST_PAUSE_S + SETTLE_S)
    assert len(swarm.running(cursed)) == 4
    assert not failures.failing()


async def test_a_service_that_changes_is_tried_at_once(
    swarm: Swarm, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    bug = Bug(monkeypatch, "tasks.orchestrator.commit._new_task")
    cursed = await swarm.create(CURSED, 1)
    await swarm.clock.advance(30)
    bug.is_active = False
    await swarm.update(cursed, replicas=2)
    await swarm.clock.advance(SETTLE_S)
    assert (len(swarm.running(cursed)), failures.failing()) == (2, [])


async def test_an_update_whose_step_raises_stops_no_task(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    cursed = await swarm.create(CURSED, 3)
    await swarm.clock.advance(SETTLE_S)
    before, bug = swarm.tasks(cursed), Bug(monkeypatch, "tasks.orchestrator.commit._new_task")
    await swarm.update(cursed, replicas=3, image="new")
    await swarm.clock.advance(30)
    assert (swarm.tasks(cursed), swarm.update_state(cursed)) == (before, "")
    bug.is_active = False
    await swarm.clock.advance(LONGEST_PAUSE_S + 4 * WATCHED_S)
    assert (images(swarm, cursed), swarm.update_state(cursed)) == (["new"] * 3, "completed")


@pytest.mark.parametrize(
    ("part", "target"),
    [
        ("orchestrator", "tasks.orchestrator.loop.Orchestrator._task_change_matters"),
        ("orchestrator", "tasks.orchestrator.features.dependents.Dependents.change"),
        ("versions", "tasks.orchestrator.follower.following_specs"),
    ],
)
async def test_a_bug_in_following_changes_stops_no_service(
    swarm: Swarm, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch, part: str, target: str
) -> None:
    bug = Bug(monkeypatch, target)
    cursed, web = await swarm.create(CURSED, 1, image=CURSED), await swarm.create("web", 1)
    await swarm.clock.advance(0.2)
    assert failing(failures) == {(f"leader.{part}", "service", CURSED_ID)}
    failed = swarm.running(cursed)[0]
    await swarm.agents.fail(failed.id)
    await swarm.clock.advance(WATCHED_S)
    assert len(swarm.running(web)) == 1
    assert [task.id != failed.id for task in swarm.running(cursed)] == [True]
    bug.is_active = False
    await swarm.clock.advance(LONGEST_PAUSE_S)
    assert not failures.failing()


@pytest.mark.parametrize("target", ["reaper.plan_reap", "commit._change_task"])
async def test_the_tasks_of_other_removed_services_are_deleted(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    cursed, web = await swarm.create(CURSED, 2), await swarm.create("web", 2)
    await swarm.clock.advance(SETTLE_S)
    bug = Bug(monkeypatch, f"tasks.orchestrator.{target}")
    await swarm.store.update(lambda tx: (tx.delete(cursed), tx.delete(web)))
    await swarm.clock.advance(WATCHED_S)
    assert (len(swarm.tasks(cursed)), swarm.tasks(web)) == (2, [])
    bug.is_active = False
    await swarm.clock.advance(LONGEST_PAUSE_S + SETTLE_S)
    assert not swarm.tasks(cursed)


@pytest.mark.parametrize("target", ["scheduler._carry_out", "group_nodes.GroupNodes.elsewhere"])
async def test_a_task_that_was_not_placed_takes_no_room(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    nodes = list(swarm.store.view.nodes.values())
    for node in nodes:
        await swarm.agents.set_resources(node.id, Resources(memory_bytes=2**30))
    whole_node = ResourceRequirements(reservations=Resources(memory_bytes=2**30))
    Bug(monkeypatch, f"tasks.scheduler.{target}")
    await swarm.create(CURSED, 1, resources=whole_node)
    await swarm.clock.advance(SETTLE_S)
    web = await swarm.create("web", len(nodes), resources=whole_node)
    await swarm.store.update(lambda tx: tx.delete(tx.view.services.find(CURSED_ID)))
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == len(nodes)


async def test_a_bad_network_keeps_no_other_network_from_its_subnet(
    swarm: Swarm, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    bug = Bug(monkeypatch, "resources.allocator.allocator.allocate_network")
    await add(swarm.store, *(Network(id=name, spec=NetworkSpec(name=name)) for name in (CURSED, "app")))
    await swarm.clock.advance(SETTLE_S)
    assert swarm.store.view.networks.find("app").subnet
    assert failing(failures) == {("leader.allocator", "network", CURSED)}
    bug.is_active = False
    await swarm.clock.advance(LONGEST_PAUSE_S)
    assert swarm.store.view.networks.find(CURSED).subnet


async def test_a_change_that_the_store_refuses_keeps_out_only_its_own_object(failures: FailureRecord) -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    await add(store, service("taken", "taken"))

    def create(tx: Transaction, new: Service) -> bool:
        tx.create(new)
        return True

    def stack_of(new: Service) -> FailedObject:
        return FailedObject("project", new.id[0])

    services = [service("a1", "a1"), service("b1", "b1"), service("b2", "taken"), service("c1", "c1")]
    retries = ObjectRetries("test", store, clock)
    assert await retries.update_each(stack_of, services, create, reason="test") == []
    assert await retries.update_each(stack_of, [replace(services[1], id="b3")], create, reason="test") == []
    assert {stored.id for stored in store.view.services.values()} == {"taken", "a1", "c1"}
    assert failing(failures) == {("test", "project", "b")}


async def test_a_change_is_not_repeated_after_a_bug_on_its_way_back(failures: FailureRecord) -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)

    async def propose(entry: bytes) -> bytes:
        store.apply(store.view.index + 1, entry)
        raise ZeroDivisionError

    def create(tx: Transaction, _item: str) -> bool:
        name = f"s{len(tx.view.services)}"
        tx.create(service(name, name))
        return True

    store.bind(propose)
    retries = ObjectRetries("test", store, clock)
    with pytest.raises(OutcomeUnknown):
        await retries.update_each(lambda item: FailedObject("project", item), ["a"], create, reason="test")
    assert len(store.view.services) == 1
