"""The names of a task's interfaces, and the warnings about them."""

import pytest
from msgspec.structs import replace
from support.status_world import view_of

from pyswarm.common.network.interfaces import EGRESS_KEY, INTERFACE_OPTION, interface_names
from pyswarm.common.types import (
    ContainerSpec,
    Network,
    NetworkAttachmentConfig,
    NetworkSpec,
    Node,
    NodeDescription,
    Service,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.node import EngineDescription
from pyswarm.manager.control.interface_notices import interface_warnings

OWN_ETH0 = {INTERFACE_OPTION: "eth0"}


@pytest.mark.parametrize(
    ("options", "egress", "names"),
    [
        ({"web": {}, "db": {}}, True, {EGRESS_KEY: "eth0", "db": "eth1", "web": "eth2"}),
        ({"web": {}, "db": {}}, False, {"db": "eth0", "web": "eth1"}),
        ({"web": OWN_ETH0, "db": {}}, True, {EGRESS_KEY: "eth1", "db": "eth2", "web": "eth0"}),
    ],
)
def test_the_order_of_interfaces(options: dict[str, dict[str, str]], egress: bool, names: dict[str, str]) -> None:
    assert interface_names(options, egress=egress) == names


def service(container: ContainerSpec, options: dict[str, str]) -> Service:
    networks = (NetworkAttachmentConfig(target="n1", driver_opts=options),)
    template = TaskSpec(container_spec=container, networks=networks)
    return Service(id="s1", spec=ServiceSpec(name="consul", task_template=template))


def warnings(
    found: Service, before: Service | None = None, *, internal: bool = False, engine: str = "28.5.2"
) -> str:
    network = Network(id="n1", spec=NetworkSpec(name="app", internal=internal))
    node = Node(id="h1", description=NodeDescription(engine=EngineDescription(engine_version=engine)))
    return "\n".join(interface_warnings(view_of(network, node), found, before))


@pytest.mark.parametrize(
    "container", [ContainerSpec(env=("BIND_INTERFACE=eth0",)), ContainerSpec(args=("-o", "eth0"))]
)
def test_a_service_that_names_eth0_learns_the_interface_of_its_network(container: ContainerSpec) -> None:
    found = service(container, {})
    assert warnings(found).endswith("network app is on eth1")
    assert not warnings(found, internal=True)
    assert not warnings(service(container, OWN_ETH0))
    assert not warnings(replace(found, spec=replace(found.spec, labels={"a": "b"})), found)


def test_other_words_draw_no_warning() -> None:
    assert not warnings(service(ContainerSpec(env=("A=veth0", "B=eth01")), {}))


def test_an_own_name_draws_a_warning_while_an_engine_would_ignore_it() -> None:
    assert "Docker Engine 28" in warnings(service(ContainerSpec(), OWN_ETH0), engine="26.1.5+dfsg1")
