"""Finds the domains and URL paths that lose their protection (a login or a list of allowed addresses) through a
deployment, and those that the proxy then closes with the status 403.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.domains import domain_labels
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.stack.deployment import DeploymentSteps
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.domains import labels_in
from pyswarm.common.domains.labels import read_labels
from pyswarm.common.domains.protection import Site, closed_warnings, dropped_labels, exposed_paths, paths_to_close
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.domain_bypass import bypass_text, bypassing_ports
from pyswarm.common.services.published_ports import opened_ports
from pyswarm.common.types import Domain, DomainOptions, ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec as ServiceSpecJson


def left_unprotected(
    client: Client, project: Project, present: Mapping[str, Service], steps: DeploymentSteps
) -> Iterator[str]:
    """Yields warnings about URL paths that the Compose files protect, by a login or a list of allowed addresses,
    for a service that will not be in the swarm after the ``steps``. A path is named if its requests go to another
    service of the stack that lacks this protection.

    ``present`` are the stack's services by name.
    """
    after = _specs_after(present, steps)
    sites = _sites(after.values())
    for key, service in project.all_services.items():
        if (name := service_name(project.name, key)) not in after:
            absent = _site(name, domain_labels(project.name, service, {}))
            closed = _closed_paths(client) if any(exposed_paths(absent, sites)) else ()
            for warning in exposed_paths(absent.without(closed), sites):
                yield f"{name} is not deployed, so {warning}"


def removed_protection(present: Mapping[str, Service], steps: DeploymentSteps) -> Iterator[str]:
    """Yields warnings like those that the leader gives when the deployment's ``steps`` are carried out: about
    services that lose a login or a limit on who reaches their domains or ports, and about protected URL paths that
    lose their service. Such a path then answers 403, or goes to a service with less protection.

    Only the stack's own services are considered. ``present`` has them by name.
    """
    sites = _sites(_specs_after(present, steps).values())
    for spec in steps.services:
        if service := present.get(spec["Name"]):
            before, after = (msgspec.convert(given, ServiceSpec) for given in (service["Spec"], spec))
            yield from (*dropped_labels(before, after), *opened_ports(before, after))
    changed = {spec["Name"] for spec in steps.services} | _gone(steps)
    for site in _sites(service["Spec"] for name, service in present.items() if name in changed):
        closing = paths_to_close(site, sites)
        yield from closed_warnings(closing)
        yield from exposed_paths(site.without(closing), sites)


def may_bypass(spec: ServiceSpecJson) -> bool:
    """Returns whether a published port of the spec may bypass the protection of its domains. Only the leader knows
    the port of a domain that names none.
    """
    return bool(bypassing_ports(msgspec.convert(spec, ServiceSpec)))


def require_no_bypass_in_new(specs: Iterable[ServiceSpecJson], present: Container[str]) -> None:
    """Raises CliError if a published port of a service that is not ``present`` yet bypasses the protection of its
    domains. It is for a move-in, whose ports the leader sees only after the former containers have stopped.
    """
    for spec in (msgspec.convert(given, ServiceSpec) for given in specs if given["Name"] not in present):
        if ports := bypassing_ports(spec):
            raise CliError(f"failed to create service {spec.name}: {bypass_text(spec, ports[0], ())}")


def _closed_paths(client: Client) -> list[Domain]:
    """Returns the URL paths at which the swarm's proxy answers 403, because they were protected, for example by a
    login, and have lost their service.
    """
    domains = client.get("/pyswarm/domains")
    return [Domain(domain["Name"], domain["Path"]) for domain in domains if domain["State"] == "closed"]


def _gone(steps: DeploymentSteps) -> set[str]:
    return {service["Spec"]["Name"] for service in steps.gone}


def _specs_after(present: Mapping[str, Service], steps: DeploymentSteps) -> dict[str, ServiceSpecJson]:
    """Returns the specs that the stack's services will have after the steps, by name."""
    gone = _gone(steps)
    kept: dict[str, ServiceSpecJson] = {
        name: service["Spec"] for name, service in present.items() if name not in gone
    }
    return kept | {spec["Name"]: spec for spec in steps.services}


def _sites(specs: Iterable[ServiceSpecJson]) -> list[Site]:
    return [_site(spec["Name"], labels_in(spec)) for spec in specs]


def _site(name: str, labels: Mapping[str, str]) -> Site:
    """Returns the domains and their options that a service's labels declare. Invalid labels count as no
    domains.
    """
    try:
        read = read_labels(labels)
    except InvalidArgument:
        # Earlier releases have stored any value, and the labels of services that are left out are not checked.
        return Site(f"service {name}", (), DomainOptions())
    return Site(f"service {name}", read.domains, read.options)
