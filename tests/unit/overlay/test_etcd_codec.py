"""Keys, values, fences, and the command line of etcd."""

import msgspec
import pytest
from aetcd import rpc
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Domain, DomainOptions
from pyswarm.overlay.etcd.channel import EtcdTLS, parse_endpoint
from pyswarm.overlay.etcd.client import prefix_end
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror, decode_fence, difference, encode_fence, encode_synced
from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    PublishedPort,
    ServiceEntry,
    Synced,
)
from pyswarm.overlay.etcd.server import EtcdServerConfig, EtcdTLSFiles, Release, etcd_argv, release_of
from pyswarm.proto.v1 import dispatcher_pb2

KEYS = KeyLayout()
ids = st.text("0123456789abcdefghijklmnopqrstuvwxyz", min_size=1, max_size=25)
texts = st.text(max_size=10)
fences = st.tuples(st.integers(0, 2**63), st.integers(0, 2**63))


@st.composite
def states(draw: st.DrawFn) -> OverlayState:
    """Any state."""
    nodes = {i: NodeEntry(i, draw(texts), draw(texts)) for i in draw(st.lists(ids, max_size=3))}
    networks = {
        i: NetworkEntry(i, draw(texts), draw(st.integers(0, 2**24)), "s", "g", 1450)
        for i in draw(st.lists(ids, max_size=3))
    }
    endpoints = {
        (n, e): EndpointEntry(e, n, draw(texts), draw(texts), "node", slot=3, ready=draw(st.booleans()))
        for n, e in draw(st.lists(st.tuples(ids, ids), max_size=5))
    }
    return OverlayState(nodes, networks, endpoints)


@given(states(), states())
def test_a_mirror_follows_changes_between_any_two_states(first: OverlayState, second: OverlayState) -> None:
    mirror = Mirror(KEYS)
    mirror.load(KEYS.flatten(first).items())
    assert mirror.snapshot() == first
    before = mirror.snapshot()
    puts, deletes = difference(KEYS.flatten(first), KEYS.flatten(second))
    for key in deletes:
        assert mirror.apply(key, None)
    for key, value in puts.items():
        assert mirror.apply(key, value)
    assert mirror.snapshot() == second
    assert before == first, "a snapshot changed after it was given away"
    assert difference(KEYS.flatten(second), KEYS.flatten(second)) == ({}, [])


@given(fences, fences)
def test_encoded_fences_sort_like_their_numbers(one: tuple[int, int], other: tuple[int, int]) -> None:
    assert (encode_fence(one) < encode_fence(other)) == (one < other)
    assert decode_fence(encode_fence(one)) == one


def test_an_invalid_fence_is_ignored() -> None:
    assert decode_fence(b"hello") is None


def test_the_leaders_question_is_not_missed_when_a_later_write_follows_it_at_once() -> None:
    mirror = Mirror(KEYS)
    mirror.load([(KEYS.synced, encode_synced((1, 3), ask=False))])
    assert mirror.snapshot().synced == Synced((1, 3), asked=(1, 3)), "it may have asked before the listing"
    mirror.apply(KEYS.synced, encode_synced((1, 4), ask=False))
    assert mirror.snapshot().synced == Synced((1, 4), asked=(1, 3))
    mirror.apply(KEYS.synced, encode_synced((1, 5), ask=True))
    mirror.apply(KEYS.synced, encode_synced((1, 6), ask=False))
    assert mirror.snapshot().synced == Synced((1, 6), asked=(1, 5))


def test_the_encoding_of_version_1_stays_readable() -> None:
    golden = {
        b"/pyswarm/v1/nodes/n1": b'{"node_id":"n1","hostname":"h1","underlay_addr":"10.0.0.1"}',
        b"/pyswarm/v1/networks/net": b'{"network_id":"net","name":"app","vni":4097,"subnet":"10.1.0.0/16",'
        b'"gateway":"10.1.0.1","mtu":1450}',
        b"/pyswarm/v1/endpoints/net/t1": b'{"endpoint_id":"t1","network_id":"net","addr":"10.1.0.2",'
        b'"mac":"02:42:0a:01:00:02","node_id":"n1","service_id":"s","service_name":"web","slot":2,"ready":true}',
    }
    mirror = Mirror(KEYS)
    mirror.load(golden.items())
    state = mirror.snapshot()
    assert state.endpoints["net", "t1"].service_name == "web"
    assert KEYS.flatten(state) == golden


def test_an_encrypted_node_and_a_protected_service_are_read_as_they_were_written() -> None:
    port, ipv6_only = PublishedPort("tcp", 80, 8080), PublishedPort("tcp", 81, 8081)
    service = ServiceEntry(
        "s",
        "web",
        ports=(port, ipv6_only),
        domains=(Domain("shop.test"),),
        domain_options=DomainOptions(auth="secret"),
        ports_allow=("192.0.2.0/24",),
        ipv6_only_ports=(ipv6_only,),
    )
    state = OverlayState(nodes={"n1": NodeEntry("n1", "h1", "10.0.0.1", encrypted=True)}, services={"s": service})
    mirror = Mirror(KEYS)
    mirror.load(KEYS.flatten(state).items())
    assert mirror.snapshot() == state


