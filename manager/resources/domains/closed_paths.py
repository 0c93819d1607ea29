"""Keeps the list of closed paths. Pure.

A closed path is a URL path of a domain, such as ``example.org/admin``, that was protected by a login or an address
list, and that its service no longer serves. The proxy answers 403 there, so that its requests do not go to the
service of a shorter path.
"""

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.domains.labels import names_of, wildcard_of
from pyswarm.common.domains.protection import Site, paths_to_close
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.types import ClosedPath, Domain, Service, User
from pyswarm.manager.consensus.state import Transaction, View

#: The most closed paths that one stack may have. All are in the cluster's object, which a limited operator must
#: not fill.
MAX_PER_STACK = 200


def closed_paths(view: View, user: User | None = None) -> list[ClosedPath]:
    """Returns the closed paths in the stacks that the user may see, or all of them without a user."""
    closed = view.cluster.closed_paths if view.cluster is not None else ()
    return [path for path in closed if user is None or not user.stacks or path.stack in user.stacks]


def site_of(service: Service, name: str = "") -> Site:
    """Returns the service's domains and their options as a ``Site``, the input of the checks of which URL paths
    are protected. Their messages call the service ``name``, or by default "service NAME".
    """
    return Site(name or f"service {service.spec.name}", service.endpoint.domains, service.endpoint.domain_options)


def update_closed_paths(tx: Transaction, before: Service | None, after: Service | None) -> None:
    """Updates the cluster's closed paths for the creation, update or removal of a service. ``before`` is None for
    a new service, and ``after`` for a removed one.

    A protected path that the service gives up is closed if its host name is still served, unless another service
    has that very path or its requests keep the same protection. A closed path is forgotten when a service has it
    again, or when neither its host name nor a wildcard for that name has a service left. Raises FailedPrecondition
    if the stack would have too many closed paths.
    """
    cluster, service = tx.view.cluster, before or after
    had = before.endpoint.domains if before is not None else ()
    has = after.endpoint.domains if after is not None else ()
    if had == has or service is None or cluster is None:
        return
    sites = [site_of(other) for other in tx.view.services.values() if other.id != service.id]
    of_others = {domain for site in sites for domain in site.domains}
    # Two removals at the same time may have left the paths of a name that is only now used again.
    names = set(names_of((*of_others, *had))).intersection(names_of((*of_others, *has)))
    closed = [
        path
        for path in cluster.closed_paths
        if names & {path.domain.name, wildcard_of(path.domain.name)} and path.domain not in has
    ]
    if after is not None:
        sites.append(site_of(after))
    if before is not None and (domains := paths_to_close(site_of(before), sites)):
        stack = before.spec.labels.get(STACK_LABEL, "")
        closed += [ClosedPath(domain, before.spec.name, stack) for domain in domains]
        if sum(path.stack == stack for path in closed) > MAX_PER_STACK:
            raise FailedPrecondition(
                f"this would close {domains[0]}, but a stack may have {MAX_PER_STACK} closed paths: "
                "release some of those in 'pyswarm domain ls' with 'pyswarm domain release'"
            )
    tx.update(replace(cluster, closed_paths=tuple(closed)))


def release_path(tx: Transaction, domain: Domain, user: User | None) -> None:
    """Removes a URL path from the closed paths. Its requests may then go to the service of a shorter path or of a
    wildcard. Raises NotFound unless ``domain`` is a closed path that the user may see.
    """
    cluster = tx.view.cluster
    if cluster is None or all(path.domain != domain for path in closed_paths(tx.view, user)):
        raise NotFound(f"{domain} is not a closed path: 'pyswarm domain ls' shows those")
    tx.update(replace(cluster, closed_paths=tuple(path for path in cluster.closed_paths if path.domain != domain)))
