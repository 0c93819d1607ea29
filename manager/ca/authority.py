"""Creates root certificates and signs nodes' certificates. They are back-dated, so that hosts whose clocks differ
a little accept them.
"""

import ipaddress
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.security.roots import ROOT_BACKDATE
from pyswarm.common.security.tls import MANAGER_OU, WORKER_OU, manager_name, node_name

_BACKDATE = timedelta(hours=1)
_ROOT_LIFE = timedelta(days=20 * 365)
#: The size limit of a certificate request. A request for a P-256 key takes a few hundred bytes.
MAX_CSR_BYTES = 8 * 1024
SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


def create_root(cluster_id: str, now: datetime | None = None, serial: str = "") -> tuple[bytes, bytes]:
    """Returns a new self-signed root certificate and its private key, both as PEM. The certificate's organization
    (O) is the cluster ID.

    A root that replaces another needs a ``serial`` of its own in its name. TLS libraries choose a certificate's
    root by name, and certificates that pyswarm's first release issued do not say which key signed them.
    """
    now = now or datetime.now(UTC)
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.COMMON_NAME, "swarm-ca"),
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, cluster_id),
            *([x509.NameAttribute(NameOID.SERIAL_NUMBER, serial)] if serial else []),
        ]
    )
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - ROOT_BACKDATE)
        .not_valid_after(now + _ROOT_LIFE)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(SIGNS_CERTIFICATES, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return certificate.public_bytes(Encoding.PEM), key.private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )


def cross_sign(old_cert_pem: bytes, old_key_pem: bytes, new_cert_pem: bytes) -> bytes:
    """Cross-signs the new root: returns a CA certificate with the new root's name and key, signed by the old root.

    With this certificate, a node that trusts only the old root can verify the new root
    (``common.security.roots``).
    """
    old, new = (x509.load_pem_x509_certificate(pem) for pem in (old_cert_pem, new_cert_pem))
    builder = (
        x509.CertificateBuilder()
        .subject_name(new.subject)
        .issuer_name(old.subject)
        .public_key(new.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(new.not_valid_before_utc)
        .not_valid_after(new.not_valid_after_utc)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(SIGNS_CERTIFICATES, critical=True)
        .add_extension(_key_identifier(old), critical=False)
    )
    return builder.sign(_signing_key(old_key_pem), hashes.SHA256()).public_bytes(Encoding.PEM)


def sign_node_certificate(
    *,
    root_cert_pem: bytes,
    root_key_pem: bytes,
    csr_pem: bytes,
    node_id: str,
    role: str,
    cluster_id: str,
    life_s: float,
    addr: str = "",
    now: datetime | None = None,
) -> bytes:
    """Returns a PEM certificate, signed by the root, that names the key in ``csr_pem`` as node ``node_id`` with
    ``role``.

    Nothing but the key is taken from the request. A manager's certificate also names ``addr``, because etcd's
    members connect to each other by IP address. Raises InvalidArgument if the request is invalid or is not signed
    by its own key, and FailedPrecondition if ``root_key_pem`` is empty, as when only an external CA has the key.
    """
    public_key = requested_key(csr_pem)
    now = now or datetime.now(UTC)
    root = x509.load_pem_x509_certificate(root_cert_pem)
    usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(node_subject(node_id, role, cluster_id))
        .issuer_name(root.subject)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATE)
        .not_valid_after(now + timedelta(seconds=life_s))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usages, critical=False)
        .add_extension(node_names(node_id, role, cluster_id, addr), critical=False)
        .add_extension(_key_identifier(root), critical=False)
        .sign(_signing_key(root_key_pem), hashes.SHA256())
    )
    return certificate.public_bytes(Encoding.PEM)


def requested_key(csr_pem: bytes) -> ec.EllipticCurvePublicKey:
    """Returns the public key of a PEM certificate signing request.

    Raises InvalidArgument if the request is too large or unreadable, is not signed by its own key, or does not
    hold a P-256 key.
    """
    if len(csr_pem) > MAX_CSR_BYTES:
        raise InvalidArgument(f"the certificate request is too large: at most {MAX_CSR_BYTES} bytes are allowed")
    try:
        request = x509.load_pem_x509_csr(csr_pem)
        if not request.is_signature_valid:
            raise InvalidArgument("the certificate request is not signed by its own key")
        public_key = request.public_key()
    except (ValueError, x509.InvalidVersion, InvalidSignature, UnsupportedAlgorithm) as exc:
        raise InvalidArgument("the certificate request cannot be read") from exc
    if not isinstance(public_key, ec.EllipticCurvePublicKey) or public_key.curve.name != "secp256r1":
        raise InvalidArgument("the certificate request must hold a P-256 key")
    return public_key


def node_subject(node_id: str, role: str, cluster_id: str) -> x509.Name:
    """Returns the subject of a node's certificate, with the node ID as CN, the role as OU, and the cluster ID as
    O.
    """
    return x509.Name(
        [
            x509.NameAttribute(NameOID.COMMON_NAME, node_id),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, MANAGER_OU if role == "manager" else WORKER_OU),
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, cluster_id),
        ]
    )


def node_names(node_id: str, role: str, cluster_id: str, addr: str) -> x509.SubjectAlternativeName:
    """Returns the subject alternative names of a node's certificate: DNS names for its role and for the node, and
    for a manager also the IP address ``addr``, unless ``addr`` is empty.
    """
    manager = role == "manager"
    names: list[x509.GeneralName] = [
        x509.DNSName(manager_name(cluster_id) if manager else f"{WORKER_OU}.{cluster_id}"),
        x509.DNSName(node_name(node_id, cluster_id)),
    ]
    if manager and addr:
        names.append(x509.IPAddress(ipaddress.ip_address(addr)))
    return x509.SubjectAlternativeName(names)


def _signing_key(pem: bytes) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
    if not pem:
        raise FailedPrecondition("an external CA has the key of the swarm's root certificate")
    key = load_pem_private_key(pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise InvalidArgument("the swarm's CA key is neither an elliptic curve key nor an RSA key")
    return key


def _key_identifier(root: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Returns the authority key identifier for certificates that ``root`` signs, copied from the root's subject
    key identifier.

    From Python 3.13 on, certificates without it are refused.
    """
    found = root.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(found.value)
