"""A minimal agent that speaks the dispatcher's protocol and runs no containers, with helpers for tests of the
dispatcher.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.ids import new_id
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import (
    Config,
    Network,
    Node,
    NodeDescription,
    Secret,
    Task,
    TaskState,
    TaskStatus,
)
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc
from support.managers import TestCluster, running_cluster

_KINDS = {"task": Task, "network": Network, "secret": Secret, "config": Config}


PERIOD_S = 0.2
LONG_PERIOD_S = 60.0
_HOSTS = itertools.cycle(range(1, 255))


class BareAgent:
    """A client that makes an agent's calls to the dispatcher when the test says so, and runs no containers."""

    def __init__(self, cluster: TestCluster, identity: TLSIdentity, manager: int = 0) -> None:
        self.node_id = identity.node_id
        self.addr = f"192.0.2.{next(_HOSTS)}"
        #: With other addresses than loopback's, the agent seems to be behind NAT.
        self.local_addrs: list[str] = []
        self.channel = identity.channel(cluster.managers[manager].addr)
        self.stub: Any = dispatcher_pb2_grpc.DispatcherStub(self.channel)
        self.session_id = ""
        self.session: Any = None
        self.sequence = 0
        self.known: dict[tuple[str, str], Any] = {}
        self.order: list[tuple[str, str, str]] = []

    async def call(self, awaitable: Any) -> Any:
        try:
            return await awaitable
        except grpc.aio.AioRpcError as exc:
            raise error_from_rpc(exc) from exc

    async def open(self, hostname: str = "w1", reads: int = NEWEST_FORMAT) -> pb.SessionMessage:
        description = msgspec.msgpack.encode(with_format(NodeDescription(hostname=hostname), reads))
        request = pb.SessionRequest(description=description, underlay_addr=self.addr, local_addrs=self.local_addrs)
        self.session = self.stub.Session(request)
        message = await self.message()
        self.session_id = message.session_id
        return message

    async def message(self) -> pb.SessionMessage:
        async with asyncio.timeout(10):
            message = await self.call(self.session.read())
        assert message is not grpc.aio.EOF
        return message  # type: ignore[no-any-return]

    async def to_the_end(self) -> None:
        """Reads the session's messages until it fails."""
        while True:
            await self.message()

    async def heartbeat(self, description: NodeDescription | None = None) -> float:
        data = msgspec.msgpack.encode(description) if description else b""
        reply = await self.call(
            self.stub.Heartbeat(pb.HeartbeatRequest(session_id=self.session_id, description=data))
        )
        return float(reply.period_ms) / 1000

    def assignments(self) -> Any:
        return self.stub.Assignments(pb.AssignmentsRequest(session_id=self.session_id))

    async def follow(self, stream: Any) -> pb.AssignmentsMessage:
        """Reads one message from the stream of assignments, checks its sequence number, and applies it to
        ``known``.
        """
        async with asyncio.timeout(10):
            message = await self.call(stream.read())
        assert message is not grpc.aio.EOF
        if message.type == pb.AssignmentsMessage.COMPLETE and message.applies_to == 0:
            self.known = {}
        else:
            assert message.applies_to == self.sequence
        self.sequence = message.results_in
        for change in message.changes:
            key = (change.kind, change.id)
            if change.action == pb.AssignmentChange.REMOVE:
                del self.known[key]
                self.order.append(("-", *key))
            else:
                self.known[key] = msgspec.msgpack.decode(change.object, type=_KINDS[change.kind])
                self.order.append(("+", *key))
        return message  # type: ignore[no-any-return]

    async def report(self, task_id: str, state: TaskState, **fields: Any) -> None:
        status = msgspec.msgpack.encode(TaskStatus(state=state, **fields))
        update = pb.TaskStatusUpdate(task_id=task_id, status=status)
        request = pb.UpdateTaskStatusRequest(session_id=self.session_id, updates=[update])
        await self.call(self.stub.UpdateTaskStatus(request))


@asynccontextmanager
async def dispatching(heartbeat_s: float = PERIOD_S) -> AsyncIterator[TestCluster]:
    """Yields two managers with a short heartbeat. The first one leads and dispatches."""
    async with running_cluster(managers=2, heartbeat_s=heartbeat_s) as running:
        running.owner.spawn(running.managers[0].dispatcher.run(), "dispatcher")
        await asyncio.sleep(0)
        yield running


@asynccontextmanager
async def agent_of(cluster: TestCluster) -> AsyncIterator[BareAgent]:
    """Yields a worker's agent, without a session yet."""
    worker = BareAgent(cluster, await cluster.add_worker())
    yield worker
    await worker.channel.close(grace=None)


async def encrypt(cluster: TestCluster) -> None:
    """Makes the swarm encrypt its traffic."""
    known = cluster.store.view.cluster
    assert known is not None
    await cluster.store.update(lambda tx: tx.update(replace(known, spec=replace(known.spec, encrypted=True))))


@pytest.fixture
async def long_timeout() -> AsyncIterator[TestCluster]:
    """Yields two managers with a long heartbeat period, so that an agent that is silent during the test still
    counts as ready.
    """
    async with dispatching(heartbeat_s=LONG_PERIOD_S) as running:
        yield running


@pytest.fixture
async def agent(cluster: TestCluster) -> AsyncIterator[BareAgent]:
    """Yields a worker's agent, without a session yet."""
    async with agent_of(cluster) as worker:
        yield worker


def node(cluster: TestCluster, agent: BareAgent) -> Node:
    found = cluster.store.view.nodes.get(agent.node_id)
    assert found is not None
    return found


def new_task(agent: BareAgent, state: TaskState = TaskState.ASSIGNED, **fields: Any) -> Task:
    return Task(id=new_id(), node_id=agent.node_id, status=TaskStatus(state=state), **fields)


async def put(cluster: TestCluster, *objects: Any) -> None:
    def build(tx: Any) -> None:
        for obj in objects:
            tx.create(obj)

    await cluster.store.update(build)


async def change(cluster: TestCluster, task: Task, **fields: Any) -> None:
    def build(tx: Any) -> None:
        tx.update(replace(tx.view.tasks.get(task.id), **fields))

    await cluster.store.update(build)


def state_of(cluster: TestCluster, task: Task) -> TaskState:
    found = cluster.store.view.tasks.get(task.id)
    assert found is not None
    return found.status.state
