"""Which formats may be stored while managers of two releases work side by side."""

import asyncio

import msgspec
import pytest
from support.control_calls import CONTEXT
from support.managers import eventually
from support.state_objects import add, service
from support.store import LocalProposer
from support.virtual_clock import VirtualClock

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import FailedPrecondition, NotLeader
from pyswarm.common.types import (
    Cluster,
    Config,
    ConfigSpec,
    Driver,
    EngineDescription,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    PluginDescription,
)
from pyswarm.manager.cluster.membership.formats import UPGRADE_CHECK_S, Formats
from pyswarm.manager.consensus.raft import Member
from pyswarm.manager.consensus.state import Store, entry
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.proto.v1 import control_pb2 as pb

TEMPLATED = Config(id="con", spec=ConfigSpec(name="conf", data=b"x", templating=Driver(name="golang")))


class FakeRaft:
    """The parts of ``RaftNode`` that ``Formats`` uses."""

    node_id = "h1"
    leader = None
    is_leader = True

    async def read_barrier(self) -> None:
        """Returns at once, as there are no other changes."""

    def __init__(self, *others: str) -> None:
        self.members = tuple(Member(node_id, "") for node_id in ("h1", *others))


class Swarm:
    """The leader h1, its store, and what the other managers said that they read."""

    def __init__(self, **reads: int) -> None:
        self.reads = reads
        self.clock = VirtualClock()
        self.store = Store(self.clock)
        self.raft = FakeRaft(*reads)
        self.formats = Formats(
            self.store, self.raft, self.clock, lambda node_id: self.reads.get(node_id, 0), lambda node_id: node_id
        )
        self.proposer = LocalProposer(self.store)
        self.store.bind(self.proposer.propose, self.formats.admit, self.formats.common_format)


async def test_a_new_format_is_stored_once_every_manager_reads_it() -> None:
    swarm = Swarm(h2=2, h3=1)
    with pytest.raises(FailedPrecondition, match=r"newer release of pyswarm on every manager: upgrade h3$"):
        await add(swarm.store, TEMPLATED)
    assert swarm.proposer.log == []
    await add(swarm.store, service("s1", "web"))
    swarm.reads["h3"] = 2
    await add(swarm.store, TEMPLATED)
    assert [entry.schema_of(command) for command in swarm.proposer.log] == [1, 2]


async def test_a_manager_that_is_away_prevents_a_new_format() -> None:
    swarm = Swarm(h2=2, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, TEMPLATED))
    await swarm.clock.advance(10)
    with pytest.raises(FailedPrecondition, match="and h3 does not answer"):
        await adding


async def test_a_manager_that_no_longer_leads_names_the_leader() -> None:
    """Its streams to other managers are closed then, so it cannot tell what they read."""
    swarm = Swarm(h2=2, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, TEMPLATED))
    await swarm.clock.advance(0.5)
    swarm.raft.is_leader = False
    await swarm.clock.advance(0.5)
    with pytest.raises(NotLeader):
        await adding


async def test_the_leader_waits_for_a_manager_that_is_just_connecting() -> None:
    swarm = Swarm(h2=2, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, TEMPLATED))
    await swarm.clock.advance(0.5)
    assert not adding.done()
    swarm.reads["h3"] = 2
    await swarm.clock.advance(0.5)
    await adding


async def test_managers_are_not_asked_again_about_a_format_that_is_in_use() -> None:
    """Otherwise a manager that fails later would stop all changes."""
    swarm = Swarm(h2=2, h3=2)
    await add(swarm.store, TEMPLATED)
    swarm.reads["h3"] = 0
    await add(
        swarm.store, Config(id="c2", spec=ConfigSpec(name="two", data=b"x", templating=Driver(name="golang")))
    )
    for config in list(swarm.store.view.configs.values()):
        await swarm.store.update(lambda tx, config=config: tx.delete(config))
    swarm.reads["h3"] = 1
    with pytest.raises(FailedPrecondition, match="upgrade h3"):
        await add(swarm.store, TEMPLATED)


async def test_a_manager_that_is_away_prevents_nothing_once_all_were_seen_to_be_of_this_release() -> None:
    swarm = Swarm(h2=2, h3=1)
    await add(swarm.store, Cluster(id="c"))
    noting = asyncio.ensure_future(swarm.formats.record_upgrades(lambda: False))
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert swarm.store.format == 1
    swarm.reads["h3"] = 2
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert swarm.store.format == 2
    swarm.reads["h3"] = 0
    await add(swarm.store, TEMPLATED)
    assert (swarm.store.can_store(2), swarm.store.can_store(3)) == (True, False)
    swarm.reads.update(h2=3, h3=3)
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert (swarm.store.format, noting.done()) == (3, False)
    swarm.reads.update(h2=NEWEST_FORMAT, h3=NEWEST_FORMAT)
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert noting.done()
    swarm.reads["h3"] = 0
    assert swarm.store.can_store(NEWEST_FORMAT)


async def test_optional_fields_can_be_stored_as_soon_as_every_manager_reads_them() -> None:
    assert Swarm().store.can_store(3)
    assert Swarm(h2=3, h3=3).store.can_store(3)
    assert not Swarm(h2=3, h3=2).store.can_store(3)
    assert not Swarm(h2=3, h3=0).store.can_store(3)


async def test_an_earlier_release_may_join_a_manager_that_is_alone() -> None:
    swarm = Swarm()
    await add(swarm.store, Cluster(id="c"))
    noting = asyncio.ensure_future(swarm.formats.record_upgrades(lambda: False))
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert swarm.store.log_format == 1
    noting.cancel()


async def test_an_earlier_release_may_join_as_long_as_it_can_read_the_log() -> None:
    swarm = Swarm(h2=2)
    with swarm.formats.joining("h9", 1), pytest.raises(FailedPrecondition, match="upgrade h9"):
        await add(swarm.store, TEMPLATED)
    await add(swarm.store, TEMPLATED)
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", 1):
        pass
    await swarm.store.update(lambda tx: tx.delete(TEMPLATED))
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", 1):
        pass
    with swarm.formats.joining("h9", 2):
        pass


async def test_an_earlier_release_cannot_join_while_a_new_format_is_being_stored() -> None:
    swarm = Swarm(h2=2)
    swarm.proposer.gate = asyncio.Event()
    adding = asyncio.ensure_future(add(swarm.store, TEMPLATED))
    await eventually(lambda: swarm.formats._being_stored, "it is on its way")
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", 1):
        pass
    swarm.proposer.gate.set()
    await adding


async def test_a_node_that_cannot_read_the_log_is_not_promoted() -> None:
    swarm = Swarm()
    engine = EngineDescription(plugins=(PluginDescription(type="Log", name="local"),))
    earlier = Node(id="w1", description=NodeDescription(hostname="w1", engine=engine))
    present = Node(id="w2", description=with_format(NodeDescription(hostname="w2", engine=engine), 2))
    await add(swarm.store, earlier, present)
    nodes = NodeHandlers(swarm.store, swarm.raft, swarm.clock)

    async def promote(node_id: str, role: NodeRole = NodeRole.MANAGER) -> None:
        version, spec = swarm.store.view.nodes.find(node_id).version.index, NodeSpec(role=role)
        await nodes.update(
            pb.UpdateRequest(ref=node_id, version=version, spec=msgspec.msgpack.encode(spec)), CONTEXT
        )

    await promote("w1")
    await promote("w1", NodeRole.WORKER)
    await add(swarm.store, TEMPLATED)
    with pytest.raises(FailedPrecondition, match=r"pyswarm on w1 cannot read .* upgrade it there first"):
        await promote("w1")
    await promote("w2")
