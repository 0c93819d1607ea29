"""Lets an election hit one call of a command on the simulated swarm."""

import asyncio
import enum
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from unittest import mock

from pyswarm.common.errors import Leaderless, OutcomeUnknown, PyswarmError
from pyswarm.manager.consensus.leading.forward import NO_LEADER
from pyswarm.proto.control.calls import Effect
from support.simulated.world import World, _DirectClient


class Fate(enum.Enum):
    """What becomes of the change that an election hits. The client is told the same in each case."""

    STORED = enum.auto()
    LOST = enum.auto()
    #: Stored right before the next call of its kind, and so after the client has read the state again.
    STORED_LATE = enum.auto()


class Election:
    """Interrupts the client's call at position ``number`` of ``calls`` with an election, and leaves the swarm
    without a leader for ``duration_s``.
    """

    def __init__(self, world: World, number: int, fate: Fate, duration_s: float) -> None:
        self._world, self._number, self._fate, self._duration_s = world, number, fate, duration_s
        #: The calls so far. A read counts once between two changes, however often the client polls.
        self.calls: list[Any] = []
        self._reads: set[tuple[str, bytes]] = set()
        self._leaderless_until_s = 0.0
        self._late: dict[str, Callable[[], Awaitable[Any]]] = {}

    async def send(self, call: Any, request: Any, deliver: Callable[[], Awaitable[Any]]) -> Any:
        if self._world.loop.time() < self._leaderless_until_s:
            raise Leaderless(NO_LEADER)
        if (late := self._late.pop(call.name, None)) is not None:
            with suppress(PyswarmError):
                await late()
        if not self._is_hit(call, request):
            return await deliver()
        if self._fate is Fate.STORED:
            with suppress(PyswarmError):
                await deliver()
        elif self._fate is Fate.STORED_LATE:
            self._late[call.name] = deliver
        await self._world.elect()
        self._leaderless_until_s = self._world.loop.time() + self._duration_s
        await asyncio.sleep(0)
        if call.effect is Effect.READ:
            raise Leaderless(NO_LEADER)
        raise OutcomeUnknown("the change may or may not have been stored")

    def _is_hit(self, call: Any, request: Any) -> bool:
        if call.effect is Effect.READ:
            key = (call.name, request.SerializeToString(deterministic=True))
            if key in self._reads:
                return False
            self._reads.add(key)
        else:
            self._reads.clear()
        self.calls.append(call)
        return len(self.calls) - 1 == self._number


@contextmanager
def election(world: World, number: int = -1, fate: Fate = Fate.LOST, duration_s: float = 3) -> Iterator[Election]:
    """Lets an election hit a call of the commands in the block. Without ``number``, it only lists their calls."""
    planned, deliver = Election(world, number, fate, duration_s), _DirectClient.call

    async def call(client: _DirectClient, call: Any, request: Any, *, timeout_s: float | None = None) -> Any:
        return await planned.send(call, request, lambda: deliver(client, call, request, timeout_s=timeout_s))

    with mock.patch.object(_DirectClient, "call", call):
        yield planned
