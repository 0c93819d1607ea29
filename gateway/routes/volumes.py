"""The endpoints for volumes: ``/volumes`` for this host's volumes, and ``/pyswarm/volumes`` for the volumes of all
hosts.

- A manager asks the cluster even to list, inspect, remove or prune in ``/volumes``, because the cluster knows the
  volumes in which services keep data. On a manager, such volumes are neither dangling nor pruned.
- While there is no leader, the engine answers for this host's volumes, except where that could remove such data.
- Only the leader knows which volumes are still needed. On a worker or without a leader, a volume is therefore
  neither dangling nor pruned if pyswarm has created it, if it has a stack's label, or if a task has mounted it.
- In ``/volumes`` on a manager, a volume of another host can be named as ``HOST/NAME``, or selected with the filter
  ``node``.
"""

import contextlib
import functools
import json
import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL, VOLUME_LABEL, has_label
from pyswarm.common.errors import InvalidArgument, Leaderless, NotAManager, NotFound, Unavailable
from pyswarm.common.types import Service, VolumeInfo
from pyswarm.common.types.conversion import VolumeUpdated
from pyswarm.common.types.hosts import PathsRecord
from pyswarm.common.types.replication import FailoverPlan
from pyswarm.common.types.volume import ANONYMOUS_LABEL, Volume, VolumeClaim, is_anonymous
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.gateway.backend import ASKED, BACKEND, Backend, Route, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.fields import convert, decode_json, is_empty, not_supported
from pyswarm.gateway.engine import EngineErrorResponse
from pyswarm.gateway.routes.operations import operation_json, operation_response
from pyswarm.proto.control import calls
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2 as pb

#: The first version of Docker's API in which pruning removes only anonymous volumes, unless the filter ``all`` is
#: set.
_ANONYMOUS_API = (1, 42)
_PRUNE_TIMEOUT_S = 120.0

OnManager = Callable[[web.Request, ControlClient, str], Awaitable[web.StreamResponse]]


def _or_engine(answer: OnManager) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    """Decorates a handler that needs a manager. The handler is called with the manager's client and this node's
    ID; on a node that is no manager, the request goes to the engine instead.
    """

    @functools.wraps(answer)
    async def handler(request: web.Request) -> web.StreamResponse:
        backend = request.app[BACKEND]
        info = await backend.node.info()
        try:
            control = await backend.control(info)
        except NotAManager:
            return await backend.forward(request)
        return await answer(request, control, info.node_id)

    return handler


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
            {"Volumes": [_shown(v, own_node_id) for v in volumes if not is_path(v.name)], "Warnings": warnings}
        )
    names = wanted.pop("name", [])
    host_volumes = await _host_volumes(control, own_node_id, wanted)
    if host_volumes is None:
        return await _list_engine(request, info.engine)
    shown = [_shown(volume, own_node_id) for volume in host_volumes if _is_named(volume.name, names)]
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
    mounted = await backend.node.task_volumes()
    # The engine has refused the filter if its value is invalid.
    if {"1", "true"}.intersection(wanted["dangling"]):
        volumes = [volume for volume in volumes if not _is_of_swarm(volume, mounted)]
    else:
        unused = await _engine_volumes(backend, engine, {**wanted, "dangling": ["true"]})
        volumes += [volume for volume in unused if _is_of_swarm(volume, mounted)]
    return json_response({**listed, "Volumes": volumes})


