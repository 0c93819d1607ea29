"""Reads a user's own certificate for domains: one PEM text with a chain and its key, in any order. Pure."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.roots import certificates_in, extension_of, id_of_key, key_id
from pyswarm.common.text import abridged, excerpt

#: A chain and its key have to fit into one command of haproxy's runtime API.
MAX_CHAIN_BYTES = 20 * 1024
_RSA_BITS = range(2048, 8193)
_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
#: The smallest elliptic curve that OpenSSL's security level 2 accepts in any certificate of a chain. For RSA it
#: requires 2048 bits.
_MIN_CURVE_BITS = 224
_BLOCK = re.compile(r"-----BEGIN ([A-Z ]{1,40})-----([^-]*)-----END \1-----")


class OwnCertificate(NamedTuple):
    """A user's own certificate chain for domains, with its private key in PEM. ``chain`` begins with the
    certificate of that key.
    """

    chain: tuple[x509.Certificate, ...]
    key: bytes


def read_own_certificate(data: bytes, names: Iterable[str]) -> OwnCertificate:
    """Parses a secret with a user's own certificate chain and private key, and returns them.

    Raises InvalidArgument if the chain or the key is unreadable or unsuitable for the proxy, or if the certificate
    does not cover all ``names``. An expired certificate is accepted. The message is meant to follow the words "the
    secret", and has nothing of the key.
    """
    # PEM is ASCII, so without its zero bytes UTF-16 reads the same. A secret may join files of both encodings.
    text = data.replace(b"\0", b"").decode("ascii", errors="ignore")
    if "ENCRYPTED" in text:
        raise InvalidArgument("has an encrypted key: remove its passphrase with openssl pkey")
    blocks = [(kind, _block(kind, body)) for kind, body in _BLOCK.findall(text)]
    key = _key([block for kind, block in blocks if kind.endswith("PRIVATE KEY")])
    chain = _chain([block for kind, block in blocks if kind == "CERTIFICATE"], id_of_key(key.public_key()))
    alternatives = extension_of(chain[0], x509.SubjectAlternativeName)
    covered = [name.lower() for name in alternatives.get_values_for_type(x509.DNSName)] if alternatives else []
    for name in names:
        if name not in covered and f"*.{name.partition('.')[2]}" not in covered:
            found = excerpt(abridged(covered)) or "no DNS name (subjectAltName)"
            raise InvalidArgument(f"has a certificate for {found}, not for {name}")
    return OwnCertificate(chain, key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def _block(kind: str, body: str) -> bytes:
    return "\n".join((f"-----BEGIN {kind}-----", *body.split(), f"-----END {kind}-----", "")).encode()


def _key(blocks: list[bytes]) -> rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey:
    if len(blocks) != 1:
        raise InvalidArgument(f"has {len(blocks) or 'no'} private keys: give one, and its chain, in PEM")
    try:
        # Validating a large RSA key would block for seconds, and nothing here computes with it.
        key = load_pem_private_key(blocks[0], password=None, unsafe_skip_rsa_key_validation=True)
    except (ValueError, TypeError, UnsupportedAlgorithm) as exc:
        raise InvalidArgument("has a private key that cannot be read") from exc
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size in _RSA_BITS:
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, _CURVES):
        return key
    raise InvalidArgument("has an unsupported key: use RSA with 2048 to 8192 bits, P-256, P-384 or P-521")


def _chain(blocks: list[bytes], key: str) -> tuple[x509.Certificate, ...]:
    """Parses and checks the PEM blocks of a chain, and returns the certificates, beginning with the one for the
    key with this ID. Raises InvalidArgument.
    """
    pem = b"".join(dict.fromkeys(blocks))
    if not pem:
        raise InvalidArgument("has no certificate: give the chain and its key in PEM")
    if len(pem) > MAX_CHAIN_BYTES:
        raise InvalidArgument(f"has a chain of {len(pem)} bytes, at most {MAX_CHAIN_BYTES} are allowed")
    try:
        certificates = certificates_in(pem)
        leaf = next((certificate for certificate in certificates if key_id(certificate) == key), None)
        for certificate in certificates:
            _check(certificate)
    except (ValueError, TypeError, UnsupportedAlgorithm) as exc:
        raise InvalidArgument("has a certificate that cannot be read") from exc
    if leaf is None:
        raise InvalidArgument("has no certificate that belongs to its private key")
    return (leaf, *(certificate for certificate in certificates if certificate is not leaf))


def _check(certificate: x509.Certificate) -> None:
    """Raises InvalidArgument if a certificate of a chain is never valid, or has a key or signature that is too
    weak for haproxy to load the chain.

    The library parses the subject, the issuer and the dates only when they are read. So this function also raises
    the library's errors, such as ValueError, if those are malformed, before other code meets them.
    """
    which = f'"{excerpt(certificate.subject.rfc4514_string())}"'
    if certificate.not_valid_after_utc < certificate.not_valid_before_utc:
        raise InvalidArgument(f"has a certificate that is never valid, {which}")
    advice = "remove it from the chain, or get a new one"
    key = certificate.public_key()
    if (isinstance(key, rsa.RSAPublicKey) and key.key_size < _RSA_BITS.start) or (
        isinstance(key, ec.EllipticCurvePublicKey) and key.key_size < _MIN_CURVE_BITS
    ):
        raise InvalidArgument(f"has a certificate with a key of only {key.key_size} bits, {which}: {advice}")
    # Nobody verifies a root's signature, and some that are still in use have SHA-1.
    digest = None if certificate.issuer == certificate.subject else certificate.signature_hash_algorithm
    if isinstance(digest, hashes.SHA1 | hashes.MD5):
        raise InvalidArgument(f"has a certificate that is signed with {digest.name.upper()}, {which}: {advice}")
