"""The endpoints ``/pyswarm/stacks``, with which a client checks a stack before it creates the stack's parts one by
one.
"""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError
from pyswarm.common.types import NetworkSpec, ServiceSpec
from pyswarm.common.types.hosts import HostAnswer, HostsQuery
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.specs import config_spec, needs_present, network_spec, secret_spec, service_spec
from pyswarm.gateway.routes.networks import conflicts_with_engine_network, name_taken_error
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

T = TypeVar("T")


class _PartRefused(Exception):
    """Raised when a network or service of a stack would be refused. ``answer`` is the JSON for the client."""

    def __init__(self, kind: str, name: str, why: str) -> None:
        super().__init__(why)
        self.answer = {"Kind": kind, "Name": name, "Message": why}


async def check(request: web.Request) -> web.Response:
    """Checks whether a stack could be deployed, without changing anything. Returns the first network or service
    that would be refused, with the reason, or an empty object.

    The body has the specs of the ``Networks`` and ``Services``, and in ``Removed`` the names of the services that
    will be removed first.
    """
    backend = request.app[BACKEND]
    raw = decode_json(await request.read())
    control = await backend.control()

    async def network(given: Any) -> NetworkSpec:
        spec = network_spec(given)
        if await conflicts_with_engine_network(backend, spec):
            raise name_taken_error(spec.name)
        return spec

    async def service(given: Any) -> ServiceSpec:
        return service_spec(given, await _stored_spec(backend, given) if needs_present(given) else None)

    try:
        networks = [await _read("network", given, network) for given in _listed(raw, "Networks")]
        services = [await _read("service", given, service) for given in _listed(raw, "Services")]
    except _PartRefused as exc:
        return json_response(exc.answer)
    asked = pb.CheckStackRequest(
        removed=[str(name) for name in _listed(raw, "Removed")],
        networks=[encode_spec(spec) for spec in networks],
        services=[encode_spec(spec) for spec in services],
    )
    reply = await control.call(calls.CHECK_STACK, asked)
    refusal = {"Kind": reply.kind, "Name": reply.name, "Message": reply.error}
    if reply.holder:
        refusal["Holder"] = reply.holder
    return json_response(refusal if reply.kind else {})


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


async def _read(kind: str, given: Any, read: Callable[[Any], Awaitable[T]]) -> T:
    """Returns the network's or service's spec that ``read`` parses from the JSON ``given``. An error with a 4xx
    status that a retry cannot help is raised as ``_PartRefused``, which names the refused network or service.
    """
    try:
        return await read(given)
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
    reply = await control.call(calls.FIND_HOSTS, pb.FindHostsRequest(query=msgspec.msgpack.encode(query)))
    found = (msgspec.msgpack.decode(host, type=HostAnswer) for host in reply.objects)
    return json_response([msgspec.to_builtins(host) for host in found])


ROUTES = (
    Route("POST", "/pyswarm/stacks/check", check, "operator"),
    Route("POST", "/pyswarm/stacks/hosts", hosts, "operator"),
    Route("POST", "/pyswarm/stacks/compare", compare, "operator"),
)
