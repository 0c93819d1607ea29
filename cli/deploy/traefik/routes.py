"""Connects a project's services with the Traefik on their networks, which is often in another project."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.api.volume_names import host_ref
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.traefik.domains import without_traefik
from pyswarm.cli.deploy.traefik.labels import behind_traefik, container_labels, marked_if_traefik, networks_of
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import DOMAIN_LABEL, PROJECT_LABEL
from pyswarm.common.docker.traefik import TRAEFIK_LABEL, is_routed
from pyswarm.common.volumes.names import on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


class _Projects:
    """The services of all Compose projects as they will be once the specs ``wanted`` are deployed, and the
    Traefiks among them (``proxies``).
    """

    def __init__(self, client: Client, wanted: list[ServiceSpec]) -> None:
        self.deployed: list[Service] = client.listed("services", {"label": [PROJECT_LABEL]})
        self._specs = {spec["Name"]: spec for spec in (*(service["Spec"] for service in self.deployed), *wanted)}
        networks = client.listed("networks", {"scope": ["swarm"]})
        self._names = {network["Id"]: network["Name"] for network in networks}
        self.proxies = [spec for spec in self._specs.values() if TRAEFIK_LABEL in spec["Labels"]]

    def shared(self, spec: ServiceSpec, proxy: ServiceSpec | None = None) -> set[str]:
        """Returns the names of the networks that a service has in common with the Traefik ``proxy``, or with any
        Traefik if that is None.
        """
        proxies = [proxy] if proxy else self.proxies
        of_proxies = (networks_of(traefik, self._specs, self._names) for traefik in proxies)
        return networks_of(spec, self._specs, self._names) & set().union(*of_proxies)


def _has_routes(spec: ServiceSpec) -> bool:
    """Returns whether a service has container labels that ask Traefik for routes, and is not a job."""
    return is_routed(container_labels(spec)) and not is_job(mode_of(spec))


def with_routes(client: Client, stack: Stack) -> tuple[Stack, list[str]]:
    """Returns the stack with the labels by which Traefik reaches its services and the managers recognize a
    Traefik. Also returns a warning for each service whose Traefik labels no Traefik would read, unless the service
    has a ``pyswarm.domain`` label. Changes nothing in the swarm.
    """
    specs = [marked_if_traefik(spec) for spec in stack.services]
    routed = [index for index, spec in enumerate(specs) if _has_routes(spec)]
    warnings = []
    if routed:
        projects = _Projects(client, specs)
        for index in routed:
            spec = specs[index]
            if shared := projects.shared(spec):
                specs[index] = behind_traefik(spec, shared)
            elif DOMAIN_LABEL not in spec["Labels"]:
                warnings.append(without_traefik(spec["Name"], container_labels(spec)))
    return stack._replace(services=specs), warnings


def connect_others(client: Client, stack: Stack) -> None:
    """Adds the labels that Traefik needs to the services of other projects that ask for routes, are not stopped,
    and share a network with a Traefik of this stack. Call it after the stack was deployed.

    It also warns of services whose data keeps them on another host than their Traefik, or than other services
    behind it.
    """
    names = {spec["Name"] for spec in stack.services}
    if not any(_has_routes(spec) or TRAEFIK_LABEL in spec["Labels"] for spec in stack.services):
        return
    projects = _Projects(client, [])
    for proxy in projects.proxies:
        behind = [
            service
            for service in projects.deployed
            if names & {proxy["Name"], service["Spec"]["Name"]}
            and _has_routes(service["Spec"])
            and projects.shared(service["Spec"], proxy)
        ]
        for service in behind:
            # An update would start a service that is stopped.
            if service["Spec"]["Name"] not in names and not is_stopped(service):
                _connect(client, service, projects.shared(service["Spec"]), proxy["Name"])
        if behind:
            warn(
                None,
                list(_other_host_warnings(client, proxy["Name"], [service["Spec"]["Name"] for service in behind])),
            )


def _connect(client: Client, service: Service, shared: set[str], proxy: str) -> None:
    """Updates a deployed service with the labels that the Traefik ``proxy`` needs to reach it, unless it has them
    already.
    """
    present = service["Spec"]
    if (spec := behind_traefik(present, shared)) == present:
        return
    emit(f"Updating service {spec['Name']}, so that {proxy} reaches it")
    try:
        warn(client.post(f"/services/{service['ID']}/update", spec, version=str(service["Version"]["Index"])))
    except DaemonError as exc:
        raise failed(f"failed to update service {spec['Name']}", exc) from exc


def _other_host_warnings(client: Client, proxy: str, behind: list[str]) -> Iterator[str]:
    """Yields a warning for each service ``behind`` a Traefik whose data is on another host than the data of the
    Traefik, or else of the first service that has data. Traefik sees the containers of only one host.
    """
    places = {
        claim["ServiceName"]: (host_ref(volume), volume["Name"])
        for volume in client.get("/pyswarm/volumes")["Volumes"]
        for claim in volume["Pyswarm"]["Claims"]
    }
    with_data = [name for name in (proxy, *behind) if name in places]
    for name in with_data:
        (host, volume), home = places[name], places[with_data[0]][0]
        if host != home:
            move = quoted_command("pyswarm volume move", on_host(host, volume), home)
            where = f"{name} is on {host} while {with_data[0]} is on {home}"
            yield f"{proxy} sees only one host, and {where}: run {move}"
