"""The endpoints ``/swarm``, for this node's membership and for the cluster's settings and tokens."""

import asyncio

from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.nodes.control import InitOptions, JoinOptions
from pyswarm.common.security.unlock_key import unlock_key_text
from pyswarm.gateway.backend import BACKEND, Backend, Route, error_response, flag, json_response, version_of
from pyswarm.gateway.docker_json import views
from pyswarm.gateway.docker_json.certificates import ShownCertificates
from pyswarm.gateway.docker_json.fields import decode_json, read
from pyswarm.gateway.docker_json.specs import (
    SwarmInitRequest,
    SwarmJoinRequest,
    SwarmUnlockRequest,
    cluster_spec,
    first_cluster_spec,
    given_settings,
    new_root,
)
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_LISTEN_ADDR = "0.0.0.0:2377"
#: How long to wait for a manager that has just started to find its leader. After that, later calls report what is
#: wrong.
_SETTLE_S = 10.0


async def inspect(request: web.Request) -> web.Response:
    """Shows the cluster, with its join tokens."""
    control = await request.app[BACKEND].control()
    cluster = await control.get_cluster()
    return json_response(views.swarm(cluster, ShownCertificates(cluster).of_swarm()))


async def init(request: web.Request) -> web.Response:
    """Starts a cluster on this node. With ``ForceNewCluster`` in the body, it instead makes this node the only
    manager of its existing cluster.

    Unless the body decides on the encryption, the daemon does, as it knows the data path's address. With the
    query's ``encryptIfPublic``, a host on a public address that has no WireGuard is refused. Docker's clients
    never send it, because their users could not ask for a swarm without encryption.
    """
    backend = request.app[BACKEND]
    sent = read(decode_json(await request.read()), SwarmInitRequest, "swarm init request")
    given, spec = sent.value, first_cluster_spec(sent.json.get("Spec"))
    if given.auto_lock_managers:
        spec = replace(spec, auto_lock_managers=True)
    options = InitOptions(
        advertise_addr=given.advertise_addr,
        listen_addr=given.listen_addr or _LISTEN_ADDR,
        data_path_addr=given.data_path_addr,
        default_addr_pool=given.default_addr_pool,
        subnet_size=given.subnet_size,
        data_path_port=given.data_path_port,
        availability=given.availability or "active",
        force_new_cluster=given.force_new_cluster,
        spec=spec,
        given_settings=given_settings(given.spec),
        encrypt_if_public=given.spec.pyswarm.encrypted is None,
        clear_without_wireguard=not flag(request, "encryptIfPublic"),
        etcd_endpoints=given.etcd_endpoints,
        former_swarm=given.former_swarm,
    )

    async def run() -> str:
        node_id = await backend.node.init(options)
        await wait_for_manager(backend)
        return node_id

    return json_response(await backend.to_the_end(run(), "swarm-init"))


async def join(request: web.Request) -> web.Response:
    """Makes this node a member of a cluster."""
    backend = request.app[BACKEND]
    given = read(decode_json(await request.read()), SwarmJoinRequest, "swarm join request").value
    if not given.remote_addrs:
        raise InvalidArgument("invalid swarm join request: RemoteAddrs must name at least one manager")
    options = JoinOptions(
        remote_addrs=given.remote_addrs,
        token=given.join_token,
        advertise_addr=given.advertise_addr,
        listen_addr=given.listen_addr or _LISTEN_ADDR,
        data_path_addr=given.data_path_addr,
        availability=given.availability or "active",
        is_takeover=given.moves_in,
    )

    async def run() -> None:
        await backend.node.join(options)
        await wait_for_manager(backend)

    await backend.to_the_end(run(), "swarm-join")
    return web.Response()


async def wait_for_manager(backend: Backend) -> None:
    """Waits up to ``_SETTLE_S`` until this node's manager answers, so that the client's next request succeeds.
    Returns at once on a worker, and raises neither a timeout nor the manager's errors.
    """
    info = await backend.node.info()
    if not info.is_manager:
        return
    try:
        async with asyncio.timeout(_SETTLE_S):
            while True:
                try:
                    await (await backend.control(info)).get_cluster()
                    return
                except PyswarmError as exc:
                    if not exc.retryable:
                        return
                await asyncio.sleep(0.1)
    except TimeoutError:
        return


async def leave(request: web.Request) -> web.Response:
    """Takes this node out of its cluster."""
    backend = request.app[BACKEND]
    warnings = await backend.to_the_end(backend.leave(flag(request, "force")), "swarm-leave")
    return json_response({"Warnings": warnings}) if warnings else web.Response()


async def update(request: web.Request) -> web.Response:
    """Changes the cluster's settings. It can also rotate the join tokens or the unlock key, or start a rotation of
    the root certificate.
    """
    control = await request.app[BACKEND].control()
    raw = decode_json(await request.read())
    spec = cluster_spec(raw, (await control.get_cluster()).spec)
    ca_cert, ca_key = new_root(raw)
    asked = pb.UpdateClusterRequest(
        version=version_of(request),
        spec=encode_spec(spec),
        rotate_worker_token=flag(request, "rotateWorkerToken"),
        rotate_manager_token=flag(request, "rotateManagerToken"),
        rotate_unlock_key=flag(request, "rotateManagerUnlockKey"),
        ca_cert=ca_cert,
        ca_key=ca_key,
    )
    await control.call(calls.UPDATE_CLUSTER, asked)
    return web.Response()


async def unlock_key(request: web.Request) -> web.Response:
    """Returns the swarm's unlock key, which is empty unless autolock is enabled."""
    control = await request.app[BACKEND].control()
    return json_response({"UnlockKey": unlock_key_text((await control.get_cluster()).unlock_key)})


async def unlock(request: web.Request) -> web.Response:
    """Unlocks this host's manager."""
    backend = request.app[BACKEND]
    given = read(decode_json(await request.read()), SwarmUnlockRequest, "swarm unlock request").value
    if (await backend.node.info()).local_state != "locked":
        await backend.control()  # raises an error if this node is no manager
        return error_response(409, "swarm is not locked")

    async def run() -> None:
        await backend.node.unlock(given.unlock_key)
        await wait_for_manager(backend)

    await backend.to_the_end(run(), "swarm-unlock")
    return web.Response()


ROUTES = (
    Route("GET", "/swarm", inspect),
    Route("POST", "/swarm/init", init),
    Route("POST", "/swarm/join", join),
    Route("POST", "/swarm/leave", leave),
    Route("POST", "/swarm/update", update),
    Route("GET", "/swarm/unlockkey", unlock_key),
    Route("POST", "/swarm/unlock", unlock),
)
