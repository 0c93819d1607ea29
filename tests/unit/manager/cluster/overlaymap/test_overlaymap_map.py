"""The overlay's map is the same when it follows changes as when it is made from the whole store."""

import random
from typing import Any

import msgspec
import pytest
from support.agents import a_network, a_task
from support.causes import node_message
from support.overlay_state import differences, overlay_state

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import (
    Access,
    ClosedPath,
    Cluster,
    ClusterSpec,
    Domain,
    DomainOptions,
    Endpoint,
    Network,
    Node,
    NodeState,
    NodeStatus,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    User,
    Volume,
)
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import Roles, Stage, Synchronous
from pyswarm.manager.cluster.overlaymap.entries import replicated_ports
from pyswarm.manager.cluster.overlaymap.map import OverlayMap, withdraws
from pyswarm.manager.consensus.state import Event
from pyswarm.manager.consensus.state.tables import held_addresses
from pyswarm.manager.tasks.dispatcher.liveness import SUSPECT_MESSAGE
from pyswarm.overlay.etcd.model import EntryKey, OverlayState, ReplicatedPort
from pyswarm.overlay.mesh.proxy import proxy_routes
from pyswarm.overlay.proxy.words import is_plain_route
from pyswarm.overlay.types.proxy import ProxyRoute

STATES = [TaskState.PENDING, TaskState.ASSIGNED, TaskState.RUNNING, TaskState.RUNNING, TaskState.FAILED]
STACKS = ("shop", "blog")
READY = NodeStatus(state=NodeState.READY)
SUSPECT = NodeStatus(state=NodeState.DISCONNECTED, **node_message(SUSPECT_MESSAGE))
PORT = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="ingress")


class Tasks(dict[str, Task]):
    """Finds objects also by their service, node or network, as the store does."""

    def by_node(self, node_id: str) -> list[Task]:
        return [task for task in self.values() if task.node_id == node_id]

    def by_service(self, service_id: str) -> list[Task]:
        return [task for task in self.values() if task.service_id == service_id]

    def sharing_address(self, network_id: str, addr: str) -> list[Task]:
        return [task for task in self.values() if (network_id, addr) in held_addresses(task)]

    def by_network(self, network_id: str) -> list[Task]:
        return [task for task in self.values() if any(n.network_id == network_id for n in task.networks)]


def synchronous(number: int, stage: Stage, primary_id: str, standby_id: str) -> Volume:
    roles = Roles(stage=stage, resource=number, primary_id=primary_id, standby_id=standby_id)
    return Volume(id=f"v{number}", replication=Replication(synchronous=Synchronous(roles=roles)))


