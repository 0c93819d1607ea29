"""Workers behind NAT, over real gRPC: their connections come from loopback, which they do not report as theirs."""

import msgspec
import pytest
from msgspec.structs import replace
from support import bare_agent
from support.bare_agent import BareAgent, encrypt, node
from support.managers import TestCluster

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.types import NodeDescription, NodeRole
from pyswarm.manager.cluster.overlaymap.entries import node_entry
from pyswarm.manager.nodes import nat
from pyswarm.proto.v1 import dispatcher_pb2 as pb

cluster, agent = bare_agent.long_timeout, bare_agent.agent

PRIVATE = "192.168.1.2"


def behind_nat(agent: BareAgent) -> BareAgent:
    agent.addr, agent.local_addrs = PRIVATE, [PRIVATE]
    return agent


async def promote(cluster: TestCluster, agent: BareAgent) -> None:
    known = node(cluster, agent)
    await cluster.client(0).update_node(known.id, known.version.index, replace(known.spec, role=NodeRole.MANAGER))


@pytest.mark.parametrize(
    ("source", "local_addrs", "public"),
    [
        ("203.0.113.7", [PRIVATE], "203.0.113.7"),
        ("203.0.113.7", [PRIVATE, "203.0.113.7"], ""),
        ("203.0.113.7", [], ""),
        ("2001:db8::7", [PRIVATE], ""),
    ],
)
def test_only_a_source_that_the_host_lacks_is_translated(source: str, local_addrs: list[str], public: str) -> None:
    assert nat.translated_addr(source, local_addrs) == public


async def test_a_worker_is_warned_until_the_swarm_is_encrypted(cluster: TestCluster, agent: BareAgent) -> None:
    message = await behind_nat(agent).open()
    assert f"behind NAT (it advertises {PRIVATE}, and managers see 127.0.0.1)" in message.nat_warning
    await encrypt(cluster)
    while message.nat_warning:
        message = await agent.message()


async def test_a_node_cannot_choose_its_public_address(cluster: TestCluster, agent: BareAgent) -> None:
    await behind_nat(agent).open()
    claimed = msgspec.msgpack.encode(nat.with_public_addr(NodeDescription(hostname="w9"), "203.0.113.7"))
    await agent.call(agent.stub.Heartbeat(pb.HeartbeatRequest(session_id=agent.session_id, description=claimed)))
    stored = node(cluster, agent)
    assert (stored.description.hostname, node_entry(stored).public_addr) == ("w9", "127.0.0.1")


async def test_only_an_encrypted_swarm_allows_a_repeated_address(cluster: TestCluster, agent: BareAgent) -> None:
    await behind_nat(agent).open()
    second = behind_nat(BareAgent(cluster, await cluster.add_worker("w2")))
    with pytest.raises(FailedPrecondition, match="except behind NAT in an encrypted swarm"):
        await second.open("w2")
    await encrypt(cluster)
    await second.open("w2")
    assert node(cluster, second).underlay_addr == node(cluster, agent).underlay_addr == PRIVATE
    await second.channel.close(grace=None)


@pytest.mark.parametrize(
    ("encrypted", "probed", "is_promoted"),
    [
        (False, TcpProbeResult.REFUSED, True),
        (False, TcpProbeResult.UNREACHABLE, False),
        (True, TcpProbeResult.REFUSED, False),
    ],
)
async def test_an_unreachable_worker_is_not_promoted(
    cluster: TestCluster,
    agent: BareAgent,
    monkeypatch: pytest.MonkeyPatch,
    encrypted: bool,
    probed: TcpProbeResult,
    is_promoted: bool,
) -> None:
    async def probe(_addr: str, _timeout_s: float) -> TcpProbeResult:
        return probed

    monkeypatch.setattr(nat, "tcp_probe", probe)
    await behind_nat(agent).open()
    if encrypted:
        await encrypt(cluster)
    if is_promoted:
        await promote(cluster, agent)
    else:
        with pytest.raises(FailedPrecondition, match=r"^w1 cannot be a manager: it is behind NAT"):
            await promote(cluster, agent)
    assert (node(cluster, agent).spec.role is NodeRole.MANAGER) == is_promoted
