"""The order in which a deployment sends its services. Pure."""

from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any

Spec = dict[str, Any]


def in_order(specs: list[Spec], present: Mapping[str, Any]) -> list[Spec]:
    """The services, each after its dependencies and, if that allows it, after those whose ports it takes over.
    ``present`` are the stack's services by name."""
    by_name = {spec["Name"]: spec for spec in specs}
    dependencies = {
        name: [dependency["Service"] for dependency in spec.get("Pyswarm", {}).get("DependsOn", ())]
        for name, spec in by_name.items()
    }
    released_by = {
        port: name
        for name, spec in by_name.items()
        if name in present
        for port in _ports(present[name]["Spec"]) - _ports(spec)
    }
    first = {
        name: dependencies[name] + sorted(released_by[port] for port in _ports(spec) if port in released_by)
        for name, spec in by_name.items()
    }
    try:
        names = list(TopologicalSorter(first).static_order())
    except CycleError:
        names = list(TopologicalSorter(dependencies).static_order())
    # Dependencies that are not in these files may be deployed separately, before or after.
    return [by_name[name] for name in names if name in by_name]


def _ports(spec: Spec) -> set[tuple[int, str]]:
    return {
        (port["PublishedPort"], port.get("Protocol") or "tcp")
        for port in (spec.get("EndpointSpec") or {}).get("Ports") or ()
        if port.get("PublishedPort")
    }
