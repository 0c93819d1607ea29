"""The format of the journal's segment files, and how a segment is read back.

    segment = header, block*
    block   = magic, crc32, length, durable, encrypted record*
    record  = length, index, term, kind, payload

A block holds what one write made durable, or a part of it. ``crc32`` covers the rest of the block. ``durable`` is
how many bytes of the segment were known to be on disk when the block was written.

``durable`` tells an unfinished write from damage. The pieces of one write may reach the disk in any order, so a
block with a wrong header or checksum in the last segment counts as an unfinished write even if readable blocks
follow, and is cut off. But if a later block says that the unreadable offset was already durable, or if the segment
is not the last, the segment is damaged and the node does not start.

In format 1, that of release 0.1, blocks are single records that are not encrypted. Such segments are only read:
opening the journal rewrites them in today's format.
"""

import struct
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from pyswarm.common.security.cipher import SALT_BYTES, FileCipher, WrongKeyError
from pyswarm.manager.consensus.raft.disk import REMEDY
from pyswarm.manager.consensus.raft.keys import KEY_ID_BYTES, Keyring
from pyswarm.manager.consensus.raft.types import RaftStorageError

ENTRY = 0
#: The kind of record that restarts the log after (index, term), up to which a snapshot covers the log.
RESET = 1

FORMAT_VERSION = 2
SEGMENT_MAGIC = b"PSWARMJL"
BLOCK_MAGIC = b"\xa7RJ\x01"
_PLAIN_SEGMENT = struct.Struct("<8sIQI")  # magic, version, number, crc of the first three
#: magic, version, number, id of the data key, salt, crc of all before it
_SEGMENT = struct.Struct(f"<8sIQ{KEY_ID_BYTES}s{SALT_BYTES}sI")
_BLOCK = struct.Struct("<4sIII")  # magic, crc, length, durable
_POSITION = struct.Struct("<QI")  # offset, durable
_PLAIN_RECORD = struct.Struct("<QQB")  # index, term, kind; the length is that of the block, without these
_RECORD = struct.Struct("<IQQB")  # length, index, term, kind
SEGMENT_HEADER_BYTES = _SEGMENT.size
BLOCK_HEADER_BYTES = _BLOCK.size
MAX_BLOCK_BYTES = 256 * 1024 * 1024
#: A block is closed once its payloads have reached this size.
_BLOCK_BYTES = 1024 * 1024


class JournalRecord(msgspec.Struct, frozen=True, gc=False):
    """One record in a segment file of the Raft log. ``kind`` is ``ENTRY`` for a log entry, or ``RESET`` for a
    record that restarts the log after ``index`` and ``term``, up to which a snapshot covers the log.
    """

    kind: int
    index: int
    term: int
    payload: bytes


class SegmentHeader(msgspec.Struct, frozen=True):
    """The decoded header of a segment, which is one file of the Raft log. ``key_id`` is empty if the segment is
    not encrypted.
    """

    number: int
    key_id: bytes
    salt: bytes
    size_bytes: int

    def cipher(self, keys: Keyring) -> FileCipher:
        """Returns the cipher for the content of this file of the Raft log. Raises WrongKeyError if ``keys`` lacks
        the key that the header names.
        """
        return keys.cipher(self.key_id, self.salt, _purpose(self.number))


def new_segment(number: int, keys: Keyring) -> tuple[bytes, bytes, FileCipher]:
    """Returns (ID of the encryption key, encoded header, cipher) for a new segment, which is one file of the Raft
    log.
    """
    key_id, salt, cipher = keys.new_cipher(_purpose(number))
    plain = _SEGMENT.pack(SEGMENT_MAGIC, FORMAT_VERSION, number, key_id, salt, 0)[:-4]
    return key_id, plain + zlib.crc32(plain).to_bytes(4, "little"), cipher


def _purpose(number: int) -> str:
    return f"journal {number}"


def decode_segment_header(data: bytes, number: int, path: Path) -> SegmentHeader:
    """Decodes the header at the start of ``data``, the content of a segment file of the Raft log. Raises
    RaftStorageError if it is damaged, has a newer format, or is not that of segment ``number``.
    """
    if len(data) < _PLAIN_SEGMENT.size:
        raise RaftStorageError(f"journal segment {path} is corrupt (offset {len(data)}): {REMEDY}")
    magic, version, found, _ = _PLAIN_SEGMENT.unpack_from(data)
    if magic == SEGMENT_MAGIC and version > FORMAT_VERSION:
        raise RaftStorageError(
            f"journal segment {path} has format {version}, this release reads up to {FORMAT_VERSION}: it was "
            "written by a newer release of pyswarm; start that one again"
        )
    size = _PLAIN_SEGMENT.size if version == 1 else _SEGMENT.size
    crc = int.from_bytes(data[size - 4 : size], "little")
    if magic != SEGMENT_MAGIC or found != number or len(data) < size or zlib.crc32(data[: size - 4]) != crc:
        raise RaftStorageError(f"journal segment {path} is corrupt (offset 0): {REMEDY}")
    if version == 1:
        return SegmentHeader(number, b"", b"", size)
    _, _, _, key_id, salt, _ = _SEGMENT.unpack_from(data)
    return SegmentHeader(number, key_id, salt, size)


