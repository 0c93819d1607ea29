"""Client, writer and watcher with a real etcd that uses TLS and authentication, on loopback addresses."""

import asyncio
import itertools
import ssl
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from aetcd.rpc import rpc_pb2
from prometheus_client import CollectorRegistry
from support.env import require_binary
from support.etcd_lab import EtcdHost, EtcdPki, eventually

from pyswarm.common.ids import new_id
from pyswarm.overlay.etcd.admin import EtcdAdmin
from pyswarm.overlay.etcd.channel import EtcdTLS
from pyswarm.overlay.etcd.client import Compare, EtcdClient
from pyswarm.overlay.etcd.codec import PREFIX, KeyLayout
from pyswarm.overlay.etcd.errors import EtcdDenied, EtcdFenced, EtcdRefused, EtcdUnavailable
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, NodeEntry, OverlayState, ServiceEntry, Synced
from pyswarm.overlay.etcd.users import READER, WRITER, UserDirectory
from pyswarm.overlay.etcd.watcher import EtcdWatcher
from pyswarm.overlay.etcd.writer import EtcdWriter, SyncResult

pytestmark = pytest.mark.integration_etcd
KEYS = KeyLayout()
_addresses = itertools.count(20)


def state_of(endpoints: int, nodes: int = 2) -> OverlayState:
    """A cluster with one network and so many endpoints on it."""
    return OverlayState(
        nodes={f"n{i}": NodeEntry(f"n{i}", f"host{i}", f"10.0.0.{i + 1}") for i in range(nodes)},
        networks={"net": NetworkEntry("net", "app", 4097, "10.1.0.0/16", "10.1.0.1", 1450)},
        endpoints={
            ("net", f"t{i}"): EndpointEntry(f"t{i}", "net", f"10.1.1.{i}", "02:42:0a:01:01:01", "n0", slot=i)
            for i in range(endpoints)
        },
    )


@pytest.fixture
def pki() -> EtcdPki:
    """A CA of its own."""
    require_binary("etcd", "setpriv")
    return EtcdPki()


@pytest.fixture
def hosts(pki: EtcdPki, tmp_path: Path) -> Iterator[list[EtcdHost]]:
    """Three managers and a worker whose etcd is not started yet; all processes end after the test."""
    made = [EtcdHost(pki, tmp_path, f"127.0.0.{next(_addresses)}") for _ in range(3)]
    made.append(EtcdHost(pki, tmp_path, f"127.0.0.{next(_addresses)}", "worker"))
    try:
        yield made
    finally:
        for host in made:
            host.kill()


@pytest.fixture
async def client(hosts: list[EtcdHost]) -> AsyncIterator[EtcdClient]:
    """A client of the first manager, whose etcd runs with authentication on."""
    hosts[0].start([hosts[0]])
    client = hosts[0].client(hosts[0])
    users = UserDirectory(EtcdAdmin(client))
    roles = {h.node_id: "worker" if h is hosts[3] else "manager" for h in hosts}

    async def secured() -> bool:
        await users.secure(roles)
        return True

    await eventually(secured, "etcd answers and is secured")
    yield client
    await client.close()


class Seen:
    """Collects what a watcher delivers."""

    def __init__(self, host: EtcdHost, *members: EtcdHost) -> None:
        self.states: list[OverlayState] = []
        self.metrics = CollectorRegistry()
        self.synced: list[Synced | None] = []
        self.watcher = EtcdWatcher(host.client(*members), self._take, collectors=self.metrics)

    def _take(self, state: OverlayState) -> None:
        self.synced.append(state.synced)
        self.states.append(msgspec.structs.replace(state, synced=None))

    def sample(self, name: str) -> float:
        """A metric's value."""
        return self.metrics.get_sample_value(name) or 0.0

    async def until(self, state: OverlayState, what: str) -> None:
        """Waits for ``state`` to be the last delivered."""

        async def there() -> bool:
            return bool(self.states) and self.states[-1] == state

        await eventually(there, what)

    async def until_connected(self, connected: bool) -> None:
        """Waits for the link to be up, or down."""

        async def there() -> bool:
            return self.sample("pyswarm_etcd_connected") == connected

        await eventually(there, f"watcher connected: {connected}")


