"""Decides which domains a user who is limited to certain stacks may give to services. Pure.

- An admin has to grant the name to the user, as ``NAME`` or by a pattern ``*.NAME``.
- No service outside the user's stacks may have the name, even with another URL path. Nor may another stack have a
  closed path there: a protected path that answers 403 because it has lost its service.
- A name that another stack's wildcard serves has to be granted as that exact name.
- A wildcard must not cover a name of which other stacks serve only some paths.
- The domains that a service has already are not checked, unless the secret with the service's certificate changes
  or a redirect becomes an ordinary domain.
"""

from collections.abc import Collection, Iterable

from pyswarm.common.domains.labels import is_wildcard, read_spec, wildcard_of
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.types import Domain, Endpoint, Service, User
from pyswarm.manager.access.users.grants import domain_grant
from pyswarm.manager.access.users.visibility import sees, stacks_in_words
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.domains import sharing_names
from pyswarm.manager.resources.domains.closed_paths import closed_paths


def _is_granted(name: str, patterns: Iterable[str]) -> bool:
    return any(name.endswith(pattern[1:]) if pattern[0] == "*" else name == pattern for pattern in patterns)


def require_own_domains(user: User | None, service: Service, view: View) -> None:
    """Raises PermissionDenied if a user who is limited to certain stacks gives the service a domain that was not
    granted to the user, or that would share requests or a name with another stack.

    ``view`` is the swarm's whole state, before the change. A service keeps the domains that it has, whoever gave
    them. They are checked again only if the service gets another certificate, or a redirect becomes an ordinary
    domain.
    """
    if user is None or not user.stacks:
        return
    labels, stored = read_spec(service.spec), view.services.get(service.id)
    before = stored.endpoint if stored is not None else Endpoint()
    secret = view.secrets.get(before.domain_certificate)
    # A certificate is for the whole name, also for the paths of other stacks.
    held = before.domains if labels.certificate == (secret.spec.name if secret is not None else "") else ()
    no_longer_redirects = set(before.domain_options.redirects) - set(labels.options.redirects)
    claimed = [
        domain.name for domain in labels.domains if domain not in held or domain.name in no_longer_redirects
    ]
    for name in claimed:
        if not _is_granted(name, user.domains):
            raise PermissionDenied(
                f"user {user.name} may not use the domain {name}; {domain_grant(user, name)} by an admin allows it"
            )
    # Paths of one name share its cookies, and a longer path would take the other stack's requests.
    taken = [name for name, other in sharing_names(view, service.id, claimed) if not sees(user, other, view)]
    foreign = [rival for rival in view.services.values() if not sees(user, rival, view)] if claimed else []
    _require_apart_from_wildcards(
        user, claimed, {domain for rival in foreign for domain in rival.endpoint.domains}
    )
    closed = set(closed_paths(view)).difference(closed_paths(view, user))
    taken += sorted(path.domain.name for path in closed if path.domain.name in claimed)
    if taken:
        raise PermissionDenied(
            f"user {user.name} may not use the domain {taken[0]}: it is in use outside {stacks_in_words(user)}"
        )


def _require_apart_from_wildcards(user: User, claimed: Iterable[str], foreign: Collection[Domain]) -> None:
    """Raises PermissionDenied if one of the domain names ``claimed``, which the user wants for a service, would
    take requests from the ``foreign`` domains of other stacks, because one of the two is a wildcard.

    An exact name takes requests from the wildcard that covers it, so an admin has to have granted that exact name
    to the user. A wildcard gets the URL paths that an exact name below it does not serve.
    """
    names = {domain.name for domain in foreign}
    for name in claimed:
        if wildcard_of(name) in names and name not in user.domains:
            raise PermissionDenied(
                f"user {user.name} may not use the domain {name}: a wildcard outside {stacks_in_words(user)} "
                f"serves it; {domain_grant(user, name)} by an admin allows it"
            )
        if is_wildcard(name) and any(
            wildcard_of(other) == name and Domain(other) not in foreign for other in names
        ):
            raise PermissionDenied(
                f"user {user.name} may not use the domain {name}: "
                f"it would share a name with a path outside {stacks_in_words(user)}"
            )
