"""Keys and certificates of domains, to and from PEM."""

from collections.abc import Sequence
from typing import cast

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import NameOID

from pyswarm.common.types.domain_certificate import CertifiedKey


def new_key() -> ec.EllipticCurvePrivateKey:
    """Returns a new P-256 private key."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Returns a private key as unencrypted PKCS #8 in PEM."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def load_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Loads a private key from PEM. It must be an elliptic curve key, as ``new_key`` makes them."""
    return cast(ec.EllipticCurvePrivateKey, load_pem_private_key(pem, password=None))


def certified_key(chain: Sequence[x509.Certificate], key: bytes) -> CertifiedKey:
    """Returns a certificate chain and its PEM key in the form in which they are stored, with the leaf's issuer and
    validity. The chain is encoded again, so that no text which a CA or a user has put between the certificates
    reaches the proxies.
    """
    return CertifiedKey(
        chain=b"".join(certificate.public_bytes(Encoding.PEM) for certificate in chain),
        key=key,
        issuer=_issuer_name(chain[0].issuer),
        not_before=chain[0].not_valid_before_utc,
        not_after=chain[0].not_valid_after_utc,
    )


def _issuer_name(issuer: x509.Name) -> str:
    """Returns an issuer's name for display, such as ``Let's Encrypt R11``: the organization and the common name,
    or only the common name if that contains the organization.
    """
    organization, common_name = (
        " ".join(str(attribute.value) for attribute in issuer.get_attributes_for_oid(oid))
        for oid in (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    )
    return common_name if organization in common_name else f"{organization} {common_name}".strip()
