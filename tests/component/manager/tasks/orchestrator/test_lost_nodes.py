"""What becomes of the tasks of nodes that are lost, silent, drained or removed, in virtual time."""

import msgspec
import pytest
from support.control_context import control_context
from support.swarm import SETTLE_S, Swarm, service_spec

from pyswarm.common.types import ContainerSpec, NodeAvailability, NodeState, Placement, Service, TaskState
from pyswarm.manager.control.nodes import NodeHandlers


async def test_tasks_of_a_node_that_is_cut_off_are_replaced_and_keep_their_addresses(swarm: Swarm) -> None:
    network = await swarm.network("app")
    web = await swarm.create("web", 8, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    lost = [t for t in swarm.running(web) if t.node_id == "node-h4"]
    await swarm.agents.lose("node-h4")
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 8
    assert all(t.node_id != "node-h4" for t in swarm.running(web))
    replaced = [t for t in swarm.running(web) if t.slot in {old.slot for old in lost}]
    assert {t.reason for t in replaced} == {"node down"}
    # Scaling, or even removing the service, frees no address that a container may still use.
    await swarm.update(web, replicas=40, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    held = {t.networks[0].addr for t in lost}
    assert len(swarm.running(web)) == 40
    assert held.isdisjoint(t.networks[0].addr for t in swarm.running(web))
    await swarm.store.update(lambda tx: tx.delete(tx.view.services.find(web.id)))
    await swarm.clock.advance(SETTLE_S)
    assert {t.id for t in swarm.tasks(web)} == {t.id for t in lost}
    await swarm.agents.heal("node-h4")
    await swarm.clock.advance(SETTLE_S)
    assert swarm.tasks(web) == []
    assert swarm.agents.containers == {}


async def test_a_node_removed_by_force_frees_its_addresses(swarm: Swarm) -> None:
    network = await swarm.network("app", "10.0.1.0/29")
    web = await swarm.create("web", 4, networks=[network])
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.cut.add("node-h4")
    gone = [t for t in swarm.running(web) if t.node_id == "node-h4"]
    for task in gone:
        swarm.agents.stop(task.id)
    await swarm.store.update(lambda tx: tx.delete(tx.view.nodes.find("node-h4")))
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 4
    states = {t.status.state for t in swarm.tasks(web) if t.node_id == "node-h4"}
    assert states == {TaskState.ORPHANED}


async def test_a_node_is_removed_with_more_tasks_than_one_change_can_hold(swarm: Swarm) -> None:
    env = tuple(f"VARIABLE_{number}={'x' * 100}" for number in range(100))
    only = Placement(constraints=("node.hostname == h4",))
    spec = service_spec("web", 200)
    template = msgspec.structs.replace(
        spec.task_template, container_spec=ContainerSpec(image="busybox", env=env), placement=only
    )
    web = Service(id="svc-web", spec=msgspec.structs.replace(spec, task_template=template))
    await swarm.store.update(lambda tx: tx.create(web))
    await swarm.clock.advance(SETTLE_S)
    lost = {t.id for t in swarm.running(web)}
    assert len(lost) == 200
    swarm.agents.destroy("node-h4")
    await swarm.agents.set_state("node-h4", NodeState.DOWN)
    await NodeHandlers(control_context(swarm.store, swarm.clock)).remove("node-h4", force=False)
    await swarm.clock.advance(SETTLE_S)
    assert {t.status.state for t in swarm.tasks(web) if t.id in lost} == {TaskState.ORPHANED}


async def test_an_attached_container_frees_its_address_when_it_or_its_node_is_gone(swarm: Swarm) -> None:
    network = await swarm.network("app")
    ended, lost = await swarm.attach("node-h1", network), await swarm.attach("node-h4", network)
    await swarm.clock.advance(SETTLE_S)
    assert {t.status.state for t in swarm.store.view.tasks.by_network(network)} == {TaskState.RUNNING}
    swarm.agents.stop(ended)
    await swarm.agents.report({ended: TaskState.COMPLETE})
    await swarm.clock.advance(SETTLE_S)
    assert [t.id for t in swarm.store.view.tasks.values()] == [lost]
    swarm.agents.destroy("node-h4")
    await swarm.agents.set_state("node-h4", NodeState.DOWN)
    await NodeHandlers(control_context(swarm.store, swarm.clock)).remove("node-h4", force=False)
    await swarm.clock.advance(SETTLE_S)
    assert not swarm.store.view.tasks.by_network(network)
    assert len(swarm.store.view.tasks) == 0


async def test_draining_moves_tasks_once_they_have_stopped(swarm: Swarm) -> None:
    swarm.agents.stop_s = 2
    web = await swarm.create("web", 4)
    await swarm.clock.advance(SETTLE_S)
    await swarm.agents.set_availability("node-h1", NodeAvailability.DRAIN)
    await swarm.clock.advance(SETTLE_S)
    assert len(swarm.running(web)) == 3
    await swarm.clock.advance(2)
    assert len(swarm.running(web)) == 4
    assert all(t.node_id != "node-h1" for t in swarm.running(web))
    assert swarm.agents.most_running[web.id] == 4
    await swarm.agents.set_availability("node-h2", NodeAvailability.PAUSE)
    await swarm.clock.advance(SETTLE_S)
    assert len([t for t in swarm.running(web) if t.node_id == "node-h2"]) >= 1


async def test_a_task_that_fits_few_nodes_is_replaced_once_another_one_has_taken_the_next(swarm: Swarm) -> None:
    only_a = Placement(constraints=("node.labels.zone==a",))
    await swarm.agents.set_labels("node-h1", zone="a")
    web = await swarm.create("web", placement=only_a)
    await swarm.clock.advance(SETTLE_S)
    (task,) = swarm.running(web)
    await swarm.agents.lose("node-h1")
    await swarm.clock.advance(SETTLE_S)
    assert [t.id for t in swarm.running(web)] == [task.id], "no other node takes it"
    await swarm.agents.set_labels("node-h2", zone="a")
    await swarm.clock.advance(SETTLE_S)
    assert [t.node_id for t in swarm.running(web)] == ["node-h2"]


async def test_a_node_down_without_others_leaves_tasks_waiting(swarm: Swarm) -> None:
    web = await swarm.create("web", 2)
    await swarm.clock.advance(SETTLE_S)
    for node in list(swarm.store.view.nodes.values()):
        await swarm.agents.lose(node.id)
    await swarm.clock.advance(5)
    assert swarm.running(web) == []
    await swarm.agents.heal("node-h2")
    await swarm.clock.advance(5)
    assert {t.node_id for t in swarm.running(web)} == {"node-h2"}
    assert len(swarm.running(web)) == 2


@pytest.mark.parametrize("state", [NodeState.UNKNOWN, NodeState.DISCONNECTED])
async def test_a_node_that_is_silent_but_not_down_keeps_its_tasks(swarm: Swarm, state: NodeState) -> None:
    web = await swarm.create("web", 4)
    await swarm.clock.advance(SETTLE_S)
    before = {t.id for t in swarm.running(web)}
    await swarm.agents.set_state("node-h1", state)
    await swarm.clock.advance(5)
    assert {t.id for t in swarm.running(web)} == before
