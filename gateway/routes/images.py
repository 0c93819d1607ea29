"""The endpoints ``/pyswarm/images``, for the images of all hosts. The module also intercepts removals and prunes
in ``/images``, so that this host's engine keeps the images that services need.
"""

import json
from typing import Any
from urllib.parse import urlencode

import msgspec
from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ImageArrival, ImageFilter, ImageInfo
from pyswarm.common.types.base import Object
from pyswarm.gateway.backend import BACKEND, Backend, Route, error_response, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.docker_fields import EXTRAS
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import filter_values
from pyswarm.proto.v1 import control_pb2 as pb


async def listing(request: web.Request) -> web.Response:
    """Lists the images of all nodes, or only of the node in the query's ``node``. With ``stale`` in the query,
    lists only the images of this node.
    """
    control = await request.app[BACKEND].control()
    wanted = filters.parse(request.query.get("filters"), filters.IMAGES)
    if flag(request, "stale"):
        if request.query.get("node"):
            raise InvalidArgument(
                "a stale list of images cannot be filtered by node: run the command on that node"
            )
        return await _stale_listing(request.app[BACKEND], wanted)
    warnings: list[str] = []
    images = await control.list_images(wanted, request.query.get("node", ""), warnings.append)
    return json_response({"Images": [_shown(image) for image in images], "Warnings": warnings})


async def _stale_listing(backend: Backend, wanted: dict[str, list[str]]) -> web.Response:
    """Lists only this node's images, for a request with ``stale``, which must work without a leader: managers
    store no list of images, and only the leader can query other nodes.
    """
    info = await backend.node.info()
    node = await (await backend.control(info)).reading(stale=True).get_node(info.node_id)
    extras = {"NodeID": node.id, "Hostname": node.description.hostname, "Key": ""}
    query = urlencode(
        {"filters": json.dumps({key: dict.fromkeys(values, True) for key, values in wanted.items()})}
    )
    listed = await backend.engine.get_json(info.engine, f"/images/json?{query}")
    images = [{**_engine_image_json(image), EXTRAS: extras} for image in listed]
    return json_response({"Images": images, "Warnings": ["only the images of this node are listed"]})


def _engine_image_json(image: dict[str, Any]) -> dict[str, Any]:
    """Returns an entry of the engine's list of images, reduced to the fields that the swarm's list has."""
    view = {key: image.get(key) for key in ("Id", "Created", "Size", "Labels")}
    for key in ("RepoTags", "RepoDigests"):
        # Older engines give untagged images the names <none>:<none> and <none>@<none>.
        view[key] = [name for name in image.get(key) or () if "<none>" not in name]
    return view


def _shown(image: ImageInfo) -> dict[str, Any]:
    """Returns an image as in Docker's list of images. The added key ``Pyswarm`` has the image's node, and in
    ``Key`` a hash that is the same for images with the same content.
    """
    return {
        "Id": image.id,
        "RepoTags": image.names,
        "RepoDigests": image.digests,
        "Created": image.created_s,
        "Size": image.size_bytes,
        "Labels": image.labels or None,
        EXTRAS: {
            "NodeID": image.node_id,
            "Hostname": image.hostname,
            "Key": image.key,
            "SourceTags": image.source_tags,
        },
    }


async def prune(request: web.Request) -> web.Response:
    """Prunes unused images on all nodes, or only on the node in the query's ``node``."""
    control = await request.app[BACKEND].control()
    wanted = filters.parse(request.query.get("filters"), filters.IMAGES_PRUNE)
    warnings: list[str] = []
    asked = pb.ImagesRequest(node=request.query.get("node", ""), filters=filter_values(wanted))
    pruned = await control.fetch(calls.PRUNE_IMAGES, asked, warnings.append)
    return json_response(
        {
            "ImagesDeleted": [f"{report.hostname}: {text}" for report in pruned for text in report.removed],
            "SpaceReclaimed": sum(report.reclaimed_bytes for report in pruned),
            "Warnings": warnings,
        }
    )


