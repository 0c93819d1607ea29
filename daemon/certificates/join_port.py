"""The client of the managers' join port, which serves hosts without a valid certificate by HTTPS with JSON.

The manager is authenticated by its TLS certificate. The host is authenticated by what its request contains: a join
token, or a signature with its old key.
"""

import asyncio
import ssl
from collections.abc import Iterable
from typing import TypeVar

import aiohttp
import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.errors import (
    InvalidArgument,
    PermissionDenied,
    PyswarmError,
    Unavailable,
    error_from_code,
)
from pyswarm.common.security.joining import ROOT_PATH, ErrorReply, RootReply
from pyswarm.common.security.roots import root_ids, roots_in, succeeds
from pyswarm.common.security.tls import client_context, manager_name
from pyswarm.common.text import is_number
from pyswarm.daemon.certificates.join_failures import ONLY_IPV4, explain_failure

T = TypeVar("T", bound=msgspec.Struct)

CONNECT_TIMEOUT_S = 5.0
REQUEST_TIMEOUT_S = 25.0
LEADER_WAIT_S = LONGEST_ELECTION_S + 3.0
MAX_REPLY_BYTES = 1024 * 1024


def join_endpoint(remote_addr: str) -> str:
    """Returns the ``host:port`` at which nodes join, for the manager's address that a user gives. Its port is the
    given port plus one: ``ip:2377`` and ``ip`` both yield ``ip:2378``.

    Raises InvalidArgument for a malformed address.
    """
    host, colon, port = remote_addr.rpartition(":")
    is_bracketed = host.startswith("[") and host.endswith("]")
    if ":" in host and "/" not in host and not is_bracketed:
        raise InvalidArgument(f'invalid manager address "{remote_addr}": {ONLY_IPV4}')
    if not colon:
        host, port = remote_addr, "2377"
    if not host or "/" in host or not is_number(port) or len(port) > 5 or not 0 < int(port) < 65535:
        raise InvalidArgument(f'invalid manager address "{remote_addr}": it must look like 192.0.2.1:2377')
    return f"{host}:{int(port) + 1}"


