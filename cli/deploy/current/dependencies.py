"""The order of deployed services, by their ``depends_on``. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from graphlib import TopologicalSorter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def dependencies_of(service: Service) -> dict[str, str]:
    """The conditions that the service waits for, by the names of the other services."""
    given = service["Spec"].get("Pyswarm", {}).get("DependsOn", ())
    return {each["Service"]: each.get("Condition", "started") for each in given}


def with_dependencies(names: Iterable[str], services: Mapping[str, Service]) -> list[str]:
    """These of ``services`` and all that they depend on, by name."""
    found, waiting = set(), list(names)
    while waiting:
        if (name := waiting.pop()) in services and name not in found:
            found.add(name)
            waiting += dependencies_of(services[name])
    return sorted(found)


def in_groups(
    names: Collection[str], services: Mapping[str, Service], *, reverse: bool = False
) -> list[list[str]]:
    """``names`` in groups, each after those with its dependencies, or with ``reverse`` after those that depend on
    it. Dependencies through other ``services`` count too. The managers refuse cycles."""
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
