"""The endpoints ``/pyswarm/stacks``, with which a client checks a stack before it creates the stack's parts one by
one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError
from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.hosts import HostsQuery, PathsRecord
from pyswarm.common.volumes.names import on_host
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.specs import config_spec, needs_present, network_spec, secret_spec, service_spec
from pyswarm.gateway.routes.networks import conflicts_with_engine_network, name_taken_error
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: The timeout for checking a stack that came in batches, which may have thousands of services.
_LARGE_TIMEOUT_S = 150.0
_MAX_BATCHES = 100_000


class _PartRefused(Exception):
    """Raised when a part of a stack would be refused. ``answer`` is the JSON for the client."""

    def __init__(self, kind: str, name: str, why: str) -> None:
        super().__init__(why)
        self.answer = {"Kind": kind, "Name": name, "Message": why}


class _VolumeUpdate(msgspec.Struct, rename="pascal"):
    """New settings for an existing volume."""

    name: str
    node_id: str = msgspec.field(name="NodeID")
    settings: dict[str, str]


class _Batch(msgspec.Struct, rename="pascal"):
    """The fields of a check's or a batch's body other than its lists of specs."""

    upload: str = ""
    position: Annotated[int, msgspec.Meta(ge=0, le=_MAX_BATCHES)] = 0
    batches: Annotated[int, msgspec.Meta(ge=0, le=_MAX_BATCHES)] = 0
    keeps_containers: bool = False
    volumes: tuple[_VolumeUpdate, ...] = ()
    adoptions: tuple[_VolumeUpdate, ...] = ()


async def check(request: web.Request) -> web.Response:
    """Checks whether a stack could be deployed, without changing anything. Returns the first part that would be
    refused, with the reason, or an empty object.

    The body has the stack's parts, or names the ``Upload`` whose ``Batches`` have them. ``Removed`` has the names
    of the services that will be removed first.
    """
    backend, raw = request.app[BACKEND], decode_json(await request.read())
    control, about = await backend.control(), _batch_in(raw)
    try:
        asked = await _parts_in(backend, raw, about)
    except _PartRefused as exc:
        return json_response(exc.answer)
    asked.removed.extend(str(name) for name in _listed(raw, "Removed"))
    asked.upload, asked.batches = about.upload, about.batches
    asked.keeps_containers = about.keeps_containers
    # A leader of the previous release would otherwise ignore the secrets and configs.
    asked.lists_files = True
    reply = await control.call(calls.CHECK_STACK, asked, timeout_s=_LARGE_TIMEOUT_S if about.batches else None)
    refusal = {"Kind": reply.kind, "Name": reply.name, "Message": reply.error}
    if reply.holder:
        refusal["Holder"] = reply.holder
    return json_response(refusal if reply.kind else {})


async def stage(request: web.Request) -> web.Response:
    """Hands the leader some parts of a stack that is too large for one request, as the batch at ``Position`` of an
    ``Upload``. Answers as ``check`` does, but finds only the parts that cannot be read.
    """
    backend, raw = request.app[BACKEND], decode_json(await request.read())
    control, about = await backend.control(), _batch_in(raw)
    try:
        batch = await _parts_in(backend, raw, about)
    except _PartRefused as exc:
        return json_response(exc.answer)
    await control.call(
        calls.STAGE_STACK, pb.StageStackRequest(upload=about.upload, position=about.position, batch=batch)
    )
    return json_response({})


def _batch_in(raw: Any) -> _Batch:
    try:
        return msgspec.convert(raw, _Batch)
    except msgspec.ValidationError as exc:
        raise InvalidArgument(f"invalid stack: {exc}") from exc


async def _parts_in(backend: Backend, raw: Any, about: _Batch) -> pb.CheckStackRequest:
    """Returns the parts of a stack in a body. Raises ``_PartRefused``."""
    parts = pb.CheckStackRequest()
    for update in about.volumes:
        parts.volumes.add(ref=on_host(update.node_id, update.name), settings=update.settings)
    for update in about.adoptions:
        parts.adoptions.add(ref=on_host(update.node_id, update.name), settings=update.settings)
    for given in _listed(raw, "Paths"):
        parts.paths.add(record=msgspec.msgpack.encode(convert(given, PathsRecord, "the paths")))
    for given in _listed(raw, "Secrets"):
        with _reading("secret", given):
            parts.secrets.append(encode_spec(secret_spec(given)))
    for given in _listed(raw, "Configs"):
        with _reading("config", given):
            parts.configs.append(encode_spec(config_spec(given)))
    for given in _listed(raw, "Networks"):
        with _reading("network", given):
            network = network_spec(given)
            if await conflicts_with_engine_network(backend, network):
                raise name_taken_error(network.name)
            parts.networks.append(encode_spec(network))
    for given in _listed(raw, "Services"):
        with _reading("service", given):
            present = await _stored_spec(backend, given) if needs_present(given) else None
            parts.services.append(encode_spec(service_spec(given, present)))
    return parts


async def compare(request: web.Request) -> web.Response:
    """Returns which parts of a stack a deployment would change: the names of the ``Secrets`` and ``Configs`` that
    would get a new version, and of the ``Services`` whose image has a new build.

    The body has the specs of the secrets and configs, and the names of the services.
    """
    raw = decode_json(await request.read())
    control = await request.app[BACKEND].control()
    asked = pb.CompareStackRequest(
        secrets=[encode_spec(secret_spec(given)) for given in _listed(raw, "Secrets")],
        configs=[encode_spec(config_spec(given)) for given in _listed(raw, "Configs")],
        services=[str(name) for name in _listed(raw, "Services")],
    )
    found = await control.call(calls.COMPARE_STACK, asked)
    return json_response({"Secrets": [*found.secrets], "Configs": [*found.configs], "Services": [*found.services]})


def _listed(raw: Any, name: str) -> list[Any]:
    found = raw.get(name) if isinstance(raw, dict) else None
    if not isinstance(found, list | None):
        raise InvalidArgument(f"invalid stack: {name} must be a list")
    return found or []


@contextmanager
def _reading(kind: str, given: Any) -> Iterator[None]:
    """Wraps the parsing of a stack's part from the JSON ``given``. An error with a 4xx status that a retry cannot
    help is raised as ``_PartRefused``, which names the part.
    """
    try:
        yield
    except PyswarmError as exc:
        if exc.retryable or not 400 <= exc.http_status < 500:
            raise
        name = str(given.get("Name", "")) if isinstance(given, dict) else ""
        raise _PartRefused(kind, name, str(exc)) from exc


async def _stored_spec(backend: Backend, given: Any) -> ServiceSpec | None:
    """Returns the stored spec of the service that has the ``Name`` in the JSON ``given``, or None if there is no
    such service.
    """
    name = str(given.get("Name", "")) if isinstance(given, dict) else ""
    try:
        found = await (await backend.control()).get_service(name)
    except NotFound:
        return None
    return found.spec if found.spec.name == name else None


async def hosts(request: web.Request) -> web.Response:
    """Returns, for each node, which of the body's ``Placements`` (services' placement rules) it satisfies, and
    what it has at the body's ``Paths``, the sources of bind mounts.
    """
    query = convert(decode_json(await request.read()), HostsQuery, "the query")
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.FIND_HOSTS, pb.FindHostsRequest(query=msgspec.msgpack.encode(query)))
    return json_response(found)


ROUTES = (
    Route("POST", "/pyswarm/stacks/check", check, "operator"),
    Route("POST", "/pyswarm/stacks/stage", stage, "operator"),
    Route("POST", "/pyswarm/stacks/hosts", hosts, "operator"),
    Route("POST", "/pyswarm/stacks/compare", compare, "operator"),
)
