"""Encrypts the file of a swarm's backup with a passphrase. Pure but for random numbers.

    file = magic, length, head, encrypted backup

The passphrase is one that an operator chose, the unlock key of a swarm with autolock, or the swarm's recovery key.
The unencrypted header ``head`` says which, as a file may be needed years later.
"""

import os
import struct
from typing import Annotated, Literal

import msgspec
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from pyswarm.common.backups.swarm_file import ENCRYPTED_MAGIC
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.cipher import KEY_BYTES, SALT_BYTES, FileCipher, WrongKeyError

_LENGTH = struct.Struct("<I")
#: With this cost, each guess of the passphrase takes 64 MiB and a fifth of a second.
_SCRYPT_COST = 2**16
#: The year 3000, beyond which not every system can show a date.
_LATEST_DATE_S = 32_503_680_000

OpenedBy = Literal["passphrase", "unlock key", "recovery key"]


class EncryptionHeader(msgspec.Struct, frozen=True):
    """The plain header of an encrypted backup file, which says what kind of passphrase opens the file, and when it
    was made.

    It is shown to people before decryption can notice damage, so decoding checks its values.
    """

    opened_by: OpenedBy
    made_at_s: Annotated[float, msgspec.Meta(ge=0, le=_LATEST_DATE_S)]
    salt: bytes
    #: The swarm's ID in a daily backup, and with the recovery key. By it, a host finds its key for the file.
    cluster_id: str = ""


def encrypt_backup(
    content: bytes, passphrase: str, opened_by: OpenedBy, made_at_s: float, cluster_id: str = ""
) -> bytes:
    """Encrypts the content of a plain backup file with a passphrase, and returns the encrypted file with its
    header.
    """
    header = EncryptionHeader(opened_by, made_at_s, os.urandom(SALT_BYTES), cluster_id)
    head = msgspec.msgpack.encode(header)
    encrypted = _cipher(header, passphrase).encrypt(content, head)
    return b"".join((ENCRYPTED_MAGIC, _LENGTH.pack(len(head)), head, encrypted))


def encryption_header_of(content: bytes, name: str = "this") -> EncryptionHeader | None:
    """Returns the header of an encrypted backup file, which says what opens it, or None if the file is not
    encrypted.

    Raises InvalidArgument if the header is damaged. ``name`` is what the message calls the file.
    """
    if not content.startswith(ENCRYPTED_MAGIC):
        return None
    try:
        return msgspec.msgpack.decode(_parts(content)[0], type=EncryptionHeader)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, struct.error) as exc:
        raise InvalidArgument(f"{name} is corrupt; take another backup") from exc


def decrypt_backup(content: bytes, passphrase: str, name: str = "this") -> bytes:
    """Decrypts a backup file, or returns it unchanged if it is not encrypted. Raises InvalidArgument for a wrong
    passphrase or a damaged file.
    """
    header = encryption_header_of(content, name)
    if header is None:
        return content
    head, encrypted = _parts(content)
    try:
        return _cipher(header, passphrase).decrypt(encrypted, head)
    except WrongKeyError as exc:
        raise InvalidArgument(
            f"{name} does not open: that is not its {header.opened_by}, or it is corrupt"
        ) from exc


def _parts(content: bytes) -> tuple[bytes, bytes]:
    begin = len(ENCRYPTED_MAGIC) + _LENGTH.size
    end = begin + _LENGTH.unpack_from(content, len(ENCRYPTED_MAGIC))[0]
    return content[begin:end], content[end:]


def _cipher(header: EncryptionHeader, passphrase: str) -> FileCipher:
    key = Scrypt(header.salt, KEY_BYTES, n=_SCRYPT_COST, r=8, p=1).derive(passphrase.encode())
    return FileCipher(key, header.salt, "backup")
