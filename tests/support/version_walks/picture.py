"""Looks at a service from outside: at the hosts' containers, and at what hosts make of the overlay's map."""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_network
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.types import DomainOptions, ServiceSpec, Task, TaskSpec
from pyswarm.common.types.service import Placement
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Watch
from pyswarm.overlay.dns.answers import A, ClusterNames
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.mesh.plan import _ports_of
from support.every_option import Json
from support.simulated.world import World
from support.version_walks.fields import FRIEND

STRANGER = "198.51.100.7"
#: Stands for the number of a port in a request for the service's domain.
DOMAIN = 443
#: A published port or ``DOMAIN``, and the address of a client on another host, who knows no password.
Request = tuple[int, str]


class Picture(NamedTuple):
    """What a service runs at one moment, and how it is reached. The values of the dictionaries are task IDs."""

    #: The tasks whose containers run on connected hosts.
    tasks: list[Task]
    #: By the name of a network, and a DNS name on it.
    names: dict[tuple[str, str], set[str]]
    requests: dict[Request, set[str]]
    #: The virtual IPs, by the name of their network.
    vips: dict[str, str]

    @property
    def versions(self) -> list[TaskSpec]:
        return [version_of(task.spec) for task in self.tasks]

    def ids_of(self, version: TaskSpec) -> set[str]:
        return {task.id for task in self.tasks if version_of(task.spec) == version}

    def ids_like(self, task: Task) -> set[str]:
        """Returns the IDs of the tasks that have the version and the published ports of another task."""
        return self.ids_of(version_of(task.spec)) & {own.id for own in self.tasks if own.ports == task.ports}


def version_of(template: TaskSpec) -> TaskSpec:
    """Returns a task template without what restarts and rotations change. The placement, which replaces only
    tasks that have to move, and the named volumes, which a rollback keeps, are left out too.
    """
    container = template.container_spec
    secrets = tuple(replace(reference, secret_id="") for reference in container.secrets)
    mounts = tuple(mount for mount in container.mounts if mount.type != "volume")
    container = replace(container, secrets=secrets, mounts=mounts)
    return replace(template, container_spec=container, force_update=0, placement=Placement())


def is_allowed(client: str, networks: Iterable[str]) -> bool:
    """Returns whether a list of allowed networks admits a client. An empty list admits everybody."""
    matches = [ip_address(client) in ip_network(network) for network in networks]
    return any(matches) or not matches


class Camera:
    """Takes pictures of services. It follows the store's changes with an overlay map, as the leader does."""

    def __init__(self, world: World) -> None:
        self._world, self._map = world, OverlayMap(world.store)
        #: The last two specs of each service, by its name.
        self._specs = defaultdict[str, deque[ServiceSpec]](lambda: deque(maxlen=2))
        world.later(0, lambda: world.store.follow(self._follow))

    async def _follow(self, watch: Watch) -> None:
        list(self._map.scan_all())
        async for batch in watch:
            self._map.follow((*batch, *watch.drain()))
            for service in self._world.store.view.services.values():
                specs = self._specs[service.spec.name]
                if not specs or specs[-1] != service.spec:
                    specs.append(service.spec)

    def former_spec(self, name: str) -> Json:
        """Returns the spec that a service had before its present spec, for however short a time."""
        return msgspec.to_builtins(self._specs[name][0])

    def take(self, name: str) -> Picture:
        state, service = self._map.state, self._world.store.view.services.find(name)
        containers = (c for host in self._world.hosts if host.is_up for c in host.containers.values())
        running = (self._world.store.view.tasks.get(c.task.id) for c in containers if c.is_running)
        tasks = [task for task in running if task is not None and task.service_id == service.id]
        requests = defaultdict[Request, set[str]](set)
        for task in tasks:
            for client in (FRIEND, STRANGER):
                for port in _open_ports(state, task, client):
                    requests[port, client].add(task.id)
        vips = {state.networks[n.network_id].name: n.vip for n in state.services[service.id].networks if n.vip}
        return Picture(tasks, _names(state, name, tasks), dict(requests), vips)


def _names(state: OverlayState, service_name: str, tasks: list[Task]) -> dict[tuple[str, str], set[str]]:
    """Returns the tasks that a container reaches under each name that one of them has on a network."""
    resolver, found = ClusterNames(state), {}
    for task in tasks:
        vips = {n.vip for n in state.services[task.service_id].networks}
        for attached in task.spec.networks:
            if (endpoint := state.endpoints.get((attached.target, task.id))) is None or not endpoint.ready:
                continue
            for name in (service_name, f"tasks.{service_name}", *attached.aliases):
                answer = resolver.answer(name.split("."), A, frozenset({attached.target}))
                if answer is not None and {endpoint.addr, *vips} & set(answer.addrs):
                    found.setdefault((state.networks[attached.target].name, name), set()).add(task.id)
    return found


def _open_ports(state: OverlayState, task: Task, client: str) -> Iterator[int]:
    """Yields the published ports, and ``DOMAIN``, at which a client reaches a task."""
    service = state.services[task.service_id]
    for endpoint in (e for e in state.endpoints.values() if e.endpoint_id == task.id and e.ready):
        if is_allowed(client, service.ports_allow or ()):
            yield from (port.published for port in _ports_of(endpoint, state.services))
        options = service.domain_options or DomainOptions()
        if service.domains and endpoint.http_port and not options.auth and is_allowed(client, options.allow):
            yield DOMAIN
    lists = {
        rule.port: rule.allow for rule in state.nodes[task.node_id].restricted or () if rule.task_id == task.id
    }
    for port in task.ports:
        is_public = port.publish_mode == "host" and not (port.host_ip and ip_address(port.host_ip).is_loopback)
        if is_public and is_allowed(client, lists.get(port.published_port, ())):
            yield port.published_port
