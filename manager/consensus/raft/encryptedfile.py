"""The on-disk format of encrypted snapshots. They are encrypted in parts, so that any part can be read on its own.

    file = magic, id of the data key, salt, part*

Each part but the last holds ``PART_BYTES`` of plaintext. The plaintext has lengths and checksums of its own, so a
truncated file is detected.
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
    """Encrypts the parts of one new snapshot file. ``head`` is the header that has to be written before the
    parts.
    """

    def __init__(self, keys: Keyring, purpose: str) -> None:
        key_id, salt, self._cipher = keys.new_cipher(purpose)
        self.head = _HEAD.pack(MAGIC, key_id, salt)

    def parts(self, data: bytes, first: int = 0) -> list[bytes]:
        """Splits ``data`` into parts of ``PART_BYTES`` and returns them encrypted. ``first`` is the number that
        the first of them has in the file.
        """
        pieces = (data[start : start + PART_BYTES] for start in range(0, len(data), PART_BYTES))
        return [
            self._cipher.encrypt(piece, _associated_data(first + number)) for number, piece in enumerate(pieces)
        ]


def part_offset(number: int) -> int:
    """Returns the byte offset in the file at which the encrypted part ``number`` begins."""
    return HEAD_BYTES + number * _STORED_BYTES


def plain_size(size_bytes: int) -> int:
    """Returns the length of the plaintext in an encrypted file of ``size_bytes``."""
    stored = max(0, size_bytes - HEAD_BYTES)
    return max(0, stored - -(-stored // _STORED_BYTES) * OVERHEAD_BYTES)


def key_id_of(head: bytes) -> bytes:
    """Returns the ID of the encryption key that an encrypted file's header names."""
    return bytes(_HEAD.unpack_from(head)[1])


def _decryptor(head: bytes, keys: Keyring, purpose: str) -> FileCipher:
    """Returns the cipher for the file with the header ``head``. Raises WrongKeyError if the keyring lacks the key
    that the header names.
    """
    _, key_id, salt = _HEAD.unpack_from(head)
    return keys.cipher(key_id, salt, purpose)


def decrypt_part(head: bytes, stored: bytes, number: int, keys: Keyring, purpose: str) -> bytes:
    """Returns the plaintext of ``stored``, which is part ``number`` of the encrypted snapshot file with the header
    ``head``. Raises WrongKeyError for a wrong key or a damaged part.
    """
    return _decryptor(head, keys, purpose).decrypt(stored, _associated_data(number))


def decrypt_all(content: bytes, keys: Keyring, purpose: str) -> bytes:
    """Returns the plaintext of a whole encrypted file. Raises WrongKeyError for a wrong key, an incomplete header
    or a damaged part. Whole parts that are missing at the file's end are not noticed here.
    """
    if len(content) < HEAD_BYTES:
        raise WrongKeyError
    cipher = _decryptor(content, keys, purpose)
    stored = (content[at : at + _STORED_BYTES] for at in range(HEAD_BYTES, len(content), _STORED_BYTES))
    return b"".join(cipher.decrypt(part, _associated_data(number)) for number, part in enumerate(stored))


def _associated_data(number: int) -> bytes:
    return number.to_bytes(8, "little")
