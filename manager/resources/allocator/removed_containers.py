"""Waits for the name or the address of a standalone container that a user may just have removed.

The engine answers a removal before the container's node has reported it, and programs use the container's name or
address again at once.
"""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from pyswarm.common.runtime.clock import Clock
from pyswarm.manager.resources.allocator.names import ContainerConflict

T = TypeVar("T")

#: How long a request waits for the report of a container's removal.
REMOVED_TIMEOUT_S = 1.5
#: The same for the container's address. It is longer, because a program that replaces a container does not try
#: again, and has removed the old container already.
ADDRESS_TIMEOUT_S = 5.0
_POLL_S = 0.1


async def outlasting_removed_containers(
    clock: Clock, change: Callable[[], Awaitable[T]], timeout_s: float = REMOVED_TIMEOUT_S
) -> T:
    """Returns the result of ``change``, which is retried for ``timeout_s`` while it raises ContainerConflict."""
    until_s = clock.monotonic() + timeout_s
    while True:
        try:
            return await change()
        except ContainerConflict:
            if clock.monotonic() >= until_s:
                raise
        await clock.sleep(_POLL_S)
