"""The endpoints ``/secrets`` and ``/configs``. They cannot show the content of a secret, as the managers leave it
out of their replies to these endpoints.
"""

from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.docker.file_limits import wrong_size
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Config, ConfigSpec, FileHistory, Secret, SecretSpec
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response, version_of
from pyswarm.gateway.docker_json import filters, views
from pyswarm.gateway.docker_json.fields import decode_json
from pyswarm.gateway.docker_json.specs import config_spec, secret_spec
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def _body(request: web.Request, kind: FileKind) -> bytes:
    """Returns the request's body. A body that exceeds the size limit for requests raises the error for a
    secret or config that is too large.
    """
    try:
        return await request.read()
    except web.HTTPRequestEntityTooLarge as exc:
        raise InvalidArgument(wrong_size(kind)) from exc


def _stack_of(request: web.Request, spec: SecretSpec | ConfigSpec) -> str:
    """Returns the name of the stack whose services the client will update after this secret or config, or an empty
    text.

    It is the stack in the spec's label, because Docker's clients change a content only while they deploy a stack.
    ``now`` in the query says that no update of services follows.
    """
    return "" if flag(request, "now") else spec.labels.get(STACK_LABEL, "")


def _update_request(request: web.Request, spec: SecretSpec | ConfigSpec) -> pb.UpdateRequest:
    ref, version = request.match_info["ref"], version_of(request)
    return pb.UpdateRequest(ref=ref, version=version, spec=encode_spec(spec), stack=_stack_of(request, spec))


async def _history(request: web.Request, kind: FileKind, found: Secret | Config) -> FileHistory:
    """Returns the versions of a secret's or config's content that are still kept. The history is empty if the
    content never changed, or if ``found`` is itself one particular version, such as ``tok@2``.
    """
    if found.number < 2 or split_name(found.spec.name)[1]:
        return FileHistory()
    return await (await request.app[BACKEND].control()).file_history(kind, found.id)


async def list_secrets(request: web.Request) -> web.Response:
    """Lists the secrets that match the query's ``filters``, without their content."""
    wanted = filters.parse(request.query.get("filters"), filters.FILES)
    control = await request.app[BACKEND].reader(request)
    return json_response([views.secret(secret) for secret in await control.list_secrets(wanted)])


async def create_secret(request: web.Request) -> web.Response:
    """Creates a secret."""
    control = await request.app[BACKEND].control()
    asked = pb.CreateRequest(spec=encode_spec(secret_spec(decode_json(await _body(request, "secret")))))
    secret = await control.fetch(calls.CREATE_SECRET, asked)
    return json_response({"ID": secret.id}, 201)


async def inspect_secret(request: web.Request) -> web.Response:
    """Shows a secret."""
    control = await request.app[BACKEND].control()
    found = await control.get_secret(request.match_info["ref"])
    return json_response(views.secret(found, await _history(request, "secret", found)))


async def update_secret(request: web.Request) -> web.Response:
    """Changes a secret's labels or content."""
    control = await request.app[BACKEND].control()
    spec = secret_spec(decode_json(await _body(request, "secret")))
    reply = await control.call(calls.UPDATE_SECRET, _update_request(request, spec))
    return json_response({"Warnings": list(reply.warnings)}) if reply.warnings else web.Response()


async def remove_secret(request: web.Request) -> web.Response:
    """Removes a secret."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_SECRET, pb.RemoveRequest(ref=request.match_info["ref"]))
    return web.Response(status=204)


async def list_configs(request: web.Request) -> web.Response:
    """Lists the configs that match the query's ``filters``."""
    wanted = filters.parse(request.query.get("filters"), filters.FILES)
    control = await request.app[BACKEND].reader(request)
    return json_response([views.config(config) for config in await control.list_configs(wanted)])


async def create_config(request: web.Request) -> web.Response:
    """Creates a config."""
    control = await request.app[BACKEND].control()
    asked = pb.CreateRequest(spec=encode_spec(config_spec(decode_json(await _body(request, "config")))))
    config = await control.fetch(calls.CREATE_CONFIG, asked)
    return json_response({"ID": config.id}, 201)


async def inspect_config(request: web.Request) -> web.Response:
    """Shows a config."""
    control = await request.app[BACKEND].control()
    found = await control.get_config(request.match_info["ref"])
    return json_response(views.config(found, await _history(request, "config", found)))


async def update_config(request: web.Request) -> web.Response:
    """Changes a config's labels or content."""
    control = await request.app[BACKEND].control()
    spec = config_spec(decode_json(await _body(request, "config")))
    await control.call(calls.UPDATE_CONFIG, _update_request(request, spec))
    return web.Response()


async def remove_config(request: web.Request) -> web.Response:
    """Removes a config."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_CONFIG, pb.RemoveRequest(ref=request.match_info["ref"]))
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/secrets", list_secrets, "viewer"),
    Route("POST", "/secrets/create", create_secret, "operator"),
    Route("GET", "/secrets/{ref}", inspect_secret, "viewer"),
    Route("DELETE", "/secrets/{ref}", remove_secret, "operator"),
    Route("POST", "/secrets/{ref}/update", update_secret, "operator"),
    Route("GET", "/configs", list_configs, "viewer"),
    Route("POST", "/configs/create", create_config, "operator"),
    Route("GET", "/configs/{ref}", inspect_config, "viewer"),
    Route("DELETE", "/configs/{ref}", remove_config, "operator"),
    Route("POST", "/configs/{ref}/update", update_config, "operator"),
)
