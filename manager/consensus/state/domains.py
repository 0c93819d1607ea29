"""The invariants of services' domains (the DNS names under which the HTTP proxy serves them), and the lookups that
the checks share with the leader's allocator of domains and ports. Pure.
"""

from collections.abc import Iterable, Iterator

from pyswarm.common.domains.labels import PROXY_PORTS
from pyswarm.common.services.service_versions import held_ports
from pyswarm.common.types import Domain, PortConfig, Service
from pyswarm.manager.consensus.state.entry import TransactionOutcome
from pyswarm.manager.consensus.state.view import View


def taken_domains(view: View, service: Service) -> Iterator[tuple[Domain, Service]]:
    """Yields each domain of ``service`` that another service has too, together with that other service."""
    wanted = frozenset(service.endpoint.domains)
    if not wanted:
        return
    for other in _others(view, service):
        yield from ((domain, other) for domain in other.endpoint.domains if domain in wanted)


def sharing_names(view: View, service_id: str, names: Iterable[str]) -> Iterator[tuple[str, Service]]:
    """Yields (name, service) for each domain of another service whose host name is in ``names``, whatever the
    domain's path.
    """
    wanted = frozenset(names)
    if not wanted:
        return
    for other in view.services.values():
        if other.id != service_id:
            yield from ((domain.name, other) for domain in other.endpoint.domains if domain.name in wanted)


def proxy_ports(service: Service, mode: str, *, with_reserved: bool = False) -> list[PortConfig]:
    """Returns the service's TCP ports that are published in ``mode`` under a port number that the HTTP proxy
    needs. ``with_reserved`` includes those that are reserved for a rollback of its canaries.
    """
    return [
        port
        for port in (held_ports(service) if with_reserved else service.endpoint.ports)
        if port.published_port in PROXY_PORTS and (port.protocol, port.publish_mode) == ("tcp", mode)
    ]


def port_conflicts(view: View, service: Service, mode: str) -> Iterator[tuple[PortConfig, Service, Service]]:
    """Yields each conflict between a port published in ``mode`` and the HTTP proxy, which needs that port for a
    domain.

    A conflict is (port, the service that publishes it, a service that has a domain). At least one of the two
    services is ``service``, of which ``view`` may hold an older version. The first domain of ``service`` also
    conflicts with the ports that are reserved for another service's rollback.
    """
    own = proxy_ports(service, mode)
    if not own and not service.endpoint.domains:
        return
    stored = view.services.get(service.id)
    is_first = stored is None or not stored.endpoint.domains
    for other in (service, *_others(view, service)):
        if other.endpoint.domains:
            yield from ((port, service, other) for port in own)
        if service.endpoint.domains and other is not service:
            yield from ((port, other, service) for port in proxy_ports(other, mode, with_reserved=is_first))


def domain_clash(view: View, service: Service) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict`` if the service cannot be stored with its domains,
    or None if it can.

    The domains need their secrets, and must not belong to another service. They also need the proxy's TCP ports
    (80 and 443), so a service that publishes such a port in ingress mode conflicts with every service that has a
    domain, including itself.
    """
    for secret_id in (service.endpoint.domain_certificate, service.endpoint.domain_options.auth):
        if secret_id and secret_id not in view.secrets:
            return TransactionOutcome("conflict", message=f"secret {secret_id} is gone")
    if taken := list(taken_domains(view, service)):
        domain, other = taken[0]
        return TransactionOutcome("conflict", message=f"domain {domain} is taken by service {other.id}")
    for port, publisher, _ in port_conflicts(view, service, "ingress"):
        # A reservation is no invariant: an earlier release may have stored a domain beside a reserved port.
        if port in publisher.endpoint.ports:
            message = f"the proxy's port {port.published_port} is published by service {publisher.id}"
            return TransactionOutcome("conflict", message=message)
    return None


def certificate_problems(view: View) -> Iterator[str]:
    """Yields a sentence for each invariant of the domains' certificates that does not hold."""
    for record in view.domain_certificates.values():
        if record.id != record.name:
            yield f"the certificate of {record.name} has the id {record.id}"
        if record.is_used and record.served is None:
            yield f"{record.name} is in use, but has no certificate to serve"
        if not record.is_used and record.own is not None:
            yield f"{record.name} is unused, but keeps the key of a user's certificate"


def _others(view: View, service: Service) -> list[Service]:
    return [other for other in view.services.values() if other.id != service.id]
