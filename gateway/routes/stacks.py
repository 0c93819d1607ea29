"""The endpoints ``/pyswarm/stacks``, with which a client checks a stack before it creates the stack's parts one by
one.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Annotated, Any

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError
from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.hosts import HostsQuery, PathsRecord
from pyswarm.common.volumes.names import on_host
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json.fields import UnknownKeys, convert, decode_json, read
from pyswarm.gateway.docker_json.specs import (
    config_spec,
    needs_present,
    network_spec,
    read_service,
    secret_spec,
    to_service_spec,
)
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
    """The body of a check or of a batch. The specs are still JSON, so that a refusal can name its spec."""

    upload: str = ""
    position: Annotated[int, msgspec.Meta(ge=0, le=_MAX_BATCHES)] = 0
    batches: Annotated[int, msgspec.Meta(ge=0, le=_MAX_BATCHES)] = 0
    keeps_containers: bool = False
    volumes: tuple[_VolumeUpdate, ...] = ()
    adoptions: tuple[_VolumeUpdate, ...] = ()
    paths: tuple[Any, ...] = ()
    secrets: tuple[Any, ...] = ()
    configs: tuple[Any, ...] = ()
    networks: tuple[Any, ...] = ()
    services: tuple[Any, ...] = ()
    removed: tuple[str, ...] = ()


class _Comparison(msgspec.Struct, rename="pascal"):
    """The body of a comparison: the JSON of the specs of secrets and configs, and the names of services."""

    secrets: tuple[Any, ...] = ()
    configs: tuple[Any, ...] = ()
    services: tuple[str, ...] = ()


class _Named(msgspec.Struct, rename="pascal"):
    """The name in any spec."""

    name: str = ""


async def check(request: web.Request) -> web.Response:
    """Checks whether a stack could be deployed, without changing anything. Returns the first part that would be
    refused, with the reason, or an empty object.

    The body has the stack's parts, or names the ``Upload`` whose ``Batches`` have them. ``Removed`` has the names
    of the services that will be removed first.
    """
    backend, about = request.app[BACKEND], await _batch_in(request)
    control = await backend.control()
    try:
        asked = await _parts_in(backend, about)
    except _PartRefused as exc:
        return json_response(exc.answer)
    asked.removed.extend(about.removed)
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
    backend, about = request.app[BACKEND], await _batch_in(request)
    control = await backend.control()
    try:
        batch = await _parts_in(backend, about)
    except _PartRefused as exc:
        return json_response(exc.answer)
    await control.call(
        calls.STAGE_STACK, pb.StageStackRequest(upload=about.upload, position=about.position, batch=batch)
    )
    return json_response({})


async def _batch_in(request: web.Request) -> _Batch:
    # Clients also send fields for the gateways of other releases.
    return read(decode_json(await request.read()), _Batch, "stack", UnknownKeys.KEPT).value


async def _parts_in(backend: Backend, about: _Batch) -> pb.CheckStackRequest:
    """Returns the parts of a stack in a body. Raises ``_PartRefused``."""
    parts = pb.CheckStackRequest()
    for update in about.volumes:
        parts.volumes.add(ref=on_host(update.node_id, update.name), settings=update.settings)
    for update in about.adoptions:
        parts.adoptions.add(ref=on_host(update.node_id, update.name), settings=update.settings)
    for given in about.paths:
        parts.paths.add(record=msgspec.msgpack.encode(convert(given, PathsRecord, "the paths")))
    for given in about.secrets:
        with _reading("secret", given):
            parts.secrets.append(encode_spec(secret_spec(given)))
    for given in about.configs:
        with _reading("config", given):
            parts.configs.append(encode_spec(config_spec(given)))
    for given in about.networks:
        with _reading("network", given):
            network = network_spec(given)
            if await conflicts_with_engine_network(backend, network):
                raise name_taken_error(network.name)
            parts.networks.append(encode_spec(network))
    for given in about.services:
        with _reading("service", given):
            sent = read_service(given)
            present = await _stored_spec(backend, sent.value.name) if needs_present(sent) else None
            parts.services.append(encode_spec(to_service_spec(sent, present)))
    return parts


async def compare(request: web.Request) -> web.Response:
    """Returns which parts of a stack a deployment would change: the names of the ``Secrets`` and ``Configs`` that
    would get a new version, of the ``Services`` whose image has a new build, and of the ``UnsettledServices``,
    whose update would pin the image for the first time or warn of it.

    The body has the specs of the secrets and configs, and the names of the services.
    """
    about = convert(decode_json(await request.read()), _Comparison, "stack")
    control = await request.app[BACKEND].control()
    asked = pb.CompareStackRequest(
        secrets=[encode_spec(secret_spec(given)) for given in about.secrets],
        configs=[encode_spec(config_spec(given)) for given in about.configs],
        services=about.services,
    )
    found = await control.call(calls.COMPARE_STACK, asked)
    files = {"Secrets": [*found.secrets], "Configs": [*found.configs]}
    return json_response(files | {"Services": [*found.services], "UnsettledServices": [*found.unsettled_services]})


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
        name = ""
        with suppress(InvalidArgument):
            name = read(given, _Named, "spec").value.name
        raise _PartRefused(kind, name, str(exc)) from exc


async def _stored_spec(backend: Backend, name: str) -> ServiceSpec | None:
    """Returns the stored spec of the service with this name, or None if there is no such service."""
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
