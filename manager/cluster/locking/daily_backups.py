"""Applies the swarm's keys to the daily backups on this manager's host, as soon as the recovery key has been shown
or autolock changes. ``common/backupstores/daily_backups.py`` has the rules.
"""

import asyncio
from pathlib import Path

from pyswarm.common.backupstores.daily_backups import BackupKey, DailyBackups
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.unlock_key import unlock_key_text
from pyswarm.common.types import Cluster
from pyswarm.manager.consensus.raft import Keyring
from pyswarm.manager.consensus.state import Store, Watch

log = get_logger("locking")

RETRY_S = 60.0


def daily_key_of(cluster: Cluster) -> BackupKey | None:
    """Returns the key that encrypts the swarm's daily backups, or None while they have to be in clear text."""
    if cluster.unlock_key:
        return BackupKey("unlock key", unlock_key_text(cluster.unlock_key))
    if cluster.backup_stores.is_key_known:
        return BackupKey("recovery key", cluster.backup_stores.recovery_key)
    return None


class DailyBackupLock:
    """Protects this host's daily backups with the swarm's key for them. ``host_dirs`` are the daemon's directories
    for data and for volumes.
    """

    def __init__(self, store: Store, keys: Keyring, host_dirs: tuple[Path, Path], clock: Clock) -> None:
        self._store = store
        self._keys = keys
        self._host_dirs = host_dirs
        self._clock = clock
        self._applied: BackupKey | None = None

    async def run(self) -> None:
        """Applies each new key, until cancelled."""
        await self._store.follow(self._follow)

    async def _follow(self, watch: Watch) -> None:
        await self.settle()
        async for _ in watch:
            watch.drain()
            await self.settle()

    async def settle(self) -> None:
        """Applies the swarm's present key if that has changed, and retries after an error."""
        while (cluster := self._store.view.cluster) is not None:
            # Just after a start, the store may be from before autolock was turned on.
            if cluster.version.index < self._keys.as_of:
                return
            key = daily_key_of(cluster)
            if key is None or key == self._applied:
                return
            try:
                backups = DailyBackups(*self._host_dirs, cluster.id)
                await asyncio.to_thread(backups.protect_with, key, self._clock.now())
                self._applied = key
            except OSError as exc:
                log.error("the daily backups on this host cannot be protected yet", reason=str(exc))
                await self._clock.sleep(RETRY_S)
