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

#: How long before its creation a root certificate becomes valid. A root that is made while the clock is ahead has
#: to be valid after the clock is corrected, or no certificate from that root would be accepted.
ROOT_BACKDATE = timedelta(days=365)
#: Enough of a SHA-256 that nobody finds a second key with the same id.
_ID_CHARS = 40


def id_of_key(key: CertificatePublicKeyTypes) -> str:
    """Returns the ID of a public key, which is the first 40 hex digits of its SHA-256."""
    encoded = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(encoded).hexdigest()[:_ID_CHARS]


def key_id(certificate: x509.Certificate) -> str:
    """Returns the ID of the public key in a certificate, which is the first 40 hex digits of the key's SHA-256."""
    return id_of_key(certificate.public_key())


def certificates_in(pem: bytes) -> tuple[x509.Certificate, ...]:
    """Parses the certificates in a PEM text. Raises ValueError if there is none, or one cannot be read."""
    try:
        return tuple(x509.load_pem_x509_certificates(pem))
    except x509.InvalidVersion as exc:
        raise ValueError(str(exc)) from exc


#: ``certificates_in`` with a cache, for root certificates, which are parsed often.
roots_in = lru_cache(maxsize=64)(certificates_in)


def extension_of(certificate: x509.Certificate, kind: type[T]) -> T | None:
    """Returns the value of a certificate's extension of this kind. Returns None if the extension is missing or
    cannot be read, as may happen in a certificate that somebody else made.
    """
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        return None


def root_ids(pem: bytes) -> tuple[str, ...]:
    """Returns the ID of the key of each root certificate in a PEM text."""
    return tuple(key_id(root) for root in roots_in(pem))


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Returns whether the certificate names ``issuer`` as its issuer, and is signed with that issuer's key."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def issuer_among(certificate: x509.Certificate, roots: Iterable[x509.Certificate]) -> str:
    """Returns the key ID of the root that has issued the certificate, or "" if none of ``roots`` has."""
    return next((key_id(root) for root in roots if is_issued_by(certificate, root)), "")


def succeeds(
    root: x509.Certificate, trusted: Iterable[x509.Certificate], successors: Sequence[x509.Certificate]
) -> bool:
    """Returns whether ``root`` is one of the ``trusted`` roots, or has provably replaced one of them.

    When a root is replaced, the old root's key signs a certificate for the new root's key, provided that the
    managers have the old key. ``successors`` are these certificates, the oldest first.
    """
    known = list(trusted)
    for successor in successors:
        if any(is_issued_by(successor, issuer) for issuer in known):
            known.append(successor)
    return any((key_id(certificate), certificate.subject) == (key_id(root), root.subject) for certificate in known)