def encode_blocks(records: Iterable[tuple[int, int, int, bytes]], end: int, cipher: FileCipher) -> bytes:
    """Encodes records (kind, index, term, payload) into encrypted and checksummed blocks, to be appended to a
    file of the Raft log that is ``end`` bytes long.
    """
    blocks, parts, size, at = list[bytes](), list[bytes](), 0, end
    for kind, index, term, payload in records:
        if size >= _BLOCK_BYTES:
            blocks.append(_encode_block(b"".join(parts), at, end, cipher))
            at += len(blocks[-1])
            parts, size = [], 0
        parts += (_RECORD.pack(len(payload), index, term, kind), payload)
        size += len(payload)
    blocks.append(_encode_block(b"".join(parts), at, end, cipher))
    return b"".join(blocks)


def _encode_block(records: bytes, offset: int, durable: int, cipher: FileCipher) -> bytes:
    body = cipher.encrypt(records, _POSITION.pack(offset, durable))
    lengths = len(body).to_bytes(4, "little") + durable.to_bytes(4, "little")
    return b"".join((BLOCK_MAGIC, zlib.crc32(body, zlib.crc32(lengths)).to_bytes(4, "little"), lengths, body))


def _decode_records(block: bytes) -> Iterator[JournalRecord]:
    at = 0
    while at < len(block):
        length, index, term, kind = _RECORD.unpack_from(block, at)
        at += _RECORD.size + length
        yield JournalRecord(kind, index, term, block[at - length : at])


class SegmentScan:
    """Iterates over the records of a segment, which is one file of the Raft log. Afterwards ``end`` is the offset
    at which the readable blocks end.

    An unfinished write at the end of the last segment ends the iteration. Any other unreadable block raises
    RaftStorageError.
    """

    def __init__(self, data: bytes, header: SegmentHeader, keys: Keyring, path: Path, *, is_last: bool) -> None:
        self._data = data
        self._path = path
        self._is_last = is_last
        try:
            self._cipher = header.cipher(keys) if header.key_id else None
        except WrongKeyError as exc:
            raise RaftStorageError(
                f"journal segment {path} does not belong to the file {path.parent}/keys: {REMEDY}"
            ) from exc
        self.end = header.size_bytes

    def __iter__(self) -> Iterator[JournalRecord]:
        while self.end < len(self._data):
            found = self._block(self.end)
            if found is None:
                if not self._is_last or self._proves_damage(self.end):
                    raise RaftStorageError(
                        f"journal segment {self._path} is corrupt at offset {self.end}, before entries that "
                        f"were already acknowledged: {REMEDY}"
                    )
                return
            durable, end = found
            yield from self._records(self._data[self.end + BLOCK_HEADER_BYTES : end], durable)
            self.end = end

    def _block(self, offset: int) -> tuple[int, int] | None:
        """Returns (durable, end) for the checksummed block at ``offset`` in a file of the Raft log, or None if no
        intact block is there.

        ``durable`` is how many bytes of the file were known to be on disk when the block was written, and ``end``
        is the offset at which the block ends.
        """
        start = offset + BLOCK_HEADER_BYTES
        if start > len(self._data):
            return None
        magic, crc, length, durable = _BLOCK.unpack_from(self._data, offset)
        end = start + length + (0 if self._cipher else _PLAIN_RECORD.size)
        if magic != BLOCK_MAGIC or length > MAX_BLOCK_BYTES or end > len(self._data):
            return None
        if zlib.crc32(memoryview(self._data)[offset + 8 : end]) != crc:
            return None
        return durable, end

    def _proves_damage(self, bad: int) -> bool:
        """Returns whether a later block shows that offset ``bad`` had been synced, so that the unreadable data
        there is damage and no unfinished write.
        """
        at = self._data.find(BLOCK_MAGIC, bad + 1)
        while at >= 0:
            found = self._block(at)
            if found is not None and found[0] > bad:
                return True
            at = self._data.find(BLOCK_MAGIC, at + 1)
        return False

    def _records(self, body: bytes, durable: int) -> Iterator[JournalRecord]:
        if self._cipher is None:
            index, term, kind = _PLAIN_RECORD.unpack_from(body)
            yield JournalRecord(kind, index, term, body[_PLAIN_RECORD.size :])
            return
        try:
            block = self._cipher.decrypt(body, _POSITION.pack(self.end, durable))
        except WrongKeyError as exc:
            raise RaftStorageError(
                f"journal segment {self._path} was changed at offset {self.end}, or belongs elsewhere: {REMEDY}"
            ) from exc
        yield from _decode_records(block)
