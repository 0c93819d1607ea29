"""Makes copies of several volumes that all show the same moment. The containers that write to the volumes are
paused at most once.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Set
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import TypeVar

from pyswarm.agent.engine.pauses import PauseTooShort
from pyswarm.agent.volumes.backups.copies import Copy, SnapshotCopy
from pyswarm.common.errors import PyswarmError

C = TypeVar("C", bound=Copy)
#: Returns a context manager that pauses the containers which write to the named volumes.
Pause = Callable[[Set[str]], AbstractAsyncContextManager[None]]
#: The error of each volume that has failed, by the volume's name.
Errors = dict[str, Exception]

#: How many copies run in parallel, which shortens the pause of the containers.
_MAX_AT_ONCE = 4


@contextmanager
def noting(errors: Errors, name: str) -> Iterator[None]:
    """Catches a PyswarmError or OSError of the block and stores it in ``errors`` under the volume's name, so that
    the other volumes go on.
    """
    try:
        yield
    except (PyswarmError, OSError) as exc:
        errors[name] = exc


async def copy_together(copies: Mapping[str, Copy], pause: Pause, errors: Errors) -> set[str]:
    """Makes the point-in-time copies of several volumes so that all show one moment, and returns the names of the
    volumes that were copied.

    Volumes that are not copied by a btrfs snapshot are first copied while their containers run. If all of these
    volumes are known to be unchanged since, and at most one snapshot is needed, that is enough. Otherwise the
    containers that write are paused with ``pause``, and all copies are brought up to date.

    Each volume's failure is added to ``errors``. If the allowed pause is too short, the result is empty, and at
    least one of the volumes, usually those that needed more time, gets PauseTooShort in ``errors``. Any other
    error of ``pause`` is raised.
    """
    limit = asyncio.Semaphore(_MAX_AT_ONCE)

    async def for_each(selected: Mapping[str, C], work: Callable[[C], Awaitable[None]], done: set[str]) -> None:
        async def run_for_volume(name: str) -> None:
            with noting(errors, name):
                async with limit:
                    await work(selected[name])
                done.add(name)

        async with asyncio.TaskGroup() as tasks:
            for name in sorted(selected.keys() - errors.keys()):
                tasks.create_task(run_for_volume(name))

    snapshots = {name: copy for name, copy in copies.items() if isinstance(copy, SnapshotCopy)}
    others = {name: copy for name, copy in copies.items() if not isinstance(copy, SnapshotCopy)}
    made: set[str] = set()
    await for_each(others, lambda copy: copy.first_pass(), made)
    if len(snapshots) <= 1:
        # Volumes that stay as they are show every moment, also that of a snapshot.
        await for_each(snapshots, lambda copy: copy.before_pause(), set())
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
        unfinished = (ready - made - errors.keys()) or ready
        # Snapshots get the error only if no other copy is unfinished.
        too_slow = (unfinished - snapshots.keys()) or unfinished
        errors |= dict.fromkeys(too_slow, exc)
        return set()
    return made
