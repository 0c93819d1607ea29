"""Runs the checks of specs on a thread. A large spec takes seconds, and the event loop sends Raft's heartbeats."""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import TypeVarTuple
from weakref import WeakValueDictionary

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.common.security.origin import ORIGIN

Args = TypeVarTuple("Args")

_TURN_S = 0.05
#: One thread, as each further one would only take the interpreter lock from the event loop more often.
_THREAD = ThreadPool(1, "spec-checks")
#: A lock for each user, by the user's certificate. A user has one check at a time in the thread's queue, so that
#: callers take turns.
_LOCKS: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()


async def run_check(check: Callable[[*Args], None], *args: *Args) -> None:
    """Runs ``check(*args)`` on the thread for checks, and raises what it raises. ``check`` must be a pure function
    of immutable objects.
    """
    await _in_turn(lambda: check(*args))


async def first_failure(checks: Sequence[Callable[[], None]]) -> tuple[int, PyswarmError] | None:
    """Runs the checks in order on the thread for checks. Returns the position and the error of the first check
    that raises a PyswarmError, or None if all pass.

    The checks must be pure. They are handed to the thread in batches, as each handover waits twice for the
    processor.
    """
    waiting = deque(checks)

    def run_some() -> None:
        until_s = time.thread_time() + _TURN_S
        while waiting and time.thread_time() < until_s:
            waiting[0]()
            waiting.popleft()

    try:
        while waiting:
            await _in_turn(run_some)
    except PyswarmError as exc:
        return len(checks) - len(waiting), exc
    return None


async def _in_turn(work: Callable[[], None]) -> None:
    origin = ORIGIN.get()
    async with _LOCKS.setdefault(origin.certificate if origin is not None else "", asyncio.Lock()):
        await asyncio.get_running_loop().run_in_executor(_THREAD, work)
