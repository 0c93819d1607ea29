"""The gateway's client on the daemon's own socket."""

import asyncio
from pathlib import Path

import pytest
from support.fake_node import FakeNode

from pyswarm.agent.engine import EngineUnavailable
from pyswarm.common.errors import Unavailable
from pyswarm.common.nodes.control import JoinOptions, NodeInfo
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import VolumeInfo, VolumePrune
from pyswarm.daemon.controlserver import serve_node_control
from pyswarm.gateway.node_client import NodeClient


class SlowNode(FakeNode):
    """Joins in two steps. The second one waits for ``go_on``."""

    def __init__(self) -> None:
        super().__init__("unix:///nonexistent.sock")
        self.begun, self.go_on, self.ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def join(self, options: JoinOptions) -> NodeInfo:
        self.begun.set()
        await self.go_on.wait()
        self.ended.set()
        return self.state


async def test_a_node_finishes_joining_even_if_the_gateway_dies_meanwhile(tmp_path: Path) -> None:
    node, changes = SlowNode(), TaskGroupOwner("changes")
    server = await serve_node_control(node, node, tmp_path / "node.sock", changes)
    try:
        gateway = NodeClient(str(tmp_path / "node.sock"))
        asking = asyncio.ensure_future(gateway.join(JoinOptions(remote_addrs=("192.0.2.1:2377",), token="x")))
        await node.begun.wait()
        await gateway.close()
        with pytest.raises(asyncio.CancelledError):
            await asking
        # Once the next client is answered, the first one's connection has gone.
        another = NodeClient(str(tmp_path / "node.sock"))
        await another.info()
        await another.close()
        node.go_on.set()
        async with asyncio.timeout(10):
            await node.ended.wait()
    finally:
        await changes.stop()
        await server.stop(grace=None)


async def test_the_gateway_gets_the_volumes_of_tasks_or_the_reason_why_not(tmp_path: Path) -> None:
    node, changes = FakeNode("unix:///nonexistent.sock"), TaskGroupOwner("changes")
    server = await serve_node_control(node, node, tmp_path / "node.sock", changes)
    gateway = NodeClient(str(tmp_path / "node.sock"))
    try:
        node.mounted_volumes = frozenset({"uploads", "shop_data"})
        assert await gateway.task_volumes() == {"uploads", "shop_data"}
        assert await gateway.prune_volumes(VolumePrune()) is None
        assert not await gateway.remove_volume("data", force=False)
        node.become("worker")
        node.pruned_volumes = [VolumeInfo(name="photos")]
        assert await gateway.prune_volumes(VolumePrune(anonymous=True)) == node.pruned_volumes
        assert await gateway.remove_volume("data", force=True)
        assert (node.prune_orders, node.removed_volumes) == ([VolumePrune(anonymous=True)], [("data", True)])
        node.mounted_volumes = EngineUnavailable("the engine is stopped")
        with pytest.raises(Unavailable, match="the engine is stopped"):
            await gateway.remove_volume("data", force=False)
        node.mounted_volumes = Unavailable("the agent does not run")
        with pytest.raises(Unavailable, match="the agent does not run"):
            await gateway.task_volumes()
    finally:
        await gateway.close()
        await changes.stop()
        await server.stop(grace=None)
