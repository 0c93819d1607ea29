"""The leader keeps the batches of a large stack for a short time, and only for their sender."""

import asyncio
from unittest import mock

import pytest
from support.control_context import control_context
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import LimitReached, NotFound
from pyswarm.manager.control import stack_uploads
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.control.stack_uploads import IDLE_TIMEOUT_S, StackUploads
from pyswarm.proto.v1 import control_pb2 as pb


def batch(position: int, upload: str = "u", spec: bytes = b"") -> pb.StageStackRequest:
    parts = pb.CheckStackRequest(services=[spec or str(position).encode()])
    return pb.StageStackRequest(upload=upload, position=position, batch=parts)


def test_batches_come_back_once_and_in_their_order() -> None:
    uploads = StackUploads()
    for position in (1, 0, 1):
        uploads.add("ann", batch(position), 0)
    assert [parts.services[0] for parts in uploads.take("ann", "u", 2)] == [b"0", b"1"]
    with pytest.raises(NotFound):
        uploads.take("ann", "u", 2)


@pytest.mark.parametrize(("sender", "count"), [("bob", 1), ("ann", 2)])
def test_a_foreign_or_incomplete_upload_is_not_checked(sender: str, count: int) -> None:
    uploads = StackUploads()
    uploads.add("ann", batch(0), 0)
    with pytest.raises(NotFound):
        uploads.take(sender, "u", count)


def test_each_sender_has_a_limit_of_their_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stack_uploads, "MAX_STAGED_BYTES", 1_000_000)
    uploads, spec = StackUploads(), bytes(600_000)
    uploads.add("ann", batch(0, "first", spec), 0)
    with pytest.raises(LimitReached):
        uploads.add("ann", batch(0, "second", spec), 0)
    uploads.add("bob", batch(0, "first", spec), 0)
    assert len(uploads.take("ann", "first", 1)) == 1
    uploads.add("ann", batch(0, "third", spec), 0)


def test_all_senders_share_a_total_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stack_uploads, "MAX_TOTAL_BYTES", 1_000_000)
    uploads, large = StackUploads(), batch(0, spec=bytes(600_000))
    uploads.add("ann", large, 0)
    with pytest.raises(LimitReached):
        uploads.add("bob", large, 0)
    assert len(uploads.take("ann", "u", 1)) == 1
    uploads.add("bob", large, 0)


class Leader:
    """The handlers of a leader whose checks wait for ``may_check``, and then accept the stack."""

    def __init__(self) -> None:
        self.raft, self.clock = mock.Mock(is_leader=True, term=1), VirtualClock()
        self.may_check, self.checks = asyncio.Event(), 0
        self.handlers = StackCheck(
            control_context(mock.Mock(), self.clock, raft=self.raft, queries=mock.Mock()), mock.Mock()
        )
        self.handlers._check_batches = self._accept

    async def _accept(self, *_parts: object) -> pb.CheckStackReply:
        self.checks += 1
        await self.may_check.wait()
        return pb.CheckStackReply()

    async def stage(self, upload: str) -> None:
        await self.handlers._stage_stack(batch(0, upload), mock.Mock())

    async def check(self, upload: str, batches: int = 1) -> None:
        await self.handlers._check_stack(pb.CheckStackRequest(upload=upload, batches=batches), mock.Mock())


@pytest.mark.parametrize(("change", "wait_s"), [({}, IDLE_TIMEOUT_S), ({"is_leader": False}, 2), ({"term": 2}, 2)])
async def test_an_upload_is_forgotten_when_it_is_idle_or_the_term_ends(
    change: dict[str, object], wait_s: float
) -> None:
    leader = Leader()
    leader.may_check.set()
    for _ in range(2):
        leader.raft.configure_mock(is_leader=True, term=1)
        await leader.stage("used")
        await leader.stage("left")
        await leader.clock.advance(5)
        await leader.check("used")
        leader.raft.configure_mock(**change)
        await leader.clock.advance(wait_s)
        with pytest.raises(NotFound):
            await leader.check("left")


async def test_staged_stacks_are_checked_one_at_a_time_and_small_stacks_do_not_wait() -> None:
    leader = Leader()
    await leader.stage("a")
    await leader.stage("b")
    checks = asyncio.gather(leader.check("a"), leader.check("b"), leader.check("", batches=0))
    await leader.clock.advance(5)
    assert leader.checks == 2
    leader.may_check.set()
    await checks
    assert leader.checks == 3
    await leader.handlers.close()
