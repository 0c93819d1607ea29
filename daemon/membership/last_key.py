"""Saves the recovery key when the last manager leaves. The backups outlast the swarm, and need that key.

1. The swarm cannot know whether a key that it once printed was kept, so it saves the key whenever it has backups.
2. The key is read from the disk, which needs no leader.
3. With autolock, the disk alone must not open the backups. So the key is shown instead of being written, and a
   manager that is locked leaves its encrypted data behind.
"""

from pathlib import Path

from pyswarm.common.backupstores.daily_backups import handed_over_key
from pyswarm.common.errors import PyswarmError, SwarmLocked
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.system.durable import make_directory_durably, rename_durably, write_durably
from pyswarm.common.types import Cluster
from pyswarm.daemon.state import Folders
from pyswarm.manager.consensus.raft.types import RaftStorageError, StorageFullError
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys

_NOT_READ = "the recovery key of the backups could not be saved, so keep your copy of it, or a backup of the swarm"
_NEEDED = "only the recovery key opens this swarm's backups"


def save_recovery_key(folders: Folders, unlock_keys: UnlockKeys, directory: Path, clock: Clock) -> str:
    """Saves the key from a stopped manager's data, normally as a file in ``directory``. Returns a warning that
    says what has become of the key, or an empty text if the swarm has neither a backup nor a backup store. It
    blocks.
    """
    # The imports are here because a worker's daemon does not need the manager's code.
    from pyswarm.manager.consensus.raft.saved import read_log
    from pyswarm.manager.control.swarm_backups import replayed

    try:
        view = replayed(read_log(folders.raft, unlock_keys), clock).view
    except SwarmLocked:
        return _keep_locked_data(folders.manager, clock)
    except (PyswarmError, RaftStorageError, StorageFullError, OSError):
        return f"{_NOT_READ}: this manager's data cannot be read"
    if view.cluster is None or not (len(view.backups) or view.cluster.backup_stores.stores):
        return ""
    return _hand_over(view.cluster, directory)


def _hand_over(cluster: Cluster, directory: Path) -> str:
    key, path = cluster.backup_stores.recovery_key, handed_over_key(directory, cluster.id)
    if cluster.unlock_key:
        return f"{_NEEDED}, and autolock keeps it off the disk, so save it now: {key}"
    try:
        make_directory_durably(directory)
        write_durably(path, f"{key}\n".encode())
    except OSError as exc:
        return f"{_NEEDED}, and {path} cannot be written ({exc.strerror}), so save it now: {key}"
    return f"{_NEEDED}: it is now in {path}, so move that to a safe place"


def _keep_locked_data(folder: Path, clock: Clock) -> str:
    kept = folder.with_name(f"{folder.name}.locked-{clock.now():.0f}")
    try:
        rename_durably(folder, kept)
    except OSError as exc:
        return f"{_NOT_READ}: {folder} is locked, and cannot be renamed ({exc.strerror})"
    return (
        f"{_NEEDED}, so the locked data with that key stays in {kept}. To get the key, rename that to {folder}, "
        "and run 'pyswarm swarm unlock', 'pyswarm swarm init --force-new-cluster' and 'pyswarm backup key'"
    )
