"""Which volumes an agent prunes for the clients of its own host."""

import pytest
from support.agent_node import Node
from support.agents import until
from support.dispatcher import FakeDispatcher

from pyswarm.agent.agent import RECORDED_VOLUMES, Agent
from pyswarm.common.errors import NotFound
from pyswarm.common.types import VolumePrune
from pyswarm.proto.v1 import dispatcher_pb2 as pb


async def create(node: Node, *names: str) -> None:
    for name in names:
        await node.engine.create_volume(name, {}, {})


async def pruned(agent: Agent) -> list[str]:
    return [volume.name for volume in await agent.volume_removal.prune(VolumePrune())]


async def test_recorded_volumes_are_spared_also_after_a_restart_without_a_leader(
    node: Node, leader: FakeDispatcher
) -> None:
    await create(node, "uploads", "photos")
    leader.volumes = pb.VolumeOrders(recorded=["uploads"])
    path = node.folder / RECORDED_VOLUMES
    async with node.running(leader):
        await until(lambda: path.exists() and b"photos" not in path.read_bytes(), "the leader's names are saved")
    async with node.running() as agent:
        assert await pruned(agent) == ["photos"]


async def test_until_a_leader_names_the_recorded_volumes_only_later_volumes_are_pruned(node: Node) -> None:
    await create(node, "uploads")
    async with node.running():
        await until((node.folder / RECORDED_VOLUMES).exists, "the present volumes are saved")
    await create(node, "later")
    async with node.running() as agent:
        assert await pruned(agent) == ["later"]


async def test_a_missing_volume_is_an_error_unless_the_removal_is_forced(node: Node) -> None:
    async with node.running() as agent:
        for name in ("nothing", "h2/data", "../x"):
            await agent.volume_removal.remove(name, force=True)
            with pytest.raises(NotFound, match="no such volume"):
                await agent.volume_removal.remove(name, force=False)
