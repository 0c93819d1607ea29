"""Join tokens in Docker's format: ``SWMTKN-1-<digest of the root certificate>-<secret>``, both in base 36."""

import hashlib
import hmac
import re
import secrets

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import base36

_DIGEST_LENGTH = 50
_SECRET_LENGTH = 25
_TOKEN = re.compile(rf"SWMTKN-1-([0-9a-z]{{{_DIGEST_LENGTH}}})-([0-9a-z]{{{_SECRET_LENGTH}}})")


def root_digest(root_ca_pem: bytes) -> str:
    """Returns the digest that join tokens have of a root certificate in PEM: the SHA-256 of its DER, as 50
    characters of base 36.
    """
    return digest_of(x509.load_pem_x509_certificate(root_ca_pem))


def digest_of(root: x509.Certificate) -> str:
    """Returns the digest that join tokens have of a parsed root certificate: the SHA-256 of its DER, as 50
    characters of base 36.
    """
    der = root.public_bytes(Encoding.DER)
    return base36(int.from_bytes(hashlib.sha256(der).digest(), "big"), _DIGEST_LENGTH)


def new_join_token(root_ca_pem: bytes) -> str:
    """Creates a token for the cluster with this root certificate."""
    secret = base36(int.from_bytes(secrets.token_bytes(16), "big"), _SECRET_LENGTH)
    return f"SWMTKN-1-{root_digest(root_ca_pem)}-{secret}"


def token_digest(token: str) -> str:
    """Returns the digest of the root certificate in a join token. Raises InvalidArgument for anything that is not
    a whole token.

    The message quotes no part of the token, as all but one character may be right.
    """
    match = _TOKEN.fullmatch(token)
    if match is None:
        raise InvalidArgument(
            "invalid join token: a token looks like SWMTKN-1-<50 characters>-<25 characters>; "
            "print it again with 'pyswarm swarm join-token worker' on a manager"
        )
    return match.group(1)


def same_token(given: str, expected: str) -> bool:
    """Returns whether a given join token equals the expected token, which must not be empty. The comparison takes
    constant time, so that it does not reveal how much was right.
    """
    return bool(expected) and hmac.compare_digest(given.encode(), expected.encode())


def with_secret(token: str, secret: str) -> str:
    """Returns a token for the same cluster as ``token``, with another secret of 25 characters."""
    return f"{token.rpartition('-')[0]}-{secret}"


def secret_digest(token: str) -> str:
    """Returns the SHA-256 of a token's secret. The secret may also be given alone."""
    return hashlib.sha256(token.rpartition("-")[2].encode(errors="replace")).hexdigest()
