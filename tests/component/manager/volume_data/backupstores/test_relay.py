"""The relay between nodes and stores, over real connections: what a node may do, and what it may not."""

import hashlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import msgspec
import pytest
from msgspec.structs import replace
from support.feed_hosts import query_feed
from support.managers import TestCluster, eventually, running_cluster
from support.s3_server import ACCESS_KEY, SECRET_KEY, s3_server
from support.state_objects import add

from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores import rest
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, PermissionDenied
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Secret, SecretSpec
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import stores_of
from pyswarm.manager.volume_data.backupstores.relay import OwnDisk, RepositoryRelay
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

PACK = bytes(range(256)) * 5000
PATH = "data/" + hashlib.sha256(PACK).hexdigest()
APPEND, DELETE = RepositoryAccess.APPEND, RepositoryAccess.DELETE


@dataclass
class Host:
    id: str
    repositories: Repositories

    async def request(self, given: RepositoryGrant, method: str, path: str = PATH) -> bytes | None:
        """What restic gets; None for a missing file."""
        async with self.repositories.open(given) as repository, aiohttp.ClientSession() as session:

            async def ask() -> bytes | None:
                url = repository.url.removeprefix("rest:") + path
                async with session.request(method, url, data=PACK if method == "POST" else None) as response:
                    return None if response.status == 404 else await response.read()

            return await repository.guard(ask())


class Swarm:
    """Two managers, and the workers ``source`` and ``keeper``, whose disk is the store."""

    def __init__(self, cluster: TestCluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.free_bytes = 2**30

    async def start(self) -> None:
        await add(self.cluster.store, Operation(id="op", spec=OperationSpec(kind="backup")))
        self.source = await self._host(await self.cluster.add_worker("source"))
        self.keeper = await self._host(await self.cluster.add_worker("keeper"))
        self.manager = await self._host(self.cluster.managers[1].identity)
        self.repository = Repository(node_id=self.keeper.id, volume_id="v1")

    async def _host(self, identity: TLSIdentity) -> Host:
        disk = DiskStore(self.directory / identity.node_id, "keeper", lambda: self.free_bytes)
        leader_last = [manager.addr for manager in reversed(self.cluster.managers)]
        addrs = {manager.identity.node_id: manager.addr for manager in self.cluster.managers}
        repositories = Repositories(
            disk, lambda: identity, lambda _name: leader_last, SystemClock(), lambda node: addrs.get(node, "")
        )
        feed = query_feed(repositories.register_queries)
        self.cluster.owner.spawn(feed.serve(identity, leader_last[-1]), "queries")
        await eventually(lambda: identity.node_id in self.cluster.managers[0].queries.listening(), "it listens")
        return Host(identity.node_id, repositories)

    def store_on_the_follower(self, *, free_bytes: int, is_caught_up: bool) -> tuple[Path, Path]:
        """Moves the repository to the second manager's host. Returns where that manager writes and where its
        daemon does, which on a real host is one directory.
        """
        manager, directory = self.cluster.managers[1], self.directory / "by-manager"
        own = OwnDisk(self.manager.id, DiskStore(directory, "follower", lambda: free_bytes), lambda: is_caught_up)
        RepositoryRelay(
            manager.store, manager.queries, manager.streams, Buckets(), SystemClock(), manager.addr, own
        )
        self.repository = Repository(node_id=self.manager.id, volume_id="v1")
        return directory, self.directory / self.manager.id

    def grant(self, host: Host, access: RepositoryAccess) -> RepositoryGrant:
        return grant(self.cluster.store.view, self.repository, host.id, access, "op")

    async def add_store(self, url: str, secret: str, name: str = "offsite") -> str:
        asked = pb.AddBackupStoreRequest(name=name, url=url, secret=secret)
        return (await self.cluster.client().call(calls.ADD_BACKUP_STORE, asked)).key


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Swarm]:
    monkeypatch.setattr(rest, "RETRY_FOR_S", 0.0)
    async with running_cluster(managers=2) as cluster:
        made = Swarm(cluster, tmp_path)
        await made.start()
        yield made


async def test_a_worker_appends_on_another_nodes_disk_and_only_a_manager_deletes(swarm: Swarm) -> None:
    given = swarm.grant(swarm.source, APPEND)
    assert await swarm.source.request(given, "GET") is None
    await swarm.source.request(given, "POST")
    assert _packs_in(swarm.directory / swarm.keeper.id) == [PACK]
    for deleting in (given, replace(given, access=DELETE), swarm.grant(swarm.source, DELETE)):
        with pytest.raises(PermissionDenied):
            await swarm.source.request(deleting, "DELETE")
    assert await swarm.source.request(given, "GET") == PACK
    await swarm.manager.request(swarm.grant(swarm.manager, DELETE), "DELETE")
    assert await swarm.source.request(given, "GET") is None


