"""The endpoints ``/pyswarm/registries``, for the registries that the swarm is logged in to, and ``/distribution``,
which looks up an image in a registry.
"""

import asyncio

import msgspec
from aiohttp import web
from multidict import CIMultiDict

from pyswarm.common.errors import InvalidArgument, PyswarmError, Unavailable
from pyswarm.common.security.registry_auth import AUTH_HEADER, address_of, encoded_auth, is_blank, registry_named
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.image_requests import note_lookup
from pyswarm.gateway.engine import EngineErrorResponse
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: The timeout for a registry's check of credentials. An engine tries several ways to reach a registry, and waits
#: 15 s for each.
ANSWER_LIMIT_S = 30.0
#: The timeout for fetching the swarm's credentials from the manager. When pyswarm's client creates a service, it
#: waits only 5 s for the lookup of the image.
_LOGIN_LIMIT_S = 2.0


class _Credentials(msgspec.Struct, rename="pascal"):
    """The request body for logging the swarm in to a registry."""

    registry: str = ""
    username: str = ""
    password: str = ""


async def listing(request: web.Request) -> web.Response:
    """Lists the registries that the swarm is logged in to, each with its user name."""
    control = await request.app[BACKEND].control()
    return json_response(
        [
            {"Registry": login.registry, "Username": login.username, "UpdatedAt": login.updated_at}
            for login in await control.list_registries()
        ]
    )


async def login(request: web.Request) -> web.Response:
    """Logs the swarm in to a registry: has the engine verify the credentials with the registry, and then stores
    them in the swarm.
    """
    given = convert(decode_json(await request.read()), _Credentials, "credentials")
    registry = registry_named(given.registry)
    if not given.username or not given.password:
        raise InvalidArgument("a user name and a password are needed")
    backend = request.app[BACKEND]
    control = await backend.control()
    token = await _verify_credentials(backend, registry, given)
    auth = encoded_auth(
        username=given.username,
        password="" if token else given.password,
        identitytoken=token,
        serveraddress=address_of(registry),
    )
    asked = pb.LoginRegistryRequest(ref=registry, username=given.username, auth=auth)
    await control.call(calls.LOGIN_REGISTRY, asked)
    return json_response({"Status": "Login Succeeded"})


async def _verify_credentials(backend: Backend, registry: str, given: _Credentials) -> str:
    """Has this host's engine verify credentials with a registry. Returns the identity token that the registry gave
    in exchange for the password, or an empty text. Raises the registry's error if it refuses them.
    """
    asked = {"username": given.username, "password": given.password, "serveraddress": address_of(registry)}
    engine = (await backend.node.info()).engine
    try:
        async with asyncio.timeout(ANSWER_LIMIT_S):
            answer = await backend.engine.ask_json(engine, "POST", "/auth", asked, timeout_s=2 * ANSWER_LIMIT_S)
    except TimeoutError as exc:
        raise Unavailable(f"the registry {registry} has not answered for {ANSWER_LIMIT_S:g} s") from exc
    except EngineErrorResponse as exc:
        if not exc.is_about_certificate:
            raise
        advice = f"every host needs the registry's CA in /etc/docker/certs.d/{registry}/ca.crt"
        raise EngineErrorResponse(exc.http_status, f"{exc}; {advice}") from exc
    return str((answer or {}).get("IdentityToken") or "")


async def logout(request: web.Request) -> web.Response:
    """Removes the swarm's credentials for a registry."""
    control = await request.app[BACKEND].control()
    await control.call(calls.LOGOUT_REGISTRY, pb.RemoveRequest(ref=registry_named(request.match_info["registry"])))
    return web.Response(status=204)


async def distribution(request: web.Request) -> web.StreamResponse:
    """Has the engine look up an image in its registry, such as the digest of a tag. If the request has no
    credentials, the swarm's stored credentials for that registry are added, provided that this host's manager
    supplies some.
    """
    backend = request.app[BACKEND]
    note_lookup(request, request.match_info["image"])
    if is_blank(request.headers.get(AUTH_HEADER, "")):
        auth = await _login_for(backend, request.match_info["image"])
        if auth:
            headers = CIMultiDict(request.headers)
            headers[AUTH_HEADER] = auth
            request = request.clone(headers=headers)
    return await backend.forward(request)


async def _login_for(backend: Backend, image: str) -> str:
    """Returns the swarm's encoded credentials for the registry of ``image``, or an empty text if they are
    unavailable.
    """
    try:
        control = await backend.control()
        return await control.reading(timeout_s=_LOGIN_LIMIT_S).registry_auth(image)
    except PyswarmError:
        return ""  # Images of public registries are still found on workers, and without a leader.


ROUTES = (
    Route("GET", "/pyswarm/registries", listing),
    Route("POST", "/pyswarm/registries/login", login),
    Route("DELETE", "/pyswarm/registries/{registry}", logout),
    Route("GET", "/distribution/{image:.+}/json", distribution, "operator"),
)
