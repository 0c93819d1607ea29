"""Every way into a manager's host, tried by everybody: each RPC on the cluster's port, and each HTTP endpoint.

Whatever is added is refused to all until ``proto.roles`` or ``gateway.auth.rights`` says who may use it, and fails
here until then. ``tests/integration/test_etcd_client.py`` does the same with each key in etcd.
"""

import asyncio
import re
import socket
import ssl
from base64 import b64encode
from collections.abc import AsyncIterator, Collection
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import grpc
import grpc.aio
import msgspec
import pytest
from aetcd.rpc import rpc_pb2
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509 import load_pem_x509_certificate
from support.pki import Pki
from support.shorthand_client import ShorthandClient
from support.user_api import UserApi, serving_users
from support.whole_manager import WholeManager, whole_manager
from yarl import URL

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.security import joining
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import new_join_token
from pyswarm.common.security.joining import CertificateRequest, ReturnRequest, return_proof_text
from pyswarm.common.security.tls import CHANNEL_OPTIONS, TLSIdentity, client_context, manager_name
from pyswarm.common.types import NodeDescription
from pyswarm.gateway import app as gateway
from pyswarm.gateway.auth.callers import Callers
from pyswarm.manager.access.users import authority
from pyswarm.manager.ca import sign_node_certificate
from pyswarm.overlay.etcd.client import prefix_end
from pyswarm.overlay.etcd.codec import KeyLayout
from pyswarm.proto.errors import ERROR_KEY, SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import (
    backup_pb2,
    ca_pb2,
    control_pb2,
    dispatcher_pb2,
    enginelink_pb2,
    events_pb2,
    images_pb2,
    logs_pb2,
    nodequery_pb2,
    raft_pb2,
    synchronous_pb2,
)

