"""Stores, sends and receives Raft snapshots. A file is written under a temporary name, synced and renamed, and is
checked in full before it is restored.

Managers send each other what ``encode_snapshot`` returns. On disk that is encrypted (``encryptedfile``). An
unencrypted file of release 0.1 is encrypted when it is loaded.
"""

import re
import struct
import zlib
from pathlib import Path

import msgspec

from pyswarm.common.security.cipher import WrongKeyError
from pyswarm.manager.consensus.raft import encryptedfile
from pyswarm.manager.consensus.raft.disk import REMEDY, Disk, check_format, storage_error
from pyswarm.manager.consensus.raft.encryptedfile import PART_BYTES, Encryptor, part_offset
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.types import RaftStorageError, StorageFullError

_NAME = re.compile(r"^snapshot-(\d{20})-(\d{20})\.snap$")
_MAGIC = b"PSWMSNP1"
_HEAD = struct.Struct("<8sIIQI")  # magic, length and crc of the description, length and crc of the data
#: Received data is synced after this many bytes, so that the last sync is short.
_SYNC_EVERY_BYTES = 8 * 1024 * 1024


def _key_id_of(stored: bytes) -> bytes:
    """Returns the ID of the encryption key in a snapshot file's header, or empty bytes if the file is not
    encrypted.
    """
    return b"" if stored.startswith(_MAGIC) else encryptedfile.key_id_of(stored)


def _purpose(index: int, term: int) -> str:
    return f"snapshot {index} {term}"


def encode_snapshot(snapshot: SnapshotInfo, data: bytes) -> bytes:
    """Returns a snapshot in the unencrypted form that managers send each other: a header with checksums, the
    description ``snapshot`` (index, term and members), and the state machine's ``data``.
    """
    described = msgspec.msgpack.encode(snapshot)
    head = _HEAD.pack(_MAGIC, len(described), zlib.crc32(described), len(data), zlib.crc32(data))
    # ``join`` releases the GIL for large pieces, and ``+`` does not.
    return b"".join((head, described, data))


def decode_snapshot(content: bytes, path: Path) -> tuple[SnapshotInfo, bytes]:
    """Verifies an unencrypted snapshot, and returns its description (index, term and members) and the state
    machine's data. For a damaged snapshot it raises RaftStorageError, with the offset at which the damaged section
    begins.
    """
    if len(content) < _HEAD.size or content[:8] != _MAGIC:
        raise RaftStorageError(f"snapshot {path} is corrupt or of another format (offset 0): {REMEDY}")
    _, length, crc, data_length, data_crc = _HEAD.unpack_from(content)
    start = _HEAD.size + length
    if zlib.crc32(content[_HEAD.size : start]) != crc:
        raise RaftStorageError(f"snapshot {path} is corrupt (offset {_HEAD.size}): {REMEDY}")
    data = content[start:]
    if len(data) != data_length or zlib.crc32(data) != data_crc:
        raise RaftStorageError(f"snapshot {path} is corrupt (offset {start}): {REMEDY}")
    return msgspec.msgpack.decode(content[_HEAD.size : start], type=SnapshotInfo), data


