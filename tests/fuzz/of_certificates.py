"""What is sent to join a swarm and to return to it, and certificates."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import cache
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from msgspec.structs import replace

from fuzz.target import NOW, Target
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PermissionDenied, PyswarmError
from pyswarm.common.security import join_token, tls
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.joining import ReturnRequest, RootReply, return_proof_text
from pyswarm.common.security.roots import certificates_in, id_of_key, roots_in
from pyswarm.common.types import Cluster, JoinTokens, Node, NodeRole
from pyswarm.daemon.certificates.join_port import JoinPort, trusted_roots
from pyswarm.manager.ca import create_root, sign_node_certificate
from pyswarm.manager.ca.authority import node_names, node_subject, requested_key
from pyswarm.manager.ca.external import CertificateSubject, certificate_from
from pyswarm.manager.ca.returning import proven_certificate, returning_node
from pyswarm.manager.cluster.membership.joining import decode_request, new_member, role_of_token
from pyswarm.manager.consensus.state.view import LiveView


@cache
def root() -> tuple[bytes, bytes]:
    """A CA."""
    return create_root("cluster")


@cache
def cluster() -> Cluster:
    """A cluster with join tokens."""
    tokens = JoinTokens(worker=join_token.new_join_token(root()[0]), manager=join_token.new_join_token(root()[0]))
    return Cluster(id="cluster", join_tokens=tokens)


def joining() -> list[bytes]:
    """What a host sends to join."""
    request = {
        "token": cluster().join_tokens.worker,
        "csr_pem": new_key_and_request()[1].decode(),
        "hostname": "h1",
    }
    return [json.dumps({**request, "addr": "10.0.0.1", "port": 2377, "availability": "active"}).encode()]


def join(data: bytes) -> None:
    """The manager's side of joining, up to the new node."""
    wanted = decode_request(data)
    role_of_token(cluster(), wanted.token)
    new_member(wanted, NodeRole.WORKER)
    sign(wanted.csr_pem.encode())


def sign(data: bytes) -> bytes:
    """Signs a certificate request."""
    certificate, key = root()
    signed = sign_node_certificate(
        root_cert_pem=certificate,
        root_key_pem=key,
        csr_pem=data,
        node_id="n1",
        role="worker",
        cluster_id="c",
        life_s=3600.0,
    )
    assert tls.identity_of(x509.load_pem_x509_certificate(signed)).node_id == "n1"
    return signed


def read_certificate(data: bytes) -> None:
    """Reads the identity in a certificate that TLS has accepted."""
    try:
        (certificate,) = certificates_in(data)
    except ValueError:
        return
    tls.identity_of(certificate)


def returning() -> list[bytes]:
    """What a member sends whose certificate is no longer accepted."""
    key, csr = new_key_and_request()
    request = ReturnRequest(sign(csr).decode(), new_key_and_request()[1].decode(), "")
    return [msgspec.json.encode(proved(request, key))]


def proved(request: ReturnRequest, key_pem: bytes) -> ReturnRequest:
    """The request with the signature of this key."""
    key = load_pem_private_key(key_pem, password=None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    proof = key.sign(return_proof_text("c", request.csr_pem), ec.ECDSA(hashes.SHA256()))
    return replace(request, proof=base64.b64encode(proof).decode())


def let_return(data: bytes) -> None:
    """The manager's side, up to the new certificate. Whoever has a key can prove anything with it."""
    try:
        request = msgspec.json.decode(data, type=ReturnRequest)
    except UNREADABLE_DATA:
        return
    view, key_pem = LiveView(), new_key_and_request()[0]
    view.clusters.put(Cluster(id="c", root_ca_cert=root()[0]))
    view.nodes.put(Node(id="n1", readmit_until=NOW + timedelta(hours=1)))
    for given in (request, proved(request, key_pem)):
        try:
            returning_node(view, proven_certificate("c", given), NOW)
            sign(given.csr_pem.encode())
        except PyswarmError:
            continue


class Answering:
    """Stands for a session of aiohttp, and answers each request with the same body."""

    status = 200

    def __init__(self, body: bytes) -> None:
        self.content, self._body = self, body

    @asynccontextmanager
    async def request(self, *_asked: object, **_options: object) -> AsyncIterator["Answering"]:
        yield self

    async def iter_chunked(self, _size: int) -> AsyncIterator[bytes]:
        yield self._body


def roots() -> list[bytes]:
    """A manager's answer to whoever asks for the swarm's root."""
    pem = root()[0].decode()
    return [msgspec.json.encode(RootReply(pem, roots_pem=pem, successors=(pem,), cluster_id="cluster"))]


def believe(data: bytes) -> None:
    """What anybody may answer to a node that asks for the swarm's root."""
    session: Any = Answering(data)
    reply = asyncio.run(JoinPort(session, "192.0.2.1:2377").root())
    trusted_roots(reply, roots_in(root()[0]))


@cache
def wanted() -> CertificateSubject:
    """A certificate that an external CA is asked for."""
    csr = new_key_and_request()[1]
    return CertificateSubject(
        csr_pem=csr,
        root=roots_in(root()[0])[0],
        key=id_of_key(requested_key(csr)),
        subject=node_subject("n1", "worker", "c"),
        names=node_names("n1", "worker", "c", ""),
    )


def signed() -> list[bytes]:
    """An external CA's answers."""
    answer = {"success": True, "result": {"certificate": sign(wanted().csr_pem).decode()}, "errors": []}
    return [json.dumps(answer).encode()]


TARGETS: dict[str, Target] = {
    "joining": Target(join, joining, form="json", share=1),
    "return": Target(let_return, returning, form="json", share=1),
    "root-reply": Target(believe, roots, form="json", share=1),
    "ca-answer": Target(lambda text: certificate_from(text, wanted()), signed, (ValueError,), "json", share=2),
    "certificate-request": Target(sign, lambda: [new_key_and_request()[1]], share=1),
    "certificate": Target(read_certificate, lambda: [sign(new_key_and_request()[1])], (PermissionDenied,)),
}