class JoinPort:
    """A client for one manager's join port, the HTTPS port at which hosts without a valid certificate ask for one.
    ``shown`` is the manager's address as users know it, for messages.
    """

    def __init__(self, session: aiohttp.ClientSession, remote_addr: str) -> None:
        self._session = session
        self.shown = remote_addr
        self._endpoint = join_endpoint(remote_addr)

    @staticmethod
    def session() -> aiohttp.ClientSession:
        """Returns a new HTTP session with the timeouts for requests to a manager's join port, at which hosts ask
        for certificates.
        """
        limits = aiohttp.ClientTimeout(total=REQUEST_TIMEOUT_S, sock_connect=CONNECT_TIMEOUT_S)
        return aiohttp.ClientSession(timeout=limits, trust_env=False)

    async def root(self) -> RootReply:
        """Fetches the swarm's root certificates from the manager.

        The manager is not verified yet, so nothing secret is sent, and the reply proves nothing by itself. A
        response without readable root certificates raises Unavailable, even if it is a refusal, because it could
        come from anybody.
        """
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        unverified.verify_mode = ssl.CERT_NONE
        _, body = await self._exchange("GET", self._endpoint, ROOT_PATH, unverified)
        try:
            root = msgspec.json.decode(body, type=RootReply)
            for pem in (root.root_ca_pem, root.roots_pem, *root.successors):
                root_ids(pem.encode())
        except (*UNREADABLE_DATA, ValueError, UnsupportedAlgorithm) as exc:
            raise Unavailable(f"what answers at {self.shown} is not a pyswarm manager") from exc
        return root

    async def ask(
        self,
        path: str,
        request: msgspec.Struct,
        answer: type[T],
        roots: Iterable[x509.Certificate],
        cluster_id: str,
    ) -> T:
        """Posts ``request`` to ``path`` on the leader, and returns the reply decoded as the type ``answer``.

        The connections are verified against the root certificates ``roots``. The method follows a manager's
        redirection to the leader, and retries for about ``LEADER_WAIT_S`` while the manager answers that there is
        no leader, that it is unavailable, or that the outcome is unknown. For any other refusal, the PyswarmError
        that the manager names is raised.
        """
        context = client_context(roots)
        body, endpoint = msgspec.json.encode(request), self._endpoint
        deadline = asyncio.get_running_loop().time() + LEADER_WAIT_S
        while True:
            status, text = await self._exchange("POST", endpoint, path, context, body, manager_name(cluster_id))
            if status == 200:
                try:
                    return msgspec.json.decode(text, type=answer)
                except UNREADABLE_DATA as exc:
                    raise Unavailable(f"the manager at {self.shown} sent a response that cannot be read") from exc
            refusal = _error_reply(text)
            waiting = refusal is not None and refusal.code in ("not_leader", "unavailable", "outcome_unknown")
            if refusal is None or not waiting or asyncio.get_running_loop().time() > deadline:
                raise _error_from_response(text, self.shown)
            if refusal.leader:
                endpoint = refusal.leader
            else:
                await asyncio.sleep(0.3)  # An election is under way, and no event announces its end.

    async def _exchange(
        self,
        method: str,
        endpoint: str,
        path: str,
        context: ssl.SSLContext,
        body: bytes | None = None,
        server_name: str | None = None,
    ) -> tuple[int, bytes]:
        """Sends one request, and returns the status and the body of the response. A failure raises an error that
        names its likely cause.
        """
        shown = self.shown
        who = f"the manager at {shown}"
        if endpoint != self._endpoint:
            who = f"the leader at {endpoint.rpartition(':')[0]}, which {who} has named,"
        try:
            async with self._session.request(
                method,
                f"https://{endpoint}{path}",
                data=body,
                ssl=context,
                server_hostname=server_name,
                allow_redirects=False,
            ) as response:
                return response.status, await _read_limited_body(response, shown)
        except (aiohttp.ClientError, OSError) as exc:
            raise await explain_failure(exc, who, endpoint) from exc


def trusted_roots(reply: RootReply, known: Iterable[x509.Certificate]) -> tuple[x509.Certificate, ...]:
    """Returns the root certificates in a manager's reply that are among the ``known`` roots, or have provably
    replaced a known root. The proof is a chain of certificates in the reply, in which each old root has signed the
    next root's key.

    Raises PermissionDenied when there is no such root.
    """
    successors = [roots_in(pem.encode())[0] for pem in reply.successors]
    named, known = roots_in(reply.roots_pem.encode()), tuple(known)
    if found := tuple(root for root in named if succeeds(root, known, successors)):
        return found
    raise PermissionDenied("the manager's root certificate is not the successor of one that this host trusts")


async def _read_limited_body(response: aiohttp.ClientResponse, shown: str) -> bytes:
    """Reads the body of a response. Raises Unavailable if the body exceeds ``MAX_REPLY_BYTES``."""
    body = bytearray()
    async for chunk in response.content.iter_chunked(64 * 1024):
        body += chunk
        if len(body) > MAX_REPLY_BYTES:
            raise Unavailable(f"what answers at {shown} is not a pyswarm manager")
    return bytes(body)


def _error_reply(body: bytes) -> ErrorReply | None:
    try:
        return msgspec.json.decode(body, type=ErrorReply)
    except UNREADABLE_DATA:
        return None


def _error_from_response(body: bytes, shown: str) -> PyswarmError:
    """Returns the error to raise for the body of a failed response."""
    reply = _error_reply(body)
    if reply is None:
        return Unavailable(f"what answers at {shown} is not a pyswarm manager")
    if reply.code == "not_leader":
        return Unavailable(f"the swarm at {shown} has no leader at the moment; try again")
    return error_from_code(reply.code, reply.message)