async def push(request: web.Request) -> web.Response:
    """Starts to copy the container image in the query's ``name`` to all nodes, or to ``node``, and returns at
    once. If the query repeats the ``Key`` and ``Push`` of that response, which identify the transfer, as ``key``
    and ``push``, only returns each node's progress.
    """
    control = await request.app[BACKEND].control()
    query = request.query
    asked = pb.PushImageRequest(
        name=query.get("name", ""),
        node=query.get("node", ""),
        key=query.get("key", ""),
        push_id=query.get("push", ""),
    )
    pushed = await control.call(calls.FOLLOW_IMAGE if asked.push_id else calls.PUSH_IMAGE, asked)
    return json_response(
        {
            "Key": pushed.key,
            "Push": pushed.push_id,
            "Nodes": [_arrival(msgspec.msgpack.decode(data, type=ImageArrival)) for data in pushed.arrivals],
            "Warnings": list(pushed.warnings),
        }
    )


class _CopiesRequest(Object, frozen=True):
    services: tuple[str, ...] = ()


async def copies(request: web.Request) -> web.Response:
    """Makes nodes fetch the container images that they should hold for the body's ``Services``, and lists the
    images that have not arrived yet, by node.
    """
    control = await request.app[BACKEND].control()
    wanted = convert(decode_json(await request.read()), _CopiesRequest, "request")
    arrivals = await control.fetch(calls.COPY_IMAGES, pb.CopyImagesRequest(services=wanted.services))
    return json_response({"Copies": [{"Name": arrival.name, **_arrival(arrival)} for arrival in arrivals]})


def _arrival(arrival: ImageArrival) -> dict[str, Any]:
    return {
        "NodeID": arrival.node_id,
        "Hostname": arrival.hostname,
        "State": arrival.state,
        "Received": arrival.received_bytes,
        "Total": arrival.total_bytes,
        "Error": arrival.error,
    }


async def outdated(request: web.Request) -> web.Response:
    """Lists the services whose tags have newer images, or only those of the query's ``project``. A POST asks the
    registries first. If its answer has ``Resume``, it has to be repeated with that value as ``resume``.
    """
    control = await request.app[BACKEND].control()
    asked = pb.NewerImagesRequest(name=request.query.get("project", ""), resume=request.query.get("resume", ""))
    call = calls.CHECK_IMAGES if request.method == "POST" else calls.LIST_NEWER_IMAGES
    return json_response(await control.fetch(call, asked))


async def prune_here(request: web.Request) -> web.StreamResponse:
    """Prunes this host's images, but spares the images that services need. The engine cannot be told to spare
    images, so the request is forwarded to it only if services need none.
    """
    backend = request.app[BACKEND]
    wanted = filters.parse(request.query.get("filters"), filters.IMAGES_PRUNE)
    pruned = await backend.node.prune_images(ImageFilter(filters={k: tuple(v) for k, v in wanted.items()}))
    if pruned is None:
        return await backend.forward(request)
    deleted = []
    for text in pruned.removed:
        action, _, image = text.partition(": ")
        deleted.append({action.capitalize(): image})
    return json_response({"ImagesDeleted": deleted or None, "SpaceReclaimed": pruned.reclaimed_bytes})


async def remove_here(request: web.Request) -> web.StreamResponse:
    """Removes an image from this host. Without ``force``, refuses to remove the last copy of an image that a
    service needs.
    """
    backend, ref = request.app[BACKEND], request.match_info["image"]
    if flag(request, "force"):
        return await backend.forward(request)
    check = await backend.node.check_image_removal(ref)
    if check.needed_by:
        return error_response(
            409,
            f"conflict: unable to remove {ref} (must be forced) - service {check.needed_by} needs the image, and "
            "no other node or registry is known to have it",
        )
    if check.keeps_parents:
        request = request.clone(rel_url=request.rel_url.update_query(noprune="1"))
    return await backend.forward(request)


ROUTES = (
    Route("POST", "/images/prune", prune_here),
    Route("DELETE", "/images/{image:.+}", remove_here),
    Route("GET", "/pyswarm/images", listing),
    Route("POST", "/pyswarm/images/copies", copies),
    Route("GET", "/pyswarm/images/outdated", outdated, "viewer"),
    Route("POST", "/pyswarm/images/outdated", outdated, "operator"),
    Route("POST", "/pyswarm/images/prune", prune),
    Route("POST", "/pyswarm/images/push", push),
)