SERVICES = (
    *(backup_pb2, ca_pb2, control_pb2, dispatcher_pb2, enginelink_pb2, events_pb2, logs_pb2, nodequery_pb2),
    *(images_pb2, raft_pb2, synchronous_pb2),
)
REQUESTS = {
    f"/{service.full_name}/{method.name}": method.input_type
    for module in SERVICES
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
#: What etcd's clients send to read the overlay's map.
WHOLE_MAP = {"key": KeyLayout().root, "range_end": prefix_end(KeyLayout().root)}
OF_ETCD = {
    "/etcdserverpb.KV/Range": rpc_pb2.RangeRequest(**WHOLE_MAP).SerializeToString(),
    "/etcdserverpb.Watch/Watch": rpc_pb2.WatchRequest(create_request=WHOLE_MAP).SerializeToString(),
}
METHODS = sorted({*REQUESTS, *OF_ETCD})
#: All others are for managers only.
FOR_WORKERS = {
    *(f"/pyswarm.v1.Dispatcher/{name}" for name in ("Session", "Heartbeat", "Assignments", "UpdateTaskStatus")),
    *(f"/pyswarm.v1.Dispatcher/{name}" for name in ("Applied", "Attach", "Leave", "Refused")),
    *("/pyswarm.v1.LogBroker/Listen", "/pyswarm.v1.LogBroker/Publish"),
    *("/pyswarm.v1.NodeQueries/Listen", "/pyswarm.v1.NodeQueries/Answer"),
    *("/pyswarm.v1.SynchronousVolumes/Report", "/pyswarm.v1.SynchronousVolumes/Fence"),
    *("/pyswarm.v1.EngineLinks/Listen", "/pyswarm.v1.EngineLinks/Carry", "/pyswarm.v1.CA/Renew"),
    *(f"/pyswarm.v1.Images/{name}" for name in ("Describe", "Key", "Read", "Give", "Needed")),
    *OF_ETCD,
}
DENIED = grpc.StatusCode.PERMISSION_DENIED
#: A call that is let in may go on for ever, so that this is waited for.
LET_IN_AFTER_S = 1.0
REFUSED_WITHIN_S = 30.0
LEAVE = "/pyswarm.v1.Dispatcher/Leave"
DAY = timedelta(days=1)


@pytest.fixture
async def manager(tmp_path: Path) -> AsyncIterator[WholeManager]:
    async with whole_manager(tmp_path) as running:
        yield running


def certified(manager: WholeManager, *, since: datetime, cluster_id: str = "") -> TLSIdentity:
    """A manager's certificate that is valid for a day, by the swarm's own CA."""
    key_pem, csr_pem = new_key_and_request()
    certificate = sign_node_certificate(
        root_cert_pem=manager.cluster.root_ca_cert,
        root_key_pem=manager.cluster.root_ca_key,
        csr_pem=csr_pem,
        node_id=manager.identity.node_id,
        role="manager",
        cluster_id=cluster_id or manager.cluster.id,
        life_s=DAY.total_seconds(),
        now=since,
    )
    return TLSIdentity(manager.cluster.root_ca_cert, certificate, key_pem)


def users_certificate(manager: WholeManager) -> TLSIdentity:
    """That of a user who has the id of a manager's node as name."""
    now = datetime.now(UTC)
    key_pem, csr_pem = new_key_and_request()
    name, cluster_id = manager.identity.node_id, manager.cluster.id
    ca = authority.create_authority(cluster_id, now)
    certificate = authority.certify(ca, csr_pem, name, cluster_id, now=now, life=DAY)
    return TLSIdentity(ca[0], certificate.public_bytes(Encoding.PEM), key_pem)


def channel(manager: WholeManager, identity: TLSIdentity | None) -> grpc.aio.Channel:
    """A connection that trusts the manager, with anybody's certificate or none."""
    own = (identity.key_pem, identity.cert_pem) if identity is not None else (None, None)
    credentials = grpc.ssl_channel_credentials(manager.cluster.root_ca_cert, *own)
    name = ("grpc.ssl_target_name_override", manager_name(manager.cluster.id))
    return grpc.aio.secure_channel(manager.addr, credentials, options=(*CHANNEL_OPTIONS, name))


async def outcome(connection: grpc.aio.Channel, method: str, limit_s: float) -> str:
    """``refused``, or ``let in`` if the call got to the service. An empty message is a valid request of each
    but etcd's."""
    call = connection.stream_stream(method)(iter([OF_ETCD.get(method, b"")]))
    try:
        # Not a deadline of the call: gRPC reports one that passes while it sends the request as an internal error.
        async with asyncio.timeout(limit_s):
            await call.read()
    except TimeoutError:
        pass
    except grpc.aio.AioRpcError as exc:
        trailing: Any = exc.trailing_metadata() or ()
        answered = any(key == ERROR_KEY for key, _ in trailing) and exc.code() is not DENIED
        answered = answered or exc.details() == "this manager runs no etcd"
        return "let in" if answered else "refused"
    finally:
        call.cancel()
    return "let in"


async def let_in(manager: WholeManager, identity: TLSIdentity | None, expected: Collection[str] = ()) -> set[str]:
    """The methods that somebody may call. Accepted calls may never end, so only refusals are waited for."""
    limits_s = {method: LET_IN_AFTER_S if method in expected else REFUSED_WITHIN_S for method in METHODS}
    async with channel(manager, identity) as connection:
        others = [method for method in METHODS if method != LEAVE]
        found = await asyncio.gather(*(outcome(connection, method, limits_s[method]) for method in others))
        # Last, because it removes the caller, whose further calls are then refused.
        found.append(await outcome(connection, LEAVE, limits_s[LEAVE]))
    return {method for method, became in zip([*others, LEAVE], found, strict=True) if became == "let in"}


async def test_nodes_call_only_what_their_role_needs_and_all_others_nothing(manager: WholeManager) -> None:
    worker, second, removed = [await manager.join(role) for role in ("worker", "manager", "worker")]
    client = ShorthandClient(manager.identity, manager.addr)
    await client.remove_node(removed.node_id, force=True)
    await client.close()

    now = datetime.now(UTC)
    for who, identity in {
        "nobody": None,
        "a removed node": removed,
        "a manager of another swarm": Pki().identity("manager", manager.identity.node_id),
        "a manager of another swarm with the same CA": certified(manager, since=now, cluster_id="other"),
        "a manager whose certificate has expired": certified(manager, since=now - 2 * DAY),
        "a manager whose certificate is not valid yet": certified(manager, since=now + DAY),
        "a user of the API": users_certificate(manager),
    }.items():
        assert await let_in(manager, identity) == set(), f"{who} was let in"

    assert await let_in(manager, second, METHODS) == set(METHODS)
    assert await let_in(manager, worker, FOR_WORKERS) == FOR_WORKERS


async def test_hosts_without_a_valid_certificate_get_one_only_by_a_token_or_their_old_key(
    manager: WholeManager,
) -> None:
    """The port for them serves everybody, so each of its paths has to look for itself."""
    member, removed = [await manager.join("worker") for _ in range(2)]
    client = ShorthandClient(manager.identity, manager.addr)
    await client.remove_node(removed.node_id, force=True)
    await client.close()
    csr_pem = new_key_and_request()[1].decode()
    host, _, port = manager.addr.rpartition(":")

    def joins(token: str) -> CertificateRequest:
        return CertificateRequest(
            token=token, csr_pem=csr_pem, hostname="h9", addr="192.0.2.9", reads=previous_release.FORMAT
        )

    def returns(identity: TLSIdentity, key_pem: bytes) -> ReturnRequest:
        key = load_pem_private_key(key_pem, password=None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        proof = key.sign(return_proof_text(manager.cluster.id, csr_pem), ec.ECDSA(hashes.SHA256()))
        return ReturnRequest(identity.cert_pem.decode(), csr_pem, b64encode(proof).decode())

    stranger = Pki(manager.cluster.id).identity("worker", member.node_id)
    tries: list[tuple[str, str, msgspec.Struct | None, int]] = [
        ("GET", joining.ROOT_PATH, None, 200),
        ("POST", joining.CERTIFICATE_PATH, joins(""), 403),
        ("POST", joining.CERTIFICATE_PATH, joins(new_join_token(manager.cluster.root_ca_cert)), 403),
        ("POST", joining.CERTIFICATE_PATH, joins(manager.cluster.join_tokens.worker), 200),
        ("POST", joining.RETURN_PATH, returns(member, stranger.key_pem), 403),
        ("POST", joining.RETURN_PATH, returns(stranger, stranger.key_pem), 403),
        ("POST", joining.RETURN_PATH, returns(removed, removed.key_pem), 403),
        # No agent has reported this key yet, so that an operator has to decide.
        ("POST", joining.RETURN_PATH, returns(member, member.key_pem), 400),
    ]
    paths = {value for name, value in vars(joining).items() if name.endswith("_PATH")}
    assert {path for _, path, _, _ in tries} == paths, "each path is tried"
    context = client_context([load_pem_x509_certificate(manager.cluster.root_ca_cert)])
    async with aiohttp.ClientSession() as session:
        for method, path, body, status in tries:
            async with session.request(
                method,
                f"https://{host}:{int(port) + 1}{path}",
                data=None if body is None else msgspec.json.encode(body),
                ssl=context,
                server_hostname=manager_name(manager.cluster.id),
            ) as answer:
                text = await answer.text()
                assert (answer.status, "PRIVATE KEY" in text) == (status, False), (path, body, text)


async def test_a_worker_cannot_act_in_the_session_of_another(manager: WholeManager) -> None:
    """A worker without a session of its own can only name those of others; ``test_dispatcher_reports``,
    ``test_logs_service`` and ``test_node_queries`` have what one with a session tries."""
    victim, other = [await manager.join("worker") for _ in range(2)]
    async with channel(manager, victim) as own, channel(manager, other) as connection:
        description = msgspec.msgpack.encode(with_format(NodeDescription(hostname="h2"), NEWEST_FORMAT))
        wanted = dispatcher_pb2.SessionRequest(description=description, underlay_addr="192.0.2.2")
        session = own.unary_stream("/pyswarm.v1.Dispatcher/Session")(wanted.SerializeToString())
        opened = dispatcher_pb2.SessionMessage.FromString(await session.read())
        in_a_session = [method for method, request in REQUESTS.items() if "session_id" in request.fields_by_name]
        assert len(in_a_session) == 5
        for method in in_a_session:
            # The number of the field is the same in all of them.
            request = dispatcher_pb2.HeartbeatRequest(session_id=opened.session_id).SerializeToString()
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await connection.stream_stream(method)(iter([request]), timeout=REFUSED_WITHIN_S).read()
            assert isinstance(error_from_rpc(caught.value), SessionInvalid), method
        session.cancel()


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    async with serving_users(tmp_path) as running:
        yield running


def endpoints() -> list[str]:
    """All that the gateway serves itself."""
    return [f"{route.method} {route.path}".replace(":.+", "") for part in gateway.ROUTES for route in part.ROUTES]


#: Written out, so that an endpoint is not opened to more users by mistake.
FOR_VIEWERS = (
    *("GET /_ping", "HEAD /_ping", "GET /version", "GET /info"),
    *("GET /services", "GET /services/{ref}", "GET /services/{ref}/logs"),
    *("GET /tasks", "GET /tasks/{ref}", "GET /tasks/{ref}/logs"),
    *("GET /nodes", "GET /nodes/{ref}"),
    "GET /pyswarm/status",
    "GET /pyswarm/timeline",
    "GET /pyswarm/host-loss",
    *("GET /pyswarm/domains", "GET /pyswarm/domains/ca", "GET /pyswarm/zones"),
    *("GET /networks", "GET /networks/", "GET /networks/{ref}"),
    *("GET /secrets", "GET /secrets/{ref}", "GET /configs", "GET /configs/{ref}"),
    *("GET /pyswarm/services/{ref}/why", "GET /pyswarm/logs", "GET /events"),
    *("GET /pyswarm/networks/paths", "GET /pyswarm/networks/refused"),
    "GET /pyswarm/backups",
    "GET /pyswarm/whoami",
    "GET /pyswarm/projects/{name}/deployments",
    *("GET /pyswarm/usage", "GET /pyswarm/usage/history", "GET /pyswarm/metrics"),
    *("GET /pyswarm/operations", "GET /pyswarm/operations/{ref}", "GET /pyswarm/drills"),
    "GET /pyswarm/images/outdated",
    "GET /pyswarm/projects/{name}/rehearsal",
    *("GET /containers/{ref}/json", "GET /containers/{ref}/stats"),
)
FOR_OPERATORS = (
    "GET /pyswarm/volumes",
    "POST /pyswarm/volumes/{name}/update",
    "GET /pyswarm/volumes/{name}/failover",
    "POST /pyswarm/volumes/{name}/failover",
    *("POST /services/create", "POST /services/{ref}/update", "DELETE /services/{ref}"),
    *(f"POST /pyswarm/services/{{ref}}/{verb}" for verb in ("stop", "start", "promote", "signal", "pull")),
    *("POST /networks/create", "DELETE /networks/{ref}", "POST /pyswarm/networks/{ref}/update"),
    *("POST /secrets/create", "POST /secrets/{ref}/update", "DELETE /secrets/{ref}"),
    *("POST /configs/create", "POST /configs/{ref}/update", "DELETE /configs/{ref}"),
    "POST /pyswarm/volumes/paths",
    *("POST /pyswarm/stacks/check", "POST /pyswarm/stacks/hosts", "POST /pyswarm/stacks/compare"),
    "POST /pyswarm/stacks/stage",
    "POST /pyswarm/stacks/foreign",
    *("POST /pyswarm/backups/{ref}/verify", "POST /pyswarm/backups/{ref}/download"),
    *("POST /pyswarm/volumes/{name}/backup", "POST /pyswarm/volumes/{name}/restore"),
    *("POST /pyswarm/projects/{name}/backup", "POST /pyswarm/projects/{name}/restore"),
    *("POST /pyswarm/projects/{name}/first-backup", "POST /pyswarm/projects/{name}/drill"),
    "POST /pyswarm/images/outdated",
    "POST /pyswarm/unsent/restore",
    *(f"{method} /pyswarm/operations/{{ref}}/archive" for method in ("GET", "PUT")),
    *(f"POST /pyswarm/volumes/{{name}}/{verb}" for verb in ("baseline", "compare", "sync")),
    "GET /pyswarm/volumes/{name}/baseline",
    *(
        f"POST /pyswarm/projects/{{name}}/{rest}"
        for rest in ("lock", "deployments", "deployments/finish", "names", "rollback", "rollback/data")
    ),
    *("DELETE /pyswarm/projects/{name}/lock", "GET /pyswarm/projects/{name}/rollback"),
    "DELETE /pyswarm/backups/{ref}",
    "POST /pyswarm/operations/{ref}/cancel",
    *("POST /pyswarm/domains/renew", "POST /pyswarm/domains/release"),
    "GET /distribution/{image}/json",
    *("POST /containers/{ref}/exec", "POST /exec/{id}/start", "POST /exec/{id}/resize"),
    *("GET /exec/{id}/json", "POST /pyswarm/exec/{id}/kill", "POST /pyswarm/containers/{ref}/port-forward"),
)


@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_users_reach_only_the_endpoints_of_their_role(api: UserApi, role: str) -> None:
    context = context_of(await api.new_user("ann", role))
    reached = set()
    async with aiohttp.ClientSession() as session:
        engines = ("GET /containers/json", "POST /images/create", "POST /containers/x/start", "GET /system/df")
        like_lookups = ("GET /distribution/../containers/x/json", "GET /images/x/distribution/y/json")
        for endpoint in (*endpoints(), *engines, *like_lookups, "GET /v1.41/distribution/x/json"):
            method, path = endpoint.split()
            path = re.sub(r"{\w+}", "x", path)
            url = URL(f"https://127.0.0.1:{api.port}{path}", encoded=True)
            async with session.request(method, url, ssl=context, json={"Driver": "overlay"}) as answer:
                if answer.status != 403:
                    reached.add(endpoint)
    for_operators = (*FOR_OPERATORS, "GET /v1.41/distribution/x/json")
    assert reached == {*FOR_VIEWERS, *(for_operators if role == "operator" else ())}


async def test_only_present_users_certificates_open_a_connection(api: UserApi, tmp_path: Path) -> None:
    folder = await api.new_user("ann", "viewer")
    cluster = api.cluster.store.view.cluster
    assert cluster is not None
    ca, now = (cluster.access.ca_cert, cluster.access.ca_key), datetime.now(UTC)
    others = authority.create_authority(cluster.id, now)
    for who, signer, since in (
        ("another swarm's user", others, now),
        ("a user whose certificate has expired", ca, now - 2 * DAY),
        ("a user whose certificate is not valid yet", ca, now + DAY),
    ):
        key_pem, csr_pem = new_key_and_request()
        certificate = authority.certify(signer, csr_pem, "ann", cluster.id, now=since, life=DAY)
        (folder / "cert.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
        (folder / "key.pem").write_bytes(key_pem)
        assert not await is_answered(api, context_of(folder)), who
    assert not await is_answered(api, ssl.create_default_context(cafile=folder / "ca.pem")), "nobody"
    api.cluster.managers[0].identity.save(tmp_path / "node")
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(tmp_path / "node" / "node.crt")
    assert not await is_answered(api, context), "a manager's certificate is for other managers only"


def context_of(folder: Path) -> ssl.SSLContext:
    """TLS with the certificate of a user."""
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    return context


async def is_answered(api: UserApi, context: ssl.SSLContext) -> bool:
    """Whether a client gets an answer to the simplest request."""
    async with aiohttp.ClientSession() as session:
        try:
            async with session.get(f"https://127.0.0.1:{api.port}/_ping", ssl=context):
                return True
        except aiohttp.ClientError:
            return False


async def test_a_request_whose_sender_is_unknown_gets_no_rights() -> None:
    """Callers on this host's sockets have no limits, so nobody else may be taken for one."""
    ours, theirs = socket.socketpair()
    transport, _ = await asyncio.get_running_loop().connect_accepted_socket(asyncio.Protocol, theirs)
    for known in (None, transport):
        request: Any = SimpleNamespace(transport=known)
        with pytest.raises(PermissionDenied):
            Callers().origin_of(request)
    transport.close()
    ours.close()
