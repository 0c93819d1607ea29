"""Says which constraint or platform keeps services off the nodes that they should move to. Pure."""

from collections.abc import Collection, Iterable, Sequence

from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.errors import Refusal
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service
from pyswarm.manager.resources.volume_records.paths import inclusion
from pyswarm.manager.tasks.orchestrator.fitness import Fitness, named_constraints


def require_matching(services: Collection[Service], nodes: Sequence[Node]) -> list[Node]:
    """Returns those of the nodes that meet the constraints of all the services and can run their images, in their
    order. Raises Refusal if there are nodes and none of them does, with the constraint or the platform.

    Only the obstacles of the returned nodes are worth a message, as removing any other obstacle would not help.
    """
    matching, narrowed_by = list(nodes), list[str]()
    for service in sorted(services, key=lambda service: service.spec.name):
        fitness, candidates = Fitness(service, {}), matching
        matching = list(filter(fitness.matches, candidates))
        if candidates and not matching:
            raise _refusal(service, fitness, candidates, narrowed_by)
        if len(matching) < len(candidates):
            narrowed_by.append(service.spec.name)
    return matching


def _refusal(service: Service, fitness: Fitness, nodes: Sequence[Node], narrowed_by: Sequence[str]) -> Refusal:
    """Returns the refusal for a service that matches none of the nodes. ``narrowed_by`` names the services
    beside it that have ruled out further nodes.
    """
    name, unmet = service.spec.name, fitness.unmet_constraints(nodes)
    hosts = f"no other host that suits {abridged(narrowed_by)}" if narrowed_by else "no other host"
    if len(nodes) == 1 and not narrowed_by:
        obstacle = f"{nodes[0].display_name} {fitness.mismatch(nodes[0])}"
    elif unmet:
        obstacle = f"{hosts} meets {named_constraints(unmet)} of {name}"
    else:
        obstacle = f"{hosts} has the platform of the image of {name}"
    if not unmet:
        return Refusal(obstacle, "choose or add a host with the image's platform")
    if (added := service.spec.labels.get(HOST_LABEL)) in unmet:
        removal = (
            f"'pyswarm compose up' has added {added}, and removes it unless a path or tmpfs of that host is used"
        )
        return Refusal(obstacle, inclusion(service) or removal)
    return Refusal(obstacle, constraint_remedy(unmet))


def constraint_remedy(unmet: Iterable[str]) -> str:
    """Returns what the user can do about constraints that no host meets."""
    if all(".labels." in constraint.lower() for constraint in unmet):
        return "label a host to match, or change the service's constraints"
    return "change the service's constraints"
