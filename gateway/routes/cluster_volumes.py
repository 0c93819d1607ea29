"""The endpoints ``/pyswarm/volumes``, for the volumes of all hosts."""

from collections.abc import Mapping

import msgspec
from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Service, VolumeInfo
from pyswarm.common.types.hosts import PathsRecord
from pyswarm.common.types.volume import Volume, VolumeClaim
from pyswarm.common.volumes.names import on_host
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.volumes import prune_report, volume_json
from pyswarm.gateway.routes.operations import operation_json
from pyswarm.proto.control import calls
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2 as pb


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
    return json_response({"Volumes": [volume_json(volume) for volume in volumes], "Warnings": warnings})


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
    return json_response({"Volumes": [volume_json(volume) for volume in volumes], "Warnings": [warning]})


def _claims_as_shown(volume: Volume, services: Mapping[str, Service]) -> tuple[VolumeClaim, ...]:
    """Returns a volume's claims for the services that still exist. The replicas are numbered as users see them:
    those of a job from 0.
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
        request.match_info["name"],
        request.query.get("node", ""),
        flag(request, "force"),
        flag(request, "all"),
        await _must_keep(request),
        request.query.get("deletion", ""),
    )
    return json_response({"Warnings": warnings}) if flag(request, "warnings") else web.Response(status=204)


class _Removal(msgspec.Struct, rename="pascal"):
    """The optional body of a removal."""

    must_keep: list[str] = []


async def _must_keep(request: web.Request) -> list[str]:
    """Returns the volumes that the optional body of a removal names, which stay unless the trash keeps them."""
    return convert(decode_json(await request.read()), _Removal, "the request").must_keep


async def cluster_update(request: web.Request) -> web.Response:
    """Changes the named volume's settings, such as its size, to those in the body. The query's ``node`` selects
    the volume if several nodes have a volume of that name.
    """
    settings = convert(decode_json(await request.read()), dict[str, str], "the volume's settings")
    ref = on_host(request.query.get("node", ""), request.match_info["name"])
    control = await request.app[BACKEND].control()
    warnings: list[str] = []
    asked = pb.UpdateVolumeRequest(ref=ref, settings=settings)
    begun = (await control.fetch(calls.UPDATE_VOLUME, asked, warnings.append)).operation
    operation = operation_json(begun) if begun is not None else None
    return json_response({"Warnings": warnings, "Operation": operation})


async def cluster_adopt(request: web.Request) -> web.Response:
    """Makes the service's replica in the query's ``slot``, such as ``db.1``, keep its data in the named volume on
    ``node``.
    """
    control = await request.app[BACKEND].control()
    node, slot = request.query.get("node", ""), request.query.get("slot", "")
    asked = pb.AdoptVolumeRequest(name=request.match_info["name"], node=node, slot=slot)
    reply = await control.call(calls.ADOPT_VOLUME, asked)
    return json_response({"Warnings": list(reply.warnings)})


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
    gone = await control.prune_volumes(
        wanted, request.query.get("node", ""), warnings.append, await _must_keep(request)
    )
    names = [on_host(volume.node_ref or volume.hostname, volume.name) for volume in gone]
    return json_response({**prune_report(gone, names), "Warnings": warnings})


def _failover_request(request: web.Request) -> pb.FailoverRequest:
    ref = on_host(request.query.get("node", ""), request.match_info["name"])
    return pb.FailoverRequest(ref=ref, token=request.query.get("token", ""))


async def plan_failover(request: web.Request) -> web.Response:
    """Returns what a failover of the named volume to a copy on another node would do, and how old its copies
    are.
    """
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.PLAN_FAILOVER, _failover_request(request)))


async def fail_over(request: web.Request) -> web.Response:
    """Starts a failover of the named volume to its standby, and returns the background operation. The query's
    ``token``, if given, identifies the plan that the user has confirmed; the request is refused if that plan no
    longer holds, for example because the volume or its standby has moved since.
    """
    control = await request.app[BACKEND].control()
    return json_response(operation_json(await control.fetch(calls.FAILOVER_VOLUME, _failover_request(request))))


ROUTES = (
    Route("GET", "/pyswarm/volumes", cluster_listing, "operator"),
    Route("POST", "/pyswarm/volumes/prune", cluster_prune),
    Route("POST", "/pyswarm/volumes/paths", record_paths, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/update", cluster_update, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/adopt", cluster_adopt),
    Route("DELETE", "/pyswarm/volumes/{name:.+}", cluster_remove),
    Route("GET", "/pyswarm/volumes/{name}/failover", plan_failover, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/failover", fail_over, "operator"),
)
