"""The CA: the content of a node's certificate, and whose key it certifies."""

import ipaddress
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity, identity_of
from pyswarm.manager.access.users.authority import create_authority
from pyswarm.manager.ca import create_root, sign_node_certificate
from pyswarm.manager.resources.domains import local_ca

NOW = datetime(2026, 5, 1, tzinfo=UTC)
ROOT, ROOT_KEY = create_root("cluster1", NOW)


def certificate(role: str, csr: bytes | None = None) -> x509.Certificate:
    """A certificate of node1."""
    pem = sign_node_certificate(
        root_cert_pem=ROOT,
        root_key_pem=ROOT_KEY,
        csr_pem=csr or new_key_and_request()[1],
        node_id="node1",
        role=role,
        cluster_id="cluster1",
        life_s=3600.0,
        addr="192.0.2.7",
        now=NOW,
    )
    return x509.load_pem_x509_certificate(pem)


@pytest.mark.parametrize("role", ["manager", "worker"])
def test_subject_says_node_role_and_cluster(role: str) -> None:
    peer = identity_of(certificate(role))
    assert (peer.node_id, peer.role, peer.cluster_id) == ("node1", role, "cluster1")


def test_certificates_of_managers_and_workers_have_their_own_names() -> None:
    names = certificate("manager").extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["swarm-manager.cluster1", "node1.cluster1"]
    assert names.get_values_for_type(x509.IPAddress) == [ipaddress.ip_address("192.0.2.7")]
    worker = certificate("worker").extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert worker.get_values_for_type(x509.DNSName) == ["swarm-worker.cluster1", "node1.cluster1"]
    assert worker.get_values_for_type(x509.IPAddress) == []


def test_a_certificate_is_back_dated_and_signed_by_the_root() -> None:
    cert = certificate("worker")
    assert cert.not_valid_before_utc == NOW - timedelta(hours=1)
    assert cert.not_valid_after_utc == NOW + timedelta(hours=1)
    cert.verify_directly_issued_by(x509.load_pem_x509_certificate(ROOT))


def test_a_certificate_names_the_key_that_signed_it() -> None:
    root = x509.load_pem_x509_certificate(ROOT).extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    named = certificate("worker").extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    assert named.value.key_identifier == root.value.digest


def test_only_the_key_is_taken_from_the_request() -> None:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    with pytest.raises(InvalidArgument, match="P-256"):
        certificate("worker", request.public_bytes(Encoding.PEM))


@pytest.mark.parametrize(
    "csr", [b"x", b"-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"]
)
def test_an_invalid_certificate_request_is_refused(csr: bytes) -> None:
    with pytest.raises(InvalidArgument, match="cannot be read"):
        certificate("worker", csr)


@pytest.mark.parametrize("create", [create_root, create_authority, local_ca.create_root])
def test_a_root_is_valid_after_the_correction_of_a_clock_that_was_ahead(
    create: Callable[[str, datetime], tuple[bytes, bytes]],
) -> None:
    root, _ = create("cluster1", NOW + timedelta(days=300))
    assert x509.load_pem_x509_certificate(root).not_valid_before_utc < NOW


def test_the_root_certificate_identifies_no_node() -> None:
    with pytest.raises(PermissionDenied):
        identity_of(x509.load_pem_x509_certificate(ROOT))


def test_a_key_is_in_no_repr() -> None:
    assert "SECRET" not in repr(TLSIdentity(b"ca", b"cert", b"SECRET"))


def test_a_huge_request_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="too large"):
        certificate("worker", new_key_and_request()[1] + b"\n" * 10_000)
