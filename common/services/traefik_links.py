"""Decides which services have to be on the same node as a Traefik proxy, whose Docker provider sees only the
containers of its own host. Pure.
"""

from collections.abc import Collection, Iterator, Mapping

from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS, KEEP_LABEL
from pyswarm.common.docker.traefik import TRAEFIK_LABEL, is_routed
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.services.sidecars import owner_name, same_stack
from pyswarm.common.types import Service


def is_proxy(service: Service) -> bool:
    """Returns whether ``compose up`` has marked the service as Traefik, and the service stays on one host: it is
    not global or a job, lacks ``--volume-placement free``, and has no more replicas than one host may run.
    """
    return TRAEFIK_LABEL in service.spec.labels and _stays_together(service)


def proxy_links(services: Collection[Service]) -> dict[str, list[str]]:
    """Returns, by service id, the ids of the services behind each Traefik and of the Traefiks in front of each
    service.
    """
    links: dict[str, list[str]] = {}
    for proxy in filter(is_proxy, services):
        for service in _behind(proxy, services):
            links.setdefault(proxy.id, []).append(service.id)
            links.setdefault(service.id, []).append(proxy.id)
    return links


def _behind(proxy: Service, services: Collection[Service]) -> Iterator[Service]:
    """Yields the services that have to be on the node of the Traefik service ``proxy``. They share a network with
    the proxy, and either have Traefik's routing labels, or mount the Docker socket while the proxy does not, and
    so may give the proxy its access to the engine. Services that cannot be kept on one host with others, such as
    global services, are left out.
    """
    named = {service.spec.name: service for service in services}
    networks = _networks(proxy, named)
    neighbours = [s for s in services if s is not proxy and _stays_together(s) and networks & _networks(s, named)]
    yield from filter(_is_routed, neighbours)
    if not _has_socket(proxy):
        # The proxy asks the engine through another container, such as docker-socket-proxy. If that container has
        # the swarm's API and there are no routes, the proxy may use the swarm provider, for which any manager will
        # do.
        has_routes = any(map(_is_routed, (proxy, *neighbours)))
        yield from (
            s for s in neighbours if _has_socket(s) and (has_routes or s.spec.labels.get(KEEP_LABEL) == "true")
        )


def _is_routed(service: Service) -> bool:
    return is_routed(service.spec.task_template.container_spec.labels)


def _stays_together(service: Service) -> bool:
    """Returns whether the service is one whose tasks can be kept on one host with others. It belongs to a Compose
    project, is not global or a job, lacks ``--volume-placement free``, and has no more replicas than one host may
    run.
    """
    return follows_by_name(service) and not service.spec.mode.is_job


def _networks(service: Service, named: Mapping[str, Service]) -> set[str]:
    """Returns the networks that the service's tasks are on. A service that runs in the network namespace of
    another service is on that service's networks. ``named`` has all services by name.
    """
    owner = named.get(owner_name(service.spec))
    spec = owner.spec if owner is not None and same_stack(service.spec.labels, owner) else service.spec
    return {attachment.target for attachment in spec.task_template.networks} - {"none"}


def _has_socket(service: Service) -> bool:
    return any(mount.source in ENGINE_SOCKETS for mount in service.spec.task_template.container_spec.mounts)
