"""Which of an agent's messages are accepted, and which are refused."""

from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.security.tls import MAX_REQUEST_BYTES
from pyswarm.common.types import (
    ContainerStatus,
    EngineDescription,
    HostRoute,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    PortConfig,
    Resources,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.node import (
    MAX_LISTENING,
    DiscreteGenericResource,
    GenericResource,
    NamedGenericResource,
    PluginDescription,
)
from pyswarm.manager.tasks.dispatcher import wire
from pyswarm.manager.tasks.dispatcher.underlay import check_free, check_underlay_addr

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)
HOST = NodeDescription(hostname="h1")
RUNNING = TaskStatus(state=TaskState.RUNNING, timestamp=NOW)


def decoded(status: TaskStatus) -> TaskStatus:
    return wire.decode_status(msgspec.msgpack.encode(status), NOW)


def described(**fields: Any) -> NodeDescription:
    return wire.decode_description(msgspec.msgpack.encode(replace(HOST, **fields)))


def named(kind: str, value: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedGenericResource(kind=kind, value=value))


def counted(value: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="slots", value=value))


GPU = named("gpu", "g1")
SLOTS = DiscreteGenericResource(kind="slots", value=4)


def test_duplicate_resources_and_control_characters_of_a_node_are_removed() -> None:
    resources = described(resources=Resources(generic_resources=(GPU, counted(4), GPU))).resources
    assert resources.generic_resources == (GPU, counted(4))
    plugin = PluginDescription(type="Log\n", name="\x1bfluentd")
    engine = described(engine=EngineDescription(plugins=(plugin,), api_version="1.41\n")).engine
    assert engine.plugins == (PluginDescription(type="Log", name="fluentd"),)
    assert engine.api_version == "1.41"


def test_reported_routes_are_stored_with_cleaned_interface_names() -> None:
    given = (HostRoute("192.168.44.0/24", "eth0\x1b"), HostRoute("10.8.0.1/32", "t" * 200))
    assert described(routes=given).routes == (
        HostRoute("192.168.44.0/24", "eth0"),
        HostRoute("10.8.0.1/32", "t" * 128),
    )


def test_an_impossible_mtu_counts_as_unknown() -> None:
    assert [described(mtu=mtu).mtu for mtu in (1450, 576, 65_535, 575, -1, 65_536)] == [1450, 576, 65_535, 0, 0, 0]


def test_texts_of_nodes_are_cut_to_one_line_of_limited_length() -> None:
    status = decoded(replace(RUNNING, message="a\x1b[2J\r\nb\x00\x9b\x7f", err="e" * 5000))
    assert status.message == "a[2J b"
    assert status.err == "e" * 1024
    found = described(
        engine_error="x\ny" * 2000,
        role_error="y\nz" * 2000,
        engine=EngineDescription(engine_version="\x1b" + "9" * 500, labels={"a\n": "b\x1b"}),
    )
    assert len(found.engine_error) == 1024
    assert found.engine_error.isprintable()
    assert len(found.role_error) == 1024
    assert found.role_error.isprintable()
    assert found.engine == EngineDescription(engine_version="9" * 128, labels={"a": "b"})


@pytest.mark.parametrize(
    "container",
    [
        ContainerStatus(container_id="c" * 129), ContainerStatus(container_id="c\x1b"),
        ContainerStatus(pid=2**40), ContainerStatus(exit_code=-(2**40)),
    ],
)  # fmt: skip
def test_an_invalid_container_status_is_refused(container: ContainerStatus) -> None:
    with pytest.raises(InvalidArgument):
        decoded(replace(RUNNING, container_status=container))


@pytest.mark.parametrize(
    "fields",
    [
        {"hostname": ""}, {"hostname": "h\x1b[1m"}, {"hostname": "h1\n"}, {"hostname": "h" * 254},
        {"hostname": "-h"},
        {"resources": Resources(memory_bytes=-1)}, {"resources": Resources(nano_cpus=2**63)},
        {"engine": EngineDescription(labels={str(n): "" for n in range(257)})},
        {"engine_error": "x" * 70_000},
        {"engine": EngineDescription(plugins=(PluginDescription(type="Log", name="x"),) * 257)},
        {"resources": Resources(generic_resources=(GPU,) * 1025)},
        {"resources": Resources(generic_resources=(GenericResource(),))},
        {"resources": Resources(generic_resources=(replace(GPU, discrete_resource_spec=SLOTS),))},
        {"resources": Resources(generic_resources=(named("gpu", "a\x1b"),))},
        {"resources": Resources(generic_resources=(named("", "a"),))},
        {"resources": Resources(generic_resources=(named("gpu", "a" * 129),))},
        {"resources": Resources(generic_resources=(counted(-1),))},
        {"resources": Resources(generic_resources=(counted(2**63),))},
        {"routes": (HostRoute("10.1.0.0/16"),) * 129}, {"routes": (HostRoute("0.0.0.0/0"),)},
        {"routes": (HostRoute("10.1.0.1/16"),)}, {"routes": (HostRoute("fd00::/64\x1b"),)},
    ],
)  # fmt: skip
def test_an_invalid_description_of_a_node_is_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument) as caught:
        described(**fields)
    assert str(caught.value).isprintable()


