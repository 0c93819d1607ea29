"""Published ports: which are refused with which error, and which are chosen."""

import pytest
from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.types import (
    EPOCH,
    Cluster,
    Endpoint,
    EndpointSpec,
    IPAMConfig,
    ManagerStatus,
    Network,
    NetworkAttachmentConfig,
    NetworkSpec,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    PortConfig,
    Service,
    ServiceSpec,
    TaskSpec,
    Volume,
)
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import Roles, Synchronous
from pyswarm.manager.consensus.state.transaction import Transaction
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint
from pyswarm.manager.resources.allocator.ingress import INGRESS, ensure_ingress, ingress_network
from pyswarm.manager.resources.allocator.meshindex import free_mesh_index
from pyswarm.manager.resources.allocator.ports import FIRST_DYNAMIC, LAST_DYNAMIC, require_unpublished
from pyswarm.manager.resources.allocator.subnets import choose_allocation
from pyswarm.manager.volume_data.synchronous.records import free_resource
from pyswarm.manager.volume_data.synchronous.reports import NodeReports
from pyswarm.overlay.etcd.model import MAX_MESH_INDEX

INGRESS_NETWORK = Network(id="ing", spec=INGRESS, subnet="10.0.0.0/24", gateway="10.0.0.1", vni=4096)


def port(published: int, target: int = 80, protocol: str = "tcp", mode: str = "ingress") -> PortConfig:
    return PortConfig(protocol=protocol, target_port=target, published_port=published, publish_mode=mode)


def service(name: str, *ports: PortConfig, networks: tuple[str, ...] = ()) -> Service:
    attached = tuple(NetworkAttachmentConfig(target=n) for n in networks)
    spec = ServiceSpec(
        name=name, task_template=TaskSpec(networks=attached), endpoint_spec=EndpointSpec(ports=ports)
    )
    return Service(id=f"id-{name}", spec=spec)


def listening_node(name: str, *ports: str) -> Node:
    return Node(id=f"id-{name}", description=NodeDescription(hostname=name, listening=ports))


@pytest.fixture
def view() -> LiveView:
    view = LiveView()
    view.clusters.put(Cluster(id="c", data_path_port=4790))
    view.networks.put(INGRESS_NETWORK)
    return view


def store(view: LiveView, wanted: Service) -> Service:
    made = allocate_endpoint(view, wanted)
    view.services.put(made)
    return made


def refusal(view: LiveView, wanted: Service) -> str:
    with pytest.raises(InvalidArgument) as caught:
        allocate_endpoint(view, wanted)
    text = str(caught.value)
    assert text.startswith("rpc error: code = InvalidArgument desc = ")
    assert "\n" not in text
    return text.partition("desc = ")[2]


def test_a_service_is_reached_on_its_first_network_or_on_the_ingress_network(view: LiveView) -> None:
    assert store(view, service("plain")).endpoint == Endpoint()
    web = store(view, service("web", port(8080))).endpoint
    assert (web.ports, web.mesh_network_id) == ((port(8080),), "ing")
    assert [vip.network_id for vip in web.virtual_ips] == ["ing"], "discovery finds no service without"
    own = store(view, service("own", port(8081), networks=("a", "b")))
    assert own.endpoint.mesh_network_id == "a"
    assert "ing" not in [vip.network_id for vip in own.endpoint.virtual_ips]
    host = store(view, service("host", port(8082, mode="host")))
    assert host.endpoint == Endpoint(ports=(port(8082, mode="host"),))
    view.networks.remove("ing")
    with pytest.raises(FailedPrecondition, match="no ingress network is present"):
        allocate_endpoint(view, service("lost", port(8083)))


@pytest.mark.parametrize(
    ("taken", "protocol", "what"),
    [
        (2377, "tcp", "managers"), (2378, "tcp", "joining nodes"), (2379, "tcp", "etcd"), (2380, "tcp", "etcd"),
        (9323, "tcp", "metrics"), (4790, "udp", "overlay networks"),
    ],
)  # fmt: skip
@pytest.mark.parametrize("mode", ["ingress", "host"])
def test_ports_that_pyswarm_uses_are_refused(
    view: LiveView, taken: int, protocol: str, what: str, mode: str
) -> None:
    text = refusal(view, service("web", port(taken, protocol=protocol, mode=mode)))
    assert text.startswith(f"port '{taken}' is used by pyswarm itself ({what}, {protocol}): ")
    other = "udp" if protocol == "tcp" else "tcp"
    store(view, service("web", port(taken, protocol=other, mode=mode)))


