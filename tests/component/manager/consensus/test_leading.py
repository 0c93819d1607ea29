"""What only the leader runs."""

import asyncio

import pytest

from pyswarm.common.errors import Unavailable
from pyswarm.manager.consensus.leading import components
from pyswarm.manager.consensus.leading.components import LeaderComponents


class Loop:
    """A component that works from the start."""

    def __init__(self) -> None:
        self.works = asyncio.Event()

    async def run(self) -> None:
        self.works.set()
        await asyncio.Event().wait()


@pytest.mark.usefixtures("failures")
async def test_a_leader_begins_its_work_whatever_failed_at_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(components, "RESTART_DELAY_S", 0.0)
    failures = [Unavailable("no quorum"), OSError("too many open files"), ValueError("unforeseen")]

    async def prepare() -> None:
        if failures:
            raise failures.pop(0)

    loop = Loop()
    leader = LeaderComponents([("loop", loop)], prepare)
    await leader.start(term=1)
    try:
        await asyncio.wait_for(loop.works.wait(), 5)
    finally:
        await leader.stop()
    assert not failures
