"""Workers read the overlay's map through a manager, and nothing else of etcd."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import grpc.aio
import pytest
from aetcd.rpc import rpc_pb2, rpc_pb2_grpc
from support.etcd_lab import EtcdHost, EtcdPki, eventually

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import SERVER_OPTIONS, TLSIdentity
from pyswarm.overlay.etcd.channel import EtcdTLS
from pyswarm.overlay.etcd.client import EtcdClient, WatchBatch
from pyswarm.overlay.etcd.codec import KeyLayout
from pyswarm.overlay.etcd.errors import EtcdCompacted, EtcdDenied, EtcdError, EtcdUnavailable
from pyswarm.overlay.etcd.feed import FIRST_REVISIONS
from pyswarm.overlay.etcd.relay import MAX_KEYS, MapRelay
from pyswarm.proto.roles import RoleInterceptor

pytestmark = pytest.mark.integration_etcd

ROOT = KeyLayout().root


class Resting(SystemClock):
    """Sleeps only while ``awake`` is cleared, and then until it is set."""

    def __init__(self) -> None:
        self.awake = asyncio.Event()
        self.awake.set()

    async def sleep(self, _delay_s: float) -> None:
        await self.awake.wait()


class Bench:
    """A member of etcd, the manager's listener in front of it, and a worker."""

    def __init__(self, pki: EtcdPki, folder: Path) -> None:
        self.pki = pki
        self.host = EtcdHost(pki, folder, "127.0.0.1")
        self.worker: TLSIdentity = pki.issue("w1", "worker")
        self.member = f"127.0.0.1:{self.host.client_port}"
        self.clock = Resting()
        self.relay = MapRelay(self.host.identity, lambda: self.member, clock=self.clock, admit=self._admit)
        self.refused: set[str] = set()
        self.removed: set[str] = set()
        roles = RoleInterceptor(pki.cluster_id, self.removed.__contains__)
        self.server = grpc.aio.server(interceptors=(roles,), options=SERVER_OPTIONS)
        self.server.add_generic_rpc_handlers((self.relay,))
        self.addr = (
            f"127.0.0.1:{self.server.add_secure_port('127.0.0.1:0', self.host.identity.server_credentials())}"
        )

    def _admit(self, node_id: str) -> None:
        if node_id in self.refused:
            raise FailedPrecondition(f"{node_id} is too old")

    def client(self, identity: TLSIdentity, addr: str = "") -> EtcdClient:
        return EtcdClient((addr or self.addr,), EtcdTLS.of_identity(identity))


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    bench = Bench(EtcdPki(), tmp_path)
    bench.host.start([bench.host], sealed=True)
    await bench.server.start()
    manager = bench.client(bench.host.identity, bench.member)
    await eventually(lambda: manager.txn([], [(ROOT + b"a", b"1"), (b"/other", b"2")], []), "etcd answers")
    yield bench
    await manager.close()
    await bench.server.stop(None)
    await bench.relay.close()
    bench.host.kill()


async def test_a_worker_lists_and_watches_the_map(bench: Bench) -> None:
    manager, worker = bench.client(bench.host.identity, bench.member), bench.client(bench.worker)
    for start in range(0, 2 * MAX_KEYS + 10, 100):
        await manager.txn([], [(ROOT + b"%05d" % number, b"v") for number in range(start, start + 100)], [])
    listing = await worker.list(ROOT)
    assert listing == await manager.list(ROOT)
    assert len(listing.kvs) > 2 * MAX_KEYS
    watch = worker.watch(ROOT, listing.revision + 1)
    assert (await anext(watch)).changes == ()
    await manager.txn([], [(ROOT + b"b", b"3")], [ROOT + b"a"])
    changes = (await anext(watch)).changes
    assert {(change.key, change.value) for change in changes} == {(ROOT + b"b", b"3"), (ROOT + b"a", None)}
    await watch.aclose()
    await manager.close()
    await worker.close()


