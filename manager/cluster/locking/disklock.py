"""Locks or unlocks this manager's data to match the swarm's autolock setting. Locked data can be read after a
restart only with the swarm's unlock key.

Every manager does this for itself when the settings or the unlock key change. A manager that was offline does it
once it has caught up; until then, its previous key unlocks it.
"""

import asyncio

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity, locked_name
from pyswarm.common.types import Cluster
from pyswarm.manager.ca.rotation import all_roots
from pyswarm.manager.ca.signing import certify
from pyswarm.manager.cluster.locking.hostidentity import HostIdentity
from pyswarm.manager.consensus.raft import Keyring, RaftNode
from pyswarm.manager.consensus.raft.types import StorageFullError
from pyswarm.manager.consensus.state import Store, Watch

log = get_logger("locking")

RETRY_S = 2.0


class DiskLock:
    """Applies the swarm's autolock setting to this manager's disk.

    While the cluster object has an unlock key, the keys that encrypt the Raft log, and the manager's certificate,
    can be read from disk only with that key. Without an unlock key, the manager can read both unattended.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        keys: Keyring,
        identity: TLSIdentity,
        files: HostIdentity,
        clock: Clock,
    ) -> None:
        self._store = store
        self._raft = raft
        self._keys = keys
        self._identity = identity
        self._files = files
        self._clock = clock
        #: The version of the cluster object whose unlock key was last applied to the disk.
        self.as_of = 0
        #: The unlock key for which this host's certificate was moved; None before the first time.
        self._moved_for: bytes | None = None

    async def run(self) -> None:
        """Applies each change of the swarm's unlock key to this manager's disk, until cancelled."""
        await self._store.follow(self._follow)

    async def _follow(self, watch: Watch) -> None:
        await self._settle()
        async for _ in watch:
            watch.drain()
            await self._settle()

    async def _settle(self) -> None:
        """Applies the swarm's current autolock setting and unlock key to this manager's disk if the cluster object
        has changed, and retries after an error.

        Does nothing while the cluster object is older than the settings on disk, as just after a start.
        """
        while (cluster := self._store.view.cluster) is not None and cluster.version.index > self.as_of:
            if cluster.version.index < self._keys.as_of:
                # This manager has just started, and its store is behind its disk.
                return
            try:
                await self._apply(cluster)
            except (OSError, PyswarmError, StorageFullError) as exc:
                log.error("the lock of this manager's disk cannot be changed yet", reason=str(exc))
                await self._clock.sleep(RETRY_S)

    async def _apply(self, cluster: Cluster) -> None:
        """Protects the keys that encrypt the Raft log, and the manager's certificate, with the cluster's unlock
        key. If the cluster has no unlock key, because autolock is off, it removes that protection.
        """
        key = cluster.unlock_key
        if key != self._keys.unlock_key:
            log.info("changing the unlock key of this manager", locks=bool(key))
        await self._raft.protect(key, cluster.version.index)
        if key != self._moved_for:
            if key:
                worker = await self._new_worker_identity(cluster)
                await asyncio.to_thread(self._files.hide, self._identity, worker, self._keys)
            else:
                await asyncio.to_thread(self._files.show)
            self._moved_for = key
        self.as_of = cluster.version.index

    async def _new_worker_identity(self, cluster: Cluster) -> TLSIdentity:
        """Returns a new private key and a worker's certificate for this host. With them, the host goes on as a
        worker while its manager waits for ``swarm unlock``.
        """
        key_pem, csr_pem = new_key_and_request()
        name = locked_name(self._identity.node_id)
        certificate = await certify(cluster, self._identity, csr_pem=csr_pem, node_id=name, role="worker", addr="")
        return TLSIdentity(all_roots(cluster), certificate, key_pem)