@pytest.fixture
async def seen(hosts: list[EtcdHost], client: EtcdClient) -> AsyncIterator[Seen]:
    """A watcher on the worker."""
    seen = Seen(hosts[3], hosts[0])
    seen.watcher.start()
    yield seen
    await seen.watcher.stop()


async def test_a_worker_may_only_read_from_etcd(hosts: list[EtcdHost], client: EtcdClient) -> None:
    await EtcdWriter(client).sync(state_of(1), (1, 1))
    worker = hosts[3].client(hosts[0])
    listing = await worker.list(KEYS.root)
    assert len(listing.kvs) == 7
    for refused in (
        worker.txn([], [(KEYS.root + b"nodes/evil", b"{}")], []),
        worker.txn([], [(b"/elsewhere", b"")], []),
        worker.get(b"/elsewhere"),
        worker.txn([], [], [listing.kvs[0].key]),
        EtcdAdmin(worker).users(),
        EtcdAdmin(worker).add_user("evil"),
        EtcdAdmin(worker).add_learner("https://127.0.0.9:2380"),
        EtcdWriter(worker).sync(state_of(2), (9, 9)),
    ):
        with pytest.raises(EtcdDenied):
            await refused
    assert await client.list(KEYS.root) == listing
    await worker.close()


async def test_a_certificate_without_a_user_may_not_read_from_etcd(
    hosts: list[EtcdHost], pki: EtcdPki, client: EtcdClient
) -> None:
    stranger = EtcdHost(pki, hosts[0].folder.parent, "127.0.0.9", "worker").client(hosts[0])
    with pytest.raises(EtcdDenied):
        await stranger.list(KEYS.root)
    await stranger.close()


async def rights_in(client: EtcdClient, keys: Sequence[bytes]) -> set[tuple[bytes, str]]:
    """What a client may do with each key. Writing changes nothing, as the condition does not hold."""
    never = [Compare(KEYS.fence, less_than=b"")]
    found = set()
    for key in keys:
        for right, attempt in (
            ("read", client.get(key)),
            ("write", client.txn(never, [(key, b"")], [])),
            ("delete", client.txn(never, [], [key])),
        ):
            try:
                await attempt
                found.add((key, right))
            except (EtcdDenied, EtcdUnavailable):
                pass
    return found


async def test_every_key_can_be_read_by_members_and_written_by_managers_only(
    hosts: list[EtcdHost], pki: EtcdPki, client: EtcdClient
) -> None:
    state = msgspec.structs.replace(state_of(1), services={"s1": ServiceEntry("s1", "web")})
    await EtcdWriter(client).sync(state, (1, 1))
    keys = [pair.key for pair in (await client.list(b"/")).kvs]
    assert {key.removeprefix(KEYS.root).partition(b"/")[0] for key in keys} == {
        *(b"nodes", b"networks", b"endpoints", b"services", b"fence", b"synced", b"complete")
    }
    now, day = datetime.now(UTC), timedelta(days=1)
    manager, removed = hosts[0].node_id, new_id()
    read, write = {(key, "read") for key in keys}, {(key, right) for key in keys for right in ("write", "delete")}
    for who, identity, rights in (
        ("a manager", hosts[1].identity, read | write),
        ("a worker", hosts[3].identity, read),
        ("a removed node", pki.issue(removed, "manager"), set()),
        ("a manager of another swarm", EtcdPki().issue(manager, "manager"), set()),
        ("an expired certificate", pki.issue(manager, "manager", since=now - 2 * day), set()),
        ("a certificate that is not valid yet", pki.issue(manager, "manager", since=now + day), set()),
        ("nobody", None, set()),
    ):
        tls = EtcdTLS.of_identity(identity or hosts[0].identity)
        if identity is None:
            tls = msgspec.structs.replace(tls, cert_pem=None, key_pem=None)
        elif identity.ca_pem != pki.ca_pem:
            tls = msgspec.structs.replace(tls, ca_pem=pki.ca_pem, server_name=f"swarm-manager.{pki.cluster_id}")
        caller = EtcdClient([hosts[0].client_url], tls, timeout_s=3.0)
        assert await rights_in(caller, keys) == rights, who
        await caller.close()


