"""Docker's endpoints ``/volumes``, for this host's volumes.

- A manager asks the cluster even to list, inspect, remove or prune in ``/volumes``, because the cluster knows the
  volumes in which services keep data. On a manager, such volumes are neither dangling nor pruned.
- On a worker or without a leader, the engine lists this host's volumes, and this host's agent removes them. A
  manager without a leader refuses a removal that could take such data.
- Only the leader knows which volumes are still needed. Without it, a volume is therefore neither dangling nor
  pruned if pyswarm has created it, if it has a stack's label, or if the agent says that the swarm may need it.
- On a host that is in no swarm, the engine removes volumes, and there is no trash.
- In ``/volumes`` on a manager, a volume of another host can be named as ``HOST/NAME``, or selected with the filter
  ``node``.
"""

import contextlib
import json
import re
from collections.abc import Collection, Sequence
from typing import Any
from urllib.parse import quote

from aiohttp import web

from pyswarm.common.docker.labels import STACK_LABEL, VOLUME_LABEL
from pyswarm.common.errors import InvalidArgument, Leaderless, NotAManager, NotFound, Unavailable
from pyswarm.common.services.volume_removal import passes_prune_filters
from pyswarm.common.types import Object, VolumeInfo, VolumePrune
from pyswarm.common.types.volume import ANONYMOUS_LABEL
from pyswarm.common.volumes.names import RESERVED_FOR_TRASH, TRASH_VOLUME, is_path
from pyswarm.gateway.backend import ASKED, BACKEND, Backend, Route, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.fields import UnknownKeys, decode_json, not_supported, read
from pyswarm.gateway.docker_json.volumes import prune_report, volume_json
from pyswarm.gateway.engine import EngineErrorResponse
from pyswarm.proto.control.client import ControlClient

#: The first version of Docker's API in which pruning removes only anonymous volumes, unless the filter ``all`` is
#: set.
_ANONYMOUS_API = (1, 42)
_PRUNE_TIMEOUT_S = 120.0
#: The labels of a stack's volumes, and of the volumes that pyswarm has created, such as copies that are set aside.
_SWARM_LABELS = (STACK_LABEL, VOLUME_LABEL)
_TRUE, _FALSE = ("1", "t", "true"), ("0", "f", "false")


async def listing(request: web.Request) -> web.StreamResponse:
    """Lists the volumes of this host, or on a manager those of the nodes in the filter ``node``."""
    backend = request.app[BACKEND]
    info = await backend.node.info()
    try:
        control = await backend.control(info)
    except NotAManager:
        return await _list_engine(request, info.engine)
    own_node_id = info.node_id
    wanted = filters.parse(request.query.get("filters"), filters.VOLUMES)
    if "node" in wanted:
        warnings: list[str] = []
        volumes = await control.list_volumes(wanted, warn=warnings.append)
        return json_response(
            {
                "Volumes": [volume_json(v, own_node_id) for v in volumes if not is_path(v.name)],
                "Warnings": warnings,
            }
        )
    names = wanted.pop("name", [])
    host_volumes = await _host_volumes(control, own_node_id, wanted)
    if host_volumes is None:
        return await _list_engine(request, info.engine)
    shown = [volume_json(volume, own_node_id) for volume in host_volumes if _is_named(volume.name, names)]
    return json_response({"Volumes": shown, "Warnings": []})


async def _list_engine(request: web.Request, engine: str) -> web.StreamResponse:
    """Lists the engine's volumes without asking the cluster. The swarm's volumes do not count as dangling."""
    backend = request.app[BACKEND]
    text = request.query.get("filters")
    # Without this filter, the engine alone decides which filters are valid.
    wanted = filters.parse(text, filters.VOLUMES) if filters.has(text, "dangling") else {}
    if "dangling" not in wanted:
        return await backend.forward(request)
    listed = await backend.engine.ask_json(engine, "GET", f"/volumes?filters={_quoted(wanted)}")
    volumes = listed["Volumes"] or []
    needed = await backend.node.task_volumes()
    # The engine has refused the filter if its value is invalid.
    if {"1", "true"}.intersection(wanted["dangling"]):
        volumes = [volume for volume in volumes if not _is_of_swarm(volume, needed)]
    else:
        unused = await _engine_volumes(backend, engine, {**wanted, "dangling": ["true"]})
        volumes += [volume for volume in unused if _is_of_swarm(volume, needed)]
    return json_response({**listed, "Volumes": volumes})


async def _host_volumes(
    control: ControlClient, own_node_id: str, wanted: dict[str, list[str]] | None = None, name: str = ""
) -> list[VolumeInfo] | None:
    """Returns this host's volumes as the cluster lists them, without recorded paths. Returns None if the cluster
    cannot tell, because there is no leader or the leader does not hear from this host.
    """
    missing: list[str] = []
    try:
        volumes = await control.list_volumes(wanted, own_node_id, name, missing.append)
    except Unavailable:
        return None
    return None if missing else [volume for volume in volumes if not is_path(volume.name)]


