"""A swarm in virtual time that moves volumes, with the leader's real loops and scripted jobs."""

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from pyswarm.common.causes import Stage
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Service
from pyswarm.common.types.container import Mount
from pyswarm.common.types.move import MovedVolume, MoveRound
from pyswarm.common.types.operation import Operation, OperationStatus
from pyswarm.manager.consensus.state import StoreLoop, Transaction
from pyswarm.manager.control.operations import OperationControl
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.operations import move
from pyswarm.manager.volume_data.operations.loop import OperationLoop
from pyswarm.manager.volume_data.operations.steps import Order
from pyswarm.proto.v1 import control_pb2 as pb
from support.control_calls import CONTEXT
from support.control_context import control_context
from support.swarm import Swarm, service_spec

MIB = 2**20
JOB_S = 2.0


class Hosts(Swarm):
    """A swarm in virtual time for tests of volume moves, in which ``db`` runs on h1. It also stands in for the job
    runner, and records each job in ``jobs``.
    """

    def __init__(self) -> None:
        super().__init__()
        #: Each job with its host, and where ``db`` ran when it began.
        self.jobs: list[tuple[str, str, str]] = []
        self.failing: set[tuple[str, str]] = set()
        unused: Any = None
        self.control = OperationControl(
            control_context(self.store, self.clock), unused, lambda op_id: self._loop.progress(op_id)
        )

    async def begin_drain(self, node: str) -> Operation:
        reply = await self.control.drain(pb.OperationRequest(ref=node), CONTEXT)
        return msgspec.msgpack.decode(reply.object, type=Operation)

    async def status_of(self, op: Operation) -> OperationStatus:
        reply = await self.control.find(pb.OperationRequest(ref=op.id), CONTEXT)
        return msgspec.msgpack.decode(reply.objects[0], type=OperationStatus)

    def loops(self) -> list[StoreLoop]:
        runner: Any = self
        self._loop = OperationLoop(self.store, self.clock, runner, KINDS, CollectorRegistry())
        return [*super().loops(), self._loop]

    async def run(self, _key: str, _sequence: int, orders: Sequence[Order], **_options: object) -> list[bytes]:
        results = []
        for order in orders:
            host, action = order.node_id.removeprefix("node-"), order.action.removeprefix("move.")
            if action == "send" and msgspec.msgpack.decode(order.body, type=MoveRound).is_last:
                action = "send last"
            self.jobs.append((action, host, self.place()))
            await self.clock.sleep(JOB_S)
            if (action, host) in self.failing:
                raise FailedPrecondition(f"{host}: no room")
            measured = action == "measure" and msgspec.msgpack.decode(order.body, type=list[MovedVolume])
            results.append(msgspec.msgpack.encode(measured or MIB))
        return results

    def place(self, name: str = "db") -> str:
        """Returns the hosts on which a container of the service may exist, separated by commas."""
        tasks = (t for t in self.store.view.tasks.by_service(name) if t.is_placed and not t.status.state.ended)
        return ",".join(task.node_id.removeprefix("node-") for task in tasks)

    async def service(self, name: str, *volumes: str, **more: Any) -> None:
        spec = service_spec(name, **more)
        mounts = tuple(Mount(type="volume", source=volume, target=f"/{volume}") for volume in volumes)
        container = replace(spec.task_template.container_spec, mounts=mounts)
        spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
        await self.store.update(lambda tx: tx.create(Service(id=name, spec=spec)))
        await self.clock.advance(5)

    async def add(self, *names: str) -> None:
        def upgrade(tx: Transaction) -> None:
            for node in list(tx.view.nodes.values()):
                tx.update(replace(node, description=with_format(node.description, NEWEST_FORMAT)))

        for name in names:
            await self.agents.add_node(name)
        await self.store.update(upgrade)

    async def move(self, target: str = "h2") -> Operation:
        volume = self.store.view.volumes.find(volume_id("node-h1", "data"))
        return await self.store.update(lambda tx: move.begin(tx, volume, tx.view.nodes.find(target)))

    async def reach(self, op: Operation, step: Stage) -> None:
        for _ in range(600):
            if self.store.view.operations.find(op.id).stage is step:
                return
            await self.clock.advance(0.02 if step == Stage.STARTING_ON_TARGET and self.place() != "h1" else 0.1)
        raise AssertionError(f"{step} was not reached")

    async def ended(self, op: Operation) -> Operation:
        await self.clock.advance(120)
        return self.store.view.operations.find(op.id)

    def volumes(self) -> list[str]:
        return sorted(f"{v.node_id.removeprefix('node-')}/{v.spec.name}" for v in self.store.view.volumes.values())
