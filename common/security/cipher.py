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
#: By how much encryption lengthens the data: the nonce and the authentication tag.
OVERHEAD_BYTES = _NONCE_BYTES + 16


class WrongKeyError(Exception):
    """Raised if data cannot be decrypted: it was encrypted with another key or other associated data, or was
    changed.
    """


class FileCipher:
    """Encrypts and decrypts the parts of one file. ``purpose`` says what kind of file it is."""

    def __init__(self, key: bytes, salt: bytes, purpose: str) -> None:
        derived = HKDF(SHA256(), KEY_BYTES, salt, f"pyswarm {purpose}".encode()).derive(key)
        self._cipher = AESGCM(derived)
        # Each nonce begins with these random bytes, so that the processes that write a file one after the other
        # use different nonces. The rest of a nonce is a counter, so a part that is written again gets a new nonce
        # too.
        self._begin = os.urandom(8)
        self._count = 0

    def encrypt(self, data: bytes, associated_data: bytes) -> bytes:
        """Encrypts one part of the file, bound to ``associated_data``. Returns a new nonce followed by the
        ciphertext.
        """
        nonce = self._begin + self._count.to_bytes(4, "little")
        self._count += 1
        return nonce + self._cipher.encrypt(nonce, data, associated_data)

    def decrypt(self, data: bytes, associated_data: bytes) -> bytes:
        """Decrypts a result of ``encrypt``. Raises WrongKeyError if the key or ``associated_data`` differs, or the
        data was changed.
        """
        try:
            return self._cipher.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], associated_data)
        except (InvalidTag, ValueError) as exc:
            raise WrongKeyError from exc
