"""Infers whether the update of a service names its image explicitly, in which case the image's newest build is
rolled out.

Docker's API has no field for that, as its clients look up a tag's digest themselves. Scaling a service, or
changing its environment, must keep the build that runs.
"""

import asyncio
from weakref import WeakKeyDictionary

import msgspec
from aiohttp import web

from pyswarm.common.docker.image import with_tag
from pyswarm.common.security.registry_auth import AUTH_HEADER
from pyswarm.common.types import ServiceSpec
from pyswarm.gateway.backend import flag
from pyswarm.gateway.docker_json import service_views
from pyswarm.gateway.docker_json.specs import ServiceRequest, service_spec

#: The image that each connection last asked a registry about.
_looked_up: WeakKeyDictionary[asyncio.BaseTransport, str] = WeakKeyDictionary()


def note_lookup(request: web.Request, image: str) -> None:
    """Remembers that the client on this request's connection has looked up the digest of ``image``."""
    if request.transport is not None:
        _looked_up[request.transport] = with_tag(image)


def is_from_file(sent: ServiceRequest) -> bool:
    """Returns whether a client has built a service's spec from a file, as ``docker stack deploy`` does. Every spec
    that the API shows has a runtime, and so has every spec that a client has read and edited.
    """
    return not sent.task_template.runtime


def names_image(
    request: web.Request, sent: ServiceRequest, given: ServiceSpec, present: ServiceSpec | None
) -> bool:
    """Returns whether a service update asks for the newest build of its image. The query's ``resolveImage``
    decides if it is there. Otherwise the answer is inferred from what the client has done, such as looking the
    image up just before.

    ``given`` is the spec that was made from the body ``sent``. ``present`` is the service's stored spec, and may
    be None if the client is pyswarm's own.
    """
    looked_up = _looked_up.pop(request.transport, "") if request.transport is not None else ""
    if "resolveImage" in request.query:
        return flag(request, "resolveImage")
    if looked_up == with_tag(given.image):
        # 'docker service update --image' looks the image up first, on the same connection.
        return True
    if is_from_file(sent):
        return True
    # Without a lookup, 'docker service update --image' sends an unchanged spec. 'docker service scale' may do so
    # too, but it says nothing about credentials.
    is_update = "registryAuthFrom" in request.query or bool(request.headers.get(AUTH_HEADER))
    return present is not None and is_update and given == _sent_back(present)


def _sent_back(spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec as it would arrive from a client that has read it and sent it back unchanged."""
    shown = msgspec.json.decode(msgspec.json.encode(service_views.service_spec(spec)))
    return msgspec.structs.replace(service_spec(shown, spec), pyswarm=spec.pyswarm)
