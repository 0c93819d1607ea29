"""Decides what becomes of the domains of a service for which planning fails. Pure.

- The service keeps its former domains, except those that another service has by now.
- It keeps their former protection. If it has since got a password or an allowlist where it had none, it is closed
  to all clients.
- A protected domain is never left out while another service would get its requests, as a service with a shorter
  path or a wildcard does. That service is often the same application, and would serve the path to everybody.
"""

from collections.abc import Collection, Iterable

from pyswarm.common.domains.labels import wildcard_of
from pyswarm.common.types import Domain, DomainOptions
from pyswarm.overlay.etcd.model import NOBODY

CLOSED = DomainOptions(allow=NOBODY)


def kept_options(former: DomainOptions, wanted: DomainOptions) -> DomainOptions:
    """Returns the options under which a service's former domains are served."""
    has_gained = (wanted.auth and not former.auth) or (wanted.allow and not former.allow)
    return CLOSED if has_gained else former


def must_stay(domains: Iterable[Domain], options: DomainOptions, of_others: Collection[Domain]) -> list[Domain]:
    """Returns those of a service's wanted ``domains`` that must not be left out. ``of_others`` are the wanted and
    the former domains of all other services.
    """
    if not options.is_protected:
        return []
    names = {domain.name for domain in of_others}
    wildcards = {wildcard_of(name) for name in names}
    return [
        domain
        for domain in domains
        if domain.name in names or domain.name in wildcards or wildcard_of(domain.name) in names
    ]
