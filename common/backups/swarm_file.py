"""Encodes and decodes the backup file of a swarm, which has a header, the managers' state, and a checksum of both.
Pure.

The state is a snapshot of the objects that Raft replicates, and has a format number of its own. ``FORMAT`` is the
version number of the file's layout around the snapshot; the tests keep a file of each such version.
"""

import hashlib
import struct

import msgspec

from pyswarm.common.errors import InvalidArgument

FORMAT = 1
#: The size above which a file is not taken for a backup. The state of a cluster with 100,000 tasks has about 35
#: MiB.
MAX_BACKUP_BYTES = 1024 * 1024 * 1024
_MAGIC = b"PSWMBAK"
#: The format of an encrypted file (``common/security/encrypted_backup.py``), which wraps a plain file.
ENCRYPTED_FORMAT = 2
ENCRYPTED_MAGIC = _MAGIC + b"%d" % ENCRYPTED_FORMAT
_HEAD_LENGTH = struct.Struct("<I")
_SUM_BYTES = hashlib.sha256().digest_size


class Head(msgspec.Struct, frozen=True, kw_only=True):
    """The header of a swarm's backup file, which says of which swarm the backup is, and when it was made.

    ``index`` and ``term`` are the position of the managers' Raft log at that time. ``generation`` numbers the Raft
    group's history, which ``--force-new-cluster`` starts again. ``release`` is the version of pyswarm that made
    the backup.
    """

    cluster_id: str
    release: str
    made_at_s: float
    index: int
    term: int
    generation: int
    state_bytes: int


class SwarmBackupFile(msgspec.Struct, frozen=True):
    """The decoded content of a swarm's backup file: the header, and the snapshot of the managers' state."""

    head: Head
    state: bytes

    def __repr__(self) -> str:
        return f"Backup({self.head!r})"


def encode_backup(backup: SwarmBackupFile) -> bytes:
    """Returns the bytes of the file for a swarm's backup, with a checksum at the end."""
    head = msgspec.msgpack.encode(backup.head)
    body = b"".join((_MAGIC, b"%d" % FORMAT, _HEAD_LENGTH.pack(len(head)), head, backup.state))
    return body + hashlib.sha256(body).digest()


def head_of(beginning: bytes) -> Head:
    """Returns the header from the beginning of a swarm's unencrypted backup file, without verifying the file.
    Raises InvalidArgument as ``decode_backup`` does.
    """
    return _head_and_its_end(beginning, "this")[0]


def _head_and_its_end(content: bytes, name: str) -> tuple[Head, int]:
    start = len(_MAGIC) + 1
    number = content[start - 1 : start]
    if content[: start - 1] != _MAGIC or not number.isdigit():
        raise InvalidArgument(f"{name} is not a backup of a swarm" if content else f"{name} is empty")
    if int(number) == ENCRYPTED_FORMAT:
        raise InvalidArgument(f"{name} is encrypted: 'pyswarm swarm restore' opens it")
    if int(number) > FORMAT:
        raise InvalidArgument(
            f"{name} has format {int(number)}, and this release reads up to {ENCRYPTED_FORMAT}: a newer release "
            "of pyswarm made it; install that one"
        )
    begin = start + _HEAD_LENGTH.size
    length = _HEAD_LENGTH.unpack_from(content, start)[0] if len(content) >= begin else 0
    if len(content) < begin + length + _SUM_BYTES:
        raise InvalidArgument(f"{name} is cut off: it ends after {len(content)} bytes")
    try:
        head = msgspec.msgpack.decode(content[begin : begin + length], type=Head)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as exc:
        raise InvalidArgument(f"{name} is corrupt: {exc}; use another backup") from exc
    return head, begin + length


def decode_backup(content: bytes, name: str = "this") -> SwarmBackupFile:
    """Parses and verifies the bytes of a swarm's unencrypted backup file.

    Raises InvalidArgument, with the cause, for a file that is encrypted, too new, damaged or no backup. ``name``
    is what the message calls the file.
    """
    head, state_start = _head_and_its_end(content, name)
    whole = state_start + head.state_bytes + _SUM_BYTES
    if len(content) < whole:
        raise InvalidArgument(f"{name} is cut off: it has {len(content)} of {whole} bytes")
    if len(content) > whole or hashlib.sha256(content[:-_SUM_BYTES]).digest() != content[-_SUM_BYTES:]:
        raise InvalidArgument(f"{name} is corrupt: its checksum is wrong; use another backup")
    return SwarmBackupFile(head, content[state_start:-_SUM_BYTES])
