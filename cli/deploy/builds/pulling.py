"""Decides when a service runs a registry's image in place of the image that its project builds. Pure.

1. A command that may build always deploys the project's own build. While services run the registry's image,
   ``run`` builds only with ``--build``.
2. With ``--no-build``, ``--pull always`` or a ``pull_policy`` that looks for newer images takes the registry's
   image, if a service names the image with ``image``. All services with that image follow.
3. A later command with ``--no-build`` stays with the registry's image, because a build that a host still has may
   be an earlier release. That holds after ``down`` too. ``--pull never`` returns to the build.
4. ``compose pull`` looks for a newer image only if the selected services with that image run the registry's image
   already. If the ``pull_policy`` of one of these services allows the pull, the others follow.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.translate import always_pulls
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.labels import PULLED_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def policies_without_build(
    project: Project, deployed: Iterable[Service], recorded: Iterable[str], pull: str | None
) -> dict[str, str]:
    """Returns, by image with its tag, when a command with ``--no-build`` asks the registry for an image that the
    project builds, as a value of ``--resolve-image``. An image that is missing in the result comes from its build.

    ``recorded`` are the images in the project's record. ``pull`` is the value that the command line gives for all
    services, if any.
    """
    if pull == "never":
        return {}
    pulled = _marked_images(deployed) | {image.partition("@")[0] for image in recorded if "@" in image}
    policies = dict.fromkeys(pulled, "changed")
    for service in project.model["services"].values():
        if service.get("image") and (pull == "always" or (pull is None and always_pulls(service))):
            policies[with_tag(service["image"])] = "always"
    return policies


def runs_registry_image(project: Project, deployed: Mapping[str, Service], image: str) -> bool:
    """Returns whether the selected services run the registry's version of an ``image`` that the project builds,
    and would keep that version in ``up --no-build``. ``deployed`` has the project's services by their names in the
    swarm.
    """
    has_digest = False
    for key, given in project.model["services"].items():
        if with_tag(project.image_of(key)) != image:
            continue
        # Only a deployment that includes a service with "build" treats the image as a build, and needs the label.
        if "build" in given and image not in _marked_images(deployed.values()):
            return False
        service = deployed.get(service_name(project.name, key))
        present = "" if service is None else image_of(service["Spec"])
        # The swarm keeps a pulled digest until the service's image changes, which a new build does not do. So for
        # a service that runs a build, the digest would later replace builds that are newer than the pull.
        if present == image:
            return False
        if present.startswith(f"{image}@"):
            has_digest = True
    return has_digest


def is_pulled(deployed: Iterable[Service], image: str) -> bool:
    """Returns whether a deployed service runs the registry's version of an ``image`` that the project builds."""
    return image in _marked_images(deployed)


def marked_if_pulled(request: ServiceRequest) -> ServiceRequest:
    """Returns the request for a service whose image the project builds, with ``PULLED_LABEL`` if the image has a
    registry's digest.
    """
    if "@" not in image_of(request.spec):
        return request
    return request._replace(spec={**request.spec, "Labels": {**request.spec["Labels"], PULLED_LABEL: "true"}})


def _marked_images(deployed: Iterable[Service]) -> set[str]:
    """Returns the images, without their digests, of the services that have ``PULLED_LABEL``."""
    specs = (service["Spec"] for service in deployed if PULLED_LABEL in service["Spec"]["Labels"])
    return {image_of(spec).partition("@")[0] for spec in specs}