class World:
    """A store of a few objects that change at random."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.nodes: dict[str, Node] = {}
        self.services: dict[str, Service] = {}
        self.networks: dict[str, Network] = {}
        self.volumes: dict[str, Volume] = {}
        self.declared_names: dict[str, object] = {}
        self.tasks = Tasks()
        self.cluster = Cluster(id="c")
        self.known = [a_network() for _ in range(3)]
        self.made = [
            msgspec.structs.replace(
                a_task(f"n{n // 4}", networks=[(self.known[n % 3], n + 2), (self.known[(n + 1) % 3], n + 2)]),
                service_id=f"s{n % 2}",
                service_labels={STACK_LABEL: STACKS[n % 2]},
                mesh_network_id=self.known[n % 3].id,
                ports=(PORT,),
            )
            for n in range(12)
        ]

    @property
    def view(self) -> "World":
        return self

    def change(self) -> Event:
        """Adds, changes or removes an object."""
        match self.random.randrange(8):
            case 0:
                name, addr = f"n{self.random.randrange(3)}", self.random.choice(("", "192.0.2.1", "192.0.2.2"))
                status = self.random.choice((READY, SUSPECT, NodeStatus(state=NodeState.DOWN)))
                return self.put(self.nodes, name, Node(id=name, underlay_addr=addr, status=status))
            case 1:
                name, ports = f"s{self.random.randrange(4)}", self.random.choice(((), (PORT,)))
                spec = ServiceSpec(labels={STACK_LABEL: self.random.choice(STACKS)})
                endpoint = Endpoint(
                    ports=ports,
                    domains=(Domain(self.random.choice(("a.test", "b.test")), f"/{name}"),),
                    domain_options=DomainOptions(auth=self.random.choice(("", "", "users"))),
                )
                return self.put(self.services, name, Service(id=name, spec=spec, endpoint=endpoint))
            case 2:
                network = self.random.choice(self.known)
                return self.put(self.networks, network.id, network)
            case 3:
                ann = User(name="ann", role="operator", stacks=tuple(self.random.sample(STACKS, 1)))
                settings = ClusterSpec(pyswarm=ClusterExtras(ipv6_ports=self.random.random() < 0.5))
                old, self.cluster = self.cluster, Cluster(id="c", spec=settings, access=Access(users=(ann,)))
                return Event("update", old, self.cluster)
            case 4:
                number, (one, other) = self.random.randrange(3), self.random.sample(("n0", "n1", "n2", ""), 2)
                volume = synchronous(number, self.random.choice(list(Stage)), one, other)
                return self.put(self.volumes, volume.id, volume)
            case _:
                task = self.random.choice(self.made)
                task = msgspec.structs.replace(task, status=TaskStatus(state=self.random.choice(STATES)))
                return self.put(self.tasks, task.id, task)

    def put(self, table: dict[str, Any], key: str, new: Any) -> Event:
        old = table.get(key)
        if old is not None and self.random.random() < 0.3:
            del table[key]
            return Event("remove", old, None)
        table[key] = new
        return Event("create" if old is None else "update", old, new)


def copy_of(state: OverlayState) -> OverlayState:
    return OverlayState(dict(state.nodes), dict(state.networks), dict(state.endpoints), dict(state.services))


@pytest.mark.parametrize("seed", range(20))
def test_the_map_follows_every_change(seed: int) -> None:
    world: Any = World(seed)
    followed = OverlayMap(world)
    for _ in range(150):
        before = overlay_state(world)
        changed = followed.follow([world.change() for _ in range(world.random.randrange(1, 4))])
        now = overlay_state(world)
        assert followed.state == now
        assert {k: v for k, v in changed.items() if getattr(now, k[0]).get(k[1]) != v} == differences(before, now)


@pytest.mark.parametrize("seed", range(20))
def test_the_map_is_right_after_a_look_at_all_objects_during_which_they_change(seed: int) -> None:
    world: Any = World(seed)
    followed = OverlayMap(world)
    for _ in range(30):
        for _ in range(world.random.randrange(20)):
            world.change()  # the map misses these changes
        before, events = copy_of(followed.state), list[Event]()
        changed: dict[EntryKey, object] = {}
        for found in followed.scan_all():
            changed = found | changed
            if world.random.random() < 0.2:
                events.append(world.change())
        changed = followed.follow(events) | changed
        now = overlay_state(world)
        assert followed.state == now
        assert {k: v for k, v in changed.items() if getattr(now, k[0]).get(k[1]) != v} == differences(before, now)


def test_changes_that_withdraw_a_task() -> None:
    world: Any = World(1)
    task = msgspec.structs.replace(world.made[0], status=TaskStatus(state=TaskState.RUNNING))
    world.nodes["n0"] = Node(id="n0", underlay_addr="192.0.2.1")
    world.networks = {network.id: network for network in world.known}
    followed = OverlayMap(world)
    followed.follow([Event("create", None, obj) for obj in (world.nodes["n0"], *world.known)])
    world.tasks[task.id] = task
    assert not withdraws(followed.follow([Event("create", None, task)]), followed.state)
    ending = msgspec.structs.replace(task, desired_state=TaskState.SHUTDOWN)
    world.tasks[task.id] = ending
    assert withdraws(followed.follow([Event("update", task, ending)]), followed.state)
    del world.tasks[task.id]
    assert not withdraws(followed.follow([Event("remove", ending, None)]), followed.state)


def test_tasks_of_a_suspect_node_get_connections_only_if_no_other_replica_can() -> None:
    def put(table: dict[str, Any], obj: Node | Task) -> set[str]:
        """Returns the nodes that get connections afterwards."""
        table[obj.id] = obj
        followed.follow([Event("create", None, obj)])
        return {endpoint.node_id for endpoint in followed.state.endpoints.values() if endpoint.ready}

    world: Any = World(1)
    world.networks = {network.id: network for network in world.known}
    followed = OverlayMap(world)
    followed.follow([Event("create", None, network) for network in world.known])
    running = TaskStatus(state=TaskState.RUNNING)
    one, other = (msgspec.structs.replace(world.made[n], status=running) for n in (0, 6))
    put(world.tasks, one)
    assert put(world.nodes, Node(id="n0", underlay_addr="192.0.2.1", status=SUSPECT)) == {"n0"}
    put(world.nodes, Node(id="n1", underlay_addr="192.0.2.2", status=READY))
    assert put(world.tasks, other) == {"n1"}
    assert all(each.started for each in followed.state.endpoints.values() if not each.ready), "its names resolve"
    assert put(world.tasks, msgspec.structs.replace(other, ports=())) == {"n0", "n1"}
    assert put(world.tasks, msgspec.structs.replace(other, desired_state=TaskState.SHUTDOWN)) == {"n0"}
    put(world.tasks, other)
    assert put(world.nodes, Node(id="n1", underlay_addr="192.0.2.2", status=SUSPECT)) == {"n0", "n1"}


def test_the_port_of_a_synchronous_volume_is_listed_for_its_own_nodes() -> None:
    paired, alone = synchronous(0, Stage.PAIRED, "a", "b"), synchronous(7, Stage.ALONE, "a", "")
    assert replicated_ports([alone, paired, synchronous(1, Stage.OFF, "c", ""), Volume(id="plain")]) == {
        "a": (ReplicatedPort(62000, "b"), ReplicatedPort(62007)),
        "b": (ReplicatedPort(62000, "a"),),
    }


def test_closed_paths_are_a_service_that_allows_no_client() -> None:
    def close(*domains: Domain) -> list[ProxyRoute]:
        world.cluster = Cluster(id="c", closed_paths=tuple(ClosedPath(domain, "adm") for domain in domains))
        followed.follow([Event("update", None, world.cluster)])
        rescanned = OverlayMap(world)
        list(rescanned.scan_all())
        assert rescanned.state == followed.state
        served = [entry for entry in followed.state.services.values() if entry.mesh_network_id]
        return [route for route in proxy_routes(served, {}, {}, {}) if route.service_id != "web"]

    world: Any = World(1)
    world.services["web"] = Service(id="web", endpoint=Endpoint(domains=(Domain("a.test"),), mesh_network_id="n"))
    followed = OverlayMap(world)
    list(followed.scan_all())
    (route,) = close(Domain("a.test", "/admin"))
    assert (route.domains, route.servers, route.options.allow) == (
        (Domain("a.test", "/admin"),),
        (),
        ("0.0.0.0/32",),
    )
    assert is_plain_route(route)
    assert close() == []