async def ask_as_peer(host: EtcdHost, target: EtcdHost) -> bytes:
    """Returns what etcd's peer port answers to this host's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(host.tls_files.ca)
    context.check_hostname = False
    context.load_cert_chain(host.tls_files.cert, host.tls_files.key)
    reader, writer = await asyncio.open_connection(target.ip, target.peer_port, ssl=context)
    try:
        writer.write(b"GET /members HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n")
        return await reader.read(4096)
    finally:
        writer.close()


async def test_only_a_managers_certificate_is_accepted_by_etcds_peers(
    hosts: list[EtcdHost], client: EtcdClient
) -> None:
    assert b"200 OK" in await ask_as_peer(hosts[1], hosts[0])
    try:
        answer = await ask_as_peer(hosts[3], hosts[0])
    except OSError:
        answer = b""
    assert answer == b"", "a worker was let in as a peer"

    async def told() -> bool:
        return "client certificate authentication failed" in hosts[0].log()

    await eventually(told, "the member's log says why")


async def test_a_sealed_etcd_member_accepts_only_managers(hosts: list[EtcdHost]) -> None:
    hosts[0].start([hosts[0]], sealed=True)
    manager, worker = hosts[1].client(hosts[0]), hosts[3].client(hosts[0])
    await eventually(lambda: manager.txn([], [(KEYS.root + b"x", b"1")], []), "the manager may write")
    with pytest.raises(EtcdUnavailable):
        await worker.get(KEYS.root + b"x")
    await manager.close()
    await worker.close()


async def test_only_differences_are_written_to_etcd_and_watchers_follow_them(
    client: EtcdClient, seen: Seen
) -> None:
    writer = EtcdWriter(client)
    assert await writer.sync(state_of(250), (1, 1)) == SyncResult(253, 0, reported=True)
    await seen.until(state_of(250), "the first state is delivered")
    assert await writer.sync(state_of(240), (1, 2)) == SyncResult(0, 10, reported=True)
    assert await writer.sync(state_of(240), (1, 3)) == SyncResult(0, 0)
    assert await writer.sync(state_of(241), (1, 3)) == SyncResult(1, 0, reported=True)
    await seen.until(state_of(241), "the changes are delivered")
    # A new leadership finds everything in place, and removes what is not in its state.
    await client.txn(
        [], [(KEYS.root + b"nodes/foreign", b'{"node_id":"foreign","hostname":"","underlay_addr":""}')], []
    )
    assert await EtcdWriter(client).sync(state_of(241), (2, 1)) == SyncResult(0, 1, reported=True)
    assert len((await client.list(KEYS.root, page_keys=100)).kvs) == 241 + 3 + 3


async def test_hosts_learn_from_etcd_whether_the_leader_wants_a_state_confirmed(
    client: EtcdClient, seen: Seen
) -> None:
    writer = EtcdWriter(client)
    await writer.sync(state_of(250), (1, 1))
    await seen.until(state_of(250), "the first state is delivered")
    assert seen.synced[-1] == Synced((1, 1), asked=(1, 1)), "nobody knows what was asked before"
    await writer.sync(state_of(251), (1, 3))
    await seen.until(state_of(251), "a state without a question is delivered")
    assert seen.synced[-1] == Synced((1, 3), asked=(1, 1))
    await writer.sync(state_of(10), (1, 5), ask=True)
    await seen.until(state_of(10), "the second state is delivered")
    assert seen.synced[-1] == Synced((1, 5), asked=(1, 5))
    halfway = [m for m, s in zip(seen.synced, seen.states, strict=True) if s != state_of(10)]
    assert Synced((1, 5), asked=(1, 5)) not in halfway, "it comes with the last of them"


async def test_a_former_leader_cannot_write_to_etcd_any_more(client: EtcdClient) -> None:
    old, new = EtcdWriter(client), EtcdWriter(client)
    await old.sync(state_of(1), (1, 7))
    await new.sync(state_of(2), (2, 1))
    before = await client.list(KEYS.root)
    with pytest.raises(EtcdFenced):
        await old.sync(state_of(0), (1, 99))
    with pytest.raises(EtcdFenced):
        await old.sync(state_of(0), (1, 100))
    assert await client.list(KEYS.root) == before
    assert await new.sync(state_of(3), (2, 2)) == SyncResult(1, 0, reported=True)


async def compact(client: EtcdClient, revision: int) -> None:
    """Has etcd forget its history before ``revision``."""
    request = rpc_pb2.CompactionRequest(revision=revision)
    await client.call(lambda link, timeout_s: link.kv.Compact(request, timeout=timeout_s))


async def test_a_watch_goes_on_after_restarts_and_compaction_of_etcd(
    hosts: list[EtcdHost], client: EtcdClient, seen: Seen
) -> None:
    writer = EtcdWriter(client)
    await writer.sync(state_of(3), (1, 1))
    await seen.until(state_of(3), "the first state is delivered")
    resyncs = seen.sample("pyswarm_etcd_resyncs_total")
    hosts[0].kill()
    await seen.until_connected(False)
    assert seen.states[-1] == state_of(3)
    hosts[0].start([hosts[0]])
    # The writer need not read etcd's content again, as etcd kept it.
    assert await eventually(lambda: writer.sync(state_of(5), (1, 2)), "etcd is back") is not None
    await seen.until(state_of(5), "the watch resumed")
    assert seen.sample("pyswarm_etcd_resyncs_total") == resyncs
    # The watcher is cut off while etcd's history grows and is compacted: it must list again.
    seen.watcher.set_endpoints(["127.0.0.1:1"])
    await seen.until_connected(False)
    for n in range(6, 12):
        await writer.sync(state_of(n), (1, n))
    await compact(client, (await client.list(KEYS.root)).revision)
    seen.watcher.set_endpoints([hosts[0].client_url])
    await seen.until(state_of(11), "the state after the compaction")
    assert seen.sample("pyswarm_etcd_resyncs_total") == resyncs + 1


async def test_a_wiped_etcd_is_refilled_without_effect_on_hosts(
    hosts: list[EtcdHost], client: EtcdClient, seen: Seen
) -> None:
    writer = EtcdWriter(client)
    for n in range(1, 9):
        await writer.sync(state_of(n), (1, n))
    await seen.until(state_of(8), "the first state is delivered")
    delivered = len(seen.states)
    hosts[0].kill()
    hosts[0].start([hosts[0]], data="etcd2")
    # A leader that dies while it fills etcd leaves entries without the marker.
    half = KeyLayout().flatten(state_of(4))
    for key, value in half.items():
        await eventually(lambda k=key, v=value: client.txn([], [(k, v)], []), "etcd is back")  # type: ignore[misc]

    async def reread() -> bool:
        return seen.sample("pyswarm_etcd_revision") == (await client.list(KEYS.root)).revision

    await eventually(reread, "the watcher has read the half-filled etcd")
    assert len(seen.states) == delivered, "the state of a half-filled etcd was delivered"
    with pytest.raises(EtcdUnavailable):
        await writer.sync(state_of(9), (1, 10))
    await writer.sync(state_of(9), (1, 10))
    await seen.until(state_of(9), "the refilled state")
    assert len(seen.states) == delivered + 1


async def test_etcd_members_join_as_learners_and_one_of_them_may_be_lost(
    hosts: list[EtcdHost], client: EtcdClient, seen: Seen
) -> None:
    admin = EtcdAdmin(client)
    for count in (2, 3):
        joining = hosts[count - 1]
        member = await eventually(lambda j=joining: admin.add_learner(j.peer_url), "added")  # type: ignore[misc]
        joining.start(hosts[:count], "existing")

        async def promoted(member_id: int = member) -> bool:
            try:
                await admin.promote(member_id)
            except EtcdRefused:
                return False
            return True

        await eventually(promoted, "the learner votes")
    assert [m.learner for m in await admin.members()] == [False] * 3
    urls = [h.client_url for h in hosts[:3]]
    await client.set_endpoints(urls)
    seen.watcher.set_endpoints(urls)
    await EtcdWriter(client).sync(state_of(2), (1, 1))
    await seen.until(state_of(2), "the first state is delivered")
    hosts[0].kill()
    writer = EtcdWriter(client)
    await eventually(lambda: writer.sync(state_of(3), (2, 1)), "two of three write")
    await seen.until(state_of(3), "the watch went to another member")


def test_the_prefix_of_keys_and_the_names_of_etcds_users_are_fixed() -> None:
    assert KEYS.root == PREFIX.encode() + b"/"
    assert {READER, WRITER} == {"pyswarm-reader", "pyswarm-writer"}
