"""Tells whether a key file belongs to the config of a restic repository. Pure.

restic cannot answer that for a set of keys, as it gives up at the first key that accepts the password but does not
open the config. The formats are in the chapter "References" of restic's manual.
"""

import hashlib
import hmac
from typing import Annotated

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from pyswarm.common.decoding import UNREADABLE_DATA

_NONCE_BYTES = _TAG_BYTES = 16
#: A worker may have written the file, so its cost is limited. restic chooses at most 60 MiB, and a product of
#: ``N``, ``r`` and ``p`` that takes half a second, which is about 2**21.
_MAX_MEMORY_BYTES, _MAX_WORK = 128 * 1024**2, 2**25
_Positive = Annotated[int, msgspec.Meta(gt=0)]


class _KeyFile(msgspec.Struct):
    """The parameters with which scrypt derives a key from the password, and the encrypted ``_Key``."""

    n: _Positive = msgspec.field(name="N")
    r: _Positive
    p: _Positive
    salt: bytes
    data: bytes


class _MacKey(msgspec.Struct):
    """The two halves of a key for Poly1305-AES."""

    k: bytes
    r: bytes


class _Key(msgspec.Struct):
    """The keys that encrypt and authenticate a file."""

    encrypt: bytes
    mac: _MacKey


def opens_config(key_file: bytes, password: str, config: bytes) -> bool:
    """Returns whether the password opens the key file, and the key in that file opens the config. A malformed file
    opens nothing. Takes about half a second.
    """
    try:
        file = msgspec.json.decode(key_file, type=_KeyFile)
        if file.n * file.r * file.p > _MAX_WORK:
            return False
        derived = hashlib.scrypt(
            password.encode(), salt=file.salt, n=file.n, r=file.r, p=file.p, maxmem=_MAX_MEMORY_BYTES, dklen=64
        )
        user_key = _Key(derived[:32], _MacKey(derived[32:48], derived[48:]))
        _decrypt(msgspec.json.decode(_decrypt(user_key, file.data), type=_Key), config)
    except (ValueError, *UNREADABLE_DATA):
        return False
    return True


def _decrypt(key: _Key, sealed: bytes) -> bytes:
    """Returns the plain text of data that restic has encrypted. Raises ValueError if the key does not fit."""
    nonce, encrypted, tag = sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:-_TAG_BYTES], sealed[-_TAG_BYTES:]
    # Poly1305-AES needs the encrypted nonce, which is the first block of the key stream in counter mode.
    encrypted_nonce = _aes_ctr(key.mac.k, nonce, bytes(_NONCE_BYTES))
    if not hmac.compare_digest(Poly1305.generate_tag(key.mac.r + encrypted_nonce, encrypted), tag):
        raise ValueError("the key does not fit")
    return _aes_ctr(key.encrypt, nonce, encrypted)


def _aes_ctr(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(nonce)).decryptor().update(data)
