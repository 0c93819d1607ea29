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
    """Has the unlock keys that were given since the daemon started."""

    def __init__(self, folders: Folders) -> None:
        self._folders = folders
        self._identity = HostIdentity(folders.certs, folders.run, folders.manager)
        #: In a file in memory, for the manager process.
        self.keys = UnlockKeys()

    def keyring(self) -> Keyring:
        """Returns the data keys in the manager's folder, not loaded yet."""
        return Keyring(self._folders.raft, Disk(), self.keys)

    @property
    def is_closed(self) -> bool:
        """Whether there is a manager's data that needs the unlock key."""
        try:
            self.keyring().load()
        except SwarmLocked:
            return True
        except RaftStorageError:
            # Whoever needs the data says what is wrong with it.
            return False
        return False

    def close(self) -> None:
        """Has this host be a worker until ``unlock``, if the swarm locks its managers. To be called first."""
        self._identity.lock()

    def open(self) -> bool:
        """Has this host be a manager. Returns False if that needs the unlock key."""
        if self.is_closed:
            return False
        self._identity.unlock(self.keyring())
        return True

    def forget(self) -> None:
        """Puts this host's certificate on the disk, as it is no manager any more."""
        self._identity.show()

    def unlock(self, text: str) -> None:
        """Takes the unlock key. Raises InvalidArgument, and WrongUnlockKey."""
        key = parse_unlock_key(text)
        if not self.keyring().opens(key):
            raise WrongUnlockKey
        self.keys.add(key)
