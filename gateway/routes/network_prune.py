"""The endpoint ``/networks/prune``, which removes the unused networks of this host and of the cluster.

To the engine, pyswarm's own networks (the local bridges of overlay networks, and the bridge for outgoing traffic)
are unused when they have no containers; only the cluster knows whether tasks are about to use them. The engine
cannot be told to keep them, as it prunes everything that lacks one of the labels in ``label!``. So the gateway
removes the engine's networks one by one.
"""

import math
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from aiohttp import web

from pyswarm.common.docker.labels import has_label
from pyswarm.common.docker.ownership import is_own_network
from pyswarm.common.errors import InvalidArgument, NotAManager, PyswarmError, Unavailable
from pyswarm.common.values.moments import parse_moment
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.engine import EngineErrorResponse
from pyswarm.gateway.engine_networks import local_networks
from pyswarm.proto.control.client import ControlClient

_UNUSED = "?filters=" + quote('{"dangling":["true"]}')


async def networks(request: web.Request) -> web.Response:
    """Removes the unused networks of the cluster and of this host. On a worker, or without a leader, it removes
    only this host's networks.
    """
    backend = request.app[BACKEND]
    wanted = filters.parse(request.query.get("filters"), filters.NETWORKS_PRUNE)
    before_s = _until(wanted, backend.clock.now())
    try:
        deleted = await _prune_cluster(await backend.control(), wanted, before_s)
    except (NotAManager, Unavailable):
        deleted = []
    deleted += await _prune_host(backend, wanted, before_s)
    return json_response({"NetworksDeleted": deleted or None})


async def _prune_host(backend: Backend, wanted: dict[str, list[str]], before_s: float) -> list[str]:
    """Removes the engine's unused networks that match the filters and that pyswarm did not create, and returns
    their names. As with the engine's prune, templates (``--config-only``) stay.
    """
    engine = (await backend.node.info()).engine
    deleted = []
    for network in await local_networks(backend, _UNUSED):
        labels = network.get("Labels") or {}
        if (
            network.get("ConfigOnly")
            or is_own_network(labels)
            or not _has_labels(labels, wanted)
            or float(parse_moment(network["Created"], 0)) > before_s
        ):
            continue
        try:
            await backend.engine.ask_json(engine, "DELETE", f"/networks/{network['Id']}")
        except EngineErrorResponse:
            # Somebody has begun to use it, or removed it, since it was listed.
            continue
        deleted.append(network["Name"])
    return deleted


def _until(wanted: Mapping[str, Sequence[str]], now_s: float) -> float:
    """Returns the Unix time in the filter ``until``, or infinity without that filter. Networks that were created
    later are not pruned. Raises InvalidArgument with Docker's message.
    """
    texts = wanted.get("until", [])
    if len(texts) > 1:
        raise InvalidArgument("more than one until filter specified")
    try:
        return float(parse_moment(texts[0], now_s)) if texts else math.inf
    except ValueError as exc:
        raise InvalidArgument(str(exc)) from exc


async def _prune_cluster(control: ControlClient, wanted: dict[str, list[str]], before_s: float) -> list[str]:
    """Removes the cluster networks that match the filters and that no service or task uses, except for the ingress
    network. Returns their names.
    """
    used = {
        attachment.target
        for service in await control.list_services()
        for attachment in service.spec.task_template.networks
    } | {
        attachment.network_id
        for task in await control.list_tasks()
        if not task.status.state.ended
        for attachment in task.networks
    }
    deleted = []
    for network in await control.list_networks():
        if (
            network.id in used
            or network.spec.ingress
            or not _has_labels(network.spec.labels, wanted)
            or network.created_at.timestamp() > before_s
        ):
            continue
        try:
            await control.remove_network(network.id)
        except PyswarmError:
            # Somebody has begun to use it, or removed it, since it was listed.
            continue
        deleted.append(network.spec.name)
    return deleted


def _has_labels(labels: Mapping[str, str], wanted: Mapping[str, Sequence[str]]) -> bool:
    return all(has_label(labels, text) for text in wanted.get("label", [])) and not any(
        has_label(labels, text) for text in wanted.get("label!", [])
    )


ROUTES = (Route("POST", "/networks/prune", networks),)
