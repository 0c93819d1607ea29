"""The map of hosts: from a host's last probes to the leader's answer."""

import asyncio
from functools import partial
from typing import Any
from unittest.mock import AsyncMock

import msgspec
from msgspec.structs import replace
from support.agents import RememberingOverlay
from support.feed_hosts import query_feed
from support.managers import eventually, running_cluster

from pyswarm.agent.network.dataplane import register_network_queries
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import Node, NodeDescription, NodeState, NodeStatus, ProbeResult, TransportProbe
from pyswarm.common.types.paths import MAX_KINDS, PathKind, ProbedPaths, SwarmPaths
from pyswarm.manager.control.network_paths import merged
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.nodes.queries.broker import InvalidReply
from pyswarm.overlay.checks.hosts import probed_paths
from pyswarm.overlay.etcd.model import NodeEntry, OverlayState
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

INDEXES = {"a": 7, "b": 2, "c": 3, "d": 0}
NODES = [Node(id=name, description=NodeDescription(hostname=name), mesh_index=i) for name, i in INDEXES.items()]


def answer(*results: ProbeResult) -> ProbedPaths:
    entries = {name: NodeEntry(name, name, "", mesh_index) for name, mesh_index in INDEXES.items()}
    return probed_paths(results, OverlayState(nodes=entries))


def probe(node_id: str, *transports: str, error: str = "") -> ProbeResult:
    return ProbeResult(node_id, not error, error=error, transports=tuple(map(TransportProbe, transports)))


def kinds_from(paths: SwarmPaths, row: int) -> list[PathKind | None]:
    return [paths.kinds[number - 1] if number else None for number in paths.nodes[row].to]


def test_each_pair_has_what_its_source_found() -> None:
    replies = {
        "a": answer(probe("b", "vxlan"), probe("c", "relayed", error="no answer"), probe("gone", "vxlan")),
        "b": answer(probe("c", "vxlan", "routed"), probe("a", "vxlan"), probe("d", error="no number yet")),
    }
    failed = {"c": Unavailable("the node is down"), "d": InvalidReply("its response is invalid")}
    paths = merged(reversed(NODES), Answers(replies, failed))
    vxlan = PathKind(("vxlan",))
    assert kinds_from(paths, 0) == [None, vxlan, PathKind(("relayed",), "no answer"), None]
    assert kinds_from(paths, 1) == [vxlan, None, PathKind(("vxlan", "routed")), None]
    assert len(paths.kinds) == 3
    assert [node.error for node in paths.nodes] == ["", "", "the node is down", "its response is invalid"]


def test_kinds_beyond_the_limit_and_unlisted_ones_have_no_result() -> None:
    many = ProbedPaths(tuple(PathKind(error=str(number)) for number in range(300)), b"\xff" * 9)
    replies = {"a": many, "b": ProbedPaths((PathKind(("udp",)),), b"\0\0\0\1\0\0\0\2")}
    paths = merged(NODES[:2], Answers(replies))
    assert (len(paths.kinds), paths.nodes[1].to) == (MAX_KINDS, b"\0\0")


async def test_callers_share_one_query_and_nothing_is_checked() -> None:
    async with running_cluster(2) as cluster:
        identity = await cluster.add_worker("h1")
        overlay = RememberingOverlay()
        overlay.paths = ProbedPaths((PathKind(("wireguard",)),), b"\1" * 9)
        feed = query_feed(partial(register_network_queries, overlay=overlay, repair=AsyncMock(return_value=[])))

        def ready(tx: Any) -> None:
            for node in list(tx.view.nodes.values()):
                state = NodeState.READY if node.id == identity.node_id else NodeState.DOWN
                tx.update(replace(node, status=NodeStatus(state=state)))

        async def get(manager: int) -> SwarmPaths:
            reply = await cluster.client(manager).call(calls.GET_NETWORK_PATHS, pb.Empty())
            return msgspec.msgpack.decode(reply.object, type=SwarmPaths)

        await cluster.store.update(ready)
        serving = asyncio.ensure_future(feed.serve(identity, cluster.managers[0].addr))
        try:
            await eventually(lambda: len(cluster.managers[0].queries.listening()) == 1, "the host listens")
            first = await get(0)
            overlay.paths = ProbedPaths()
            assert await get(1) == first
            assert (first.kinds, overlay.checked) == ((PathKind(("wireguard",)),), [])
        finally:
            serving.cancel()
