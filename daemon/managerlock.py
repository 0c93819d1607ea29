"""Unlocks the data of this host's manager when autolock is enabled."""

from pyswarm.common.errors import SwarmLocked, WrongUnlockKey
from pyswarm.common.security.unlock_key import parse_unlock_key
from pyswarm.daemon.state import Folders
from pyswarm.manager.cluster.locking.hostidentity import HostIdentity
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.types import RaftStorageError
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys


class ManagerLock:
    """Locks and unlocks this host's manager in a swarm with autolock. It keeps the two newest unlock keys in
    memory for as long as the daemon runs.
    """

    def __init__(self, folders: Folders) -> None:
        self._folders = folders
        self._identity = HostIdentity(folders.certs, folders.run, folders.manager)
        #: The unlock keys. They are kept in a file in memory, which the manager process inherits.
        self.keys = UnlockKeys()

    def keyring(self) -> Keyring:
        """Returns the keyring with the keys that encrypt this manager's files. The keyring is not loaded from disk
        yet.
        """
        return Keyring(self._folders.raft, Disk(), self.keys)

    @property
    def is_closed(self) -> bool:
        """Whether this host has a manager's data that cannot be read until the unlock key is given."""
        try:
            self.keyring().load()
        except SwarmLocked:
            return True
        except RaftStorageError:
            # The code that needs the data reports what is wrong with it.
            return False
        return False

    def close(self) -> None:
        """If autolock protects the certificate of this host's manager, switches the host to the spare certificate
        with the role worker that a manager uses until it is unlocked. Call it before the node's components are
        started; ``open`` switches back.
        """
        self._identity.lock()

    def open(self) -> bool:
        """Decrypts this host's certificate with the role manager, which autolock keeps encrypted, and switches the
        host to it. Returns False, and changes nothing, if the unlock key is still needed, and otherwise True, also
        without autolock. Raises FailedPrecondition if the certificate cannot be read.
        """
        if self.is_closed:
            return False
        self._identity.unlock(self.keyring())
        return True

    def forget(self) -> None:
        """Undoes autolock for this host's certificate, by storing it on the disk unencrypted. Call it when the
        host is no longer a manager.
        """
        self._identity.show()

    def unlock(self, text: str) -> None:
        """Checks the unlock key in ``text`` against the manager's data, and remembers the key. Raises
        InvalidArgument for a malformed key, WrongUnlockKey for a key that does not fit, and RaftStorageError if
        the manager's key file is damaged.
        """
        key = parse_unlock_key(text)
        if not self.keyring().opens(key):
            raise WrongUnlockKey
        self.keys.add(key)
