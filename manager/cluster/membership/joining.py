"""The HTTPS server for hosts that join.

It hands out the root certificate, gives a host with a join token its node and first certificate, and gives a new
certificate to a node that was offline for a long time. Only the leader issues certificates here.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec
from aiohttp import web

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotLeader,
    PermissionDenied,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.ids import id_of
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.http_runner import HttpRunner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.join_token import same_token, secret_digest
from pyswarm.common.security.joining import (
    CERTIFICATE_PATH,
    RETURN_PATH,
    ROOT_PATH,
    CertificateReply,
    CertificateRequest,
    ErrorReply,
    ManagerAddress,
    ReturnReply,
    ReturnRequest,
    RootReply,
)
from pyswarm.common.security.origin import Origin
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.text import is_hostname, one_line
from pyswarm.common.types import (
    Cluster,
    ManagerStatus,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeStatus,
    timestamp,
)
from pyswarm.common.types.cluster import ReservedNode
from pyswarm.manager.access.audit import AuditedRequest
from pyswarm.manager.ca.returning import proven_certificate, returning_node
from pyswarm.manager.ca.rotation import all_roots
from pyswarm.manager.ca.signing import certify, recertify
from pyswarm.manager.cluster.membership.formats import require_reader
from pyswarm.manager.cluster.membership.join_listener import HTTP_LIMITS, JoinListener
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.consensus.state.requester import acting_for
from pyswarm.manager.nodes.nat import require_reachable, translated_addr
from pyswarm.manager.resources.allocator.meshindex import free_mesh_index
from pyswarm.manager.resources.allocator.ports import require_unpublished
from pyswarm.manager.tasks.dispatcher.underlay import (
    check_data_path_free,
    check_underlay_addr,
    in_same_address_space,
)

log = get_logger("joining")

MAX_BODY_BYTES = 64 * 1024


class GuessLimit:
    """Limits the rate of wrong join tokens per client address, which makes guessing slow. An address may send
    ``burst`` wrong tokens at once, and ``per_s`` each second in the long run. Valid tokens are not counted, so
    that many hosts behind one address can join at once.

    At most ``max_clients`` addresses are remembered; the oldest is forgotten first.
    """

    def __init__(self, clock: Clock, per_s: float = 5.0, burst: float = 50.0, max_clients: int = 10_000) -> None:
        self._clock = clock
        self._per_s = per_s
        self._burst = burst
        self._max_clients = max_clients
        self._buckets: dict[str, tuple[float, float]] = {}

    def may_try(self, client: str) -> bool:
        """Returns True if the address ``client`` may send a join token now, and False if it has sent too many
        wrong tokens recently.
        """
        return self._level(client) >= 1.0

    def count_wrong(self, client: str) -> None:
        """Charges one wrong join token to the rate limit of the address ``client``."""
        level = self._level(client)
        self._buckets.pop(client, None)
        self._buckets[client] = (level - 1.0, self._clock.monotonic())
        if len(self._buckets) > self._max_clients:
            del self._buckets[next(iter(self._buckets))]

    def _level(self, client: str) -> float:
        now_s = self._clock.monotonic()
        level, at_s = self._buckets.get(client, (self._burst, now_s))
        return min(self._burst, level + (now_s - at_s) * self._per_s)


class JoinServer:
    """Serves the HTTPS requests of hosts that join the swarm, and of nodes that need a new certificate because
    their old one is no longer accepted.

    It uses this manager's certificate, and listens on the port after the manager's gRPC port.
    """

    def __init__(self, *, identity: TLSIdentity, store: Store, raft: RaftLeadership, clock: Clock) -> None:
        self._identity = identity
        self._store = store
        self._raft = raft
        self._clock = clock
        self._guesses = GuessLimit(clock)
        self._admission = asyncio.Lock()
        self._runner: web.AppRunner | None = None
        self._listener: JoinListener | None = None

    async def start(self, host: str, port: int) -> None:
        """Starts to serve joining hosts on ``host`` and ``port``. Raises Unavailable if the port is taken."""
        app = web.Application(client_max_size=MAX_BODY_BYTES, middlewares=[self._guard])
        app.router.add_get(ROOT_PATH, self._serve_root)
        app.router.add_post(CERTIFICATE_PATH, self._serve_certificate)
        app.router.add_post(RETURN_PATH, self._serve_return)
        runner = HttpRunner(app, HTTP_LIMITS, shutdown_timeout=1.0)
        await runner.setup()
        make = runner.server
        assert make is not None  # noqa: S101 - ``setup`` has made it
        listener = JoinListener(make, self._identity.joining_context(), self._clock)
        try:
            listener.listen(host, port)
        except OSError as exc:
            await runner.cleanup()
            raise Unavailable(f"cannot listen for joining nodes on {host}:{port}: {exc.strerror or exc}") from exc
        self._runner, self._listener = runner, listener

    async def stop(self) -> None:
        """Stops listening."""
        if self._listener is not None:
            await self._listener.close()
            self._listener = None
        if self._runner is not None:
            await self._runner.cleanup()
            self._runner = None

    @web.middleware
    async def _guard(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Runs a request's handler with a timeout of 20 s, and turns pyswarm's errors into JSON replies."""
        try:
            return await asyncio.wait_for(asyncio.ensure_future(handler(request)), timeout=20.0)
        except NotLeader as exc:
            return _reply(ErrorReply(exc.code, str(exc), exc.leader_addr), exc.http_status)
        except PyswarmError as exc:
            return _reply(ErrorReply(exc.code, str(exc)), exc.http_status)
        except TimeoutError:
            return _reply(ErrorReply("unavailable", "the swarm could not store the new node in time"), 503)

    async def _serve_root(self, _request: web.Request) -> web.Response:
        identity = self._identity
        # While this manager starts, hosts may already begin to join.
        cluster = self._store.view.cluster or Cluster(id=identity.cluster_id, root_ca_cert=identity.ca_pem)
        reply = RootReply(
            root_ca_pem=cluster.root_ca_cert.decode(),
            data_path_port=cluster.data_path_port,
            roots_pem=identity.ca_pem.decode(),
            successors=tuple(pem.decode() for pem in cluster.successors),
            cluster_id=cluster.id,
            reads=NEWEST_FORMAT,
        )
        return _reply(reply)

    async def _serve_certificate(self, request: web.Request) -> web.Response:
        """Handles a request to join: checks the token, stores the new node, and replies with its certificate."""
        wanted = decode_request(await request.read())
        cluster, client = self._cluster_if_leader(), request.remote or ""
        if not self._guesses.may_try(client):
            return _reply(ErrorReply("unavailable", "too many wrong tokens from this address; wait a moment"), 429)
        reserved = reservation_for(cluster, wanted.token)
        try:
            role = reserved.role if reserved is not None else role_of_token(cluster, wanted.token)
        except PermissionDenied:
            self._guesses.count_wrong(client)
            raise
        previous_release.require_supported(one_line(wanted.hostname, 64), wanted.reads)
        check_reachable(self._managers(), client)
        if role is NodeRole.MANAGER:
            require_reader(wanted.reads, self._store.log_format)
        reply = await self._admit(cluster, role, wanted, client)
        log.info("node admitted", node=reply.node_id, role=role, hostname=wanted.hostname, addr=wanted.addr)
        return _reply(reply)

    def _cluster_if_leader(self) -> Cluster:
        """Returns the cluster object if this manager leads.

        Raises NotLeader with the address of the leader's server for joining hosts otherwise, and Unavailable while
        the store has no cluster yet.
        """
        if not self._raft.is_leader:
            leader = self._raft.leader
            raise NotLeader(_join_addr(leader.addr if leader is not None else ""))
        if self._store.view.cluster is None:
            raise Unavailable("this manager is still starting; try again in a moment")
        return self._store.view.cluster

    async def _serve_return(self, request: web.Request) -> web.Response:
        """Handles the request of a node whose certificate is no longer accepted, and replies with a new
        certificate if the node is admitted.
        """
        try:
            wanted = msgspec.json.decode(await request.read(), type=ReturnRequest)
        except UNREADABLE_DATA as exc:
            raise InvalidArgument("the request of a member that returns cannot be read") from exc
        cluster, client = self._cluster_if_leader(), request.remote or ""
        if not self._guesses.may_try(client):
            return _reply(ErrorReply("unavailable", "too many wrong requests from this address; wait"), 429)
        try:
            certificate = proven_certificate(cluster.id, wanted)
        except PermissionDenied:
            self._guesses.count_wrong(client)
            raise
        node, is_locked = returning_node(self._store.view, certificate, timestamp(self._clock.now()))
        csr_pem = wanted.csr_pem.encode()
        renewed = await recertify(cluster, self._identity, node=node, is_locked=is_locked, csr_pem=csr_pem)
        log.info("issued a new certificate to a returning node", node=node.id, hostname=node.description.hostname)
        return _reply(ReturnReply(renewed.decode(), all_roots(cluster).decode()))

    def _managers(self) -> tuple[ManagerAddress, ...]:
        return tuple(
            ManagerAddress(node.id, node.manager_status.addr)
            for node in self._store.view.nodes.managers()
            if node.manager_status is not None
        )

    async def _admit(
        self, cluster: Cluster, role: NodeRole, wanted: CertificateRequest, client: str
    ) -> CertificateReply:
        """Signs a joining host's certificate, stores its node, and returns the reply for the host."""
        node, public = new_member(wanted, role), translated_addr(client, wanted.local_addrs)
        if (reserved := reservation_for(cluster, wanted.token)) is not None:
            node = msgspec.structs.replace(node, id=reserved.id)
        if role is NodeRole.MANAGER:
            await require_reachable(
                wanted.hostname, wanted.addr, wanted.port, public, encrypted=cluster.spec.encrypted
            )
        # The request is signed before anything is stored, so that an invalid one leaves no node behind.
        certificate = await certify(
            cluster,
            self._identity,
            csr_pem=wanted.csr_pem.encode(),
            node_id=node.id,
            role=role.value,
            addr=wanted.addr,
        )

        def add(tx: Transaction) -> None:
            if tx.view.cluster is not None and node.id in tx.view.cluster.removed_nodes:
                raise PermissionDenied("the node of this request was removed from the swarm; join again")
            if reserved is not None:
                _use_up(tx, reserved)
            # The node exists already if its host did not get the first answer and asks again.
            if tx.view.nodes.get(node.id) is None:
                require_unpublished(tx.view, wanted.port)
                if node.data_path_addr:
                    others = in_same_address_space(tx.view, public)
                    check_data_path_free(others, node.id, node.data_path_addr)
                tx.create(msgspec.structs.replace(node, mesh_index=free_mesh_index(tx.view)))

        caller = Origin(f"whoever has the {role.value} token", client)
        here = self._store.view.nodes.display_name(self._identity.node_id)
        async with self._admission:  # otherwise hosts that join at once would choose the same mesh index
            with acting_for(AuditedRequest("JoinNode", wanted, caller, here)):
                await self._store.update(add, reason="node joins")
        managers = tuple(manager for manager in self._managers() if manager.node_id != node.id)
        return CertificateReply(
            node_id=node.id,
            role=role.value,
            cluster_id=cluster.id,
            certificate_pem=certificate.decode(),
            root_ca_pem=all_roots(cluster).decode(),
            managers=managers,
            data_path_port=cluster.data_path_port,
        )


