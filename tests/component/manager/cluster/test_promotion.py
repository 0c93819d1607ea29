"""A manager that the leader cannot connect to is told so, and does not become a member."""

from pathlib import Path

import pytest
from support.etcd_lab import free_port
from support.whole_manager import whole_manager

from pyswarm.common.errors import ManagerUnreachable, PyswarmError, Unavailable
from pyswarm.common.runtime.parent_pipe import EXIT_NOT_NOW
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.manager.main import exit_code
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc


@pytest.mark.parametrize(("reads", "error"), [(SCHEMA, ManagerUnreachable), (4, Unavailable)])
async def test_a_closed_port_is_named_and_the_manager_tries_again(
    tmp_path: Path, reads: int, error: type[PyswarmError]
) -> None:
    async with whole_manager(tmp_path) as first:
        second, closed = await first.join("manager"), f"127.0.0.2:{free_port('127.0.0.2')}"

        async def confirm(manager: str) -> None:
            async with second.channel(manager) as channel:
                request = raft_pb2.RaftJoinRequest(addr=closed, confirm=True, reads=reads)
                await raft_pb2_grpc.RaftStub(channel).Join(request, timeout=10.0)

        with pytest.raises(error, match=f"the leader cannot connect to {closed}") as caught:
            await ask_leader([first.addr], confirm, final=PyswarmError)
    assert exit_code(caught.value) == EXIT_NOT_NOW
