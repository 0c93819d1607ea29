"""The order in which a deployment sends its services. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING

from pyswarm.common.docker.labels import DOMAIN_LABEL, STACK_LABEL
from pyswarm.common.errors import InvalidArgument

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


def in_order(specs: list[ServiceSpec], present: Mapping[str, Service]) -> list[ServiceSpec]:
    """Returns the specs in the order in which a deployment sends them: each service after its dependencies.

    A service also comes after the services whose ports, addresses or domains it takes over, and after the service
    whose network namespace it uses. If that makes a cycle anywhere, only the dependencies count, for all services,
    and ``releases`` frees what is needed too early.
    Within these rules, the services on shared networks come last: until the stack's own ``db`` exists, a host of
    the previous release would lead them to another stack's. ``present`` are the stack's services by name.
    """
    # Services with fixed addresses go first, before another service's task gets such an address by chance.
    by_name = {spec["Name"]: spec for spec in sorted(specs, key=lambda spec: not _fixed_addresses(spec))}
    dependencies = {name: _dependencies(spec) for name, spec in by_name.items()}
    released_by: dict[str, list[str]] = {}
    taken = {name: _claims(spec) | _fixed_addresses(spec) for name, spec in by_name.items()}
    for name in sorted(by_name.keys() & present.keys()):
        held = _claims(present[name]["Spec"]) | _fixed_addresses(present[name]["Spec"])
        for claim in held - taken[name]:
            released_by.setdefault(claim, []).append(name)
        taken[name] -= held
    first = {
        name: dependencies[name] + sorted(other for claim in taken[name] for other in released_by.get(claim, ()))
        for name in by_name
    }
    for name, spec in by_name.items():
        # In an isolated stack, a service cannot join another stack's network once it has sidecars.
        if owner := _network_owner(spec):
            first[name].append(owner)
    try:
        names = list(TopologicalSorter(first).static_order())
    except CycleError:
        first = dependencies
        names = list(TopologicalSorter(first).static_order())
    # Dependencies that are not in these files may be deployed separately, before or after.
    names = [name for name in names if name in by_name]
    late: set[str] = set()
    for name in names:
        spec = by_name[name]
        if late.intersection(first[name]) or (_is_on_shared_network(spec) and not _fixed_addresses(spec)):
            late.add(name)
    names.sort(key=late.__contains__)
    return [by_name[name] for name in names]


def in_groups(ordered: list[ServiceSpec], present: Mapping[str, Service]) -> list[list[ServiceSpec]]:
    """Divides the ``ordered`` specs into successive groups, each of which may be sent side by side.

    The services of a group do not depend on each other, and share no volume, writable host path or port. All
    services with a domain share the proxy's ports. A service is alone in its group if it is new, has a fixed
    address, or gets other ports, domains, mounts or names. The leader has checked these changes only in this
    order, and hands out addresses, ports and volumes one after the other.
    """
    groups: list[list[ServiceSpec]] = []
    #: The names of the last group's services and what they use, or None if no service may join that group.
    occupied: set[str] | None = None
    for spec in ordered:
        service = present.get(spec["Name"])
        if service is None or _fixed_addresses(spec) or _allocated(spec) != _allocated(service["Spec"]):
            groups.append([spec])
            occupied = None
            continue
        used = _claims(spec) | _data_sources(spec)
        if occupied is None or not occupied.isdisjoint([*used, *_dependencies(spec), _network_owner(spec)]):
            groups.append([])
            occupied = set()
        groups[-1].append(spec)
        occupied |= {spec["Name"], *used}
    return groups


def releases(ordered: list[ServiceSpec], present: Mapping[str, Service]) -> list[ServiceSpec]:
    """Returns the specs that a deployment sends before the ``ordered`` specs, so that services can exchange ports,
    domains and fixed addresses.

    Each is the present spec of a service, without what the service gives up and an earlier service takes.
    """
    found = []
    taken: set[str] = set()
    for spec in ordered:
        wanted = _claims(spec) | _fixed_addresses(spec)
        held: set[str] = set()
        if (service := present.get(spec["Name"])) is not None:
            held = _claims(service["Spec"]) | _fixed_addresses(service["Spec"])
            if needed := (held - wanted) & taken:
                found.append(_without(service["Spec"], needed))
        taken |= wanted - held
    return found


def _without(spec: ServiceSpec, claims: set[str]) -> ServiceSpec:
    """Returns the spec without the ports, domains and fixed addresses in ``claims``."""
    spec = deepcopy(spec)
    template = spec.get("TaskTemplate") or {}
    if ports := (spec.get("EndpointSpec") or {}).get("Ports"):
        spec["EndpointSpec"]["Ports"] = [
            p for p in ports if not _claims({"EndpointSpec": {"Ports": [p]}}) & claims
        ]
    for attached in template.get("Networks") or ():
        if attached.get("IPv4Address") in claims:
            del attached["IPv4Address"]
    for labels in (spec.get("Labels") or {}, (template.get("ContainerSpec") or {}).get("Labels") or {}):
        domains = labels.get(DOMAIN_LABEL, "").split(",")
        kept = [domain for domain in domains if not _claims({"Labels": {DOMAIN_LABEL: domain}}) & claims]
        if not kept:
            # The options of a domain are not valid without a domain.
            for label in [label for label in labels if f"{label}.".startswith(f"{DOMAIN_LABEL}.")]:
                del labels[label]
        elif kept != domains:
            labels[DOMAIN_LABEL] = ",".join(kept)
    return spec


def _dependencies(spec: ServiceSpec) -> list[str]:
    return [dependency["Service"] for dependency in spec.get("Pyswarm", {}).get("DependsOn", ())]


def _network_owner(spec: ServiceSpec) -> str:
    return spec.get("TaskTemplate", {}).get("Pyswarm", {}).get("NetworkService", "")


def _allocated(spec: ServiceSpec) -> tuple[object, ...]:
    """Returns the parts of a spec that other services compete for, in a form that is the same for a stored spec,
    which has the IDs of its networks instead of their names.
    """
    networks = (spec.get("TaskTemplate") or {}).get("Networks") or ()
    aliases = sorted(sorted(attached.get("Aliases") or ()) for attached in networks)
    port_count = len((spec.get("EndpointSpec") or {}).get("Ports") or ())
    return _claims(spec), port_count, _fixed_addresses(spec), _data_sources(spec), aliases


def _data_sources(spec: ServiceSpec) -> set[str]:
    """Returns the names of a service's volumes, and the host paths that it may write to."""
    mounts = ((spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Mounts") or ()
    with_data = (mount for mount in mounts if mount.get("Type") != "bind" or not mount.get("ReadOnly"))
    return {mount["Source"] for mount in with_data if mount.get("Source")}


def _is_on_shared_network(spec: ServiceSpec) -> bool:
    """Returns whether a service has its names on a network that is not named after its stack."""
    own_prefix = f"{(spec.get('Labels') or {}).get(STACK_LABEL)}_"
    networks = (spec.get("TaskTemplate") or {}).get("Networks") or ()
    return any(attached.get("Aliases") and not attached["Target"].startswith(own_prefix) for attached in networks)


def _fixed_addresses(spec: ServiceSpec) -> set[str]:
    networks = (spec.get("TaskTemplate") or {}).get("Networks") or ()
    return {attached["IPv4Address"] for attached in networks if attached.get("IPv4Address")}


def _claims(spec: ServiceSpec) -> set[str]:
    """Returns the published ports, such as ``80/tcp``, and the domains that a service occupies. A service with a
    domain also occupies the ports of the proxy that serves domains on each host.
    """
    ports = set()
    for port in (spec.get("EndpointSpec") or {}).get("Ports") or ():
        if port.get("PublishedPort"):
            ports.add(f"{port['PublishedPort']}/{port.get('Protocol') or 'tcp'}")
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    labels = {**(container.get("Labels") or {}), **(spec.get("Labels") or {})}
    if not labels.get(DOMAIN_LABEL):
        return ports
    # Imported here, as most commands do not need the cluster's objects.
    from pyswarm.common.domains.labels import PROXY_PORTS, read_labels

    try:
        return {*ports, *map(str, read_labels(labels).domains), *(f"{port}/tcp" for port in PROXY_PORTS)}
    except InvalidArgument:
        return ports  # earlier releases have stored any value
