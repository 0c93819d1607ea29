"""Builds the request with which a deployment creates or updates a service: its spec from the Compose files, with
the digest of its image.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import deepcopy
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.common.docker.labels import IMAGE_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec, TaskSpec


class ServiceRequest(NamedTuple):
    """What is sent to create or update one service: the spec, the registry credentials, and whether the service
    takes a new build of its image.

    ``unresolved`` are the warnings about an image whose digest the registry did not give.
    """

    spec: ServiceSpec
    auth: str
    takes_new_build: bool
    unresolved: list[str]


def service_request(
    spec: ServiceSpec, present: ServiceSpec | None, images: ImageResolver, resolve_image: str, auth: str
) -> ServiceRequest:
    """Returns the request that gives a service the new ``spec``. ``present`` is the service's present spec, and is
    None for a new service.

    The registry is asked for the image's digest as ``resolve_image``, a value of ``--resolve-image``, says.
    """
    image = image_of(spec)
    spec = deepcopy(spec if present is None else _with_present_values(spec, present))
    unresolved: list[str] = []
    if resolve_image == "always" or present is None or not _was_deployed_from(image, present):
        unresolved = images.put(spec["TaskTemplate"], image, auth, ask=resolve_image != "never")
    return ServiceRequest(spec, auth, resolve_image != "changed", unresolved)


def unresolved_warnings(requests: Iterable[ServiceRequest]) -> list[str]:
    """Returns the warnings that a registry did not give the digest of an image, for services that are not sent. An
    image without a digest from an earlier deployment is taken to be from no registry, and gets no warning.
    """
    return [text for request in requests if "@" in image_of(request.spec) for text in request.unresolved]


def image_of(spec: ServiceSpec) -> str:
    """Returns the image in a service's spec."""
    return spec["TaskTemplate"]["ContainerSpec"]["Image"]


def _was_deployed_from(image: str, present: ServiceSpec) -> bool:
    """Returns whether the service was last deployed from a file with exactly this image."""
    return bool((present.get("Labels") or {}).get(IMAGE_LABEL) == image)


def _with_present_values(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns the new ``spec`` with the ``present`` values that a stack file does not have: the number of forced
    updates and, if the image is the same, the digest and platforms that were found for it.
    """
    template, old = spec["TaskTemplate"], present["TaskTemplate"]
    kept: TaskSpec = {**template, "ForceUpdate": old.get("ForceUpdate", 0)}
    if _was_deployed_from(template["ContainerSpec"]["Image"], present):
        kept["ContainerSpec"] = {**template["ContainerSpec"], "Image": old["ContainerSpec"]["Image"]}
        if platforms := (old.get("Placement") or {}).get("Platforms"):
            kept["Placement"] = {**(template.get("Placement") or {}), "Platforms": platforms}
    return {**spec, "TaskTemplate": kept}
