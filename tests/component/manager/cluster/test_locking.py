"""A manager's disk while the swarm locks its managers, from the setting to the unlock key."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.raft_cluster import Network, Sender, eventually
from support.readable import content_of, readable
from support.state_objects import add

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, SwarmLocked, WrongUnlockKey
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.security.unlock_key import unlock_key_text
from pyswarm.common.types import NodeAvailability, NodeDescription
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.daemon.state import Folders
from pyswarm.manager.cluster.locking.disklock import DiskLock
from pyswarm.manager.cluster.locking.hostidentity import HostIdentity
from pyswarm.manager.consensus.raft import Member, RaftConfig, RaftNode
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.domains.keys import ensure_keys

FIRST, SECOND = b"1" * 32, b"2" * 32


class Host:
    """A host with the only manager of a swarm."""

    def __init__(self, tmp_path: Path) -> None:
        self.folders = Folders(str(tmp_path / "data"), str(tmp_path / "run"))
        self.folders.create()
        h1 = NodeDescription(hostname="h1")
        made = new_cluster("192.0.2.1", "0.0.0.0:2377", NodeAvailability.ACTIVE, (), 24, 0, h1, InitOptions())
        self.membership, identity, self.bootstrap = made
        identity.save(self.folders.certs)
        self.daemon = ManagerLock(self.folders)

    @property
    def certificate(self) -> TLSIdentity:
        """What every program on the host takes for its certificate."""
        return TLSIdentity.load(self.folders.certs)

    def on_disk(self) -> bytes:
        """All files that survive a reboot."""
        return content_of(self.folders.data)

    def restart(self) -> None:
        """Replaces the daemon, which forgets the unlock key."""
        self.daemon = ManagerLock(self.folders)
        self.daemon.close()

    @asynccontextmanager
    async def manager(self) -> AsyncIterator[Store]:
        """The manager process, as far as it concerns the disk."""
        store, keys, me = Store(SystemClock()), self.daemon.keyring(), self.membership
        first = None if self.folders.raft.exists() else [Member(me.node_id, me.manager_addr)]
        config = RaftConfig(str(self.folders.raft), me.node_id, me.manager_addr)
        raft = RaftNode(config, store, Sender(Network(), me.node_id), initial_members=first, keys=keys)
        store.bind(raft.propose)
        await raft.start()
        files = HostIdentity(self.folders.certs, self.folders.run, self.folders.manager)
        lock = DiskLock(store, raft, keys, self.certificate, files, SystemClock())
        following = asyncio.create_task(lock.run())
        try:
            await eventually(lambda: raft.is_leader)
            if first:
                await add(store, self.bootstrap.cluster, self.bootstrap.node)
            yield store
            await eventually(lambda: self._follows(lock, store), what="the disk follows")
        finally:
            following.cancel()
            await asyncio.wait([following])
            await raft.stop()
            await store.close()

    async def set_unlock_key(self, store: Store, key: bytes) -> None:
        """Changes the setting, and waits until the disk follows."""

        def build(tx: Transaction) -> None:
            assert tx.view.cluster is not None
            tx.update(replace(tx.view.cluster, unlock_key=key))

        await store.update(build)

    def _follows(self, lock: DiskLock, store: Store) -> bool:
        """Whether the disk is as the swarm wants it, and no file needs an old data key."""
        ring = self.daemon.keyring()
        ring.load()
        cluster = store.view.cluster
        return cluster is not None and lock.as_of == cluster.version.index and not ring.has_old


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


async def test_a_locked_manager_is_a_worker_until_it_gets_the_unlock_key(host: Host) -> None:
    secret = host.certificate.key_pem
    ca_key = host.bootstrap.cluster.root_ca_key
    async with host.manager() as store:
        assert secret in host.on_disk()
        await host.set_unlock_key(store, FIRST)
        assert host.certificate.key_pem == secret, "programs go on using it"
    assert host.daemon.open(), "a manager process that ends is started again without the key"
    for secret_part in (secret, ca_key, FIRST):
        assert secret_part not in host.on_disk()
    assert ca_key in readable(host.folders.raft, FIRST)

    host.restart()
    assert not host.daemon.open()
    assert host.daemon.is_closed
    assert (host.certificate.role, host.certificate.node_id) == ("worker", host.membership.node_id)
    with pytest.raises(SwarmLocked):
        async with host.manager():
            pass
    for text, error in (("nonsense", InvalidArgument), (unlock_key_text(SECOND), WrongUnlockKey)):
        with pytest.raises(error):
            host.daemon.unlock(text)
        assert not host.daemon.open()
    host.daemon.unlock(unlock_key_text(FIRST))
    assert host.daemon.open()
    assert host.certificate.key_pem == secret
    async with host.manager() as store:
        assert store.view.nodes.get(host.membership.node_id) is not None


async def test_the_unlock_key_changes_while_the_manager_runs(host: Host) -> None:
    async with host.manager() as store:
        await host.set_unlock_key(store, FIRST)
        await host.set_unlock_key(store, SECOND)
    host.restart()
    with pytest.raises(WrongUnlockKey):
        host.daemon.unlock(unlock_key_text(FIRST))
    host.daemon.unlock(unlock_key_text(SECOND))
    assert host.daemon.open()


async def test_a_swarm_that_locks_no_longer_starts_by_itself(host: Host) -> None:
    async with host.manager() as store:
        await host.set_unlock_key(store, FIRST)
        await host.set_unlock_key(store, b"")
    host.restart()
    assert host.daemon.open()
    assert host.certificate.role == "manager"


async def test_a_renewed_certificate_reaches_the_locked_disk_with_the_next_process(host: Host) -> None:
    async with host.manager() as store:
        await host.set_unlock_key(store, FIRST)
    renewed = new_cluster(
        *("192.0.2.1", "0.0.0.0:2377", NodeAvailability.ACTIVE, (), 24, 0), NodeDescription(), InitOptions()
    )[1]
    renewed.save(host.folders.certs)
    assert renewed.key_pem not in host.on_disk()
    async with host.manager():
        pass
    host.restart()
    host.daemon.unlock(unlock_key_text(FIRST))
    assert host.daemon.open()
    assert host.certificate.key_pem == renewed.key_pem


async def test_a_demoted_manager_keeps_its_certificate_on_the_disk(host: Host) -> None:
    async with host.manager() as store:
        await host.set_unlock_key(store, FIRST)
    host.daemon.forget()
    assert not (host.folders.certs / "node.crt").is_symlink()
    host.restart()
    assert host.certificate.node_id == host.membership.node_id


async def test_the_keys_for_https_are_locked_and_unlocked_with_the_rest(host: Host) -> None:
    async with host.manager() as store:
        keys = await store.update(ensure_keys)
        await host.set_unlock_key(store, FIRST)
    assert keys.ca_key not in host.on_disk()
    host.restart()
    host.daemon.unlock(unlock_key_text(FIRST))
    async with host.manager() as store:
        assert await store.update(ensure_keys) == keys


async def test_a_certificate_that_cannot_be_decrypted_is_refused_with_a_reason(host: Host) -> None:
    async with host.manager() as store:
        await host.set_unlock_key(store, FIRST)
    files = HostIdentity(host.folders.certs, host.folders.run, host.folders.manager)
    files.lock()
    encrypted = host.folders.manager / "identity"
    encrypted.write_bytes(bytes(encrypted.stat().st_size))
    with pytest.raises(FailedPrecondition, match=r"identity: it has another key$"):
        files.unlock(host.daemon.keyring())
