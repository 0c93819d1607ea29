"""Encrypts data at rest with AES-256-GCM, so that it cannot be read or modified without the key.

Each file has a key of its own, derived from a data key and the file's random salt. So a part of one file does not
open in another, and nonces have to differ only within a file. Each part is bound to its ``associated_data``, so
that parts cannot be swapped either.
"""

import os

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

KEY_BYTES = 32
SALT_BYTES = 16
_NONCE_BYTES = 12
#: By how much encrypted data is longer.
OVERHEAD_BYTES = _NONCE_BYTES + 16


class WrongKeyError(Exception):
    """The data was encrypted with another key or for another place, or was changed."""


class FileCipher:
    """Encrypts and decrypts the parts of one file. ``purpose`` says what kind of file it is."""

    def __init__(self, key: bytes, salt: bytes, purpose: str) -> None:
        derived = HKDF(SHA256(), KEY_BYTES, salt, f"pyswarm {purpose}".encode()).derive(key)
        self._cipher = AESGCM(derived)
        # A file that is written by several processes, one after the other, has a few of these beginnings. The rest
        # of a nonce counts, and a part that is written again in the same place gets a new one.
        self._begin = os.urandom(8)
        self._count = 0

    def encrypt(self, data: bytes, associated_data: bytes) -> bytes:
        """Returns the data as it may lie on the disk."""
        nonce = self._begin + self._count.to_bytes(4, "little")
        self._count += 1
        return nonce + self._cipher.encrypt(nonce, data, associated_data)

    def decrypt(self, data: bytes, associated_data: bytes) -> bytes:
        """Returns what ``encrypt`` was given for the same place. Raises WrongKeyError."""
        try:
            return self._cipher.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], associated_data)
        except (InvalidTag, ValueError) as exc:
            raise WrongKeyError from exc
