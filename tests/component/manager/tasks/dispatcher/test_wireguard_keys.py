"""The way of a node's public WireGuard key from its agent to the overlay's map, over real gRPC."""

import base64

import pytest
from support import bare_agent
from support.bare_agent import BareAgent, encrypt, node
from support.managers import TestCluster

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import NodeDescription
from pyswarm.manager.cluster.overlaymap.map import OverlayMap

cluster, agent = bare_agent.long_timeout, bare_agent.agent

KEY, OTHER_KEY = (base64.b64encode(bytes([byte]) * 32).decode() for byte in (1, 255))


def having(key: str, hostname: str = "w1") -> NodeDescription:
    return NodeDescription(hostname=hostname, wireguard_key=key)


def published(cluster: TestCluster) -> dict[str, str]:
    overlay = OverlayMap(cluster.store)
    list(overlay.scan_all())
    return {entry.hostname: entry.wireguard_key for entry in overlay.state.nodes.values() if entry.wireguard_key}


async def test_a_key_is_published_as_its_node_reports_it(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    await agent.heartbeat(having(KEY))
    await encrypt(cluster)
    assert published(cluster) == {"w1": KEY}
    await agent.heartbeat(having(OTHER_KEY))
    assert published(cluster) == {"w1": OTHER_KEY}


@pytest.mark.parametrize("key", ["x", KEY + "\n", KEY[:-2] + "F=", KEY[:30] + "\nendpoint=1:1="])
async def test_other_text_is_no_key(agent: BareAgent, key: str) -> None:
    await agent.open()
    with pytest.raises(InvalidArgument, match=r"^invalid WireGuard key [^\n]*$"):
        await agent.heartbeat(having(key))


async def test_a_copied_key_is_refused_for_good(cluster: TestCluster, agent: BareAgent) -> None:
    await encrypt(cluster)
    await agent.open()
    await agent.heartbeat(having(KEY))
    second = BareAgent(cluster, await cluster.add_worker("w2"))
    await second.open("w2")
    await second.heartbeat(having(KEY, "w2"))
    assert published(cluster) == {"w1": KEY}
    assert "is a copy of that of node w1" in node(cluster, second).description.wireguard_error
    await cluster.store.update(lambda tx: tx.delete(node(cluster, agent)))
    await second.heartbeat(having(KEY, "w2"))
    assert published(cluster) == {}
    await second.heartbeat(having(OTHER_KEY, "w2"))
    assert published(cluster) == {"w2": OTHER_KEY}
    assert not node(cluster, second).description.wireguard_error
    await second.channel.close(grace=None)


async def test_the_key_of_a_node_that_left_is_gone(cluster: TestCluster, agent: BareAgent) -> None:
    await encrypt(cluster)
    await agent.open()
    await agent.heartbeat(having(KEY))
    await cluster.managers[0].dispatcher.leave(agent.node_id, ())
    assert published(cluster) == {}
