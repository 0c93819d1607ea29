"""A manager that restarts at an address at which the others do not expect it is known there soon."""

from contextlib import AsyncExitStack
from pathlib import Path

from support.etcd_lab import free_port
from support.managers import eventually
from support.whole_manager import running_manager, whole_manager

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc


def free_addr(host: int) -> str:
    return f"127.0.0.{host}:{free_port(f'127.0.0.{host}')}"


async def test_a_manager_whose_log_lacks_its_last_move_is_heard_again(tmp_path: Path) -> None:
    async with AsyncExitStack() as running:
        first = await running.enter_async_context(whole_manager(tmp_path / "h1"))
        second, third = await first.join("manager"), await first.join("manager")
        await running.enter_async_context(running_manager(tmp_path / "h2", free_addr(2), second, [first.addr]))
        addr = free_addr(3)
        async with running_manager(tmp_path / "h3", addr, third, [first.addr]) as client:
            await eventually(client.list_nodes, "it follows the leader")

        async def move(manager: str) -> None:
            """Has the leader store that the third has moved, as if it had stopped before it learned that."""
            async with third.channel(manager) as channel:
                moved = raft_pb2.RaftJoinRequest(addr=free_addr(4), confirm=True, has_data=True, reads=SCHEMA)
                await raft_pb2_grpc.RaftStub(channel).Join(moved, timeout=10.0)

        await ask_leader([first.addr], move, final=FailedPrecondition)
        client = await running.enter_async_context(running_manager(tmp_path / "h3", addr, third))

        async def is_known() -> bool:
            try:
                return (await client.reading(timeout_s=1.0).get_node(third.node_id)).manager_status.addr == addr
            except PyswarmError:
                return False

        await eventually(is_known, "the leader sends to where the manager is")
