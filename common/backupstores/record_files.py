"""Encodes the managers' record of a volume's backup (a ``Backup`` object) as a file that is kept beside the
backups, in S3 or on a node's disk. A swarm that was restored from an older state learns of the backup from this
file.

The file is encrypted and authenticated with a key that is derived from the swarm's recovery key, and that workers
do not get. The volume and the restic snapshot are named inside, so a copy of the file stands for the same backup
wherever it is put.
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
    """Returns the name of the file in which the metadata ``backup`` is saved beside the backup's data.

    The name is a keyed digest of the backup's ID and of the facts that a restored swarm must learn, such as the
    backup's state. So a list of the names shows which files are outdated.
    """
    facts = (backup.repository.node_id, backup.state.value, backup.is_repository_damaged, backup.is_removed)
    redated = () if backup.redated_at is None else (backup.redated_at,)
    held = () if backup.mismatch is None else (backup.mismatch.paths,)
    return derive(recovery_key, f"record {backup.id} {msgspec.json.encode((*facts, *redated, *held)).decode()}")


def encode_record(recovery_key: str, backup: Backup) -> bytes:
    """Serializes a backup's metadata and encrypts it with a key derived from the swarm's recovery key. Returns the
    content of the file that is saved beside the backup's data.
    """
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + _cipher(recovery_key).encrypt(nonce, msgspec.msgpack.encode(backup), None)


def decode_record(recovery_key: str, content: bytes) -> Backup | None:
    """Decrypts a file that ``encode_record`` has made, and returns the backup's metadata in it. Returns None if
    the content was changed, was encrypted for another recovery key, or cannot be decoded.
    """
    try:
        plain = _cipher(recovery_key).decrypt(content[:_NONCE_BYTES], content[_NONCE_BYTES:], None)
        return msgspec.msgpack.decode(plain, type=Backup)
    except (InvalidTag, ValueError, *UNREADABLE_DATA):
        return None


def _cipher(recovery_key: str) -> AESGCM:
    return AESGCM(bytes.fromhex(derive(recovery_key, "records")))
