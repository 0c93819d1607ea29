"""The keys with which a manager encrypts what it writes, in the file ``keys`` of its data directory.

Journal and snapshots are encrypted with a *data key*. The file with the data keys is itself encrypted, with the
*unlock key*. Unless the swarm locks its managers, the unlock key stands in the same file, so that a manager starts
unattended. Otherwise, it lies on no disk: an operator gives it after each start.
"""

import os
import threading
from pathlib import Path

import msgspec

from pyswarm.common.errors import SwarmLocked
from pyswarm.common.security.cipher import KEY_BYTES, SALT_BYTES, FileCipher, WrongKeyError
from pyswarm.manager.consensus.raft.disk import REMEDY, Disk, seal, unseal
from pyswarm.manager.consensus.raft.meta import is_set_up
from pyswarm.manager.consensus.raft.types import RaftStorageError
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys

KEY_ID_BYTES = 8
_MAGIC = b"PSWKEYS1"
_PURPOSE = "keys"


class _DataKey(msgspec.Struct, frozen=True, array_like=True):
    id: bytes
    key: bytes

    def __repr__(self) -> str:
        return f"_DataKey({self.id.hex()})"


class _KeysFile(msgspec.Struct, frozen=True, array_like=True):
    """``unlock_key`` is empty if an operator has to give it. ``as_of`` is the version of the settings that say
    so."""

    salt: bytes
    keys: bytes
    unlock_key: bytes = b""
    as_of: int = 0

    def opened(self, unlock_key: bytes) -> tuple[_DataKey, ...]:
        """The data keys; none if this is not the unlock key."""
        try:
            keys = FileCipher(unlock_key, self.salt, _PURPOSE).decrypt(self.keys, b"")
        except WrongKeyError:
            return ()
        return msgspec.msgpack.decode(keys, type=tuple[_DataKey, ...])

    def __repr__(self) -> str:
        return "_KeysFile(...)"


class Keyring:
    """The data keys of one folder. New files are encrypted with the newest.

    ``given`` are the unlock keys that an operator gave.
    """

    def __init__(self, folder: Path, disk: Disk, given: UnlockKeys | None = None) -> None:
        self._folder = folder
        self._path = folder / "keys"
        self._disk = disk
        self._given = given
        self._keys: tuple[_DataKey, ...] = ()
        self._unlock_key = b""
        self._locks = False
        self._as_of = 0
        #: Whether the first release has made the folder. Until ``protect`` nothing is encrypted, so that it can
        #: still read what is there.
        self._is_plain = False
        #: Held while the file changes: snapshots are written by another thread than the journal.
        self._changing = threading.Lock()

    def load(self) -> None:
        """Reads the file. Without one, a new folder gets keys when they are needed.

        Raises SwarmLocked if the unlock key has to be given first, and RaftStorageError for a damaged file.
        """
        if not self._disk.exists(self._path):
            self._is_plain = is_set_up(self._folder, self._disk)
            return
        read = self._read()
        given = self._given.read() if self._given is not None else ()
        for key in (read.unlock_key,) if read.unlock_key else given:
            if keys := read.opened(key):
                self._keys, self._unlock_key, self._locks = keys, key, not read.unlock_key
                self._as_of = read.as_of
                return
        if read.unlock_key:
            raise RaftStorageError(f"{self._path} is corrupt: {REMEDY}")
        raise SwarmLocked

    def opens(self, key: bytes) -> bool:
        """Whether this is the unlock key. Raises RaftStorageError for a damaged file."""
        return self._disk.exists(self._path) and bool(self._read().opened(key))

    def _read(self) -> "_KeysFile":
        return msgspec.msgpack.decode(unseal(_MAGIC, self._disk.read(self._path), self._path), type=_KeysFile)

    @property
    def newest_id(self) -> bytes:
        """The id of the data key for new files; empty if they are not encrypted yet."""
        with self._changing:
            if self._is_plain:
                return b""
            if not self._keys:
                self._save((_new_data_key(),), os.urandom(KEY_BYTES), locks=False)
        return self._keys[-1].id

    def cipher(self, key_id: bytes, salt: bytes, purpose: str) -> FileCipher:
        """Returns the cipher of a file whose header names this key and salt. Raises WrongKeyError."""
        for known in self._keys:
            if known.id == key_id:
                return FileCipher(known.key, salt, purpose)
        raise WrongKeyError

    def new_cipher(self, purpose: str) -> tuple[bytes, bytes, FileCipher]:
        """Returns key id, salt and cipher for a new file."""
        key_id, salt = self.newest_id, os.urandom(SALT_BYTES)
        return key_id, salt, self.cipher(key_id, salt, purpose)

    def encrypted(self, data: bytes, purpose: str) -> bytes:
        """Returns the content of a small file that is read and written whole."""
        key_id, salt, cipher = self.new_cipher(purpose)
        return key_id + salt + cipher.encrypt(data, b"")

    def decrypted(self, content: bytes, purpose: str) -> bytes:
        """Returns what ``encrypted`` was given. Raises WrongKeyError."""
        salt_at, data_at = KEY_ID_BYTES, KEY_ID_BYTES + SALT_BYTES
        return self.cipher(content[:salt_at], content[salt_at:data_at], purpose).decrypt(content[data_at:], b"")

    @property
    def unlock_key(self) -> bytes:
        """The key that an operator has to give after each start; empty if none is needed."""
        return self._unlock_key if self._locks else b""

    @property
    def is_plain(self) -> bool:
        """Whether nothing is encrypted yet."""
        return self._is_plain

    def protect(self, unlock_key: bytes, as_of: int) -> bool:
        """Has the file opened by this unlock key, which no disk holds from now on; empty: by one that it holds.

        ``as_of`` is the version of the settings that ask for this. Earlier ones change nothing: a manager that
        starts goes through them again.

        Whoever read the disk while it held the unlock key also has the data key. So there is a new one then.
        Returns True if there is, and everything has to be encrypted with it.
        """
        with self._changing:
            if as_of < self._as_of or (as_of == self._as_of and unlock_key == self.unlock_key and self._keys):
                return False
            keys = self._keys
            if not keys or (unlock_key and not self._locks):
                keys = (*keys, _new_data_key())
            is_new = keys != self._keys
            if unlock_key and self._given is not None:
                self._given.add(unlock_key)
            self._as_of = as_of
            self._save(keys, unlock_key or os.urandom(KEY_BYTES), locks=bool(unlock_key))
            self._is_plain = False
            return is_new

    @property
    def as_of(self) -> int:
        """The version of the settings that the file follows."""
        return self._as_of

    @property
    def has_old(self) -> bool:
        """Whether there are data keys that new files are not encrypted with."""
        return len(self._keys) > 1

    def forget_old(self) -> None:
        """Removes all data keys but the newest. No file may need them any more."""
        with self._changing:
            self._save(self._keys[-1:], self._unlock_key, locks=self._locks)

    def _save(self, keys: tuple[_DataKey, ...], unlock_key: bytes, *, locks: bool) -> None:
        self._disk.make_folder(self._folder)
        salt = os.urandom(SALT_BYTES)
        encrypted = FileCipher(unlock_key, salt, _PURPOSE).encrypt(msgspec.msgpack.encode(keys), b"")
        body = msgspec.msgpack.encode(_KeysFile(salt, encrypted, b"" if locks else unlock_key, self._as_of))
        self._disk.write_beside(self._path, seal(_MAGIC, body))
        self._keys, self._unlock_key, self._locks = keys, unlock_key, locks


def _new_data_key() -> _DataKey:
    return _DataKey(os.urandom(KEY_ID_BYTES), os.urandom(KEY_BYTES))
