"""Finds where the protection of a domain by passwords or allowed addresses is weakened by other services or by
unreachable hosts, and words the warnings. Pure.
"""

from collections.abc import Iterator, Set

from pyswarm.common.domains.labels import is_wildcard, may_run_proxy, names_of, wildcard_of
from pyswarm.common.domains.protection import closed_warnings, dropped_labels, exposed_paths, shadowed_paths
from pyswarm.common.text import abridged
from pyswarm.common.types import Config, Secret, Service
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import protected_by
from pyswarm.manager.resources.domains.closed_paths import closed_paths, site_of


def names_with_protected_path(view: View) -> frozenset[str]:
    """Returns the host names that have a path which is protected by ``auth`` or ``allow``, or which is closed."""
    return frozenset(each.domain.name for each in closed_paths(view)).union(
        domain.name
        for service in view.services.values()
        if service.endpoint.domain_options.is_protected
        for domain in service.endpoint.domains
        if domain.path
    )


def has_name_among(service: Service, names: Set[str]) -> bool:
    """Returns whether any of the service's domains has one of these host names."""
    return any(domain.name in names for domain in service.endpoint.domains)


def loss_warnings(view: View, visible: View, before: Service) -> Iterator[str]:
    """Yields warnings about the protected paths that the update or removal of a service has closed, or left with
    less protection. ``before`` is the service as it was. ``view`` is the whole store after the change, and
    ``visible`` is what the caller may see of it.
    """
    if not before.endpoint.domain_options.is_protected:
        return
    if after := view.services.get(before.id):
        yield from dropped_labels(before.spec, after.spec)
    names = {each for name in names_of(before.endpoint.domains) for each in (name, wildcard_of(name))}
    sites = [
        site_of(each, "" if each.id in visible.services else "another stack")
        for each in view.services.values()
        if has_name_among(each, names)
    ]
    closed = [each.domain for each in closed_paths(view) if each.domain in before.endpoint.domains]
    yield from closed_warnings(closed)
    # Paths are closed only once all managers can remember them.
    yield from exposed_paths(site_of(before).without(closed), sites)


def wildcard_warnings(view: View, service: Service) -> Iterator[str]:
    """Yields a warning wherever a domain with an exact name takes the requests for a protected path of a wildcard
    domain. Only the wildcards that the service has, or that cover one of its names, are checked.
    """
    own = {wildcard_of(name) or name for name in names_of(service.endpoint.domains)}
    others = [each for each in view.services.values() if each.id != service.id] if own else []
    for protected in (each for each in (service, *others) if each.endpoint.domain_options.is_protected):
        if any(is_wildcard(name) and name in own for name in names_of(protected.endpoint.domains)):
            sites = [site_of(each) for each in (service, *others)]
            yield from shadowed_paths(site_of(protected), sites)


def password_warnings(view: View, secret: Secret | Config) -> Iterator[str]:
    """Yields a warning if a secret that was just updated has the passwords of a domain, and unreachable hosts may
    still accept the old passwords.
    """
    if protected_by(view, secret):
        yield from unreachable_proxies(view, "accepts the old passwords until the host is back")


def unreachable_proxies(view: View, consequence: str) -> Iterator[str]:
    """Yields one warning that names the unreachable hosts which may run the proxy, if there are any. They do not
    learn of a change, and ``consequence`` says what their proxy does instead.
    """
    nodes = [node for node in view.nodes.values() if may_run_proxy(node) and node.status.is_away]
    if away := sorted(node.display_name for node in nodes):
        yield f"{abridged(away)} cannot be reached: if the proxy still runs there, it {consequence}"
