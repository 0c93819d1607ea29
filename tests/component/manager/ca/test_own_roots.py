"""Nodes accept certificates of every kind of root that an operator may bring."""

import asyncio
import time
from datetime import UTC, datetime, timedelta

import grpc.aio
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.roots import roots_in, succeeds
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import timestamp
from pyswarm.manager.ca.authority import create_root, cross_sign, sign_node_certificate
from pyswarm.manager.ca.given import checked_key, checked_root

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


def own_root(key: Key) -> tuple[bytes, bytes]:
    """A root as other programs make it, and its key in their usual form."""
    name, now = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Example Root")]), datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=3650))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    text = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    return certificate.public_bytes(Encoding.PEM), text


def identity(root: bytes, key: bytes, role: str) -> TLSIdentity:
    own_key, csr = new_key_and_request()
    certificate = sign_node_certificate(
        root_cert_pem=root, root_key_pem=key, csr_pem=csr, node_id="n1", role=role, cluster_id="c1", life_s=3600.0
    )
    return TLSIdentity(root, certificate, own_key)


@pytest.mark.parametrize(
    "key",
    [
        ec.generate_private_key(ec.SECP256R1()),
        ec.generate_private_key(ec.SECP384R1()),
        ec.generate_private_key(ec.SECP521R1()),
        rsa.generate_private_key(65537, 2048),
    ],
    ids=["P-256", "P-384", "P-521", "RSA"],
)
async def test_nodes_with_certificates_of_ones_own_root_talk_to_each_other(key: Key) -> None:
    given, given_key = own_root(key)
    root = checked_root(given, timestamp(time.time()))
    root_key = checked_key(given_key, root)
    server = grpc.aio.server()
    port = server.add_secure_port("127.0.0.1:0", identity(root, root_key, "manager").server_credentials())
    await server.start()
    async with identity(root, root_key, "worker").channel(f"127.0.0.1:{port}") as channel:
        await asyncio.wait_for(channel.channel_ready(), 10)
    await server.stop(None)
    # Its successor is vouched for by its key.
    later, _ = create_root("c1", serial="later")
    assert succeeds(roots_in(later)[0], roots_in(root), roots_in(cross_sign(root, root_key, later)))


def test_a_weak_key_is_refused() -> None:
    given, given_key = own_root(rsa.generate_private_key(65537, 1024))  # noqa: S505 - it is to be refused
    with pytest.raises(InvalidArgument, match="an RSA key of at least 2048 bits"):
        checked_key(given_key, given)