def decode_request(body: bytes) -> CertificateRequest:
    """Decodes the JSON request of a joining host. Raises InvalidArgument if it is malformed."""
    try:
        return msgspec.json.decode(body, type=CertificateRequest)
    except UNREADABLE_DATA as exc:
        raise InvalidArgument("the joining request cannot be read") from exc


def check_reachable(managers: Sequence[ManagerAddress], client: str) -> None:
    """Raises FailedPrecondition if a remote host joins a swarm whose managers all advertise loopback addresses,
    which it could not reach.
    """
    addrs = [manager.addr.rpartition(":")[0] for manager in managers]
    if addrs and all(_is_loopback(addr) for addr in addrs) and not _is_loopback(client):
        raise FailedPrecondition(
            f"this swarm's manager is advertised at {addrs[0]}, where no other host reaches it: run 'pyswarm "
            "swarm advertise ADDRESS' on its host, and join then"
        )


def _is_loopback(addr: str) -> bool:
    return addr.startswith("127.")


def reservation_for(cluster: Cluster, token: str) -> ReservedNode | None:
    """Returns the node of the former Docker Swarm for which the token was made, or None."""
    digest = secret_digest(token)
    return next((node for node in cluster.reserved_nodes if same_token(digest, node.token_digest)), None)


def _use_up(tx: Transaction, reserved: ReservedNode) -> None:
    """Removes a reservation. Raises PermissionDenied if another request has just used it."""
    cluster = tx.view.cluster
    if cluster is None or reserved not in cluster.reserved_nodes:
        raise PermissionDenied("this join token was valid for one node, and has been used")
    others = tuple(node for node in cluster.reserved_nodes if node != reserved)
    tx.update(msgspec.structs.replace(cluster, reserved_nodes=others))


