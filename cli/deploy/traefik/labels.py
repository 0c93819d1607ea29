"""Recognizes Traefik among the specs of services, and adds the labels that it needs to find the others. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from pyswarm.common.docker.foreign import COMPOSE_SERVICE_LABEL
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.traefik import NETWORK_LABEL, TRAEFIK_LABEL, traefik_labels

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ContainerSpec, ServiceSpec


_IMAGE = re.compile(r"(.*/)?traefik([:@][^/]*)?")
#: These match Traefik's options that turn a provider on, and the environment variables of the same names.
_DOCKER_PROVIDER = re.compile(r"(--|traefik_)providers[._]docker", re.IGNORECASE)
_SWARM_PROVIDER = re.compile(r"(--|traefik_)providers[._](swarm|docker[._]swarmmode)", re.IGNORECASE)


def container_labels(spec: ServiceSpec) -> dict[str, str]:
    """Returns a copy of the labels of a service's containers, which are those that Traefik's Docker provider
    sees.
    """
    return dict(spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {})


def marked_if_traefik(spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec with the label by which the managers recognize Traefik, if the service is a Traefik that
    uses the Docker provider and whose options do not name the Swarm provider. Any other spec is returned
    unchanged.

    Traefik's providers may be configured in a file, so an image named ``traefik`` counts as using the Docker
    provider even if no option says so.
    """
    container = spec["TaskTemplate"]["ContainerSpec"]
    words = [*container.get("Command", ()), *container.get("Args", ()), *container.get("Env", ())]
    settings = [word for word in words if not word.endswith("=false")]
    has_docker = any(map(_DOCKER_PROVIDER.match, settings))
    if any(map(_SWARM_PROVIDER.match, settings)) or not (has_docker or _IMAGE.fullmatch(container["Image"])):
        return spec
    return {**spec, "Labels": {**spec["Labels"], TRAEFIK_LABEL: "true"}}


def networks_of(spec: ServiceSpec, specs: Mapping[str, ServiceSpec], names: Mapping[str, str]) -> set[str]:
    """Returns the names of a service's networks. A service that runs in another service's network namespace has
    the networks of that service among ``specs``. ``names`` maps network ids to names, as stored specs have ids.
    """
    owner = specs.get((spec["TaskTemplate"].get("Pyswarm") or {}).get("NetworkService", ""), spec)
    targets = (attachment["Target"] for attachment in owner["TaskTemplate"].get("Networks") or ())
    return {names.get(target, target) for target in targets} - {"none"}


def behind_traefik(spec: ServiceSpec, shared: Collection[str]) -> ServiceSpec:
    """Returns the spec with the container labels that Traefik needs to route to the service: one of the ``shared``
    networks, and Compose's names of the project and the service.

    A task is also on ``docker_gwbridge``, its network for outgoing traffic, which Traefik cannot use but may
    choose. And Traefik names routers and services by Compose's labels: by the names of containers, two tasks would
    conflict.
    """
    labels, project = container_labels(spec), spec["Labels"][PROJECT_LABEL]
    if traefik_labels(labels).get(NETWORK_LABEL) not in shared:
        labels = {name: value for name, value in labels.items() if name.lower() != NETWORK_LABEL}
        labels[NETWORK_LABEL] = min(shared)
    names = {COMPOSE_PROJECT_LABEL: project, COMPOSE_SERVICE_LABEL: spec["Name"].removeprefix(f"{project}_")}
    template = spec["TaskTemplate"]
    container: ContainerSpec = {**template["ContainerSpec"], "Labels": names | labels}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}
