"""Orders deployed services by their ``depends_on``. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from graphlib import TopologicalSorter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def dependencies_of(service: Service) -> dict[str, str]:
    """Returns the names of the services that this service depends on, each with the condition that it waits
    for.
    """
    given = service["Spec"].get("Pyswarm", {}).get("DependsOn", ())
    return {dependency["Service"]: dependency.get("Condition", "started") for dependency in given}


def with_dependencies(names: Iterable[str], services: Mapping[str, Service]) -> list[str]:
    """Returns the sorted ``names`` together with the names of all their direct and indirect dependencies. Names
    that are not in ``services`` are left out.
    """
    found, waiting = set(), list(names)
    while waiting:
        if (name := waiting.pop()) in services and name not in found:
            found.add(name)
            waiting += dependencies_of(services[name])
    return sorted(found)


def in_groups(
    names: Collection[str], services: Mapping[str, Service], *, reverse: bool = False
) -> list[list[str]]:
    """Splits the services ``names`` into batches, so that each service comes in a later batch than its
    dependencies, or with ``reverse`` in an earlier batch.

    Dependencies through other ``services`` count too. There are no cycles, as the managers refuse them.
    """
    sorter = TopologicalSorter(dict.fromkeys(services, ()))
    for name, service in services.items():
        for other in dependencies_of(service).keys() & services.keys():
            sorter.add(*((other, name) if reverse else (name, other)))
    sorter.prepare()
    groups = []
    while ready := sorter.get_ready():
        sorter.done(*ready)
        groups.append(sorted(name for name in ready if name in names))
    return [group for group in groups if group]
