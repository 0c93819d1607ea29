"""The keys with which a manager encrypts what it writes, in the file ``keys`` of its Raft data folder.

Journal and snapshots are encrypted with a *data key*. The file with the data keys is itself encrypted, with the
*unlock key*. Without autolock, the unlock key is stored in the same file, so that a manager starts unattended.
With autolock the file lacks the unlock key, and an operator enters the key after each start of the daemon.
"""

import os
import threading
from pathlib import Path

import msgspec

from pyswarm.common.errors import SwarmLocked
from pyswarm.common.security.cipher import KEY_BYTES, SALT_BYTES, FileCipher, WrongKeyError
from pyswarm.manager.consensus.raft.disk import REMEDY, Disk, seal, unseal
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
    """The content of the file ``keys``: the data keys, which encrypt the Raft log and snapshots, themselves
    encrypted with the unlock key. Without autolock, the file also holds that unlock key.

    ``as_of`` is the version of the cluster object whose autolock setting the file reflects.
    """

    salt: bytes
    keys: bytes
    unlock_key: bytes = b""
    as_of: int = 0

    def opened(self, unlock_key: bytes) -> tuple[_DataKey, ...]:
        """Returns the keys that encrypt the Raft log and snapshots, decrypted with ``unlock_key``, or an empty
        tuple if that key is wrong.
        """
        try:
            keys = FileCipher(unlock_key, self.salt, _PURPOSE).decrypt(self.keys, b"")
        except WrongKeyError:
            return ()
        return msgspec.msgpack.decode(keys, type=tuple[_DataKey, ...])

    def __repr__(self) -> str:
        return "_KeysFile(...)"


class Keyring:
    """Holds the data keys that encrypt one Raft data folder, and stores them in its file ``keys``.

    New files are encrypted with the newest key. ``given`` holds the unlock keys that an operator has entered.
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
        #: Held while the file changes: snapshots are written by another thread than the journal.
        self._changing = threading.Lock()

    def load(self) -> None:
        """Reads and decrypts the keys that encrypt the Raft log and snapshots. A folder without a key file
        gets its keys when they are first needed.

        Raises SwarmLocked if autolock is on and its unlock key has to be entered first, and RaftStorageError for a
        damaged file.
        """
        if not self._disk.exists(self._path):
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
        """Returns whether ``key`` is the unlock key of the key file. Raises RaftStorageError for a damaged
        file.
        """
        return self._disk.exists(self._path) and bool(self._read().opened(key))

    def _read(self) -> "_KeysFile":
        return msgspec.msgpack.decode(unseal(_MAGIC, self._disk.read(self._path), self._path), type=_KeysFile)

    @property
    def newest_id(self) -> bytes:
        """The ID of the key with which new files are encrypted. Creates the first key of a folder."""
        with self._changing:
            if not self._keys:
                self._save((_new_data_key(),), os.urandom(KEY_BYTES), locks=False)
        return self._keys[-1].id

    def cipher(self, key_id: bytes, salt: bytes, purpose: str) -> FileCipher:
        """Returns the cipher of a file whose header names this key and salt. Raises WrongKeyError if the keyring
        has no key with the ID ``key_id``.
        """
        for known in self._keys:
            if known.id == key_id:
                return FileCipher(known.key, salt, purpose)
        raise WrongKeyError

    def new_cipher(self, purpose: str) -> tuple[bytes, bytes, FileCipher]:
        """Returns (key ID, salt, cipher) for encrypting a new file with the newest key and a random salt.
        ``purpose`` names the file's use, and must be the same when the file is decrypted.
        """
        key_id, salt = self.newest_id, os.urandom(SALT_BYTES)
        return key_id, salt, self.cipher(key_id, salt, purpose)

    def encrypted(self, data: bytes, purpose: str) -> bytes:
        """Encrypts ``data`` with the keyring's newest key, and returns the content for a small file: key ID, salt
        and ciphertext.
        """
        key_id, salt, cipher = self.new_cipher(purpose)
        return key_id + salt + cipher.encrypt(data, b"")

    def decrypted(self, content: bytes, purpose: str) -> bytes:
        """Returns the plaintext of ``content``, which the method ``encrypted`` has made with the same ``purpose``.
        Raises WrongKeyError if the key is unknown or the content cannot be decrypted.
        """
        salt_at, data_at = KEY_ID_BYTES, KEY_ID_BYTES + SALT_BYTES
        return self.cipher(content[:salt_at], content[salt_at:data_at], purpose).decrypt(content[data_at:], b"")

    @property
    def unlock_key(self) -> bytes:
        """The key that an operator has to give after each start of the daemon; empty if none is needed."""
        return self._unlock_key if self._locks else b""

    def protect(self, unlock_key: bytes, as_of: int) -> bool:
        """Encrypts the file that holds the data keys with ``unlock_key``, which this method keeps only in memory.
        An empty key turns autolock off: a random unlock key is then stored in the file.

        ``as_of`` is the version of the cluster object that holds this autolock setting. Older versions are
        ignored, because a manager that starts replays them.

        A new data key is added if there is none yet, or if autolock is being turned on, because whoever read the
        disk before has the old data key. Returns True if a data key was added, in which case all files have to be
        encrypted again.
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
            return is_new

    @property
    def as_of(self) -> int:
        """The version of the cluster object from which the current autolock setting and unlock key were taken."""
        return self._as_of

    @property
    def has_old(self) -> bool:
        """Whether the keyring still holds encryption keys other than the newest."""
        return len(self._keys) > 1

    def forget_old(self) -> None:
        """Removes all encryption keys but the newest. Call it only when no file needs the old keys."""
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