def role_of_token(cluster: Cluster, token: str) -> NodeRole:
    """Returns the role, manager or worker, that a join token grants. Raises PermissionDenied for a token that is
    not valid.
    """
    if same_token(token, cluster.join_tokens.manager):
        return NodeRole.MANAGER
    if same_token(token, cluster.join_tokens.worker):
        return NodeRole.WORKER
    raise PermissionDenied(
        "a valid join token is necessary to join this cluster: this one is not valid, or was replaced; "
        "print the current one with 'pyswarm swarm join-token worker' on a manager"
    )


def new_member(wanted: CertificateRequest, role: NodeRole) -> Node:
    """Returns the node object for a joining host. Raises InvalidArgument for an invalid name, address, port or
    availability.

    The node's ID is derived from the certificate request, so that a repeated request is for the same node. The
    request is of no use to anybody else, because only the host has its key.
    """
    if not is_hostname(wanted.hostname):
        raise InvalidArgument(f'the joining host has no valid host name: "{one_line(wanted.hostname, 64)}"')
    check_underlay_addr(wanted.addr)
    if wanted.data_path_addr:
        check_underlay_addr(wanted.data_path_addr, "data-path")
    if not 0 < wanted.port < 65535:
        raise InvalidArgument(f"the joining host has no valid port for a manager: {wanted.port}")
    try:
        availability = NodeAvailability(wanted.availability)
    except ValueError as exc:
        given = one_line(wanted.availability, 64)
        raise InvalidArgument(
            f'invalid availability "{given}": only active, pause and drain are supported'
        ) from exc
    return Node(
        id=id_of(wanted.csr_pem.encode()),
        spec=NodeSpec(role=role, availability=availability),
        description=NodeDescription(hostname=wanted.hostname),
        status=NodeStatus(addr=wanted.addr),
        manager_status=ManagerStatus(addr=f"{wanted.addr}:{wanted.port}") if role is NodeRole.MANAGER else None,
        underlay_addr=wanted.addr,
        data_path_addr=wanted.data_path_addr,
    )


def _join_addr(manager_addr: str) -> str:
    """Returns the address of a manager's join server, which is on the port after ``manager_addr``; empty for an
    empty address.
    """
    host, _, port = manager_addr.rpartition(":")
    return f"{host}:{int(port) + 1}" if host else ""


def _reply(body: msgspec.Struct, status: int = 200) -> web.Response:
    return web.Response(body=msgspec.json.encode(body), status=status, content_type="application/json")
