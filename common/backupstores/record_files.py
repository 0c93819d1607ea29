"""Encodes the managers' record of a backup as a file for the store, from which a restored swarm learns of the
backup.

The file is encrypted and authenticated with a key that only managers have. The volume and the snapshot are named
inside, so a copy of the file stands for the same backup wherever it is put.
"""

import os

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from pyswarm.common.backupstores.keys import derive
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.types.backup import Backup

#: A record has less than a kilobyte.
MAX_RECORD_BYTES = 64 * 1024
_NONCE_BYTES = 12


def record_name(recovery_key: str, backup: Backup) -> str:
    """Returns the name of the file in a store that has a backup's record.

    The name is a digest of the facts that a restored swarm must learn, such as the backup's state. So a list of
    the names shows which files are outdated.
    """
    facts = (backup.repository.node_id, backup.state.value, backup.is_repository_damaged, backup.is_removed)
    redated = () if backup.redated_at is None else (backup.redated_at,)
    return derive(recovery_key, f"record {backup.id} {msgspec.json.encode((*facts, *redated)).decode()}")


def encode_record(recovery_key: str, backup: Backup) -> bytes:
    """Returns a backup's record as the encrypted content of its file."""
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + _cipher(recovery_key).encrypt(nonce, msgspec.msgpack.encode(backup), None)


def decode_record(recovery_key: str, content: bytes) -> Backup | None:
    """Decrypts a record file and returns the backup's record. Returns None unless a manager of this swarm has
    written exactly this content.
    """
    try:
        plain = _cipher(recovery_key).decrypt(content[:_NONCE_BYTES], content[_NONCE_BYTES:], None)
        return msgspec.msgpack.decode(plain, type=Backup)
    except (InvalidTag, ValueError, *UNREADABLE_DATA):
        return None


def _cipher(recovery_key: str) -> AESGCM:
    return AESGCM(bytes.fromhex(derive(recovery_key, "records")))