def test_unknown_fields_and_kinds_of_a_newer_release_are_ignored() -> None:
    mirror = Mirror(KEYS)
    known = b'{"node_id":"n1","hostname":"h1","underlay_addr":"10.0.0.1"'
    assert mirror.apply(KEYS.root + b"nodes/n1", known + b',"future":{"x":1}}')
    assert mirror.snapshot().nodes["n1"].hostname == "h1"
    assert not mirror.apply(KEYS.root + b"volumes/v1", b"{}")
    assert mirror.apply(KEYS.root + b"nodes/n1", b"not json")
    assert mirror.snapshot().nodes == {}
    assert mirror.invalid_total == 1


def test_a_state_is_complete_only_with_its_marker() -> None:
    mirror = Mirror(KEYS)
    mirror.load([(KEYS.fence, b"x"), (KEYS.root + b"nodes/n1", b"{}")])
    assert not mirror.complete
    assert mirror.apply(KEYS.complete, b"x")
    assert mirror.complete
    assert not KEYS.is_entry(KEYS.complete)
    assert not KEYS.is_entry(KEYS.fence)


def test_endpoints_of_an_external_etcd_are_parsed() -> None:
    assert parse_endpoint("10.0.0.1:2379") == ("own", "10.0.0.1:2379")
    assert parse_endpoint("https://etcd.example") == ("https", "etcd.example:2379")
    assert parse_endpoint("http://[fd00::1]:5") == ("http", "[fd00::1]:5")
    for wrong in ("", "ftp://x:1", "https://x:99999", "https://x:1/path"):
        with pytest.raises(InvalidArgument):
            parse_endpoint(wrong)
    assert prefix_end(b"/pyswarm/v1/") == b"/pyswarm/v10"


def test_etcds_and_pyswarms_protobuf_messages_can_be_loaded_together() -> None:
    ours = set(dispatcher_pb2.DESCRIPTOR.message_types_by_name)
    assert rpc.WatchRequest().ByteSize() == 0
    assert ours
    assert rpc.WatchRequest.DESCRIPTOR.file.package == "etcdserverpb"
    assert dispatcher_pb2.DESCRIPTOR.package != "etcdserverpb"


def test_the_repr_of_tls_settings_contains_no_key() -> None:
    assert "SECRET" not in repr(EtcdTLS(b"ca", b"cert", b"SECRET", "name"))


def test_the_command_line_of_etcd_has_all_settings() -> None:
    config = EtcdServerConfig(
        node_id="n1",
        ip="10.0.0.1",
        data_dir="/d",
        tls=EtcdTLSFiles("/ca", "/cert", "/key"),
        manager_name="swarm-manager.c1",
        initial_cluster="n1=https://10.0.0.1:2380",
        state="new",
        token="t",
    )
    argv = etcd_argv(config, (3, 4))
    assert argv[:5] == ["env", "NO_PROXY=*", "GOGC=25", "GOMAXPROCS=1", "ETCD_UNSUPPORTED_ARCH=arm64"]
    assert argv[9:14] == ["setpriv", "--pdeathsig", "KILL", "--", "etcd"]
    for flag in (
        "--listen-client-urls=https://10.0.0.1:2379",
        "--listen-peer-urls=https://10.0.0.1:2380",
        "--client-cert-auth=true",
        "--peer-client-cert-auth=true",
        "--peer-cert-allowed-hostname=swarm-manager.c1",
        "--enable-v2=false",
        "--enable-grpc-gateway=false",
    ):
        assert flag in argv
    assert not any(a.startswith(("--client-cert-allowed-hostname", "--unsafe")) for a in argv)
    sealed = etcd_argv(msgspec.structs.replace(config, sealed=True), (3, 4))
    assert sealed[-1] == "--client-cert-allowed-hostname=swarm-manager.c1"
    assert "--listen-client-urls=https://[fd00::1]:2379" in etcd_argv(
        msgspec.structs.replace(config, ip="fd00::1"), (3, 4)
    )


@pytest.mark.parametrize(
    ("release", "old"), [((3, 4), True), ((3, 5), True), ((3, 6), False), ((4, 0), False), (None, False)]
)
def test_the_flags_of_etcd_fit_its_release(release: Release | None, old: bool) -> None:
    config = EtcdServerConfig("n1", "10.0.0.1", "/d", EtcdTLSFiles("/ca", "/cert", "/key"), "m", "", "new", "t")
    argv = etcd_argv(config, release)
    assert ("--enable-v2=false" in argv) is old
    assert ("--experimental-peer-skip-client-san-verification=true" in argv) is old
    assert ("--peer-skip-client-san-verification=true" in argv) is not old


def test_the_release_of_etcd_is_read_from_its_version() -> None:
    assert release_of("etcd Version: 3.5.16\nGit SHA: GitNotFound\nGo Version: go1.24.4\n") == (3, 5)
    assert release_of("3.10.0-alpha.1") == (3, 10)
    assert release_of("") is release_of("flag provided but not defined: -version 1.2.3") is None


def test_only_the_values_that_are_invalid_now_are_counted() -> None:
    mirror = Mirror(KEYS)
    keys = [KEYS.root + name for name in (b"nodes/a", b"nodes/b", b"services/a")]
    for key in keys * 2:
        mirror.apply(key, b"not json")
    assert mirror.invalid_total == 3
    mirror.apply(keys[0], b'{"node_id":"a","hostname":"h1","underlay_addr":"10.0.0.1"}')
    mirror.apply(keys[1], None)
    assert mirror.invalid_total == 1
    mirror.load([])
    assert mirror.invalid_total == 0
