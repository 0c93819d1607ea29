"""Remembers the protected paths that have lost their service. Pure."""

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.domains.labels import names_of, wildcard_of
from pyswarm.common.domains.protection import Site, paths_to_close
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.types import ClosedPath, Domain, Service, User
from pyswarm.manager.consensus.state import Transaction, View

#: All are in the cluster's object, which a limited operator must not fill.
MAX_PER_STACK = 200


def closed_paths(view: View, user: User | None = None) -> list[ClosedPath]:
    """Those that the user sees, or all."""
    closed = view.cluster.closed_paths if view.cluster is not None else ()
    return [each for each in closed if user is None or not user.stacks or each.stack in user.stacks]


def site_of(service: Service, name: str = "") -> Site:
    """The service's domains, under ``name`` or its own."""
    return Site(name or f"service {service.spec.name}", service.endpoint.domains, service.endpoint.domain_options)


def update_closed_paths(tx: Transaction, before: Service | None, after: Service | None) -> None:
    """Follows the creation, update or removal of a service. A path is forgotten when a service has it again, or
    neither its name nor a wildcard for that has a service left."""
    cluster, service = tx.view.cluster, before or after
    had, has = (each.endpoint.domains if each is not None else () for each in (before, after))
    if had == has or service is None or cluster is None or not tx.can_store(features.CLOSED_PATHS):
        return
    sites = [site_of(each) for each in tx.view.services.values() if each.id != service.id]
    of_others = {domain for site in sites for domain in site.domains}
    # Two removals at the same time may have left the paths of a name that is only now used again.
    names = set(names_of((*of_others, *had))).intersection(names_of((*of_others, *has)))
    closed = [
        each
        for each in cluster.closed_paths
        if names & {each.domain.name, wildcard_of(each.domain.name)} and each.domain not in has
    ]
    sites += [site_of(after)] if after is not None else []
    if before is not None and (domains := paths_to_close(site_of(before), sites)):
        stack = before.spec.labels.get(STACK_LABEL, "")
        closed += [ClosedPath(domain, before.spec.name, stack) for domain in domains]
        if sum(each.stack == stack for each in closed) > MAX_PER_STACK:
            raise FailedPrecondition(
                f"this would close {domains[0]}, but a stack may have {MAX_PER_STACK} closed paths: "
                "release some of those in 'pyswarm domain ls' with 'pyswarm domain release'"
            )
    tx.update(replace(cluster, closed_paths=tuple(closed)))


def release_path(tx: Transaction, domain: Domain, user: User | None) -> None:
    """Leaves a closed path to the service of a shorter one. Raises NotFound unless the user sees it."""
    cluster = tx.view.cluster
    if cluster is None or all(each.domain != domain for each in closed_paths(tx.view, user)):
        raise NotFound(f"{domain} is not a closed path: 'pyswarm domain ls' shows those")
    tx.update(replace(cluster, closed_paths=tuple(each for each in cluster.closed_paths if each.domain != domain)))
