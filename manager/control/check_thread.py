"""Runs the checks of specs on a thread. A large spec takes seconds, and the event loop sends Raft's heartbeats."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVarTuple
from weakref import WeakValueDictionary

from pyswarm.common.origin import ORIGIN

Args = TypeVarTuple("Args")

#: One thread, as each further one would only take the interpreter lock from the event loop more often.
_THREAD = ThreadPoolExecutor(1, "spec-checks")
#: By the certificate of a user. Each has one check at a time in the thread's queue, so that callers take turns.
_LOCKS: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()


async def run_check(check: Callable[[*Args], None], *args: *Args) -> None:
    """Runs a pure function of immutable objects, and raises what it raises."""
    origin = ORIGIN.get()
    async with _LOCKS.setdefault(origin.certificate if origin is not None else "", asyncio.Lock()):
        await asyncio.get_running_loop().run_in_executor(_THREAD, check, *args)
