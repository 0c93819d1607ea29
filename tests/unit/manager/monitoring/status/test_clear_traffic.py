"""The notice about containers' traffic that crosses public addresses without encryption."""

import msgspec
import pytest
from msgspec.structs import replace
from support.status_world import node, status_of

from pyswarm.cli.commands.status import status_lines
from pyswarm.common.types import Cluster, ClusterSpec, Network, NetworkTransport, Node
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.status.clear_traffic import clear_traffic

PRIVATE = replace(node("h1"), underlay_addr="10.0.0.1")
PUBLIC = replace(node("h2"), underlay_addr="203.0.113.2")
ENCRYPTED = Cluster(id="c", spec=ClusterSpec(encrypted=True))


def test_the_notice_names_the_hosts_the_port_and_the_command() -> None:
    status = status_of(PRIVATE, PUBLIC, Cluster(id="c", data_path_port=5789))
    assert not status.problems
    text = " ".join(" ".join(status_lines(msgspec.json.decode(msgspec.json.encode(status)))).split())
    assert "public addresses of h2 in clear. Open port 5790/udp" in text
    assert "$ pyswarm swarm update --encrypted" in text


def test_a_swarm_of_one_host_has_no_notice() -> None:
    view = LiveView()
    view.nodes.put(PUBLIC)
    assert clear_traffic(view) is None


@pytest.mark.parametrize(
    ("objects", "has_notice"),
    [
        ((PRIVATE, replace(PUBLIC, data_path_addr="10.0.0.2")), False),
        ((PRIVATE, replace(PUBLIC, underlay_addr="10.0.0.2", data_path_addr="203.0.113.2")), True),
        ((PRIVATE, PUBLIC, ENCRYPTED, Network(id="n", transport=NetworkTransport.ENCRYPTED)), False),
        ((PRIVATE, PUBLIC, ENCRYPTED, Network(id="n")), True),
    ],
)
def test_the_notice_lasts_while_traffic_in_clear_can_cross_a_public_address(
    objects: tuple[Node | Cluster | Network, ...], has_notice: bool
) -> None:
    assert (status_of(*objects).clear_traffic is not None) is has_notice
