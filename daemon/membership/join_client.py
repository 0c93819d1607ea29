"""Joins a cluster: verifies a manager against the join token, and then asks it for this node's certificate.

- The managers are tried in the given order. An unavailable manager is skipped, and any other error ends the
  attempt.
- Only the root certificate whose digest is in the token is trusted, and roots that have provably replaced it.
- The token is sent only over a connection that was verified against these roots.
- A manager that is older than the previous release is refused before it gets the token.
- The node's private key is created on this host, and never leaves it.
- Without ``--advertise-addr``, a host with several addresses usually advertises the address from which it reaches
  the managers. ``daemon.addresses.leading_to_managers`` has the exceptions, such as NAT.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable
from pyswarm.common.nodes.control import JoinOptions
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import digest_of, token_digest
from pyswarm.common.security.joining import (
    CERTIFICATE_PATH,
    CertificateReply,
    CertificateRequest,
)
from pyswarm.common.security.roots import roots_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.addresses import DEFAULT_PORT, addrs_for_joining, choose_manager_addrs, host_addresses
from pyswarm.daemon.certificates.join_port import JoinPort, join_endpoint, trusted_roots
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.overlay.api import own_addrs

T = TypeVar("T")


@dataclass(frozen=True)
class JoinResult:
    """The result of joining a cluster: the manager's verified reply, and this node's new TLS identity."""

    reply: CertificateReply
    identity: TLSIdentity


def manager_endpoint(remote_addr: str) -> str:
    """Returns ``host:port`` for the manager's address that a user gives; the port defaults to 2377. Raises
    InvalidArgument for a malformed address.
    """
    host, _, port = join_endpoint(remote_addr).rpartition(":")
    return f"{host}:{int(port) - 1}"


async def choose_joining_addrs(options: JoinOptions) -> tuple[str, str]:
    """Returns the address that a joining host advertises, and its ``ip:port`` to listen on.

    Without ``--advertise-addr``, a host with several addresses usually takes the address that leads to the
    managers. Raises InvalidArgument if an address is invalid or none can be chosen, and Unavailable if no single
    address leads to the managers and no manager answers.
    """
    found = host_addresses()
    if not options.advertise_addr:
        leading = await asyncio.to_thread(addrs_for_joining, found, options.remote_addrs, options.listen_addr)
        if len(leading) == 1:
            return choose_manager_addrs(leading[0].addr, options.listen_addr, found)
        if leading and options.remote_addrs:
            # A wrong address of the manager must not be reported as too many addresses of this host.
            await _ask_managers_in_turn(options.remote_addrs, JoinPort.root)
    return choose_manager_addrs(options.advertise_addr, options.listen_addr, found)


async def join_cluster(
    remote_addrs: Sequence[str],
    token: str,
    *,
    hostname: str,
    addr: str,
    data_path_addr: str = "",
    port: int = 2377,
    availability: str,
    check_data_path_port: Callable[[int], None] = lambda _port: None,
) -> JoinResult:
    """Joins a cluster by asking the managers at ``remote_addrs`` in turn for a certificate. Returns the first
    reply, and the node's new key and certificate.

    The root certificate is fetched first and compared with the digest in the token; the token itself is sent only
    over a connection verified against that root, or a root that has provably replaced it. ``check_data_path_port``
    is called with the swarm's VXLAN port before the token is sent, so this host has not joined if it raises.

    Raises a PyswarmError, for example InvalidArgument for a malformed token or address, PermissionDenied for
    another swarm's token, or Unavailable if no manager answers.
    """
    digest = token_digest(token)
    for remote in remote_addrs:
        join_endpoint(remote)  # raises InvalidArgument
    if not remote_addrs:
        raise InvalidArgument("a manager's address is needed: pyswarm swarm join --token TOKEN HOST:2377")
    key_pem, csr_pem = new_key_and_request()
    request = CertificateRequest(
        token=token,
        csr_pem=csr_pem.decode(),
        hostname=hostname,
        addr=addr,
        port=port,
        availability=availability,
        reads=SCHEMA,
        data_path_addr=data_path_addr,
        local_addrs=tuple(sorted(own_addrs())),
    )

    async def ask_for_certificate(join_port: JoinPort) -> JoinResult:
        root = await join_port.root()
        # Only the certificate with the token's digest is believed, whatever else the answer has.
        known = [cert for cert in roots_in(root.root_ca_pem.encode()) if digest_of(cert) == digest]
        if not known:
            raise PermissionDenied(
                f"the manager at {join_port.shown} belongs to another cluster than this token, or its root "
                "certificate was replaced since (the root certificate does not match the token's digest)"
            )
        if root.reads < previous_release.FORMAT:
            raise FailedPrecondition(
                f"the manager at {join_port.shown} runs a pyswarm older than {previous_release.VERSION}: upgrade "
                "the swarm first. This release's 'pyswarm swarm upgrade' prints the commands for that",
                ErrorCause.RELEASE_TOO_OLD,
            )
        check_data_path_port(root.data_path_port)
        trusted = trusted_roots(root, known)
        reply = await join_port.ask(CERTIFICATE_PATH, request, CertificateReply, trusted, root.cluster_id)
        identity = TLSIdentity(reply.root_ca_pem.encode(), reply.certificate_pem.encode(), key_pem)
        return JoinResult(reply, identity)

    return await _ask_managers_in_turn(remote_addrs, ask_for_certificate)


async def _ask_managers_in_turn(remote_addrs: Sequence[str], ask: Callable[[JoinPort], Awaitable[T]]) -> T:
    """Calls ``ask`` with a client for each manager's HTTPS port for joining, one after another, and returns the
    first result.

    A manager for which ``ask`` raises Unavailable is skipped. If all are skipped, the last failure is raised.
    """
    failure = Unavailable("no manager answered")
    async with JoinPort.session() as session:
        for remote in remote_addrs:
            try:
                return await ask(JoinPort(session, remote))
            except Unavailable as exc:
                failure = _with_usual_port(exc, remote)
    raise failure


def _with_usual_port(failure: Unavailable, remote: str) -> Unavailable:
    """Returns ``failure``, extended by a hint to try the default port if ``remote`` has another port. The user may
    have given one of the manager's other ports by mistake.
    """
    host, _, port = manager_endpoint(remote).rpartition(":")
    if int(port) == DEFAULT_PORT:
        return failure
    return Unavailable(f"{failure}; managers listen on port {DEFAULT_PORT} by default: try {host}:{DEFAULT_PORT}")
