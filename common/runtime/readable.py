"""Waits for a file descriptor without handing the descriptor over to the event loop.

Pipes are read this way, because uvloop closes the descriptor of ``connect_read_pipe`` twice. The second close may
hit a file that another thread has just opened.
"""

import asyncio


async def until_readable(fd: int) -> None:
    """Waits until a read from the descriptor would not block. The caller keeps the descriptor open meanwhile."""
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(fd, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(fd)
