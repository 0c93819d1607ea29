"""A removed node stays refused by a manager whose store does not have the removal."""

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from support.etcd_lab import free_port
from support.managers import eventually
from support.shorthand_client import ShorthandClient
from support.whole_manager import running_manager, whole_manager

from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.membership.join_client import join_cluster
from pyswarm.proto.v1 import ca_pb2, ca_pb2_grpc


async def renewal(identity: TLSIdentity, addr: str) -> str:
    """The refusal; empty if the node gets a certificate."""
    async with identity.channel(addr) as channel:
        stub: Any = ca_pb2_grpc.CAStub(channel)
        try:
            await stub.Renew(ca_pb2.RenewRequest(csr_pem=new_key_and_request()[1]), timeout=30.0)
        except grpc.aio.AioRpcError as exc:
            return str(exc.details())
    return ""


async def test_a_manager_without_a_leader_renews_no_certificate_of_another_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.proto.roles.LEADER_TIMEOUT_S", 0.1)
    port = free_port("127.0.0.2")
    addr = f"127.0.0.2:{port}"
    async with AsyncExitStack() as second:
        async with whole_manager(tmp_path / "1") as first:
            gone, staying = await first.join("worker"), await first.join("worker")
            joined = await join_cluster(
                [first.addr],
                first.cluster.join_tokens.manager,
                hostname="m2",
                addr="127.0.0.2",
                port=port,
                availability="active",
                check_data_path_port=lambda _port: None,
            )
            await second.enter_async_context(running_manager(tmp_path / "2", addr, joined.identity, [first.addr]))
            client = ShorthandClient(first.identity, first.addr)
            second.push_async_callback(client.close)
            await client.remove_node(gone.node_id, force=True)

            async def has_heard() -> bool:
                return "was removed" in await renewal(gone, addr) and not await renewal(staying, addr)

            await eventually(has_heard, "the second manager knows of the removal")

        async def is_careful() -> bool:
            return "until it has heard from a leader" in await renewal(staying, addr)

        await eventually(is_careful, "the second manager misses its leader", 30.0)
        assert await renewal(joined.identity, addr) == ""
    async with running_manager(tmp_path / "2", addr, joined.identity, [first.addr]):
        assert "until it has heard from a leader" in await renewal(gone, addr)
