"""The root certificates that a node trusts, and how it verifies their successor. Pure.

What a node trusts is one PEM text. There are two roots in it while the swarm's root is being replaced, and the
node's own certificate should come from the first.
"""

import hashlib
from collections.abc import Iterable, Sequence
from datetime import timedelta
from functools import lru_cache
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

T = TypeVar("T", bound=x509.ExtensionType)

#: A root that is made while the clock is ahead has to be valid after the correction, as nothing can replace it.
ROOT_BACKDATE = timedelta(days=365)
#: Enough of a SHA-256 that nobody finds a second key with the same id.
_ID_CHARS = 40


def id_of_key(key: CertificatePublicKeyTypes) -> str:
    """Names a public key."""
    encoded = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(encoded).hexdigest()[:_ID_CHARS]


def key_id(certificate: x509.Certificate) -> str:
    """Names the key that a certificate is for."""
    return id_of_key(certificate.public_key())


def certificates_in(pem: bytes) -> tuple[x509.Certificate, ...]:
    """The certificates in a PEM text. Raises ValueError when there is none, or one cannot be read."""
    try:
        return tuple(x509.load_pem_x509_certificates(pem))
    except x509.InvalidVersion as exc:
        raise ValueError(str(exc)) from exc


#: The same of root certificates, which are looked at often.
roots_in = lru_cache(maxsize=64)(certificates_in)


def extension_of(certificate: x509.Certificate, kind: type[T]) -> T | None:
    """An extension of a certificate that somebody else made; None if it is not there, or cannot be read."""
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        return None


def root_ids(pem: bytes) -> tuple[str, ...]:
    """The ids of the keys of the roots in a PEM text."""
    return tuple(key_id(root) for root in roots_in(pem))


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Whether the issuer's key signed the certificate in the issuer's name."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def issuer_among(certificate: x509.Certificate, roots: Iterable[x509.Certificate]) -> str:
    """The id of the root that issued a certificate; empty if none of them did."""
    return next((key_id(root) for root in roots if is_issued_by(certificate, root)), "")


def succeeds(
    root: x509.Certificate, trusted: Iterable[x509.Certificate], successors: Sequence[x509.Certificate]
) -> bool:
    """Whether ``root`` is a trusted root, or took the place of one.

    Each time a root is replaced, the old one's key signs a certificate for the new one's. ``successors`` are these
    certificates, oldest first.
    """
    known = list(trusted)
    for successor in successors:
        if any(is_issued_by(successor, issuer) for issuer in known):
            known.append(successor)
    return any((key_id(each), each.subject) == (key_id(root), root.subject) for each in known)
