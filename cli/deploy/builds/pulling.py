"""Decides when a service runs a registry's image in place of the image that its project builds. Pure.

1. A command that may build always deploys the project's own build.
2. With ``--no-build``, ``--pull always`` or a ``pull_policy`` that looks for newer images takes the registry's
   image, if a service names the image with ``image``. All services with that image follow.
3. A later command with ``--no-build`` stays with the registry's image, because a build that a host still has may
   be an earlier release. ``--pull never`` returns to the build.
4. ``compose pull`` looks for a newer image only for a service that runs the registry's image already.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.translate import always_pulls
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.labels import PULLED_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def policies_without_build(project: Project, deployed: Iterable[Service], pull: str | None) -> dict[str, str]:
    """Returns, by image with its tag, when a command with ``--no-build`` asks the registry for an image that the
    project builds, as a value of ``--resolve-image``. An image that is missing in the result comes from its build.

    ``pull`` is the value that the command line gives for all services, if any.
    """
    if pull == "never":
        return {}
    policies = {}
    for present in deployed:
        if PULLED_LABEL in present["Spec"]["Labels"]:
            policies[image_of(dict(present["Spec"])).partition("@")[0]] = "changed"
    for service in project.model["services"].values():
        if service.get("image") and (pull == "always" or (pull is None and always_pulls(service))):
            policies[with_tag(service["image"])] = "always"
    return policies


def marked_if_pulled(request: ServiceRequest) -> ServiceRequest:
    """Returns the request for a service whose image the project builds, with ``PULLED_LABEL`` if the image has a
    registry's digest.
    """
    if "@" not in image_of(request.spec):
        return request
    return request._replace(spec={**request.spec, "Labels": {**request.spec["Labels"], PULLED_LABEL: "true"}})
