"""Computes the routes of this host's HTTPS proxy: which tasks serve each domain, and at which addresses the proxy
reaches them. Pure.

The proxy connects to a local task at the task's address on the egress bridge (the counterpart of
``docker_gwbridge``). It connects to a task on another host from this host's address in the routing mesh, which
selects the kernel routes that published ports use. No port of the host is involved.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import Domain, DomainOptions, DomainTarget
from pyswarm.overlay.etcd.model import EndpointEntry, ServiceEntry
from pyswarm.overlay.types import names
from pyswarm.overlay.types.mesh import MeshRule
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

_FROM_HERE: Final = MeshRule(names.PROXY_PRIORITY, "lookup", names.TASKS_TABLE, device="lo", src=names.ALL_ADDRS)
#: A packet from this host's address in the mesh goes to a task, to another host, or nowhere. The default route
#: would send the rest of a request in clear once its task is gone.
PROXY_RULES: Final = frozenset(
    (
        _FROM_HERE,
        replace(_FROM_HERE, priority=names.PROXY_PRIORITY + 1, target=names.MAIN_TABLE, dst=names.ALL_ADDRS),
        replace(_FROM_HERE, priority=names.PROXY_PRIORITY + 2, action="unreachable", target=0),
    )
)


class _ReachableTask(NamedTuple):
    """A task that the HTTPS proxy can reach. ``server`` has the address and default port to connect to. ``ports``
    has the task's port for each domain that specifies a port of its own.
    """

    server: ProxyServer
    ports: Mapping[str, int]


def proxy_routes(
    services: Iterable[ServiceEntry],
    tasks: Mapping[str, EndpointEntry],
    egress_addrs: Mapping[str, str],
    source_addrs: Mapping[str, str],
) -> tuple[ProxyRoute, ...]:
    """Returns the HTTPS proxy's routes for ``services``. A route has domains of one service, and the tasks that
    serve them. Those ``tasks`` that have an HTTP port but belong to another service get a route without domains,
    so that they can finish their requests.

    The keys of all mappings are the tasks' overlay addresses. ``egress_addrs`` has each local task's address on
    the egress bridge; it is empty if the container does not run, and the task is then left out. ``source_addrs``
    has, for each task on another host, the address from which the proxy connects.
    """
    reached: dict[str, list[_ReachableTask]] = {}
    for addr, task in tasks.items():
        if task.http_port and (connect_addr := egress_addrs.get(addr, addr)):
            target = task.domain_target or DomainTarget()
            source = source_addrs.get(addr, "")
            server = ProxyServer(
                task.endpoint_id, connect_addr, task.http_port, source, task.ready, is_h2c=target.is_h2c
            )
            reached.setdefault(task.service_id, []).append(_ReachableTask(server, target.ports))
    routes: list[ProxyRoute] = []
    for service in sorted(services, key=lambda service: service.service_id):
        service_tasks = reached.pop(service.service_id, [])
        routes.extend(_routes(service, sorted(service_tasks, key=lambda task: task.server.task_id)))
    # The proxy would cut off the requests of a task that is in no route.
    for service_id, remaining_tasks in sorted(reached.items()):
        servers = [replace(task.server, ready=False) for task in remaining_tasks]
        servers.sort(key=lambda server: server.task_id)
        routes.append(ProxyRoute(service_id, service_id, (), tuple(servers), scaled_to_zero=True))
    return tuple(routes)


def _prefer_local(servers: list[ProxyServer]) -> list[ProxyServer]:
    """Returns the HTTPS proxy's backend servers (tasks) with ``ready`` set to False for those on other hosts, if a
    server on this host is ready. Otherwise returns them unchanged.
    """
    if not any(server.ready and not server.source_addr for server in servers):
        return servers
    return [replace(server, ready=False) if server.source_addr else server for server in servers]


def _routes(service: ServiceEntry, tasks: list[_ReachableTask]) -> Iterator[ProxyRoute]:
    """Yields the HTTPS proxy's routes for one service, each of which says where the requests for some domains go.
    There is one route for the domains on the service's default port, one for each domain with a port of its own,
    and one for the domains that redirect. A route that would have no domain is left out.
    """
    domains, options = service.domains or (), service.domain_options or DomainOptions()
    servers = [task.server for task in tasks]
    # A sticky client must reach its task through any host.
    if service.prefer_local and not options.sticky:
        servers = _prefer_local(servers)
    service_route = ProxyRoute(
        service.service_id,
        service.name,
        domains,
        tuple(servers),
        scaled_to_zero=bool(service.scaled_to_zero),
        options=options,
    )
    # During an update, tasks differ in which domains have a port.
    with_port = set((service.domain_target or DomainTarget()).ports).union(*(task.ports for task in tasks))
    served = [domain for domain in domains if domain.name not in options.redirects]
    if default_port_domains := tuple(domain for domain in served if str(domain) not in with_port):
        yield replace(service_route, domains=default_port_domains)
    for domain in served:
        if str(domain) not in with_port:
            continue
        ports = (task.ports.get(str(domain), task.server.port) for task in tasks)
        domain_servers = tuple(replace(server, port=port) for server, port in zip(servers, ports, strict=True))
        yield replace(
            service_route, service_id=f"{service.service_id}/{domain}", domains=(domain,), servers=domain_servers
        )
    if options.redirects:
        names = tuple(map(Domain, options.redirects))
        yield ProxyRoute(f"{service.service_id}/", service.name, names, redirect=domains[0].name)
