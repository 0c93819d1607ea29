"""Reads from a restic repository which files a snapshot has, and the hashes of their content. All calls block.

restic cuts files into *blobs*, and names each blob by its SHA-256. So a live file can be compared without
downloading any file's data. restic's own commands print these names only for one directory in each run, which
takes half a second. See "Repository Format" in restic's design document.
"""

import base64
import hmac
import re
import sys
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from pyswarm.common.backupstores.requests import listed_names
from pyswarm.common.backupstores.rest import LIST_TYPE
from pyswarm.common.system import strict_path

_IV_BYTES = _MAC_BYTES = 16
#: The first byte of an index or a snapshot that is compressed.
_COMPRESSED = b"\x02"
_ESCAPE = re.compile(rb"\\(x..|u.{4}|U.{8}|.)")
_FRACTION = re.compile(r"\.(\d{1,9})")


class _MacKey(msgspec.Struct):
    k: bytes
    r: bytes


class MasterKey(msgspec.Struct):
    """The keys of a repository's data, as ``restic cat masterkey`` prints them."""

    encrypt: bytes
    mac: _MacKey


class StoredFile(msgspec.Struct, gc=False):
    """A file of any type in a snapshot. The fields have restic's names."""

    name: str
    type: str
    mtime: str
    size: int = 0
    #: For a regular file, the IDs of its blobs.
    content: list[str] | None = None
    #: For a directory, the ID of the blob that lists it.
    subtree: str = ""

    @property
    def mtime_ns(self) -> int:
        fraction = _FRACTION.search(self.mtime)
        seconds = int(datetime.fromisoformat(self.mtime).replace(microsecond=0).timestamp())
        return seconds * 10**9 + (int(fraction[1].ljust(9, "0")) if fraction else 0)


class _Listing(msgspec.Struct):
    nodes: list[StoredFile] | None = None


class _Blob(msgspec.Struct, gc=False):
    id: str
    type: str
    offset: int
    length: int
    #: 0 if the blob is not compressed.
    uncompressed_length: int = 0


class _Pack(msgspec.Struct):
    id: str
    blobs: list[_Blob]


class _IndexFile(msgspec.Struct):
    packs: list[_Pack]


class _SnapshotHeader(msgspec.Struct):
    tree: str


class StoredSnapshot:
    """The backup of a volume in the repository at ``url``, whose data is encrypted with ``key``. The files with
    its directory listings are kept in ``cache``. A damaged repository raises ValueError or KeyError.
    """

    def __init__(self, url: str, key: MasterKey, snapshot_id: str, cache: Path) -> None:
        self._url = urlsplit(url.removeprefix("rest:"))
        self._key = key
        self._cache = cache
        self._lengths: dict[bytes, int] = {}
        self._listings: dict[str, tuple[str, _Blob]] = {}
        for name in listed_names(self._get("index/")):
            for pack in msgspec.json.decode(self._document("index", name), type=_IndexFile).packs:
                self._add(pack)
        header = msgspec.json.decode(self._document("snapshots", snapshot_id), type=_SnapshotHeader)
        (top,) = self.directory(header.tree).values()
        #: The ID of the listing of the volume's top directory.
        self.top_id = top.subtree

    def directory(self, listing_id: str) -> dict[bytes, StoredFile]:
        """Returns the files in a directory, by name."""
        pack_id, blob = self._listings[listing_id]
        cached = self._cache / bytes.fromhex(pack_id).hex()
        if not strict_path.exists(cached):
            cached.write_bytes(self._get(f"data/{cached.name}"))
        with cached.open("rb") as pack:
            pack.seek(blob.offset)
            data = self._decrypted(pack.read(blob.length))
        listing = msgspec.json.decode(_decompressed(data) if blob.uncompressed_length else data, type=_Listing)
        return {_ESCAPE.sub(_unescaped, file.name.encode()): file for file in listing.nodes or ()}

    def all_files(self) -> Iterator[StoredFile]:
        """Yields the files of all directories."""
        pending = [self.top_id]
        while pending:
            for file in self.directory(pending.pop()).values():
                yield file
                if file.subtree:
                    pending.append(file.subtree)

    def blobs(self, file: StoredFile) -> Iterator[tuple[int, int, bytes]]:
        """Yields the offset, the length and the SHA-256 of each blob of a regular file."""
        offset = 0
        for digest in map(bytes.fromhex, file.content or ()):
            yield offset, self._lengths[digest], digest
            offset += self._lengths[digest]

    def _add(self, pack: _Pack) -> None:
        for blob in pack.blobs:
            if blob.type == "tree":
                self._listings[blob.id] = pack.id, blob
            else:
                length = blob.uncompressed_length or blob.length - _IV_BYTES - _MAC_BYTES
                self._lengths[bytes.fromhex(blob.id)] = length

    def _document(self, kind: str, name: str) -> bytes:
        data = self._decrypted(self._get(f"{kind}/{name}"))
        return _decompressed(data[1:]) if data.startswith(_COMPRESSED) else data

    def _decrypted(self, data: bytes) -> bytes:
        """Returns the plain text of a file or a blob. Raises ValueError unless it is authentic."""
        iv, ciphertext, mac = data[:_IV_BYTES], data[_IV_BYTES:-_MAC_BYTES], data[-_MAC_BYTES:]
        # Poly1305-AES needs the encrypted IV, which is the first block of the key stream.
        mac_key = self._key.mac.r + _aes_ctr(self._key.mac.k, iv, bytes(_IV_BYTES))
        if not hmac.compare_digest(Poly1305.generate_tag(mac_key, ciphertext), mac):
            raise ValueError("ciphertext verification failed")
        return _aes_ctr(self._key.encrypt, iv, ciphertext)

    def _get(self, path: str) -> bytes:
        login, _, address = self._url.netloc.rpartition("@")
        headers = {"Accept": LIST_TYPE, "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        with closing(HTTPConnection(address)) as connection:
            connection.request("GET", self._url.path + path, headers=headers)
            reply = connection.getresponse()
            if reply.status != HTTPStatus.OK:
                raise ValueError(f"the backup store has answered with the status {reply.status}")
            return reply.read()


def _decompressed(data: bytes) -> bytes:
    # The import is here because the daemon loads this module too, and does not need the library.
    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd
    decompressed: bytes = zstd.decompress(data)
    return decompressed


def _aes_ctr(key: bytes, iv: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CTR(iv)).decryptor().update(data)


def _unescaped(escape: re.Match[bytes]) -> bytes:
    """Returns the bytes for an escape sequence in a name, which restic quotes as Go does."""
    return escape[0].decode("unicode_escape").encode("latin-1" if escape[1].startswith(b"x") else "utf-8")
