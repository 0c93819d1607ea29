"""Which formats may be stored while managers of two releases work side by side."""

import asyncio

import msgspec
import pytest
from support.control_calls import CONTEXT
from support.control_context import control_context
from support.managers import eventually
from support.state_objects import add, service
from support.store import LocalProposer
from support.virtual_clock import VirtualClock

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import FailedPrecondition, NotLeader, Unavailable
from pyswarm.common.types import (
    Cluster,
    EngineDescription,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    PluginDescription,
)
from pyswarm.manager.cluster.membership.formats import UPGRADE_CHECK_S, Formats, record_format
from pyswarm.manager.consensus.raft import Member
from pyswarm.manager.consensus.state import Store, entry
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.proto.v1 import control_pb2 as pb

OLD, NEW = previous_release.FORMAT, previous_release.NEW_FORMAT
#: An object that the previous release cannot read.
UPGRADED = Cluster(id="c", manager_format=NEW)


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
    swarm = Swarm(h2=NEW, h3=OLD)
    with pytest.raises(FailedPrecondition, match=r"newer release of pyswarm on every manager: upgrade h3$"):
        await add(swarm.store, UPGRADED)
    assert swarm.proposer.log == []
    await add(swarm.store, service("s1", "web"))
    swarm.reads["h3"] = NEW
    await add(swarm.store, UPGRADED)
    assert [entry.schema_of(command) for command in swarm.proposer.log] == [OLD, NEW]


async def test_a_manager_that_is_away_prevents_a_new_format() -> None:
    swarm = Swarm(h2=NEW, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, UPGRADED))
    await swarm.clock.advance(10)
    with pytest.raises(FailedPrecondition, match="and h3 does not answer"):
        await adding


async def test_a_manager_that_no_longer_leads_names_the_leader() -> None:
    """Its streams to other managers are closed then, so it cannot tell what they read."""
    swarm = Swarm(h2=NEW, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, UPGRADED))
    await swarm.clock.advance(0.5)
    swarm.raft.is_leader = False
    await swarm.clock.advance(0.5)
    with pytest.raises(NotLeader):
        await adding


async def test_the_leader_waits_for_a_manager_that_is_just_connecting() -> None:
    swarm = Swarm(h2=NEW, h3=0)
    adding = asyncio.ensure_future(add(swarm.store, UPGRADED))
    await swarm.clock.advance(0.5)
    assert not adding.done()
    swarm.reads["h3"] = NEW
    await swarm.clock.advance(0.5)
    await adding


async def test_the_previous_format_is_stored_while_a_manager_is_away() -> None:
    swarm = Swarm(h2=OLD, h3=0)
    await add(swarm.store, Cluster(id="c"))
    await record_format(swarm.store, OLD)
    await swarm.store.note([b"\xc0"])
    assert (swarm.store.view.cluster.manager_format, swarm.store.can_store(OLD)) == (OLD, True)
    assert {entry.schema_of(data) for data in (*swarm.proposer.log, swarm.store.snapshot()())} == {OLD}


async def test_a_manager_that_is_away_prevents_nothing_once_all_were_seen_to_be_of_this_release() -> None:
    swarm = Swarm(h2=NEW, h3=OLD)
    await add(swarm.store, Cluster(id="c"))
    recording = asyncio.ensure_future(swarm.formats.record_upgrade())
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert (swarm.store.log_format, recording.done()) == (OLD, False)
    swarm.reads["h3"] = NEW
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    assert (swarm.store.format, recording.done()) == (NEW, True)
    swarm.reads["h3"] = 0
    assert swarm.store.can_store(NEW)
    await swarm.store.update(lambda tx: tx.update(msgspec.structs.replace(tx.view.cluster, unlock_key=b"x")))


async def test_a_leader_does_not_begin_while_a_connected_manager_is_older_than_the_previous_release() -> None:
    with pytest.raises(Unavailable, match=r"^h3 runs pyswarm 0\.9: upgrade it to 0\.10 first"):
        Swarm(h2=NEW, h3=OLD - 1).formats.require_supported_managers()
    Swarm(h2=OLD, h3=0).formats.require_supported_managers()


async def test_an_only_manager_records_the_new_format_and_never_lowers_it() -> None:
    swarm = Swarm()
    await add(swarm.store, Cluster(id="c"))
    recording = asyncio.ensure_future(swarm.formats.record_upgrade())
    await swarm.clock.advance(2 * UPGRADE_CHECK_S)
    await recording
    await record_format(swarm.store, OLD)
    assert swarm.store.view.cluster.manager_format == NEW


async def test_optional_fields_can_be_stored_as_soon_as_every_manager_reads_them() -> None:
    assert Swarm().store.can_store(NEW)
    assert Swarm(h2=NEW, h3=NEW).store.can_store(NEW)
    assert not Swarm(h2=NEW, h3=OLD).store.can_store(NEW)
    assert not Swarm(h2=NEW, h3=0).store.can_store(NEW)


async def test_the_previous_release_may_join_as_long_as_it_can_read_the_log() -> None:
    swarm = Swarm(h2=NEW)
    with swarm.formats.joining("h9", OLD), pytest.raises(FailedPrecondition, match="upgrade h9"):
        await add(swarm.store, UPGRADED)
    await add(swarm.store, UPGRADED)
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", OLD):
        pass
    await swarm.store.update(lambda tx: tx.delete(UPGRADED))
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", OLD):
        pass
    with swarm.formats.joining("h9", NEW):
        pass


async def test_the_previous_release_cannot_join_while_a_new_format_is_being_stored() -> None:
    swarm = Swarm(h2=NEW)
    swarm.proposer.gate = asyncio.Event()
    adding = asyncio.ensure_future(add(swarm.store, UPGRADED))
    await eventually(lambda: swarm.formats._being_stored, "it is on its way")
    with pytest.raises(FailedPrecondition, match="upgrade it here"), swarm.formats.joining("h9", OLD):
        pass
    swarm.proposer.gate.set()
    await adding


async def test_a_node_that_cannot_read_the_log_is_not_promoted() -> None:
    swarm = Swarm()
    engine = EngineDescription(plugins=(PluginDescription(type="Log", name="local"),))
    earlier = Node(id="w1", description=with_format(NodeDescription(hostname="w1", engine=engine), OLD))
    present = Node(id="w2", description=with_format(NodeDescription(hostname="w2", engine=engine), NEW))
    await add(swarm.store, earlier, present)
    nodes = NodeHandlers(control_context(swarm.store, swarm.clock, raft=swarm.raft))

    async def promote(node_id: str, role: NodeRole = NodeRole.MANAGER) -> None:
        version, spec = swarm.store.view.nodes.find(node_id).version.index, NodeSpec(role=role)
        await nodes.update(
            pb.UpdateRequest(ref=node_id, version=version, spec=msgspec.msgpack.encode(spec)), CONTEXT
        )

    await promote("w1")
    await promote("w1", NodeRole.WORKER)
    await add(swarm.store, UPGRADED)
    with pytest.raises(FailedPrecondition, match=r"pyswarm on w1 cannot read .* upgrade it there first"):
        await promote("w1")
    await promote("w2")
