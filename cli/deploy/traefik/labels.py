"""Recognizes Traefik among the specs of services, and adds the labels that it needs to find the others. Pure."""

import re
from collections.abc import Collection, Mapping
from typing import Any

from pyswarm.common.docker.foreign import COMPOSE_SERVICE_LABEL
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.traefik import NETWORK_LABEL, TRAEFIK_LABEL, traefik_labels

Spec = dict[str, Any]

_IMAGE = re.compile(r"(.*/)?traefik([:@][^/]*)?")
#: Options, and the variables of the same names.
_DOCKER_PROVIDER = re.compile(r"(--|traefik_)providers[._]docker", re.IGNORECASE)
_SWARM_PROVIDER = re.compile(r"(--|traefik_)providers[._](swarm|docker[._]swarmmode)", re.IGNORECASE)


def container_labels(spec: Mapping[str, Any]) -> dict[str, str]:
    """The labels that Traefik's Docker provider sees of the service."""
    return dict(spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {})


def marked_if_traefik(spec: Spec) -> Spec:
    """With the label by which the managers know Traefik. Its providers may be in a file, so it counts as using
    Docker's unless its options name the swarm's."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    words = [word for key in ("Command", "Args", "Env") for word in container.get(key, ())]
    settings = [word for word in words if not word.endswith("=false")]
    has_docker = any(map(_DOCKER_PROVIDER.match, settings))
    if any(map(_SWARM_PROVIDER.match, settings)) or not (has_docker or _IMAGE.fullmatch(container["Image"])):
        return spec
    return {**spec, "Labels": {**spec["Labels"], TRAEFIK_LABEL: "true"}}


def networks_of(spec: Mapping[str, Any], specs: Mapping[str, Any], names: Mapping[str, str]) -> set[str]:
    """The names of a service's networks; a sidecar has those of its owner among ``specs``. ``names`` are those of
    the swarm's networks by id, as stored specs have ids."""
    owner = specs.get((spec["TaskTemplate"].get("Pyswarm") or {}).get("NetworkService", ""), spec)
    targets = (attachment["Target"] for attachment in owner["TaskTemplate"].get("Networks") or ())
    return {names.get(target, target) for target in targets} - {"none"}


def behind_traefik(spec: Spec, shared: Collection[str]) -> Spec:
    """For a service that has the ``shared`` networks in common with Traefik.

    A task is also on the network that leads out, which Traefik cannot use but may choose. And it names routers
    and services by Compose's labels: by the names of containers, two tasks would conflict.
    """
    labels, project = container_labels(spec), spec["Labels"][PROJECT_LABEL]
    if traefik_labels(labels).get(NETWORK_LABEL) not in shared:
        labels = {name: value for name, value in labels.items() if name.lower() != NETWORK_LABEL}
        labels[NETWORK_LABEL] = min(shared)
    names = {COMPOSE_PROJECT_LABEL: project, COMPOSE_SERVICE_LABEL: spec["Name"].removeprefix(f"{project}_")}
    template = spec["TaskTemplate"]
    container = {**template["ContainerSpec"], "Labels": names | labels}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}
