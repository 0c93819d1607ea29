"""Tasks avoid a host whose route overlaps their network, unless that host has the network already."""

from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm

from pyswarm.common.types import GlobalService, HostRoute, Placement, Service, ServiceMode, TaskState

H1, SUBNET = "node-h1", "10.9.0.0/24"
ON_H1 = Placement(constraints=(f"node.id=={H1}",))
REASON = "a route overlaps with the task's network on 1 node"
UPDATED_S = 60.0


async def set_routes(swarm: Swarm, *subnets: str) -> None:
    node = swarm.store.view.nodes.find(H1)
    description = replace(node.description, routes=tuple(HostRoute(subnet, "vpn0") for subnet in subnets))
    await swarm.store.update(lambda tx: tx.update(replace(node, description=description)))
    await swarm.clock.advance(SETTLE_S)


def hosts_of(swarm: Swarm, service: Service) -> list[str]:
    return [task.node_id for task in swarm.running(service)]


async def test_the_host_is_skipped_only_for_that_network_and_only_while_it_has_the_route(swarm: Swarm) -> None:
    covered, other = await swarm.network("app", SUBNET), await swarm.network("other")
    await set_routes(swarm, "10.9.0.0/16")
    web = await swarm.create("web", 4, networks=[covered])
    pinned = await swarm.create("pinned", networks=[other, covered], placement=ON_H1)
    neighbour = await swarm.create("neighbour", networks=[other], placement=ON_H1)
    await swarm.clock.advance(SETTLE_S)
    assert len(hosts_of(swarm, web)) == 4
    assert H1 not in hosts_of(swarm, web)
    assert hosts_of(swarm, neighbour) == [H1]
    assert REASON in swarm.tasks(pinned)[0].status.err
    await set_routes(swarm)
    assert hosts_of(swarm, pinned) == [H1]


async def test_a_host_that_has_the_network_takes_updates_and_restarts_until_it_rejects_one(swarm: Swarm) -> None:
    network = await swarm.network("app", SUBNET)
    db = await swarm.create("db", networks=[network], placement=ON_H1)
    await swarm.clock.advance(SETTLE_S)
    await set_routes(swarm, SUBNET)
    await swarm.update(db, image="new", networks=[network], placement=ON_H1)
    await swarm.clock.advance(UPDATED_S)
    assert swarm.update_state(db) == "completed"

    await swarm.agents.fail(swarm.running(db)[0].id)
    await swarm.clock.advance(SETTLE_S)
    restart = swarm.tasks(db)[-1]
    assert (restart.restarts, restart.node_id) == (1, H1)

    swarm.agents.stop(restart.id)
    await swarm.agents.report({restart.id: TaskState.REJECTED})
    await swarm.clock.advance(UPDATED_S)
    assert REASON in swarm.tasks(db)[-1].status.err


async def test_the_update_of_a_global_service_does_not_wait_for_the_host(swarm: Swarm) -> None:
    network, mode = await swarm.network("app", SUBNET), ServiceMode(everywhere=GlobalService())
    await set_routes(swarm, SUBNET)
    agent = await swarm.create("agent", networks=[network], mode=mode)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(agent, image="new", networks=[network], mode=mode)
    await swarm.clock.advance(UPDATED_S)
    assert swarm.update_state(agent) == "completed"
    assert [task.spec.container_spec.image for task in swarm.running(agent)] == ["new"] * 3
    await set_routes(swarm)
    await swarm.clock.advance(UPDATED_S)
    assert [task.spec.container_spec.image for task in swarm.running(agent)] == ["new"] * 4
