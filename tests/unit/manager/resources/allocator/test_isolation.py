"""How a network's isolation is stored, and which nodes may run its containers."""

from pathlib import Path

import msgspec
import pytest
from msgspec import UNSET
from support.encodings import is_encoded_as

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.isolation_support import without_filter
from pyswarm.common.types import Network, Node, NodeDescription, Task, TaskNetwork, TaskState, TaskStatus
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.manager.cluster.overlaymap.entries import endpoints_of, network_entry
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.allocator.transports import require_capable

GOLDEN = Path(__file__).parents[4] / "golden/state/isolated_network_v9.hex"
NETWORK = Network(id="n", isolation=NetworkIsolation(IsolationMode.ON, (Party("edge_traefik", "edge"),)))


def test_the_encoding_of_the_settings_has_not_changed() -> None:
    golden = GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(NETWORK), golden)
    assert entry.decode_object(entry.kind_of(NETWORK), msgspec.Raw(bytes.fromhex(golden))) == NETWORK


def test_a_node_that_cannot_filter_gets_no_standalone_container() -> None:
    description = without_filter(with_format(NodeDescription(), 9))
    require_capable(Node(id="h2", description=description), Network(id="n"))
    with pytest.raises(FailedPrecondition, match="h2 cannot run the isolated network"):
        require_capable(Node(id="h2", description=description), NETWORK)


def test_only_the_endpoints_of_an_isolated_network_have_their_stack() -> None:
    places = (TaskNetwork("n", "10.0.0.2/24"), TaskNetwork("open", "10.0.1.2/24"))
    task = Task(
        id="t", service_labels={STACK_LABEL: "shop"}, networks=places, status=TaskStatus(state=TaskState.RUNNING)
    )
    networks = {network.id: network_entry(network) for network in (NETWORK, Network(id="open"))}
    assert [found.stack for found in endpoints_of(task, Node(id="h"), networks, None).values()] == ["shop", UNSET]
    assert networks["open"].isolation is UNSET