def _packs_in(directory: Path) -> list[bytes]:
    return [path.read_bytes() for path in directory.glob("volumes/v1/data/*/*")]


async def test_a_manager_uses_its_own_disk_under_the_same_rules(swarm: Swarm) -> None:
    by_manager, by_daemon = swarm.store_on_the_follower(free_bytes=2**30, is_caught_up=True)
    given = swarm.grant(swarm.source, APPEND)
    assert await swarm.source.request(given, "GET") is None
    await swarm.source.request(given, "POST")
    with pytest.raises(PermissionDenied):
        await swarm.source.request(given, "DELETE")
    with pytest.raises(PermissionDenied):
        await swarm.keeper.request(given, "GET")
    assert await swarm.source.request(given, "GET") == PACK
    assert (_packs_in(by_manager), _packs_in(by_daemon)) == ([PACK], [])


@pytest.mark.parametrize(("free_bytes", "is_caught_up"), [(0, True), (2**30, False)], ids=["full", "behind"])
async def test_a_manager_that_is_full_or_behind_leaves_its_disk_to_the_leader_and_the_daemon(
    swarm: Swarm, free_bytes: int, is_caught_up: bool
) -> None:
    by_manager, by_daemon = swarm.store_on_the_follower(free_bytes=free_bytes, is_caught_up=is_caught_up)
    await swarm.source.request(swarm.grant(swarm.source, APPEND), "POST")
    assert (_packs_in(by_manager), _packs_in(by_daemon)) == ([], [PACK])


async def test_a_grant_is_for_one_node_one_volume_and_one_operation(swarm: Swarm) -> None:
    given = swarm.grant(swarm.source, APPEND)
    other_volume = replace(given, repository=replace(given.repository, volume_id="v2"))
    for stolen in (other_volume, swarm.grant(swarm.manager, APPEND)):
        with pytest.raises(PermissionDenied, match="was not given access"):
            await swarm.source.request(stolen, "GET")
    store = swarm.cluster.store
    await store.update(
        lambda tx: tx.update(replace(tx.view.operations.find("op"), state=OperationState.COMPLETED))
    )
    with pytest.raises(PermissionDenied, match="has ended"):
        await swarm.source.request(given, "GET")


async def test_a_node_that_is_full_or_away_is_named(swarm: Swarm) -> None:
    swarm.free_bytes = 0
    with pytest.raises(FailedPrecondition, match=r"the backup store on keeper .* is full"):
        await swarm.source.request(swarm.grant(swarm.source, APPEND), "POST")
    swarm.repository = Repository(node_id=(await swarm.cluster.add_worker("silent")).node_id, volume_id="v1")
    with pytest.raises(FailedPrecondition, match="cannot reach the backup store on silent"):
        await swarm.source.request(swarm.grant(swarm.source, APPEND), "GET")


async def test_an_s3_store_is_tested_added_used_and_removed(swarm: Swarm, tmp_path: Path) -> None:
    store = swarm.cluster.store
    for name, key in (("good", SECRET_KEY), ("wrong", "wrong")):
        await add(store, Secret(id=name, spec=SecretSpec(name=name, data=f"{ACCESS_KEY}:{key}".encode())))
    with s3_server(tmp_path / "s3") as s3:
        with pytest.raises(FailedPrecondition, match="refuses the S3 key"):
            await swarm.add_store(s3.url, "wrong")
        with pytest.raises(NotFound, match="secret typo"):
            await swarm.add_store(s3.url, "typo")
        assert stores_of(store.view).stores == ()
        assert await swarm.add_store(s3.url, "good") == stores_of(store.view).recovery_key
        with pytest.raises(AlreadyExists, match="is already the backup store offsite"):
            await swarm.add_store(s3.url, "good", "twin")
        with pytest.raises(AlreadyExists, match="does not have its backups"):
            await swarm.add_store(s3.url + "/elsewhere", "good")

        swarm.repository = Repository(store="offsite", volume_id="v1")
        given = swarm.grant(swarm.source, APPEND)
        assert SECRET_KEY not in str(msgspec.to_builtins(given))
        await swarm.source.request(given, "POST")
        assert [path.read_bytes() for path in s3.bucket_dir.rglob("*") if path.is_file()] == [PACK]
    with pytest.raises(FailedPrecondition, match="Connection refused"):
        await swarm.add_store(s3.url, "good")
    await swarm.cluster.client().call(calls.REMOVE_BACKUP_STORE, pb.RemoveRequest(ref="offsite"))
    # Not a missing file, for which restic would begin a new repository.
    with pytest.raises(FailedPrecondition, match="backup store offsite not found"):
        await swarm.source.request(given, "GET")
