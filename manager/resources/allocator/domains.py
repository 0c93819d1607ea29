"""Gives a service the domains (DNS names served over HTTPS) that its labels name, if no other service has them.
Pure.

Errors name only services that the calling user may see.
"""

from msgspec.structs import replace

from pyswarm.common.domains.labels import DomainLabels, names_of, read_spec
from pyswarm.common.errors import AlreadyExists, InvalidArgument
from pyswarm.common.services.published_ports import merged_networks
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.text import excerpt
from pyswarm.common.types import Domain, Endpoint, PortConfig, Service
from pyswarm.manager.consensus.state.domains import port_conflicts, proxy_ports, sharing_names, taken_domains
from pyswarm.manager.consensus.state.view import View


def allocate_domains(view: View, service: Service, visible: View) -> Service:
    """Returns the service with the domains that its labels name filled into its ``endpoint``. The service has its
    ports already. ``view`` is the store, which may hold an older state of the service, and ``visible`` is the part
    of the store that the calling user may see.

    Raises PyswarmError if the domains cannot be given: for example if a label is invalid, a domain is taken, a
    published port conflicts with the HTTPS proxy, or a secret is missing or conflicts with another service's
    certificate.
    """
    stored = view.services.get(service.id)
    before = stored.endpoint if stored is not None else Endpoint()
    labels = _served_labels(service, before)
    endpoint = replace(
        service.endpoint,
        domains=labels.domains,
        domain_port=labels.port,
        domain_certificate=_secret_id(view, labels.certificate, before.domain_certificate, visible),
        domain_options=replace(
            labels.options, auth=_secret_id(view, labels.options.auth, before.domain_options.auth, visible)
        ),
        domain_target=labels.target,
    )
    service = replace(service, endpoint=endpoint)
    if endpoint == before:
        return service
    if (taken := next(iter(taken_domains(view, service)), None)) is not None:
        domain, other = taken
        raise AlreadyExists(f"domain {domain} is already in use by {_named(other, visible)}")
    if (conflict := next(iter(port_conflicts(view, service, "ingress")), None)) is not None:
        port, publisher, routed = conflict
        raise port_refusal(port, publisher, routed, service, visible)
    _require_one_certificate(view, service, before, visible)
    return service


def _served_labels(service: Service, before: Endpoint) -> DomainLabels:
    """Returns the domain labels of the service's newest version, with those domains of its stable version that it
    had ``before``. A service has one certificate, password and list of clients for all its domains. So the stable
    version's domains close if the versions cannot agree on these, or if a port of the proxy replaces the domains.
    """
    versions = versions_of(service)
    newest = read_spec(versions.newest.spec)
    takes_proxy_port = proxy_ports(service, "ingress") or proxy_ports(service, "host")
    if versions.stable is versions.newest or not before.domains or (takes_proxy_port and not newest.domains):
        return newest
    stable = read_spec(versions.stable.spec)
    if not newest.domains:
        return stable
    if _access_to(stable) != _access_to(newest):
        return newest
    kept = [domain for domain in stable.domains if domain in before.domains and domain not in newest.domains]
    redirects = [name for name in stable.options.redirects if name not in newest.names and Domain(name) in kept]
    options = replace(newest.options, redirects=(*newest.options.redirects, *redirects))
    return newest._replace(domains=(*newest.domains, *kept), options=options)


def _access_to(labels: DomainLabels) -> tuple[object, ...]:
    return labels.certificate, labels.options.auth, merged_networks(labels.options.allow)


def port_refusal(
    port: PortConfig, publisher: Service, routed: Service, changed: Service, visible: View, advice: str = ""
) -> InvalidArgument:
    """Returns the error for a port that the service ``publisher`` publishes, but that the HTTPS proxy needs for
    the domains of the service ``routed``. ``changed`` is the service that is being created or updated, and
    ``advice`` is appended to the message as a further remedy. The message names only services in ``visible``, the
    part of the store that the calling user may see.
    """
    number = port.published_port
    if publisher.id == routed.id:
        problem = f"a service with a domain cannot publish port {number}, which the proxy needs: it needs no port"
    elif publisher.id == changed.id:
        problem = (
            f"port {number} is in use by the proxy, for the domains of {_named(routed, visible)}: "
            "publish another port, or give this service a domain"
        )
    elif port not in publisher.endpoint.ports:
        problem = (
            f"the proxy needs port {number} for domains, but it is reserved for a rollback of "
            f"{_named(publisher, visible)}: promote the canaries first"
        )
    else:
        problem = (
            f"the proxy needs port {number} for domains, but it is published by {_named(publisher, visible)}: "
            "remove that port first"
        )
    return InvalidArgument(problem + advice)


def _secret_id(view: View, name: str, id_before: str, visible: View) -> str:
    """Returns the ID of the named secret, or an empty string without a name. Raises InvalidArgument if the secret
    is missing. It also does so if the secret is not in ``visible``, the part of the store that the calling user
    may see, unless it is the secret ``id_before`` that the service had already.
    """
    if not name:
        return ""
    secret = view.secrets.by_name(name)
    # An admin may have given the service a secret of another stack.
    if secret is None or (secret.id not in visible.secrets and secret.id != id_before):
        raise InvalidArgument(f"secret not found: {excerpt(name)}")
    return secret.id


def _require_one_certificate(view: View, service: Service, before: Endpoint, visible: View) -> None:
    """Raises AlreadyExists if another service has one of this service's host names with a different certificate
    secret. TLS shows one certificate for a name, before the path is known.

    Services that share a name and a certificate can still change to a new certificate, one service at a time.
    """
    secret_id = service.endpoint.domain_certificate
    had = names_of(before.domains)
    for name, other in sharing_names(view, service.id, names_of(service.endpoint.domains) if secret_id else ()):
        theirs = other.endpoint.domain_certificate
        is_kept_or_replaced = name in had and before.domain_certificate in (secret_id, theirs)
        if theirs not in ("", secret_id) and not is_kept_or_replaced:
            raise AlreadyExists(
                f"{name} has another certificate already, from {_named(other, visible)}: "
                "services that share a name must name the same secret"
            )


def _named(service: Service, visible: View) -> str:
    return f"service {service.spec.name}" if service.id in visible.services else "another stack"
