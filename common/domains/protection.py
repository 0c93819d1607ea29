"""Finds the protected domains that a change would expose, and words the warnings. Pure, and shared by the client
and the managers.

A domain is protected if it has ``auth`` or ``allow``. The proxy sends a request to the longest matching path of
its exact name, and otherwise to that of the wildcard. So when a protected path loses its service, another service
might get its requests. Such a path is closed, and answers 403, unless that other service has the same protection.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, DOMAIN_AUTH_LABEL
from pyswarm.common.domains.labels import lost_protection, names_of, wildcard_of
from pyswarm.common.text import abridged
from pyswarm.common.types import Domain, DomainOptions, ServiceSpec


class Site(NamedTuple):
    """The domains of one service, with their options. ``service`` is what messages call the service."""

    service: str
    domains: tuple[Domain, ...]
    options: DomainOptions

    def without(self, domains: Collection[Domain]) -> "Site":
        """Returns a copy of this list of a service's domains and options, without the given domains."""
        return self._replace(domains=tuple(domain for domain in self.domains if domain not in domains))


def dropped_labels(before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """Yields a warning if an update removes the ``auth`` or ``allow`` label from a service that still has
    domains.
    """
    if lost := lost_protection(before, after):
        labels = " and ".join(lost)
        yield f"the update removes {labels} from service {after.name}: its domains lose that protection"


def paths_to_close(before: Site, sites: Collection[Site]) -> list[Domain]:
    """Returns the domains, such as ``example.org/admin``, for which the proxy must answer 403 so that their
    requests do not reach another service unprotected.

    ``before`` has one service's domains before a change, and ``sites`` those of all services after it. A domain is
    returned if ``before`` protected it with a login or a list of networks, none of ``sites`` has it any more, and
    its name is still served. For a name without a path, that means that a wildcard covers it. A domain stays open
    if its requests go to a service with exactly the same protection.
    """
    if not before.options.is_protected:
        return []
    routes = _routes(sites)
    names = set(names_of(routes))
    protection = (before.options.auth, before.options.allow)
    to_close = []
    for domain in before.domains:
        is_name_served = (domain.path and domain.name in names) or wildcard_of(domain.name) in names
        if domain in routes or not is_name_served:
            continue
        site = _serving(domain, routes)
        if site is None or (site.options.auth, site.options.allow) != protection:
            to_close.append(domain)
    return to_close


def closed_warnings(domains: Sequence[Domain]) -> Iterator[str]:
    """Yields one warning which says that these paths answer 403 from now on; nothing if there are none."""
    if domains:
        paths = list(map(str, domains))
        yield (
            f"requests for {abridged(paths)} get 403 until a service has that path again; "
            f"{quoted_command('pyswarm domain release', *paths)} leaves them to the service of a shorter path"
        )


def shadowed_paths(wildcard: Site, sites: Collection[Site]) -> Iterator[str]:
    """Yields warnings for the paths of a wildcard domain, such as ``*.example.org/admin``, whose login or list of
    allowed networks is bypassed. That happens if one of ``sites`` (the domains of each service) serves the path
    under an exact name such as ``www.example.org`` without any such login or list, because an exact name wins over
    a wildcard.
    """
    covered = []
    for name in names_of(_routes(sites)):
        for domain in wildcard.domains:
            if domain.path and domain.name == wildcard_of(name):
                covered.append(Domain(name, domain.path))
    for warning in exposed_paths(wildcard._replace(domains=tuple(covered)), sites):
        yield f"an exact name wins over the wildcard of {wildcard.service}, so {warning}"


def exposed_paths(absent: Site, sites: Collection[Site]) -> Iterator[str]:
    """Yields warnings for the domains of one service, ``absent``, whose requests go to another service with less
    protection: ``absent`` has a login or a list of allowed networks, and the other service has no such setting at
    all. A service that only redirects these requests causes no warning. ``sites`` has the domains and options of
    each service that the proxy serves.
    """
    if not absent.options.is_protected:
        return
    routes = _routes(sites)
    exposed: dict[tuple[str, str], list[str]] = {}
    for domain in absent.domains:
        site = _serving(domain, routes)
        if site is None or site.service == absent.service or _redirects(site, domain.name):
            continue
        if lost := [label for label in _protection(absent) if label not in _protection(site)]:
            exposed.setdefault((site.service, " and ".join(lost)), []).append(str(domain))
    for (service, labels), domains in exposed.items():
        yield f"requests for {abridged(domains)} go to {service}, which serves them without {labels}"


def _routes(sites: Collection[Site]) -> dict[Domain, Site]:
    return {domain: site for site in sites for domain in site.domains}


def _serving(domain: Domain, routes: Mapping[Domain, Site]) -> Site | None:
    """Returns the entry of ``routes`` for the service to which the proxy sends the requests for a domain name and
    path, or None. The longest matching path of the exact name wins, and then that of its wildcard.
    """
    return next((routes[prefix] for prefix in _prefixes(domain) if prefix in routes), None)


def _prefixes(domain: Domain) -> Iterator[Domain]:
    """Yields the routes that would match a domain, in the order in which the proxy tries them: from the longest
    path to the shortest, first for the exact name and then for its wildcard.
    """
    segments = domain.path.split("/")
    for name in (domain.name, wildcard_of(domain.name)):
        yield from (Domain(name, "/".join(segments[:count])) for count in range(len(segments), 0, -1))


def _redirects(site: Site, name: str) -> bool:
    """Returns whether the service that ``site`` describes answers requests for this domain name only with a
    redirect to its first domain.
    """
    return (name if name in names_of(site.domains) else wildcard_of(name)) in site.options.redirects


def _protection(site: Site) -> list[str]:
    settings = {DOMAIN_AUTH_LABEL: site.options.auth, DOMAIN_ALLOW_LABEL: site.options.allow}
    return [label for label, value in settings.items() if value]