def test_oversized_and_malformed_messages_are_refused() -> None:
    for data in (b"\xc1" * 100_000, b"\x81\xa1x" + b"\x91" * 5000 + b"\x01", b"\xc1"):
        with pytest.raises(InvalidArgument):
            wire.decode_status(data, NOW)
        with pytest.raises(InvalidArgument):
            wire.decode_description(data)
    assert wire.MAX_STATUS_BYTES < MAX_REQUEST_BYTES


def test_an_implausible_time_is_replaced_by_the_managers_time() -> None:
    for text in ("2026-05-01T11:00:00", "0001-01-01T00:00:00+05:00", "9999-12-31T23:59:59-05:00"):
        data = msgspec.msgpack.encode({"Timestamp": text, "State": "running"})
        assert wire.decode_status(data, NOW).timestamp == NOW
    no_time = msgspec.msgpack.encode({"Timestamp": msgspec.msgpack.Ext(-1, b"\x7f" * 12), "State": "running"})
    with pytest.raises(InvalidArgument):
        wire.decode_status(no_time, NOW)
    for nonsense in (
        datetime(9999, 12, 31, 23, tzinfo=UTC),
        NOW + timedelta(minutes=2),
        datetime(1970, 1, 1, tzinfo=UTC),
    ):
        assert decoded(replace(RUNNING, timestamp=nonsense)).timestamp == NOW
    earlier = NOW - timedelta(days=30)
    found = decoded(replace(RUNNING, timestamp=earlier.astimezone(timezone(timedelta(hours=-7))))).timestamp
    assert (found, found.tzinfo) == (earlier, UTC)


@pytest.mark.parametrize(
    "addr",
    ["", "x", "10.0.0", "10.0.0.1:80", "0.0.0.0", "0.1.2.3", "224.0.0.1", "255.255.255.255", "::1", "10.0.0.1\n"],
)
def test_an_underlay_address_that_is_not_that_of_one_host_is_refused(addr: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid underlay address"):
        check_underlay_addr(addr)
    check_underlay_addr("10.0.0.1")


def test_a_node_cannot_take_the_underlay_address_of_another_node() -> None:
    mine = Node(id="mine", underlay_addr="10.0.0.9")

    def check(state: NodeState, *, peer: str, stored: str = "10.0.0.9") -> None:
        other = Node(id="other", underlay_addr="10.0.0.1", status=NodeStatus(state=state))
        check_free([mine, other], replace(mine, underlay_addr=stored), "10.0.0.1", peer)

    for state in (NodeState.READY, NodeState.DISCONNECTED):
        with pytest.raises(FailedPrecondition, match="that of node other"):
            check(state, peer="10.0.0.1")
    with pytest.raises(FailedPrecondition, match="that of node other"):
        check(NodeState.DOWN, peer="10.0.0.9")
    check(NodeState.DOWN, peer="10.0.0.1")
    check(NodeState.DOWN, peer="", stored="10.0.0.1")
    check(NodeState.UNKNOWN, peer="")


@pytest.mark.parametrize(
    "ports",
    [
        ("tcp/0",),
        ("tcp/65536",),
        ("sctp/80",),
        ("tcp/22\n",),
        ("22",),
        ("tcp/",),
        ("tcp/²",),
        tuple(["tcp/1"] * 4097),
    ],
)
def test_invalid_listening_ports_are_refused(ports: tuple[str, ...]) -> None:
    with pytest.raises(InvalidArgument) as caught:
        described(listening=ports)
    assert str(caught.value).isprintable()


def test_the_addresses_of_listening_ports_are_checked() -> None:
    addrs = {"udp/53": ("127.0.0.53", "FE80::1%a\n"), "tcp/1": ("::1",)}
    kept = described(listening=("udp/53",), listening_addrs=addrs).listening_addrs
    assert kept == {"udp/53": ("127.0.0.53", "fe80::1")}
    for wrong in (("",), ("localhost",), ("::1",) * 257):
        with pytest.raises(InvalidArgument, match="address"):
            described(listening=("udp/53",), listening_addrs={"udp/53": wrong})


def test_a_description_has_room_for_the_allowed_number_of_listening_ports() -> None:
    ports = tuple(f"tcp/{number}" for number in range(61_440, 61_440 + MAX_LISTENING))
    assert described(listening=ports).listening == ports
    assert described(listening=("tcp/22", "udp/53", "tcp/22")).listening == ("tcp/22", "udp/53")


@pytest.mark.parametrize(
    "fields",
    [
        {"protocol": "sctp"}, {"publish_mode": "ingress"}, {"name": "x"}, {"target_port": 0},
        {"published_port": 0}, {"published_port": 65_536},
    ],
)  # fmt: skip
def test_an_invalid_published_port_of_a_task_is_refused(fields: dict[str, Any]) -> None:
    good = PortConfig(target_port=80, published_port=8080, publish_mode="host")
    assert decoded(replace(RUNNING, port_status=(good,))).port_status == (good,)
    for bad in ((good, replace(good, **fields)), (good,) * 1025):
        with pytest.raises(InvalidArgument):
            decoded(replace(RUNNING, port_status=bad))
