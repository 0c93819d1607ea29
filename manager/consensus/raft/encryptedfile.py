"""The on-disk format of snapshots: encrypted in chunks, so that any chunk can be read on its own.

    file = magic, id of the data key, salt, part*

Each part but the last holds ``PART_BYTES``. What is encrypted has lengths and checksums of its own, so a missing
end is noticed.
"""

import struct

from pyswarm.common.security.cipher import OVERHEAD_BYTES, SALT_BYTES, FileCipher, WrongKeyError
from pyswarm.manager.consensus.raft.keys import KEY_ID_BYTES, Keyring

MAGIC = b"PSWMSNP2"
PART_BYTES = 256 * 1024
_HEAD = struct.Struct(f"<8s{KEY_ID_BYTES}s{SALT_BYTES}s")
HEAD_BYTES = _HEAD.size
_STORED_BYTES = PART_BYTES + OVERHEAD_BYTES


class Encryptor:
    """Encrypts one file from its beginning to its end. ``head`` comes first."""

    def __init__(self, keys: Keyring, purpose: str) -> None:
        key_id, salt, self._cipher = keys.new_cipher(purpose)
        self.head = _HEAD.pack(MAGIC, key_id, salt)

    def parts(self, data: bytes, first: int = 0) -> list[bytes]:
        """Returns the encrypted parts of ``data``, which begins with the part of number ``first``."""
        pieces = (data[start : start + PART_BYTES] for start in range(0, len(data), PART_BYTES))
        return [
            self._cipher.encrypt(piece, _associated_data(first + number)) for number, piece in enumerate(pieces)
        ]


def part_offset(number: int) -> int:
    """Returns where in the file a part begins."""
    return HEAD_BYTES + number * _STORED_BYTES


def plain_size(size_bytes: int) -> int:
    """Returns the length of what a file of that size holds."""
    stored = max(0, size_bytes - HEAD_BYTES)
    return max(0, stored - -(-stored // _STORED_BYTES) * OVERHEAD_BYTES)


def key_id_of(head: bytes) -> bytes:
    """Returns the id of the key with which a file with this head is encrypted."""
    return bytes(_HEAD.unpack_from(head)[1])


def _decryptor(head: bytes, keys: Keyring, purpose: str) -> FileCipher:
    """Returns what decrypts the parts of a file with this head. Raises WrongKeyError."""
    _, key_id, salt = _HEAD.unpack_from(head)
    return keys.cipher(key_id, salt, purpose)


def decrypt_part(head: bytes, stored: bytes, number: int, keys: Keyring, purpose: str) -> bytes:
    """Returns the content of one part. Raises WrongKeyError, also if the file is damaged."""
    return _decryptor(head, keys, purpose).decrypt(stored, _associated_data(number))


def decrypt_all(content: bytes, keys: Keyring, purpose: str) -> bytes:
    """Returns the content of a whole file. Raises WrongKeyError, also if the file is damaged."""
    if len(content) < HEAD_BYTES:
        raise WrongKeyError
    cipher = _decryptor(content, keys, purpose)
    stored = (content[at : at + _STORED_BYTES] for at in range(HEAD_BYTES, len(content), _STORED_BYTES))
    return b"".join(cipher.decrypt(part, _associated_data(number)) for number, part in enumerate(stored))


def _associated_data(number: int) -> bytes:
    return number.to_bytes(8, "little")
