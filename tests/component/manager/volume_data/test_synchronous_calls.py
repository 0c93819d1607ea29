"""An agent's calls about its synchronous volumes, over gRPC through a manager that does not lead."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any, NamedTuple
from unittest import mock

import grpc.aio
import pytest
from support.pki import Pki
from support.store import local_store
from support.swarm import SoleLeader

from pyswarm.common.errors import InvalidArgument, NotLeader
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Node, NodeState, NodeStatus, Volume, VolumeSpec
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import (
    DrbdCopy,
    FenceRequest,
    FenceVerdict,
    Roles,
    Stage,
    Synchronous,
    SyncReport,
)
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.synchronous.loop import SynchronousLoop
from pyswarm.manager.volume_data.synchronous.servicer import SynchronousServicer
from pyswarm.proto.roles import RoleInterceptor
from pyswarm.proto.synchronous import SynchronousClient

PRIMARY, STANDBY, OTHER = (letter * 25 for letter in "abc")
ROLES = Roles(generation=3, stage=Stage.PAIRED, primary_id=PRIMARY, standby_id=STANDBY)
VOLUME = Volume(
    id=volume_id(PRIMARY, "data"),
    uid="uid",
    node_id=PRIMARY,
    spec=VolumeSpec(name="data"),
    has_data=True,
    settings=VolumeSettings(size_bytes=2**30, standby=1, is_synchronous=True),
    replication=Replication(synchronous=Synchronous(roles=ROLES, counter=7, is_current=True)),
)


class Rig(NamedTuple):
    store: Store
    raft: Any
    loop: SynchronousLoop
    clients: dict[str, SynchronousClient]

    @property
    def record(self) -> Synchronous | None:
        return self.store.view.volumes.find(VOLUME.id).replication.synchronous

    async def reconcile(self) -> None:
        """Runs a whole pass of the loop. A tick alone does nothing if the running loop has just begun its pass."""
        await self.loop.begin(self.store.view)
        await self.loop.tick()


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    pki, clock, tasks = Pki(), SystemClock(), TaskGroupOwner("test")
    store, _ = local_store(clock)
    nodes = [Node(id=each, status=NodeStatus(state=NodeState.READY)) for each in (PRIMARY, STANDBY, OTHER)]
    await store.update(lambda tx: [tx.create(node) for node in nodes])
    await store.update(lambda tx: tx.create(VOLUME))

    async with AsyncExitStack() as stack:

        async def serve(loop: SynchronousLoop) -> str:
            server = grpc.aio.server(interceptors=[RoleInterceptor(pki.cluster_id, lambda _node_id: False)])
            SynchronousServicer(loop).add_to(server)
            port = server.add_secure_port("127.0.0.1:0", pki.identity("manager").server_credentials())
            await server.start()
            stack.push_async_callback(server.stop, None)
            return f"127.0.0.1:{port}"

        raft: Any = SoleLeader()
        loop = SynchronousLoop(store, raft, clock, mock.AsyncMock())
        tasks.spawn(loop.run(), "loop")
        stack.push_async_callback(tasks.stop)
        following = mock.Mock(leader=mock.Mock(addr=await serve(loop), node_id="leader"))
        follower = await serve(SynchronousLoop(store, following, clock, mock.AsyncMock()))

        def client(node_id: str) -> SynchronousClient:
            identity = pki.identity("worker", node_id)
            return SynchronousClient(lambda: identity, lambda: [follower])

        yield Rig(store, raft, loop, {node.id: client(node.id) for node in nodes})


async def test_only_the_primary_may_go_on_and_that_is_stored_first(rig: Rig) -> None:
    for node_id in (STANDBY, OTHER):
        assert (await rig.clients[node_id].fence(FenceRequest(uid="uid"))).verdict is FenceVerdict.REFUSED
    assert rig.record == VOLUME.replication.synchronous

    assert (await rig.clients[PRIMARY].fence(FenceRequest(uid="uid"))).verdict is FenceVerdict.GRANTED
    assert rig.record is not None
    assert (rig.record.is_current, rig.record.counter) == (False, 8)
    assert rig.record.outdated_at is not None


async def test_a_deposed_leader_refuses_nobody(rig: Rig) -> None:
    rig.raft.read_barrier = mock.AsyncMock(side_effect=NotLeader())
    with pytest.raises(NotLeader):
        await rig.clients[STANDBY].fence(FenceRequest(uid="uid"))


@pytest.mark.parametrize("liar", [STANDBY, OTHER])
async def test_no_other_node_gets_a_volume_by_reporting_later_roles(rig: Rig, liar: str) -> None:
    roles = Roles(generation=99, stage=Stage.ALONE, primary_id=liar)
    report = SyncReport(uid="uid", name="data", copy=DrbdCopy(roles=roles))
    await rig.clients[liar].report([report])
    assert rig.loop.reports.get(liar, "uid") == report
    await rig.reconcile()
    assert rig.record == VOLUME.replication.synchronous


async def test_a_node_does_not_become_the_standby_of_another_volume_of_its_name(rig: Rig) -> None:
    own = Volume(id=volume_id(OTHER, "data"), uid="own", node_id=OTHER, spec=VOLUME.spec, has_data=True)
    await rig.store.update(lambda tx: tx.create(own))
    roles = Roles(generation=99, stage=Stage.ALONE, primary_id=PRIMARY, standby_id=OTHER)
    await rig.clients[OTHER].report([SyncReport(uid="own", name="data", copy=DrbdCopy(roles=roles))])
    await rig.reconcile()
    assert rig.record == VOLUME.replication.synchronous


@pytest.mark.parametrize(
    ("roles", "error"),
    [
        (Roles(resource=1000), "must be below 1000"),
        (Roles(generation=2**62 - 1), "a generation must be below"),
        (Roles(primary_id="a\nb"), "invalid ID"),
    ],
)
async def test_a_report_that_could_not_be_stored_is_refused(rig: Rig, roles: Roles, error: str) -> None:
    with pytest.raises(InvalidArgument, match=error):
        await rig.clients[PRIMARY].report([SyncReport(uid="uid", copy=DrbdCopy(roles=roles))])
