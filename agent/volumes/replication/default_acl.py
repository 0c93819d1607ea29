"""Rewrites a stream of ``btrfs send``, so that the files of the copy inherit no ACL.

``btrfs receive`` creates every new file in the top directory of the snapshot, and then renames it. If that
directory has a default ACL, each file inherits it, wherever the file belongs. So the rewritten stream removes that
ACL before its first change, and sets it after its last one.
"""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import suppress

from pyswarm.common.system.attributes import DEFAULT_ACL

_STREAM_HEADER_BYTES = 17
#: The length of a command's payload, its type, and its checksum.
_COMMAND_HEADER = struct.Struct("<IHI")
_SUBVOLUME, _SNAPSHOT, _SET_XATTR, _REMOVE_XATTR, _END = 1, 2, 13, 14, 21
_XATTR_NAME, _XATTR_DATA, _PATH = 13, 14, 15
_CRC32C_POLYNOMIAL = 0x82F63B78


async def with_default_acl_last(
    stream: asyncio.StreamReader, acl: bytes | None, *, parent_has_acl: bool
) -> AsyncIterator[bytes]:
    """Yields the commands of a ``btrfs send`` stream, rewritten so that the top directory has no default ACL until
    the end. ``acl`` is the default ACL that the directory gets then, or None.
    """
    # The top directory has the empty path.
    names_the_acl = _attribute(_PATH, b"") + _attribute(_XATTR_NAME, DEFAULT_ACL.encode())
    # The exit code of ``btrfs send`` says whether the stream was complete.
    with suppress(asyncio.IncompleteReadError):
        yield await stream.readexactly(_STREAM_HEADER_BYTES)
        while True:
            header = await stream.readexactly(_COMMAND_HEADER.size)
            length, kind, _checksum = _COMMAND_HEADER.unpack(header)
            payload = await stream.readexactly(length)
            if kind in (_SET_XATTR, _REMOVE_XATTR) and payload.startswith(names_the_acl):
                continue
            if kind == _END and acl is not None:
                yield _command(_SET_XATTR, names_the_acl + _attribute(_XATTR_DATA, acl))
            yield header + payload
            if kind in (_SUBVOLUME, _SNAPSHOT) and parent_has_acl:
                yield _command(_REMOVE_XATTR, names_the_acl)


def _attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("<HH", kind, len(value)) + value


def _command(kind: int, payload: bytes) -> bytes:
    checksum = _crc32c(_COMMAND_HEADER.pack(len(payload), kind, 0) + payload)
    return _COMMAND_HEADER.pack(len(payload), kind, checksum) + payload


def _crc32c(data: bytes) -> int:
    """Returns the CRC-32C of the data as btrfs computes it: starting with 0, and without inverting the result."""
    checksum = 0
    for byte in data:
        checksum ^= byte
        for _ in range(8):
            checksum = (checksum >> 1) ^ (_CRC32C_POLYNOMIAL if checksum & 1 else 0)
    return checksum