async def _host_volumes(
    control: ControlClient, own_node_id: str, wanted: dict[str, list[str]] | None = None, name: str = ""
) -> list[VolumeInfo] | None:
    """Returns this host's volumes as the cluster lists them, without the host paths that the cluster tracks like
    volumes. Returns None if the cluster cannot tell, because there is no leader or the leader does not hear from
    this host.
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


async def create(request: web.Request) -> web.StreamResponse:
    """Forwards the creation of a volume to this host's engine. Refuses a ``ClusterVolumeSpec``, which the engine
    would ignore or need Docker's own swarm for.
    """
    body = await request.read()
    raw = decode_json(body)
    if isinstance(raw, dict) and not is_empty(raw.get("ClusterVolumeSpec")):
        raise not_supported("ClusterVolumeSpec")
    return await request.app[BACKEND].forward(request, body)


async def update(_request: web.Request) -> web.StreamResponse:
    """Refuses every update of a volume as not supported. Docker offers this endpoint only for its cluster
    volumes.
    """
    raise not_supported("an update of a volume")


@_or_engine
async def inspect(request: web.Request, control: ControlClient, own_node_id: str) -> web.StreamResponse:
    """Shows a volume of this host, or a volume of another host that is named as ``HOST/NAME``."""
    ref = request.match_info["ref"]
    node, name = _node_and_name(ref, own_node_id)
    volumes = await (
        _host_volumes(control, own_node_id, name=name)
        if node == own_node_id
        else control.list_volumes(None, node, name)
    )
    if volumes is None:
        return await request.app[BACKEND].forward(request)
    if not volumes:
        raise NotFound(f"get {ref}: no such volume")
    return json_response(_shown(volumes[0], own_node_id))


@_or_engine
async def remove(request: web.Request, control: ControlClient, own_node_id: str) -> web.StreamResponse:
    """Removes a volume of this host, or a volume of another host that is named as ``HOST/NAME``."""
    node, name = _node_and_name(request.match_info["ref"], own_node_id)
    try:
        await control.remove_volume(name, node, flag(request, "force"))
    except Leaderless:
        if node != own_node_id or await _is_kept(control, node=[own_node_id], name=[name]):
            raise
        return await request.app[BACKEND].forward(request)
    return web.Response(status=204)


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
        return json_response(await _prune_engine(backend, info.engine, wanted))
    missing: list[str] = []
    try:
        gone = await control.prune_volumes(wanted, info.node_id, missing.append)
    except Leaderless:
        # A service may keep data in a volume that has none of the swarm's labels.
        if await _is_kept(control, node=[info.node_id]):
            raise
        return json_response(await _prune_engine(backend, info.engine, wanted))
    if missing:
        raise Unavailable(f"nothing was pruned: {'; '.join(missing)}")
    return json_response(_pruned(gone, [volume.name for volume in gone]))


async def _prune_engine(backend: Backend, engine: str, wanted: dict[str, list[str]]) -> Any:
    """Prunes the engine's unused volumes without asking the cluster, and returns the report.

    The volumes are removed one by one if the engine's own prune could remove too much: if the host has volumes of
    the swarm, or if only anonymous volumes are wanted from an engine that does not know the filter ``all``.
    """
    spoken = await backend.engine.spoken(engine)
    knows_all = spoken.newest >= _ANONYMOUS_API
    named = wanted["all"][-1].lower() in ("1", "t", "true")
    mounted = await backend.node.task_volumes()
    # Volumes in use count too, because their containers may be removed at any moment.
    volumes = await _engine_volumes(backend, engine, {})
    if (knows_all or named) and not any(_is_of_swarm(volume, mounted) for volume in volumes):
        known = {k: v for k, v in wanted.items() if k != "all" or knows_all}
        path = f"/volumes/prune?filters={_quoted(known)}"
        return await backend.engine.ask_json(
            engine, "POST", path, timeout_s=_PRUNE_TIMEOUT_S, api=spoken.nearest(_ANONYMOUS_API)
        )
    required, excluded = wanted.get("label", []), wanted.get("label!", [])
    if knows_all and not named:
        # Such an engine goes by its label alone, and not by the name.
        required = [*required, ANONYMOUS_LABEL]
    names = []
    for volume in await _engine_volumes(backend, engine, {"dangling": ["true"], "driver": ["local"]}):
        labels = volume.get("Labels") or {}
        if _is_of_swarm(volume, mounted):
            continue
        if volume.get("Options") or any(has_label(labels, text) for text in excluded):
            continue
        if all(has_label(labels, text) for text in required) and (named or is_anonymous(volume["Name"], labels)):
            names.append(volume["Name"])
    return await _remove_unused(backend, engine, names)


async def _engine_volumes(backend: Backend, engine: str, wanted: dict[str, list[str]]) -> list[Any]:
    listed = await backend.engine.ask_json(engine, "GET", f"/volumes?filters={_quoted(wanted)}")
    return listed["Volumes"] or []


def _is_of_swarm(volume: Any, mounted: Collection[str]) -> bool:
    """Returns whether an engine's volume is among those that tasks have ``mounted``, belongs to a stack or was
    created by pyswarm, which includes the volumes with data that a move, a restore or a failover has set aside.
    """
    labels = volume.get("Labels") or {}
    return volume["Name"] in mounted or VOLUME_LABEL in labels or STACK_LABEL in labels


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


def _pruned(gone: Sequence[VolumeInfo], names: Sequence[str]) -> dict[str, Any]:
    return {"VolumesDeleted": names, "SpaceReclaimed": sum(volume.size_bytes for volume in gone)}


def _node_and_name(ref: str, own_node_id: str) -> tuple[str, str]:
    """Splits a volume's reference ``HOST/NAME`` into the node and the name. A plain name is a volume of this
    node.
    """
    host, slash, name = ref.partition("/")
    return (host, name) if slash else (own_node_id, ref)


def _name(volume: VolumeInfo, own_node_id: str) -> str:
    return volume.name if volume.node_id == own_node_id else f"{volume.hostname}/{volume.name}"


def _shown(volume: VolumeInfo, own_node_id: str = "") -> dict[str, Any]:
    """Returns a volume as Docker's JSON, with the cluster's details under ``Pyswarm``. If this node's ID is given,
    a volume of another node is named ``HOST/NAME``.
    """
    return {
        "CreatedAt": volume.created_at,
        "Driver": volume.driver,
        "Labels": volume.labels or None,
        "Mountpoint": volume.mountpoint,
        "Name": _name(volume, own_node_id) if own_node_id else volume.name,
        "Options": volume.options or None,
        "Scope": volume.scope,
        "Pyswarm": _cluster_details(volume),
    }


def _cluster_details(volume: VolumeInfo) -> dict[str, Any]:
    """Returns the JSON of what Docker's volumes do not have, such as the node, the services' replicas that keep
    data in the volume (``Claims``), and its copy on another node (``Standby``). Most details are left out if they
    do not apply to the volume.
    """
    stored = volume.stored
    view: dict[str, Any] = {
        "NodeID": volume.node_id,
        "Hostname": volume.hostname,
        "UsedBy": volume.used_by,
        "Claims": [
            {"ServiceID": claim.service_id, "ServiceName": claim.service_name, "Slot": claim.slot}
            for claim in volume.claims
        ],
    }
    if volume.last_backup_at is not None:
        view["LastBackupAt"] = volume.last_backup_at
    if stored is not None and stored.restore.value:
        view["Restore"] = stored.restore.value
    if volume.standby is not None:
        view["Standby"] = msgspec.to_builtins(volume.standby)
    if volume.protection is not None:
        view["Protection"] = msgspec.to_builtins(volume.protection)
    if volume.set_members:
        view["SetMembers"] = volume.set_members
    if stored is not None and stored.spec.image_mount is not None:
        view["ImageMount"] = msgspec.to_builtins(stored.spec.image_mount)
    if stored is not None and stored.is_shadowed:
        view["Shadowed"] = True
    if stored is not None and stored.declared_at:
        view["DeclaredAt"] = msgspec.to_builtins(stored.declared_at)
    if volume.usage is not None:
        view["Usage"] = msgspec.to_builtins(volume.usage)
    if stored is not None and stored.uid:
        view["Settings"] = msgspec.to_builtins(stored.settings)
    return view


# --- volumes of all hosts ---


async def cluster_listing(request: web.Request) -> web.Response:
    """Lists the volumes of all nodes. The query's ``node`` and ``name`` narrow the list. With ``stale`` in the
    query, only the volumes in which services keep data are listed, and the list cannot be narrowed.
    """
    control = await request.app[BACKEND].reader(request)
    wanted = filters.parse(request.query.get("filters"), filters.VOLUMES)
    if flag(request, "stale"):
        if wanted or request.query.get("node") or request.query.get("name"):
            raise InvalidArgument("a stale list of volumes cannot be filtered: leave out the filter or --stale")
        return await _stale_listing(control)
    warnings: list[str] = []
    volumes = await control.list_volumes(
        wanted, request.query.get("node", ""), request.query.get("name", ""), warnings.append
    )
    return json_response({"Volumes": [_shown(volume) for volume in volumes], "Warnings": warnings})


async def _stale_listing(control: ControlClient) -> web.Response:
    """Lists only the volumes in which services keep data, from this manager's own copy of the state. It serves
    requests with ``stale``, which must work without a leader, as only the leader can query nodes.
    """
    hostnames = {node.id: node.description.hostname for node in await control.list_nodes()}
    services = {service.id: service for service in await control.list_services()}
    volumes = [
        VolumeInfo(
            node_id=volume.node_id,
            hostname=hostnames.get(volume.node_id) or volume.node_id,
            name=volume.spec.name,
            driver=volume.spec.driver,
            scope="local",
            labels=volume.spec.labels,
            options=volume.spec.options,
            claims=_claims_as_shown(volume, services),
        )
        for volume in await control.kept_volumes()
    ]
    volumes.sort(key=lambda volume: (volume.hostname, volume.node_id, volume.name))
    warning = "only volumes in which services keep data are listed"
    return json_response({"Volumes": [_shown(volume) for volume in volumes], "Warnings": [warning]})


def _claims_as_shown(volume: Volume, services: Mapping[str, Service]) -> tuple[VolumeClaim, ...]:
    """Returns a volume's claims, the entries that say which replica of a service keeps data in it, for the
    services that still exist. The replicas are numbered as users see them: those of a job from 0.
    """
    claims = []
    for claim in volume.claims:
        if (service := services.get(claim.service_id)) is None:
            continue
        # Users see the slots of jobs numbered from 0.
        slot = claim.slot - 1 if service.spec.mode.is_job else claim.slot
        claims.append(replace(claim, slot=max(slot, 0)))
    return tuple(claims)


async def cluster_remove(request: web.Request) -> web.Response:
    """Removes the named volume: from the only node that has it, from the query's ``node``, or with ``all`` from
    all nodes. With ``warnings`` in the query, the response says which services and copies are affected.
    """
    control = await request.app[BACKEND].control()
    warnings = await control.remove_volume(
        request.match_info["name"], request.query.get("node", ""), flag(request, "force"), flag(request, "all")
    )
    return json_response({"Warnings": warnings}) if flag(request, "warnings") else web.Response(status=204)


async def cluster_update(request: web.Request) -> web.Response:
    """Changes the named volume's settings, such as its size, to those in the body. The query's ``node`` selects
    the volume if several nodes have a volume of that name.
    """
    settings = convert(decode_json(await request.read()), dict[str, str], "the volume's settings")
    ref = on_host(request.query.get("node", ""), request.match_info["name"])
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.UPDATE_VOLUME, pb.UpdateVolumeRequest(ref=ref, settings=settings))
    begun = msgspec.msgpack.decode(reply.object, type=VolumeUpdated).operation
    operation = operation_json(begun) if begun is not None else None
    return json_response({"Warnings": list(reply.warnings), "Operation": operation})


async def cluster_adopt(request: web.Request) -> web.Response:
    """Makes the service's replica in the query's ``slot``, such as ``db.1``, keep its data in the named volume on
    ``node``.
    """
    control = await request.app[BACKEND].control()
    node, slot = request.query.get("node", ""), request.query.get("slot", "")
    return json_response({"Warnings": await control.adopt_volume(request.match_info["name"], node, slot)})


async def record_paths(request: web.Request) -> web.Response:
    """Records that the body's ``Services`` keep data in host paths on the node ``NodeID``, which keeps their tasks
    on that node. The services' labels name the paths.
    """
    record = convert(decode_json(await request.read()), PathsRecord, "the paths")
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.RECORD_PATHS, pb.RecordPathsRequest(record=msgspec.msgpack.encode(record)))
    return json_response({"Warnings": list(reply.warnings)})


async def cluster_prune(request: web.Request) -> web.Response:
    """Removes the volumes, on all hosts or on ``node``, that match the query's ``filters``, that no container uses
    and in which no service keeps data. Volumes that may still be needed stay too, such as those that are being
    moved.
    """
    control = await request.app[BACKEND].control()
    wanted = filters.parse(request.query.get("filters"), filters.VOLUMES_PRUNE)
    warnings: list[str] = []
    gone = await control.prune_volumes(wanted, request.query.get("node", ""), warnings.append)
    names = [on_host(volume.hostname, volume.name) for volume in gone]
    return json_response({**_pruned(gone, names), "Warnings": warnings})


def _failover_request(request: web.Request) -> pb.FailoverRequest:
    ref = on_host(request.query.get("node", ""), request.match_info["name"])
    return pb.FailoverRequest(ref=ref, token=request.query.get("token", ""))


async def plan_failover(request: web.Request) -> web.Response:
    """Returns what a failover of the named volume to a copy on another node would do, and how old its copies
    are.
    """
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.PLAN_FAILOVER, _failover_request(request))
    return json_response(msgspec.to_builtins(msgspec.msgpack.decode(reply.object, type=FailoverPlan)))


async def fail_over(request: web.Request) -> web.Response:
    """Starts a failover of the named volume to its standby, the copy on another node, and returns the background
    operation. The query's ``token``, if given, identifies the plan that the user has confirmed; the request is
    refused if that plan no longer holds, for example because the volume or its standby has moved since.
    """
    control = await request.app[BACKEND].control()
    return operation_response(await control.call(calls.FAILOVER_VOLUME, _failover_request(request)))


ROUTES = (
    Route("GET", "/volumes", listing),
    Route("POST", "/volumes/create", create),
    Route("PUT", "/volumes/{ref:.+}", update),
    Route("POST", "/volumes/prune", prune),
    Route("GET", "/volumes/{ref:.+}", inspect),
    Route("DELETE", "/volumes/{ref:.+}", remove),
    Route("GET", "/pyswarm/volumes", cluster_listing, "operator"),
    Route("POST", "/pyswarm/volumes/prune", cluster_prune),
    Route("POST", "/pyswarm/volumes/paths", record_paths, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/update", cluster_update, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/adopt", cluster_adopt),
    Route("DELETE", "/pyswarm/volumes/{name:.+}", cluster_remove),
    Route("GET", "/pyswarm/volumes/{name}/failover", plan_failover, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/failover", fail_over, "operator"),
)