def _is_named(name: str, patterns: Sequence[str]) -> bool:
    """Returns whether any of the regular expressions in ``patterns`` matches a part of ``name``, as in the
    engine's filter ``name``. Without patterns, every name matches.
    """
    for pattern in patterns:
        with contextlib.suppress(re.error):
            if re.search(pattern, name):
                return True
    return not patterns


class _NewVolume(Object, frozen=True):
    """The field of a request to create a volume that the gateway checks."""

    name: str = ""


async def create(request: web.Request) -> web.StreamResponse:
    """Forwards the creation of a volume to this host's engine. Refuses a ``ClusterVolumeSpec``, which the engine
    would ignore or need Docker's own swarm for, and the name of the trash's volume.
    """
    body = await request.read()
    if read(decode_json(body), _NewVolume, "volume", UnknownKeys.KEPT).value.name == TRASH_VOLUME:
        raise InvalidArgument(RESERVED_FOR_TRASH)
    return await request.app[BACKEND].forward(request, body)


async def update(_request: web.Request) -> web.StreamResponse:
    """Refuses every update of a volume as not supported. Docker offers this endpoint only for its cluster
    volumes.
    """
    raise not_supported("an update of a volume")


async def inspect(request: web.Request) -> web.StreamResponse:
    """Shows a volume of this host, or on a manager a volume of another host that is named as ``HOST/NAME``."""
    backend = request.app[BACKEND]
    info = await backend.node.info()
    try:
        control = await backend.control(info)
    except NotAManager:
        return await backend.forward(request)
    ref, own_node_id = request.match_info["ref"], info.node_id
    node, name = _node_and_name(ref, own_node_id)
    volumes = await (
        _host_volumes(control, own_node_id, name=name)
        if node == own_node_id
        else control.list_volumes(None, node, name)
    )
    if volumes is None:
        return await backend.forward(request)
    if not volumes:
        raise NotFound(f"get {ref}: no such volume")
    return json_response(volume_json(volumes[0], own_node_id))


async def remove(request: web.Request) -> web.StreamResponse:
    """Removes a volume of this host, or on a manager a volume of another host that is named as ``HOST/NAME``."""
    backend = request.app[BACKEND]
    info = await backend.node.info()
    try:
        control = await backend.control(info)
    except NotAManager:
        return await _remove_without_leader(request, request.match_info["ref"])
    node, name = _node_and_name(request.match_info["ref"], info.node_id)
    try:
        await control.remove_volume(name, node, flag(request, "force"))
    except Leaderless:
        if node != info.node_id or await _is_kept(control, node=[info.node_id], name=[name]):
            raise
        return await _remove_without_leader(request, name)
    return web.Response(status=204)


async def _remove_without_leader(request: web.Request, name: str) -> web.StreamResponse:
    """Has this host's agent remove a volume, or the engine if the host is in no swarm."""
    backend = request.app[BACKEND]
    if await backend.node.remove_volume(name, force=flag(request, "force")):
        return web.Response(status=204)
    return await backend.forward(request)


async def prune(request: web.Request) -> web.StreamResponse:
    """Removes this host's volumes that no container uses, except those that the swarm may still need.

    The filter ``all`` says whether named volumes are included. Without it, they are included only for an API
    version before 1.42, which lacks that filter, and not for Docker's client from release 23 on, which tells its
    users that only anonymous volumes are removed.
    """
    backend = request.app[BACKEND]
    wanted = filters.parse(request.query.get("filters"), filters.VOLUMES_PRUNE)
    newer = request[ASKED] >= _ANONYMOUS_API or _prunes_only_anonymous(request.headers.get("User-Agent", ""))
    if "all" not in wanted:
        wanted["all"] = ["false" if newer else "true"]
    info = await backend.node.info()
    try:
        control = await backend.control(info)
    except NotAManager:
        return json_response(await _prune_without_leader(backend, info.engine, wanted))
    missing: list[str] = []
    try:
        gone = await control.prune_volumes(wanted, info.node_id, missing.append)
    except Leaderless:
        # A service may keep data in a volume that has none of the swarm's labels.
        if await _is_kept(control, node=[info.node_id]):
            raise
        return json_response(await _prune_without_leader(backend, info.engine, wanted))
    if missing:
        raise Unavailable(f"nothing was pruned: {'; '.join(missing)}")
    return json_response(prune_report(gone, [volume.name for volume in gone]))


