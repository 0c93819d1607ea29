"""The users' CA: signs the certificates of users, and the server certificates with which managers serve the API to
users.
"""

import ipaddress
from collections.abc import Sequence
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyswarm.common.security.roots import ROOT_BACKDATE
from pyswarm.manager.ca.authority import SIGNS_CERTIFICATES, requested_key

#: How long before its creation a certificate is valid, so that a host whose clock is a little behind accepts it.
_BACKDATE = timedelta(hours=1)
_ROOT_LIFE = timedelta(days=20 * 365)
_ROOT_NAME = "pyswarm users"


def create_authority(cluster_id: str, now: datetime) -> tuple[bytes, bytes]:
    """Creates a CA for users, and returns its certificate and its private key in PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name(_ROOT_NAME, cluster_id)
    certificate = (
        _builder(name, name, key.public_key(), key, now - ROOT_BACKDATE, now + _ROOT_LIFE)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(SIGNS_CERTIFICATES, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return certificate.public_bytes(Encoding.PEM), key_pem


def certify(
    ca: tuple[bytes, bytes],
    csr_pem: bytes,
    name: str,
    cluster_id: str,
    *,
    now: datetime,
    life: timedelta,
    served_at: Sequence[str] = (),
) -> x509.Certificate:
    """Returns a certificate for the key in the signing request ``csr_pem``. ``ca`` is the signer's certificate and
    key in PEM.

    With names and addresses in ``served_at`` it is a server's certificate, and otherwise a user's client
    certificate. Raises InvalidArgument unless the request is readable, not too large, and signed by the P-256 key
    that it holds.
    """
    public_key = requested_key(csr_pem)
    root, root_key = x509.load_pem_x509_certificate(ca[0]), load_pem_private_key(ca[1], password=None)
    if not isinstance(root_key, ec.EllipticCurvePrivateKey):
        raise TypeError("the authority's key is not one of an elliptic curve")
    usage = ExtendedKeyUsageOID.SERVER_AUTH if served_at else ExtendedKeyUsageOID.CLIENT_AUTH
    builder = (
        _builder(_name(name, cluster_id), root.subject, public_key, root_key, now - _BACKDATE, now + life)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    )
    if served_at:
        names = x509.SubjectAlternativeName([_general_name(text) for text in served_at])
        builder = builder.add_extension(names, critical=False)
    return builder.sign(root_key, hashes.SHA256())


def _name(name: str, cluster_id: str) -> x509.Name:
    return x509.Name(
        [x509.NameAttribute(NameOID.COMMON_NAME, name), x509.NameAttribute(NameOID.ORGANIZATION_NAME, cluster_id)]
    )


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    public_key: ec.EllipticCurvePublicKey,
    signer: ec.EllipticCurvePrivateKey,
    begin: datetime,
    end: datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
        # Python 3.13 refuses certificates that do not name their signer's key.
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )


def _general_name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)