@pytest.mark.parametrize("mode", ["ingress", "host"])
@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_the_refusal_of_the_resolvers_port_suggests_a_free_port(view: LiveView, protocol: str, mode: str) -> None:
    store(view, service("other", port(30000, protocol=protocol)))
    ports = [port(number, protocol=protocol, mode=mode) for number in (53, 30001, 253, 30002)]
    assert refusal(view, service("dns", *ports[:3])) == (
        f"port '253' is used by pyswarm itself (the resolver, {protocol}): "
        "choose another published port, such as 30002"
    )
    store(view, service("dns", *ports[:2], ports[3]))


def test_a_standby_and_a_port_in_mode_host_never_get_the_same_number(view: LiveView) -> None:
    view.volumes.put(Volume(id="data", replication=Replication(synchronous=Synchronous(roles=Roles(resource=0)))))
    assert "(a synchronous standby, tcp)" in refusal(view, service("web", port(62000, mode="host")))
    store(view, service("web", port(62000), port(62001, mode="host"), port(62002)))
    assert free_resource(view, NodeReports()) == 2


def test_a_port_can_be_published_by_one_service(view: LiveView) -> None:
    store(view, service("web", port(8080), port(9000, mode="host")))
    for mode in ("ingress", "host"):
        assert refusal(view, service("b", port(1), port(8080, 81, mode=mode))) == (
            "port '8080' is already in use by service 'web' (id-web) as an ingress port"
        )
    assert refusal(view, service("b", port(9000))) == (
        "port '9000' is already in use by service 'web' (id-web) as a host-published port"
    )
    # Services may share a port in mode ``host``, and another protocol is another port.
    store(view, service("c", port(9000, mode="host"), port(8080, protocol="udp")))


def test_a_port_on_which_a_host_listens_is_refused_unless_it_was_published_before(view: LiveView) -> None:
    view.nodes.put(listening_node("h1", "tcp/111"))
    view.nodes.put(listening_node("h2", "tcp/22", "udp/53"))
    assert refusal(view, service("ssh", port(22))) == (
        "port '22' is already in use on host 'h2', which listens on it (tcp)"
    )
    store(view, service("dns", port(53), port(22, mode="host")))
    web = store(view, service("web", port(8080)))
    view.nodes.put(listening_node("h1", "tcp/8080", "tcp/8081"))
    # A kept port is not checked, even with another target. A new one is.
    kept = replace(web, spec=service("web", port(8080, 81)).spec)
    assert allocate_endpoint(view, kept).endpoint.ports == (port(8080, 81),)
    assert "'8081'" in refusal(view, replace(web, spec=service("web", port(8080), port(8081)).spec))
    gone = store(view, replace(web, spec=service("web").spec))
    assert gone.endpoint == Endpoint()
    assert "'8080'" in refusal(view, replace(gone, spec=web.spec)), "a roll-back publishes again"


def test_a_chosen_port_is_free_and_is_kept(view: LiveView) -> None:
    first = FIRST_DYNAMIC
    view.nodes.put(listening_node("h1", f"tcp/{first + 1}"))
    view.clusters.put(Cluster(id="c", data_path_port=first + 3))
    web = store(view, service("web", port(first), port(0), port(0, 81), port(0, 53, "udp"), port(0, mode="host")))
    numbers = [p.published_port for p in web.endpoint.ports]
    assert numbers == [first, first + 2, first + 3, first, 0]
    # UDP ports are counted separately, and the data path's port is skipped.
    udp = store(view, service("udp", *(port(0, n, "udp") for n in (1, 2, 3, 4))))
    assert [p.published_port - first for p in udp.endpoint.ports] == [1, 2, 4, 5]
    other_order = service("web", port(0, 82), port(0, 81), port(0), port(first, 83))
    again = store(view, replace(web, spec=other_order.spec))
    assert [p.published_port - first for p in again.endpoint.ports] == [4, 3, 2, 0]


def test_the_error_says_that_no_port_is_left(view: LiveView) -> None:
    view.nodes.put(listening_node("h1", *(f"tcp/{n}" for n in range(FIRST_DYNAMIC, LAST_DYNAMIC))))
    store(view, service("a", port(0)))
    with pytest.raises(FailedPrecondition, match="no free port is left from 30000 to 32767"):
        allocate_endpoint(view, service("b", port(0)))


