"""The endpoints ``/pyswarm/users``, which manage the users who may use the API over TCP, and their CA."""

from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import NotFound
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.types import User, UserCertificate
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _Rights(msgspec.Struct, rename="pascal"):
    """The request body for changing a user's rights. A field that is None stays unchanged."""

    role: str | None = None
    stacks: tuple[str, ...] | None = None
    allowed: tuple[str, ...] | None = None
    volume_allowance_bytes: int | None = None
    domains: tuple[str, ...] | None = None
    secrets: tuple[str, ...] | None = None
    configs: tuple[str, ...] | None = None


async def listing(request: web.Request) -> web.Response:
    """Lists all users."""
    control = await request.app[BACKEND].reader(request)
    return json_response([_shown(user) for user in await control.list_users()])


async def create(request: web.Request) -> web.Response:
    """Creates a user. The response has the user's certificate and private key; the swarm does not store the
    key.
    """
    wanted = convert(decode_json(await request.read()), User, "user")
    key_pem, csr_pem = new_key_and_request()
    control = await request.app[BACKEND].control()
    made = await control.fetch(calls.CREATE_USER, pb.UserRequest(spec=encode_spec(wanted), csr_pem=csr_pem))
    return _bundle(request, made, key_pem, 201)


async def update(request: web.Request) -> web.Response:
    """Changes a user's rights. With ``renew`` in the query, the response has a new certificate and key, and the
    former certificate is revoked.
    """
    name = request.match_info["name"]
    wanted = convert(decode_json(await request.read()), _Rights, "user")
    control = await request.app[BACKEND].control()
    present = next((user for user in await control.list_users() if user.name == name), None)
    if present is None:
        raise NotFound(f"user {name} not found")
    given = {field: value for field, value in msgspec.structs.asdict(wanted).items() if value is not None}
    changed = replace(present, **given)
    if not flag(request, "renew"):
        await control.call(calls.UPDATE_USER, pb.UserRequest(spec=encode_spec(changed)))
        return web.Response(status=200)
    key_pem, csr_pem = new_key_and_request()
    made = await control.fetch(calls.UPDATE_USER, pb.UserRequest(spec=encode_spec(changed), csr_pem=csr_pem))
    return _bundle(request, made, key_pem, 200)


async def remove(request: web.Request) -> web.Response:
    """Removes a user."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_USER, pb.RemoveRequest(ref=request.match_info["name"]))
    return web.Response(status=204)


async def ca(request: web.Request) -> web.Response:
    """Returns the certificate of the CA that issues the users' certificates."""
    control = await request.app[BACKEND].control()
    return json_response({"Certificate": (await control.user_ca()).decode()})


async def rotate_ca(request: web.Request) -> web.Response:
    """Replaces the users' CA, which revokes all their certificates."""
    control = await request.app[BACKEND].control()
    await control.call(calls.ROTATE_USER_CA, pb.Empty())
    return web.Response(status=200)


def _shown(user: User) -> dict[str, Any]:
    return {
        "Name": user.name,
        "Role": user.role,
        "Stacks": user.stacks,
        "Allowed": user.allowed,
        **({"VolumeAllowanceBytes": user.volume_allowance_bytes, "Domains": user.domains} if user.stacks else {}),
        **({"Secrets": user.secrets, "Configs": user.configs} if user.secrets or user.configs else {}),
        "CreatedAt": user.created_at,
        "ExpiresAt": user.expires_at,
        "Revoked": not user.certificate,
    }


def _bundle(request: web.Request, made: UserCertificate, key_pem: bytes, status: int) -> web.Response:
    """Returns a response with a user's TLS files, under the file names that Docker's clients expect, and the port
    at which this host serves users.
    """
    files = {"ca.pem": made.ca.decode(), "cert.pem": made.certificate.decode(), "key.pem": key_pem.decode()}
    return json_response({"Files": files, "Port": request.app[BACKEND].users_port}, status)


ROUTES = (
    Route("GET", "/pyswarm/users", listing),
    Route("POST", "/pyswarm/users/create", create),
    Route("POST", "/pyswarm/users/{name}/update", update),
    Route("GET", "/pyswarm/users/ca", ca),
    Route("POST", "/pyswarm/users/ca/rotate", rotate_ca),
    Route("DELETE", "/pyswarm/users/{name}", remove),
)
