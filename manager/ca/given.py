"""Validates a root certificate and its key, as an operator supplies them. Pure."""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.roots import certificates_in, extension_of, id_of_key, is_issued_by, key_id

MIN_LIFE = timedelta(days=365)
_CURVES = ("secp256r1", "secp384r1", "secp521r1")
_MIN_RSA_BITS = 2048
_MAX_BYTES = 64 * 1024


def checked_root(cert_pem: bytes, now: datetime) -> bytes:
    """Validates an operator's root certificate, and returns it as normalized PEM.

    Raises InvalidArgument unless it is a single self-signed CA certificate with a subject key identifier, valid
    now and for at least another year.
    """
    try:
        certificates = certificates_in(cert_pem[:_MAX_BYTES])
    except ValueError as exc:
        raise InvalidArgument("the CA certificate cannot be read: it must be in PEM format") from exc
    if len(certificates) != 1:
        raise InvalidArgument("the desired CA certificate cannot contain multiple certificates")
    (root,) = certificates
    constraints = extension_of(root, x509.BasicConstraints)
    identifier = extension_of(root, x509.SubjectKeyIdentifier)
    if constraints is None or not constraints.ca:
        raise InvalidArgument("the CA certificate is not one of a CA: it needs the basic constraint CA:TRUE")
    if not is_issued_by(root, root):
        raise InvalidArgument("the CA certificate must be a root: one that its own key has signed")
    if identifier is None or not identifier.digest:
        raise InvalidArgument("the CA certificate needs a subject key identifier, as nodes find their root by it")
    if root.not_valid_before_utc > now:
        raise InvalidArgument(f"the CA certificate is not valid before {root.not_valid_before_utc:%Y-%m-%d %H:%M}")
    if root.not_valid_after_utc < now + MIN_LIFE:
        raise InvalidArgument("the CA certificate expires too soon: it must be valid for at least a year")
    return root.public_bytes(Encoding.PEM)


def checked_key(key_pem: bytes, cert_pem: bytes) -> bytes:
    """Validates an operator's CA key, and returns it as PKCS #8 PEM.

    Raises InvalidArgument unless the key is unencrypted, is of a supported type and size, and belongs to
    ``cert_pem``.
    """
    try:
        key = load_pem_private_key(key_pem[:_MAX_BYTES], password=None)
    except TypeError as exc:
        raise InvalidArgument("the CA key is encrypted: give it without a passphrase") from exc
    except (ValueError, UnsupportedAlgorithm) as exc:
        raise InvalidArgument("the CA key cannot be read: it must be in PEM format") from exc
    if not (
        (isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in _CURVES)
        or (isinstance(key, rsa.RSAPrivateKey) and key.key_size >= _MIN_RSA_BITS)
    ):
        raise InvalidArgument(
            "the CA key must be a P-256, P-384 or P-521 key, or an RSA key of at least 2048 bits"
        )
    if id_of_key(key.public_key()) != key_id(x509.load_pem_x509_certificate(cert_pem)):
        raise InvalidArgument("the CA key does not belong to the CA certificate")
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
