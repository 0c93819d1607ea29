"""A manager that the leader cannot connect to is told so, and a host before the previous release is refused."""

from functools import partial
from pathlib import Path

import grpc.aio
import pytest
from aetcd.rpc import rpc_pb2
from support.etcd_lab import free_port
from support.whole_manager import whole_manager

from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import FailedPrecondition, ManagerUnreachable, PyswarmError
from pyswarm.common.runtime.parent_pipe import EXIT_NOT_NOW
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import NodeDescription
from pyswarm.manager.cluster.membership import joining
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.manager.main import exit_code
from pyswarm.overlay.etcd.codec import KeyLayout
from pyswarm.overlay.etcd.feed import RANGE
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc


async def confirm(second: TLSIdentity, addr: str, reads: int, manager: str) -> None:
    async with second.channel(manager) as channel:
        request = raft_pb2.RaftJoinRequest(addr=addr, confirm=True, reads=reads)
        await raft_pb2_grpc.RaftStub(channel).Join(request, timeout=10.0)


async def test_a_closed_port_is_named_and_the_manager_tries_again(tmp_path: Path) -> None:
    async with whole_manager(tmp_path) as first:
        second, closed = await first.join("manager"), f"127.0.0.2:{free_port('127.0.0.2')}"
        with pytest.raises(ManagerUnreachable, match=f"the leader cannot connect to {closed}") as caught:
            await ask_leader([first.addr], partial(confirm, second, closed, SCHEMA), final=PyswarmError)
    assert exit_code(caught.value) == EXIT_NOT_NOW


async def test_a_manager_of_an_older_release_does_not_become_a_member(tmp_path: Path) -> None:
    async with whole_manager(tmp_path) as first:
        second = await first.join("manager")
        with pytest.raises(FailedPrecondition, match=r"^h2 runs pyswarm 0\.9: upgrade it to 0\.10 first"):
            await ask_leader([first.addr], partial(confirm, second, first.addr, 9), final=PyswarmError)


@pytest.mark.parametrize(("reads", "answer"), [(9, "h2 runs pyswarm 0.9"), (10, "this manager runs no etcd")])
async def test_the_map_is_not_relayed_to_a_node_of_an_older_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reads: int, answer: str
) -> None:
    """Such a node would open restricted ports to everybody. Any other node gets as far as the missing etcd."""
    monkeypatch.setattr(joining, "NodeDescription", lambda **given: with_format(NodeDescription(**given), reads))
    async with whole_manager(tmp_path) as first, (await first.join("worker")).channel(first.addr) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match=answer):
            await channel.unary_unary(RANGE)(rpc_pb2.RangeRequest(key=KeyLayout().root).SerializeToString())
