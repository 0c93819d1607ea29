"""Finds where the protection of a domain by passwords or allowed addresses is weakened by a change of its service,
by other services or by unreachable hosts, and words the warnings. Pure.
"""

from collections.abc import Iterator, Set

from pyswarm.common.domains.labels import is_wildcard, may_run_proxy, names_of, wildcard_of
from pyswarm.common.domains.protection import closed_warnings, dropped_labels, exposed_paths, shadowed_paths
from pyswarm.common.text import abridged
from pyswarm.common.types import Config, Secret, Service
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import protected_by
from pyswarm.manager.resources.domains.closed_paths import closed_paths, site_of


def has_name_among(service: Service, names: Set[str]) -> bool:
    """Returns whether any of the service's domains has one of these host names."""
    return any(domain.name in names for domain in service.endpoint.domains)


def loss_warnings(view: View, visible: View, before: Service) -> Iterator[str]:
    """Yields warnings about the URL paths, protected by a login or an address list, that the update or removal of
    a service has left with less protection, or without a service, so that they answer 403. ``before`` is the
    service as it was. ``view`` is the whole store after the change, and ``visible`` is what the calling user may
    see of it.
    """
    if not before.endpoint.domain_options.is_protected:
        return
    if after := view.services.get(before.id):
        yield from dropped_labels(before.spec, after.spec)
    own_names = set(names_of(before.endpoint.domains))
    names = own_names | {wildcard_of(name) for name in own_names}
    sites = [
        site_of(service, "" if service.id in visible.services else "another stack")
        for service in view.services.values()
        if has_name_among(service, names)
    ]
    closed = [path.domain for path in closed_paths(view) if path.domain in before.endpoint.domains]
    yield from closed_warnings(closed)
    # A path that another service has taken is not closed.
    yield from exposed_paths(site_of(before).without(closed), sites)


def wildcard_warnings(view: View, service: Service) -> Iterator[str]:
    """Yields a warning wherever a domain with an exact name takes the requests for a URL path of a wildcard domain
    that is protected by a login or an address list. Only the wildcards that the service has, or that cover one of
    its names, are checked.
    """
    own = {wildcard_of(name) or name for name in names_of(service.endpoint.domains)}
    if not own:
        return
    services = [service, *(other for other in view.services.values() if other.id != service.id)]
    for candidate in services:
        if not candidate.endpoint.domain_options.is_protected:
            continue
        if any(is_wildcard(name) and name in own for name in names_of(candidate.endpoint.domains)):
            yield from shadowed_paths(site_of(candidate), [site_of(other) for other in services])


def password_warnings(view: View, secret: Secret | Config) -> Iterator[str]:
    """Yields a warning if a secret that was just updated has the passwords of a domain, and unreachable hosts may
    still accept the old passwords.
    """
    if protected_by(view, secret):
        yield from unreachable_proxies(view, "accepts the old passwords until the host is back")


def unreachable_proxies(view: View, consequence: str) -> Iterator[str]:
    """Yields one warning that names the unreachable hosts which may run the HTTPS proxy for domains, if there are
    any. These hosts do not learn of a change. ``consequence`` ends the warning, and says what their proxy does
    instead, such as "accepts the old passwords until the host is back".
    """
    nodes = [node for node in view.nodes.values() if may_run_proxy(node) and node.status.is_away]
    if away := sorted(node.display_name for node in nodes):
        yield f"{abridged(away)} cannot be reached: if the proxy still runs there, it {consequence}"
