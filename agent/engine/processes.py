"""Learns from the kernel when a container's main process ends, which works while the engine is stopped."""

import asyncio
import os

from pyswarm.common.runtime.readable import until_readable
from pyswarm.common.system import linux_calls
from pyswarm.common.system.cgroups import is_in_container


async def watch_process(container_id: str, pid: int) -> bool:
    """Waits until a container's process has ended, and returns True.

    Returns False at once if this host shows no process of that container with this PID. Then the process has ended
    already, or the engine is in another PID namespace. Raises OSError if the process cannot be watched.
    """
    # The control group is read first, because the PID may by now be that of a thread, which cannot be opened.
    try:
        if not await asyncio.to_thread(is_in_container, pid, container_id):
            return False
        descriptor = linux_calls.pidfd_open(pid)
    except (ProcessLookupError, FileNotFoundError):
        return False
    try:
        await until_readable(descriptor)
    finally:
        os.close(descriptor)
    return True
