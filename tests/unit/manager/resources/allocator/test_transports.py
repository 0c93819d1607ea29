"""A network's transport and MTU, and which nodes run it."""

import pytest
from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    EPOCH,
    Cluster,
    ClusterSpec,
    Network,
    NetworkSpec,
    NetworkTransport,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Task,
    TaskNetwork,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.cluster import ClusterExtras, Policy
from pyswarm.gateway.docker_json.specs import cluster_spec
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment
from pyswarm.manager.resources.allocator.subnets import allocate_network
from pyswarm.manager.resources.allocator.transports import choose_transport
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.why import why_task

VXLAN, ROUTED, ENCRYPTED = NetworkTransport.VXLAN, NetworkTransport.ROUTED, NetworkTransport.ENCRYPTED


def host(name: str, mtu: int = 0, error: str = "") -> Node:
    description = NodeDescription(hostname=name, mtu=mtu, wireguard_error=error)
    return Node(id=name, description=description, status=NodeStatus(state=NodeState.READY))


def network(transport: NetworkTransport) -> Network:
    spec = NetworkSpec(name="app", attachable=True)
    return Network(id="n", spec=spec, subnet="10.1.0.0/24", gateway="10.1.0.1", vni=4097, transport=transport)


async def view_of(*objects: Cluster | Network | Node) -> View:
    store, _ = local_store(SystemClock())
    await add(store, *objects)
    return store.view


@pytest.mark.parametrize(
    ("options", "room_bytes", "transport", "mtu"),
    [
        ({"encrypted": ""}, 1450, ENCRYPTED, 1370),
        ({"encrypted": "True", "transport": "vxlan"}, 0, ENCRYPTED, 1370),
        ({"encrypted": "1"}, 1400, ENCRYPTED, 1320),
        ({"encrypted": "", "mtu": "8870"}, 8950, ENCRYPTED, 8870),
        ({"encrypted": "false"}, 1450, VXLAN, 1450),
        ({"transport": "routed", "encrypted": "false"}, 1450, ROUTED, 1450),
        ({"transport": "routed", "mtu": "1500"}, 1450, ROUTED, 1500),
    ],
)
async def test_options(options: dict[str, str], room_bytes: int, transport: NetworkTransport, mtu: int) -> None:
    view = await view_of(Cluster(id="c"), host("h1", mtu=room_bytes))
    made = allocate_network(view, Network(id="n", spec=NetworkSpec(name="app", options=options)))
    assert (made.transport, made.mtu) == (transport, mtu)


@pytest.mark.parametrize(
    ("options", "room_bytes", "reason"),
    [
        ({"encrypted": "maybe"}, 1450, 'encrypted "maybe": it must be true or false'),
        ({"transport": "udp"}, 1450, 'transport "udp": it must be vxlan or routed'),
        ({"encrypted": "", "transport": "routed"}, 1450, "encrypted and transport=routed cannot be combined"),
        ({"encrypted": "", "mtu": "1371"}, 1450, "encrypted packets between host h1 .* room for 1370 bytes"),
        ({"encrypted": ""}, 600, "room for 520 bytes, and a network needs 576"),
        ({"transport": "routed", "mtu": "1501"}, 1450, "room for 1500 bytes"),
    ],
)
async def test_refused_options(options: dict[str, str], room_bytes: int, reason: str) -> None:
    view = await view_of(Cluster(id="c"), host("h1", mtu=room_bytes))
    with pytest.raises(InvalidArgument, match=reason):
        allocate_network(view, Network(id="n", spec=NetworkSpec(name="app", options=options)))


@pytest.mark.parametrize(("key", "value"), [("transport", "routed"), ("encrypted", "false")])
def test_no_network_of_an_encrypted_swarm_opts_out(key: str, value: str) -> None:
    with pytest.raises(InvalidArgument, match=f"{key}={value} cannot be used in a swarm with --encrypted"):
        choose_transport(NetworkSpec(options={key: value}), swarm_encrypted=True)


@pytest.mark.parametrize("sent", [{}, {"Pyswarm": None}, {"Pyswarm": {"Policy": {"Allowed": []}}}])
def test_a_spec_without_the_setting_keeps_it(sent: dict[str, object]) -> None:
    assert cluster_spec(sent, ClusterSpec(encrypted=True)).encrypted


def test_the_setting_alone_keeps_the_policy() -> None:
    present = ClusterSpec(pyswarm=ClusterExtras(policy=Policy(allowed=())))
    assert cluster_spec({"Pyswarm": {"Encrypted": True}}, present) == replace(present, encrypted=True)


async def test_an_unable_node_gets_no_container() -> None:
    transport, reason = ENCRYPTED, "install wireguard-go"
    node = host("h2", error=reason)
    with pytest.raises(FailedPrecondition, match=f"h2 cannot run the {transport} network app: {reason}"):
        attachment(await view_of(node, network(transport)), "h2", "t", AttachmentRequest(network="app"), EPOCH)
    task = Task(
        id="t",
        mesh_network_id="n",
        networks=(TaskNetwork(network_id="n"),),
        status=TaskStatus(state=TaskState.PENDING),
    )
    (rejection,) = why_task(task, SchedulerSnapshot(ClusterLoad([node]), networks=[network(transport)])).rejections
    assert reason in rejection.hint
    able = replace(node, description=replace(node.description, wireguard_key="k"))
    assert not why_task(task, SchedulerSnapshot(ClusterLoad([able]), networks=[network(transport)])).rejections
