"""Asks the swarm for the key that encrypts its backups."""

from pyswarm.cli.api.client import Client
from pyswarm.common.backupstores.daily_backups import BackupKey


def swarms_backup_key(client: Client, *, will_show: bool = False) -> BackupKey | None:
    """Returns the key that encrypts a backup of the swarm without a passphrase: the unlock key under autolock, and
    otherwise the recovery key. Returns None if nobody has been shown the recovery key, as a file whose key nobody
    knows is no backup. ``will_show`` says that the caller shows the key, which the swarm then records.
    """
    if unlock_key := client.get("/swarm/unlockkey")["UnlockKey"]:
        return BackupKey("unlock key", unlock_key)
    answer = client.get("/pyswarm/recovery-key") if will_show else client.get("/pyswarm/recovery-key/known")
    return BackupKey("recovery key", answer["RecoveryKey"]) if answer["RecoveryKey"] else None