def test_the_ingress_network_has_its_reserved_subnet_and_vni() -> None:
    view = LiveView()
    assert choose_allocation(view, INGRESS) == ("10.213.0.0/24", "10.213.0.1", 4096)
    view.nodes.put(Node(id="n", underlay_addr="10.213.0.7"))
    assert choose_allocation(view, INGRESS) == ("10.214.0.0/24", "10.214.0.1", 4096)
    own = NetworkSpec(name="mine", ingress=True, ipam=(IPAMConfig(subnet="172.20.0.0/16"),))
    assert choose_allocation(view, own) == ("172.20.0.0/16", "172.20.0.1", 4096)


def test_the_ingress_network_is_made_when_it_is_needed_and_missing() -> None:
    view = LiveView()
    for spec, needed in (
        (service("a").spec, False),
        (service("a", port(80, mode="host")).spec, False),
        (service("a", port(80), networks=("n",)).spec, False),
        (service("a", port(80)).spec, True),
    ):
        tx = Transaction(view, EPOCH)
        ensure_ingress(tx, spec, "new")
        assert (ingress_network(tx.view) is not None) == needed
    view.networks.put(INGRESS_NETWORK)
    tx = Transaction(view, EPOCH)
    ensure_ingress(tx, service("a", port(80)).spec, "new")
    assert tx.changes == 0


def test_hosts_get_the_smallest_free_mesh_index() -> None:
    view = LiveView()
    assert free_mesh_index(view) == 1
    for number in (1, 2, 4):
        view.nodes.put(Node(id=f"n{number}", mesh_index=number))
    assert free_mesh_index(view) == 3
    for number in range(1, MAX_MESH_INDEX + 1):
        view.nodes.put(Node(id=f"n{number}", mesh_index=number))
    assert free_mesh_index(view) == 0


def test_published_ports_do_not_conflict_with_those_of_managers(view: LiveView) -> None:
    """A manager that is away needs its ports when it is back."""
    view.nodes.put(
        Node(
            id="m",
            spec=NodeSpec(role=NodeRole.MANAGER),
            status=NodeStatus(state=NodeState.DOWN),
            manager_status=ManagerStatus(addr="192.0.2.1:8080"),
        )
    )
    assert "'8080' is used by pyswarm itself (managers, tcp)" in refusal(view, service("web", port(8080)))
    assert "'8081' is used by pyswarm itself (joining nodes, tcp)" in refusal(view, service("web", port(8081)))
    store(view, service("web", port(9000), port(9001, protocol="udp")))
    for free in (8998, 9001):
        require_unpublished(view, free)
    for taken in (8999, 9000):
        with pytest.raises(InvalidArgument, match=f"port 9000 is published by service web: .* needs {taken} and"):
            require_unpublished(view, taken)


def test_a_domain_needs_a_network_on_which_the_mesh_reaches_the_tasks(view: LiveView) -> None:
    def shop(*networks: str, ports: tuple[PortConfig, ...] = ()) -> Service:
        plain = service("shop", *ports, networks=networks)
        return replace(plain, spec=replace(plain.spec, labels={"pyswarm.domain": "shop.test"}))

    view.networks.put(Network(id="back", spec=NetworkSpec(name="back", internal=True)))
    view.networks.put(Network(id="front", spec=NetworkSpec(name="front")))
    for network, text in (("host", "host cannot be combined with a domain"), ("back", "only internal networks")):
        with pytest.raises(InvalidArgument, match=text):
            allocate_endpoint(view, shop(network))
    for reachable in (shop("back", "front"), shop("back", ports=(port(8080),))):
        assert allocate_endpoint(view, reachable).endpoint.mesh_network_id == "back"


def test_the_routing_mesh_shares_only_port_53_with_a_listener_on_loopback(view: LiveView) -> None:
    addrs = {
        "udp/53": ("127.0.0.53", "127.0.0.1"),
        "tcp/53": ("127.0.0.53", "10.0.0.1"),
        "udp/54": ("127.0.0.53",),
    }
    view.nodes.put(Node(id="n", description=NodeDescription(listening=tuple(addrs), listening_addrs=addrs)))
    dns = port(53, protocol="udp")
    for taken in (port(53), port(54, protocol="udp")):
        assert "already in use on host" in refusal(view, service("other", taken))
    assert store(view, service("dns", dns)).endpoint.ports == (dns,)


def test_the_routing_mesh_does_not_share_port_53_with_a_listener_on_ipv6s_loopback(view: LiveView) -> None:
    addrs = {"udp/53": ("127.0.0.1", "::1")}
    view.nodes.put(Node(id="n", description=NodeDescription(listening=tuple(addrs), listening_addrs=addrs)))
    assert "already in use on host" in refusal(view, service("dns", port(53, protocol="udp")))