async def test_a_node_that_the_manager_refuses_reads_nothing(bench: Bench) -> None:
    bench.refused.add("w1")
    worker = bench.client(bench.worker)
    with pytest.raises(EtcdError, match="w1 is too old"):
        await worker.list(ROOT)
    with pytest.raises(EtcdError, match="w1 is too old"):
        await anext(worker.watch(ROOT, 0))
    bench.refused.clear()
    assert (await worker.list(ROOT)).kvs
    await worker.close()


async def changes_from(watch: AsyncIterator[WatchBatch]) -> list[tuple[bytes, bytes | None]]:
    """The keys and values of the next batch."""
    return [(change.key.removeprefix(ROOT), change.value) for change in (await anext(watch)).changes]


async def test_workers_share_a_watch_and_each_gets_what_it_lacks(bench: Bench) -> None:
    manager = bench.client(bench.host.identity, bench.member)

    async def put(key: bytes) -> int:
        return (await manager.txn([], [(ROOT + key, key)], [])).revision

    await put(b"1")
    second = await put(b"2")
    await put(b"3")
    workers = [bench.client(bench.pki.issue(f"w{number}", "worker")) for number in range(3)]
    early, late = workers[0].watch(ROOT, second), workers[1].watch(ROOT, 0)
    assert [await changes_from(early), await changes_from(late)] == [[], []]
    assert await changes_from(early) == [(b"2", b"2"), (b"3", b"3")]
    bench.clock.awake.clear()
    await put(b"4")
    assert [await changes_from(early), await changes_from(late)] == [[(b"4", b"4")]] * 2
    # What changes while the manager rests comes in one message.
    for key in (b"5", b"6", b"7"):
        last = await put(key)
    listing = await workers[2].list(ROOT)
    assert listing.revision == last
    newest = workers[2].watch(ROOT, last + 1)
    assert (await anext(newest)).store_revision == last, "a worker knows by it whether etcd lost something"
    bench.clock.awake.set()
    expected = [(key, key) for key in (b"5", b"6", b"7")]
    assert [await changes_from(early), await changes_from(late)] == [expected] * 2

    bench.host.kill()
    for watch in (early, late, newest):
        with pytest.raises(EtcdUnavailable):
            await anext(watch)
    for client in (manager, *workers):
        await client.close()


async def test_a_worker_that_was_away_for_long_has_to_list_the_map_again(bench: Bench) -> None:
    manager, worker = bench.client(bench.host.identity, bench.member), bench.client(bench.worker)
    for number in range(FIRST_REVISIONS + 1):
        await manager.txn([], [(ROOT + b"a", b"%d" % number)], [])
    watch = worker.watch(ROOT, 2)
    assert await changes_from(watch) == []
    with pytest.raises(EtcdCompacted):
        await anext(watch)
    await manager.close()
    await worker.close()


async def test_a_worker_can_do_nothing_else_with_etcd(bench: Bench) -> None:
    worker = bench.client(bench.worker)
    for prefix in (b"/", b"/other", b"/pyswarm"):
        with pytest.raises(EtcdDenied):
            await worker.list(prefix)
        with pytest.raises(EtcdDenied):
            await anext(worker.watch(prefix, 1))
    with pytest.raises(EtcdDenied):
        await worker.get(b"/other")
    link = worker.link(bench.addr)
    for call in (
        link.kv.Compact(rpc_pb2.CompactionRequest(revision=2)),
        link.kv.Put(rpc_pb2.PutRequest(key=ROOT + b"a", value=b"evil")),
        rpc_pb2_grpc.LeaseStub(link.channel).LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=9)),
        link.cluster.MemberList(rpc_pb2.MemberListRequest()),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await call
        assert refused.value.code() in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNIMPLEMENTED)
    direct = bench.client(bench.worker, bench.member)
    with pytest.raises(EtcdUnavailable):
        await direct.get(ROOT + b"a")
    bench.removed.add("w1")
    with pytest.raises(EtcdDenied):
        await worker.get(ROOT + b"a")
    await worker.close()
    await direct.close()


async def test_a_manager_without_etcd_sends_a_worker_to_the_next(bench: Bench) -> None:
    bench.member = ""
    worker = bench.client(bench.worker)
    with pytest.raises(EtcdUnavailable, match="this manager runs no etcd"):
        await worker.get(ROOT + b"a")
    await worker.close()
