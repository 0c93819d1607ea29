"""What a change does to the requests that needed ``auth`` or ``allow``, and the warnings for it. Pure, and shared
by the client and the managers."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, DOMAIN_AUTH_LABEL
from pyswarm.common.domains.labels import lost_protection, names_of, wildcard_of
from pyswarm.common.text import abridged
from pyswarm.common.types import Domain, DomainOptions, ServiceSpec


class Site(NamedTuple):
    """A service's domains. ``service`` is what a message calls it."""

    service: str
    domains: tuple[Domain, ...]
    options: DomainOptions

    def without(self, domains: Collection[Domain]) -> "Site":
        """The site with only its other domains."""
        return self._replace(domains=tuple(domain for domain in self.domains if domain not in domains))


def dropped_labels(before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """The warning for an update that keeps serving domains, but with less protection."""
    if lost := lost_protection(before, after):
        labels = " and ".join(lost)
        yield f"the update removes {labels} from service {after.name}: its domains lose that protection"


def paths_to_close(before: Site, sites: Collection[Site]) -> list[Domain]:
    """The protected paths of ``before`` that none of ``sites`` has any more, while their name is still served.
    Below a wildcard that includes a whole name. One whose requests keep the very same protection stays open."""
    if not before.options.is_protected:
        return []
    routes = _routes(sites)
    names = set(names_of(routes))
    return [
        domain
        for domain in before.domains
        if domain not in routes and ((domain.path and domain.name in names) or wildcard_of(domain.name) in names)
        if (site := _serving(domain, routes)) is None
        or (site.options.auth, site.options.allow) != (before.options.auth, before.options.allow)
    ]


def closed_warnings(domains: Sequence[Domain]) -> Iterator[str]:
    """The warning for paths that a change closes."""
    if domains:
        paths = list(map(str, domains))
        yield (
            f"requests for {abridged(paths)} get 403 until a service has that path again; "
            f"{quoted_command('pyswarm domain release', *paths)} leaves them to the service of a shorter path"
        )


def shadowed_paths(wildcard: Site, sites: Collection[Site]) -> Iterator[str]:
    """The warnings for the protected paths of a wildcard whose requests an exact name takes, with less
    protection."""
    covered = [
        Domain(name, domain.path)
        for name in names_of(_routes(sites))
        for domain in wildcard.domains
        if domain.path and domain.name == wildcard_of(name)
    ]
    for warning in exposed_paths(wildcard._replace(domains=tuple(covered)), sites):
        yield f"an exact name wins over the wildcard of {wildcard.service}, so {warning}"


def exposed_paths(absent: Site, sites: Collection[Site]) -> Iterator[str]:
    """The warnings for those domains of ``absent`` whose requests go to another of ``sites``, with less
    protection."""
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
    return next((routes[prefix] for prefix in _prefixes(domain) if prefix in routes), None)


def _prefixes(domain: Domain) -> Iterator[Domain]:
    """The routes that match the domain, in the proxy's order."""
    segments = domain.path.split("/")
    for name in (domain.name, wildcard_of(domain.name)):
        yield from (Domain(name, "/".join(segments[:count])) for count in range(len(segments), 0, -1))


def _redirects(site: Site, name: str) -> bool:
    return (name if name in names_of(site.domains) else wildcard_of(name)) in site.options.redirects


def _protection(site: Site) -> list[str]:
    settings = {DOMAIN_AUTH_LABEL: site.options.auth, DOMAIN_ALLOW_LABEL: site.options.allow}
    return [label for label, value in settings.items() if value]