async def _prune_without_leader(backend: Backend, engine: str, wanted: dict[str, list[str]]) -> Any:
    """Has this host's agent prune the volumes, or the engine if the host is in no swarm, and returns the
    report.
    """
    spoken = await backend.engine.spoken(engine)
    is_all = wanted["all"][-1].lower()
    if is_all not in (*_TRUE, *_FALSE):
        raise InvalidArgument(f"invalid filter 'all={is_all}'")
    required = wanted.get("label", [])
    if is_all in _FALSE and spoken.newest >= _ANONYMOUS_API:
        # Such an engine goes by its label alone, and not by the name.
        required = [*required, ANONYMOUS_LABEL]
    order = VolumePrune(
        labels=tuple(required), without=(*wanted.get("label!", ()), *_SWARM_LABELS), anonymous=is_all in _FALSE
    )
    gone = await backend.node.prune_volumes(order)
    if gone is None:
        return await _prune_engine(backend, engine, wanted, order)
    return prune_report(gone, [volume.name for volume in gone])


async def _prune_engine(backend: Backend, engine: str, wanted: dict[str, list[str]], order: VolumePrune) -> Any:
    """Prunes the unused volumes of a host that is in no swarm, and returns the report. ``order`` is made from the
    filters ``wanted``.

    The volumes are removed one by one if the engine's own prune could remove too much: if a swarm has left volumes
    on the host, or if only anonymous volumes are wanted from an engine that does not know the filter ``all``.
    """
    spoken = await backend.engine.spoken(engine)
    knows_all = spoken.newest >= _ANONYMOUS_API
    # Volumes in use count too, because their containers may be removed at any moment.
    volumes = await _engine_volumes(backend, engine, {})
    if (knows_all or not order.anonymous) and not any(map(_is_of_swarm, volumes)):
        known = {k: v for k, v in wanted.items() if k != "all" or knows_all}
        path = f"/volumes/prune?filters={_quoted(known)}"
        return await backend.engine.ask_json(
            engine, "POST", path, timeout_s=_PRUNE_TIMEOUT_S, api=spoken.nearest(_ANONYMOUS_API)
        )
    names = []
    for volume in await _engine_volumes(backend, engine, {"dangling": ["true"], "driver": ["local"]}):
        if not volume.get("Options") and passes_prune_filters(order, volume["Name"], volume.get("Labels") or {}):
            names.append(volume["Name"])
    return await _remove_unused(backend, engine, names)


async def _engine_volumes(backend: Backend, engine: str, wanted: dict[str, list[str]]) -> list[Any]:
    listed = await backend.engine.ask_json(engine, "GET", f"/volumes?filters={_quoted(wanted)}")
    return listed["Volumes"] or []


def _is_of_swarm(volume: Any, needed: Collection[str] = ()) -> bool:
    """Returns whether an engine's volume has a label of the swarm, or one of the names in ``needed``."""
    labels = volume.get("Labels") or {}
    return volume["Name"] in needed or any(label in labels for label in _SWARM_LABELS)


async def _remove_unused(backend: Backend, engine: str, names: Sequence[str]) -> dict[str, Any]:
    """Removes the engine's volumes of these names, and returns the report of a prune. As in the engine's own
    prune, a volume that cannot be removed is skipped.
    """
    sizes = {}
    if names:
        # A prune can do without the sizes, which take long to measure on a host with much data.
        with contextlib.suppress(EngineErrorResponse, Unavailable):
            usage = await backend.engine.ask_json(engine, "GET", "/system/df")
            sizes = {volume["Name"]: volume["UsageData"]["Size"] for volume in usage.get("Volumes") or ()}
    gone = []
    for name in names:
        with contextlib.suppress(EngineErrorResponse):
            await backend.engine.ask_json(engine, "DELETE", f"/volumes/{name}", timeout_s=_PRUNE_TIMEOUT_S)
            gone.append(name)
    # The engine reports -1 for a size that it does not know.
    return {"VolumesDeleted": gone, "SpaceReclaimed": sum(max(sizes.get(name, 0), 0) for name in gone)}


def _quoted(wanted: dict[str, list[str]]) -> str:
    return quote(json.dumps(wanted))


def _prunes_only_anonymous(agent: str) -> bool:
    """Returns whether the User-Agent is Docker's client of release 23 or later, whose ``system prune --volumes``
    tells the user that only anonymous volumes are removed.
    """
    found = re.match(r"Docker-Client/(\d+)\.", agent)
    return found is not None and int(found[1]) >= 23


async def _is_kept(control: ControlClient, **wanted: list[str]) -> bool:
    """Returns whether a service keeps data in any volume that matches the filters ``wanted``, according to this
    manager's own copy of the state.
    """
    return bool(await control.reading(stale=True).kept_volumes(wanted))


def _node_and_name(ref: str, own_node_id: str) -> tuple[str, str]:
    """Splits a volume's reference ``HOST/NAME`` into the node and the name. A plain name is a volume of this
    node.
    """
    host, slash, name = ref.partition("/")
    return (host, name) if slash else (own_node_id, ref)


ROUTES = (
    Route("GET", "/volumes", listing),
    Route("POST", "/volumes/create", create),
    Route("PUT", "/volumes/{ref:.+}", update),
    Route("POST", "/volumes/prune", prune),
    Route("GET", "/volumes/{ref:.+}", inspect),
    Route("DELETE", "/volumes/{ref:.+}", remove),
)
