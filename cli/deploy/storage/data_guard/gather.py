"""Reads the facts from which ``up`` finds data that a service would start without.

Reading an image may mean pulling it, so each image is read only if the decision depends on it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.cli.deploy.storage.data_guard.decide import needs_deployed_image, needs_new_image, needs_running_image
from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice, ImageVolume, ProjectFacts, ServiceFacts
from pyswarm.cli.deploy.storage.data_guard.image_data import recorded
from pyswarm.cli.deploy.storage.data_guard.image_paths import ImagePaths, container_paths, image_paths
from pyswarm.common.docker.image_volumes import RemountedVolume
from pyswarm.common.docker.labels import STACK_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot


def project_facts(
    name: str, snapshot: ProjectSnapshot, volumes: Sequence[Volume], defined: Collection[str], choice: DataChoice
) -> ProjectFacts:
    """Returns what ``up`` must know of a project to decide whether a service would start without its data: the
    deployed specs, the volumes with data at an image's ``VOLUME``, and the user's options. ``defined`` are the
    services in the Compose files.
    """
    ready_node_ids = {node["ID"] for node in snapshot.nodes.values() if node["Status"]["State"] == "ready"}
    image_volumes: dict[str, list[ImageVolume]] = {}
    for volume, mount in recorded(volumes):
        # A shadowed volume has older data, as a mount of the Compose file has taken its place.
        if (volume["Labels"] or {}).get(STACK_LABEL) != name or "Shadowed" in volume["Pyswarm"]:
            continue
        node_id = volume["Pyswarm"]["NodeID"]
        image_volume = ImageVolume(
            volume["Name"], volume_ref(volume), mount.target, node_id, node_id in ready_node_ids
        )
        image_volumes.setdefault(mount.service_name, []).append(image_volume)
    return ProjectFacts(
        name=name,
        choice=choice,
        defined=defined,
        deployed={service_name: service["Spec"] for service_name, service in snapshot.services.items()},
        volumes=volumes,
        image_volumes=image_volumes,
    )


def service_facts(
    client: Client,
    project: ProjectFacts,
    snapshot: ProjectSnapshot,
    request: ServiceRequest,
    earlier_moves: Sequence[RemountedVolume],
) -> ServiceFacts:
    """Returns the spec of the service in ``request``, with the paths at which its running, new and deployed image
    keep data.

    It reads only the images that are needed to decide whether the service would start without its data, which may
    pull them.
    """
    service = ServiceFacts(request.spec, earlier_moves)
    may_pull = project.choice.may_pull
    if needs_running_image(project, service):
        service = service._replace(running_image=_running_image(client, snapshot, service.name))
    if needs_new_image(project, service):
        image = image_of(request.spec)
        service = service._replace(new_image=image_paths(client, image, request.auth, may_pull=may_pull))
    if needs_deployed_image(project, service):
        image = image_of(project.deployed[service.name])
        service = service._replace(deployed_image=image_paths(client, image, request.auth, may_pull=may_pull))
    return service


def _running_image(client: Client, snapshot: ProjectSnapshot, name: str) -> ImagePaths | None:
    """Returns the ``VOLUME`` paths and ``PGDATA`` of the service's first running container, or None if none runs
    or that container cannot be read.
    """
    if name not in snapshot.services:
        return None
    tasks = snapshot.running(snapshot.services[name])
    if not tasks:
        return None
    container_id = tasks[0]["Status"].get("ContainerStatus", {}).get("ContainerID")
    return container_paths(client, container_id) if container_id else None