class SnapshotReader:
    """Reads a snapshot file in decrypted pieces, for sending it to a member. The file stays readable when a newer
    snapshot replaces it.
    """

    def __init__(self, snapshot: SnapshotInfo, path: Path, disk: Disk, keys: Keyring) -> None:
        self.snapshot = snapshot
        self._disk = disk
        self._fd = disk.open_read(path)
        self._keys = keys
        self._head = disk.read_at(self._fd, 0, encryptedfile.HEAD_BYTES)
        self.size = encryptedfile.plain_size(disk.size(path))

    def read(self, offset: int, size: int) -> bytes:
        """Returns up to ``size`` bytes of the decrypted snapshot, from ``offset`` on."""
        end = min(offset + size, self.size)
        first = offset // PART_BYTES
        parts = b"".join(self._part(number) for number in range(first, -(-end // PART_BYTES)))
        return parts[offset - first * PART_BYTES : end - first * PART_BYTES]

    def _part(self, number: int) -> bytes:
        """Returns the plaintext of part ``number`` of the snapshot file, which is encrypted in parts of a fixed
        size, or zeros if the part cannot be decrypted.
        """
        start = part_offset(number)
        stored = self._disk.read_at(self._fd, start, part_offset(number + 1) - start)
        purpose = _purpose(self.snapshot.index, self.snapshot.term)
        try:
            return encryptedfile.decrypt_part(self._head, stored, number, self._keys, purpose)
        except WrongKeyError:
            # The receiver notices the damage, and asks again until there is another snapshot.
            return bytes(min(PART_BYTES, self.size - number * PART_BYTES))

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        self._disk.close(fd)


class SnapshotStore:
    """Saves, loads and receives the snapshot files of one node. Saving runs on a worker thread, and receiving
    within Raft's steps.
    """

    def __init__(self, folder: Path, disk: Disk, keys: Keyring) -> None:
        self._folder = folder
        self._disk = disk
        self._keys = keys
        self._incoming: IncomingSnapshot | None = None
        self.current: SnapshotInfo | None = None

    def _files(self) -> list[tuple[int, int, Path]]:
        found = ((_NAME.match(p.name), p) for p in self._disk.files(self._folder))
        return sorted((int(m.group(1)), int(m.group(2)), p) for m, p in found if m)

    def load(self) -> tuple[SnapshotInfo, bytes] | None:
        """Returns the description (index, term and members) and the data of the newest snapshot, or None if there
        is no snapshot.

        Also removes unfinished and older files, and encrypts the snapshot again if it is not encrypted with the
        newest key. Raises RaftStorageError if the snapshot is damaged: an older snapshot is never used instead.
        """
        for path in self._disk.files(self._folder):
            if path.suffix in (".tmp", ".part"):
                self._disk.unlink(path)
        files = self._files()
        if not files:
            return None
        index, term, path = files[-1]
        stored = self._disk.read(path)
        content = self._decrypted(stored, index, term, path)
        loaded = decode_snapshot(content, path)
        if (loaded[0].index, loaded[0].term) != (index, term):
            raise RaftStorageError(f"snapshot {path} carries another snapshot's description: {REMEDY}")
        if _key_id_of(stored) != self._keys.newest_id:
            self._write(path, index, term, content)
        self.current = loaded[0]
        self._remove_older()
        return loaded

    @property
    def key_ids(self) -> set[bytes]:
        """The IDs of the keys with which the snapshots on disk are encrypted."""
        return {_key_id_of(self._head_of(path)) for _, _, path in self._files()}

    def _head_of(self, path: Path) -> bytes:
        fd = self._disk.open_read(path)
        try:
            return self._disk.read_at(fd, 0, encryptedfile.HEAD_BYTES)
        finally:
            self._disk.close(fd)

    def _decrypted(self, stored: bytes, index: int, term: int, path: Path) -> bytes:
        check_format(encryptedfile.MAGIC, stored, path)
        if stored[:8] == _MAGIC:
            return stored
        if stored[:8] != encryptedfile.MAGIC:
            raise RaftStorageError(f"snapshot {path} is corrupt or of another format (offset 0): {REMEDY}")
        try:
            return encryptedfile.decrypt_all(stored, self._keys, _purpose(index, term))
        except WrongKeyError as exc:
            raise RaftStorageError(f"snapshot {path} is corrupt (offset {len(_MAGIC)}): {REMEDY}") from exc

    def _write(self, path: Path, index: int, term: int, content: bytes) -> None:
        encryptor = Encryptor(self._keys, _purpose(index, term))
        self._disk.write_beside(path, b"".join((encryptor.head, *encryptor.parts(content))))

    def path_of(self, snapshot: SnapshotInfo) -> Path:
        """Returns the path of a snapshot's file, whose name has the snapshot's index and term."""
        return self._folder / f"snapshot-{snapshot.index:020d}-{snapshot.term:020d}.snap"

    def save(self, snapshot: SnapshotInfo, data: bytes) -> None:
        """Writes a snapshot taken here; durable when this returns. ``adopt`` makes it the current one."""
        self._write(self.path_of(snapshot), snapshot.index, snapshot.term, encode_snapshot(snapshot, data))

    def adopt(self, snapshot: SnapshotInfo) -> bool:
        """Makes a saved snapshot the current snapshot, and removes older files. Returns False if the current
        snapshot is at least as new.
        """
        newer = self.current is None or snapshot.index > self.current.index
        if newer:
            self.current = snapshot
        self._remove_older()
        return newer

    def _remove_older(self) -> None:
        keep = self.current
        for index, _, path in self._files():
            if keep is not None and index < keep.index:
                self._disk.unlink(path)

    def open_current(self) -> SnapshotReader | None:
        """Opens the current snapshot for sending to a member. Returns None if there is no snapshot."""
        current = self.current
        return SnapshotReader(current, self.path_of(current), self._disk, self._keys) if current else None

    def receive(self, index: int, term: int, size: int) -> "IncomingSnapshot":
        """Returns the ``IncomingSnapshot`` that collects the chunks of this snapshot, and creates it if necessary.

        An unfinished transfer of another snapshot is discarded.
        """
        incoming = self._incoming
        if incoming is None or (incoming.index, incoming.term, incoming.size) != (index, term, size):
            self.drop_incoming()
            self._incoming = incoming = IncomingSnapshot(
                self._folder / f"incoming-{index}-{term}.part", index, term, size, self._disk, self._keys
            )
        return incoming

    def finish(self, incoming: "IncomingSnapshot") -> tuple[SnapshotInfo, bytes] | None:
        """Verifies a completely received snapshot, makes it current, and returns its description (index, term and
        members) and its data.

        Returns None if the snapshot is damaged or cannot be synced, so that it has to be sent again.
        """
        try:
            incoming.sync()
            stored = self._disk.read(incoming.path)
            content = self._decrypted(stored, incoming.index, incoming.term, incoming.path)
            snapshot, data = decode_snapshot(content, incoming.path)
        except (RaftStorageError, StorageFullError):
            self.drop_incoming()
            return None
        if (snapshot.index, snapshot.term) != (incoming.index, incoming.term):
            self.drop_incoming()
            return None
        try:
            self._disk.rename(incoming.path, self.path_of(snapshot))
        except OSError as exc:
            self.drop_incoming()
            raise storage_error(exc, incoming.path) from exc
        self.drop_incoming()
        self.adopt(snapshot)
        return snapshot, data

    @property
    def receiving(self) -> bool:
        """Whether a snapshot from the leader is being received."""
        return self._incoming is not None

    def drop_incoming(self) -> None:
        """Closes and deletes the temporary file of the snapshot that is being received, if there is one."""
        incoming, self._incoming = self._incoming, None
        if incoming is not None:
            incoming.close()
            self._disk.unlink(incoming.path)


class IncomingSnapshot:
    """Encrypts the chunks of a snapshot from the leader, and writes them to a temporary file, in order."""

    def __init__(self, path: Path, index: int, term: int, size: int, disk: Disk, keys: Keyring) -> None:
        self.path, self.index, self.term, self.size = path, index, term, size
        self.received = 0
        self._disk = disk
        self._encryptor = Encryptor(keys, _purpose(index, term))
        #: The received bytes that do not fill a whole part yet, and so are not written.
        self._rest = b""
        self._unsynced = 0
        try:
            self._fd = disk.create(path)
        except OSError as exc:
            raise storage_error(exc, path) from exc
        try:
            disk.write(self._fd, self._encryptor.head, 0)
        except OSError as exc:
            self.close()
            disk.unlink(path)
            raise storage_error(exc, path) from exc

    def add(self, offset: int, data: bytes) -> None:
        """Appends a chunk if ``offset`` is the next expected offset. Any other chunk is ignored, and the leader
        resends what is missing.
        """
        if offset != self.received or offset + len(data) > self.size:
            return
        waiting, number = self._rest + data, self.received // PART_BYTES
        ready = len(waiting)
        if offset + len(data) < self.size:
            ready -= ready % PART_BYTES
        if ready:
            encrypted = b"".join(self._encryptor.parts(waiting[:ready], number))
            try:
                self._disk.write(self._fd, encrypted, part_offset(number))
            except OSError as exc:
                raise storage_error(exc, self.path) from exc
        self._rest = waiting[ready:]
        self.received += len(data)
        self._unsynced += ready
        if self._unsynced >= _SYNC_EVERY_BYTES:
            self.sync()

    def sync(self) -> None:
        """Syncs the parts written so far to disk."""
        try:
            self._disk.sync(self._fd)
        except OSError as exc:
            raise storage_error(exc, self.path) from exc
        self._unsynced = 0

    @property
    def complete(self) -> bool:
        """Whether all bytes of the snapshot have been received."""
        return self.received == self.size

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        self._disk.close(fd)
