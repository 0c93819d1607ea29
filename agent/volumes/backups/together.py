"""Copies several volumes as they are at one moment, with one pause of their writers at most."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Set
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import TypeVar

from pyswarm.agent.engine.pauses import PauseTooShort
from pyswarm.agent.volumes.backups.copies import Copy, SnapshotCopy
from pyswarm.common.errors import PyswarmError

C = TypeVar("C", bound=Copy)
#: Pauses the writers of these volumes.
Pause = Callable[[Set[str]], AbstractAsyncContextManager[None]]
#: By the names of volumes.
Errors = dict[str, Exception]

#: Copies run side by side, so that a pause takes as long as the slowest one and not as long as all.
_MAX_AT_ONCE = 4


@contextmanager
def noting(errors: Errors, name: str) -> Iterator[None]:
    """Notes the error of one volume, so that it holds up no other."""
    try:
        yield
    except (PyswarmError, OSError) as exc:
        errors[name] = exc


async def copy_together(copies: Mapping[str, Copy], pause: Pause, errors: Errors) -> set[str]:
    """Returns the names of the copies that were made. If the pause is too short there are none, and those that
    needed more time get PauseTooShort among the ``errors``."""
    limit = asyncio.Semaphore(_MAX_AT_ONCE)

    async def for_each(some: Mapping[str, C], work: Callable[[C], Awaitable[None]], done: set[str]) -> None:
        async def one(name: str) -> None:
            with noting(errors, name):
                async with limit:
                    await work(some[name])
                done.add(name)

        async with asyncio.TaskGroup() as tasks:
            for name in sorted(some.keys() - errors.keys()):
                tasks.create_task(one(name))

    snapshots = {name: copy for name, copy in copies.items() if isinstance(copy, SnapshotCopy)}
    others = {name: copy for name, copy in copies.items() if not isinstance(copy, SnapshotCopy)}
    made: set[str] = set()
    await for_each(others, lambda copy: copy.first_pass(), made)
    if len(snapshots) <= 1:
        # Volumes that stay as they are show every moment, also that of a snapshot.
        await for_each(snapshots, lambda copy: copy.last_pass(), made)
        if all([await others[name].is_current() for name in made & others.keys()]):
            return made
    ready: set[str] = set()
    await for_each(copies, lambda copy: copy.before_pause(), ready)
    made.clear()
    try:
        async with pause(ready):
            await for_each(copies, lambda copy: copy.last_pass(), made)
    except PauseTooShort as exc:
        late = ready - made - errors.keys() or ready
        errors |= dict.fromkeys(late - snapshots.keys() or late, exc)
        return set()
    return made
