"""Which services have to be on the node of a Traefik, as its Docker provider sees no other. Pure."""

from collections.abc import Collection, Iterator, Mapping

from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS, KEEP_LABEL
from pyswarm.common.docker.traefik import TRAEFIK_LABEL, is_routed
from pyswarm.common.types import Service
from pyswarm.manager.resources.volume_records.locations import follows_by_name
from pyswarm.manager.resources.volume_records.sidecars import owner_name, same_stack


def is_proxy(service: Service) -> bool:
    """Whether ``compose up`` has found the service to be Traefik."""
    return TRAEFIK_LABEL in service.spec.labels and _stays_together(service)


def proxy_links(services: Collection[Service]) -> dict[str, list[str]]:
    """By id, the services behind each proxy and the proxies in front of each service."""
    links: dict[str, list[str]] = {}
    for proxy in filter(is_proxy, services):
        for service in _behind(proxy, services):
            links.setdefault(proxy.id, []).append(service.id)
            links.setdefault(service.id, []).append(proxy.id)
    return links


def _behind(proxy: Service, services: Collection[Service]) -> Iterator[Service]:
    named = {service.spec.name: service for service in services}
    networks = _networks(proxy, named)
    near = [s for s in services if s is not proxy and _stays_together(s) and networks & _networks(s, named)]
    yield from filter(_is_routed, near)
    if not _has_socket(proxy):
        # It asks through another container, such as docker-socket-proxy. With the swarm's API and without routes,
        # it may use the swarm provider, for which any manager will do.
        has_routes = any(map(_is_routed, (proxy, *near)))
        yield from (s for s in near if _has_socket(s) and (has_routes or s.spec.labels.get(KEEP_LABEL) == "true"))


def _is_routed(service: Service) -> bool:
    return is_routed(service.spec.task_template.container_spec.labels)


def _stays_together(service: Service) -> bool:
    return follows_by_name(service) and not service.spec.mode.is_job


def _networks(service: Service, named: Mapping[str, Service]) -> set[str]:
    owner = named.get(owner_name(service.spec))
    spec = owner.spec if owner is not None and same_stack(service.spec.labels, owner) else service.spec
    return {attachment.target for attachment in spec.task_template.networks} - {"none"}


def _has_socket(service: Service) -> bool:
    return any(mount.source in ENGINE_SOCKETS for mount in service.spec.task_template.container_spec.mounts)
