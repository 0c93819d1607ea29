"""The lock of a finished command does not displace the next command, whichever manager leads."""

import asyncio

import pytest
from support.control_context import control_context
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import NotLeader
from pyswarm.manager.control.handler_table import HANDLERS, HandlerContext
from pyswarm.manager.control.projects.locks import ProjectLocks
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

CONTEXT = HandlerContext(timeout_s=5.0, forwarded_by="", entry_node_id="m1", grpc=None)


class Leader:
    """A manager that believes that it leads. If it is deposed, it learns that only by asking the majority."""

    is_leader = True
    leader = None

    def __init__(self) -> None:
        self.term = 1
        self.is_deposed = False
        self.clock = VirtualClock()
        self.store, self.proposer = local_store(self.clock)
        self.locks = ProjectLocks(control_context(self.store, self.clock, raft=self))

    async def read_barrier(self) -> None:
        if self.is_deposed:
            raise NotLeader

    async def lock(self, token: str, *, store: bool = False) -> str:
        """Asks for the lock, and returns the other command that holds it, if any."""
        request = pb.LockProjectRequest(name="app", token=token, command=token, store=store)
        reply = await HANDLERS[calls.LOCK_PROJECT].method(self.locks, request, CONTEXT)
        return str(reply.holder)

    async def unlock(self, token: str) -> None:
        request = pb.LockProjectRequest(name="app", token=token)
        await HANDLERS[calls.UNLOCK_PROJECT].method(self.locks, request, CONTEXT)


async def test_a_lock_for_a_command_that_changes_nothing_writes_nothing() -> None:
    leader = Leader()
    assert await leader.lock("first") == ""
    assert "first" in await leader.lock("second")
    await leader.unlock("first")
    assert await leader.lock("second") == ""
    assert leader.proposer.log == []


async def test_a_deposed_leader_grants_no_lock() -> None:
    leader = Leader()
    leader.is_deposed = True
    with pytest.raises(NotLeader):
        await leader.lock("first")


async def test_a_deposed_leader_confirms_no_release() -> None:
    leader = Leader()
    leader.is_deposed = True
    with pytest.raises(NotLeader):
        await leader.unlock("first")


async def test_a_deposed_leader_refuses_no_deployment() -> None:
    leader = Leader()
    await leader.lock("first", store=True)
    leader.is_deposed = True
    with pytest.raises(NotLeader):
        await leader.locks.require("app", "second")


async def test_a_grant_of_an_earlier_term_does_not_count() -> None:
    leader = Leader()
    await leader.lock("first")
    # In term 2, another leader has released this lock and granted the next in its own memory.
    leader.term = 3
    await leader.locks.require("app", "second")
    assert await leader.lock("second") == ""


async def test_a_stored_lock_outlasts_an_election() -> None:
    leader = Leader()
    await leader.lock("first", store=True)
    leader.term = 3
    assert "first" in await leader.lock("second")


async def test_a_renewal_that_is_stored_after_the_release_does_not_displace_the_next_command() -> None:
    leader = Leader()
    await leader.lock("first")
    leader.proposer.gate = asyncio.Event()
    renewal = asyncio.create_task(leader.lock("first", store=True))
    await leader.clock.settle()
    await leader.unlock("first")
    assert await leader.lock("second") == ""
    leader.proposer.gate.set()
    await renewal
    await leader.locks.require("app", "second")
    leader.term = 3
    assert "second" in await leader.lock("third")


async def test_a_renewal_that_arrives_after_the_release_does_not_displace_the_next_command() -> None:
    leader = Leader()
    await leader.lock("first", store=True)
    await leader.unlock("first")
    await leader.lock("second")
    assert "second" in await leader.lock("first", store=True)
    await leader.locks.require("app", "second")


async def test_a_stored_lock_is_not_written_again_for_each_request() -> None:
    leader = Leader()
    await leader.lock("first", store=True)
    await leader.locks.require("app", "first")
    assert len(leader.proposer.log) == 1


async def test_a_token_can_be_used_again_after_its_release() -> None:
    leader = Leader()
    await leader.lock("first", store=True)
    await leader.unlock("first")
    assert await leader.lock("first", store=True) == ""
    assert "first" in await leader.lock("second")
