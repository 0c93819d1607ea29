"""Measures how much disk space a container's writable layer takes."""

import asyncio
from collections.abc import Mapping
from typing import Any

from pyswarm.common.system.priority import without_priority
from pyswarm.common.text import is_number


async def upper_dir_bytes(shown: Mapping[str, Any]) -> int | None:
    """Measures the writable layer (overlayfs upper directory) of an inspected container with ``du``, and returns
    the allocated bytes. Returns None if the inspection names no such directory, or ``du`` cannot run or prints no
    total.

    The engine's own ``SizeRw`` takes twice the processor time, and counts the holes of sparse files.
    """
    upper_dir = ((shown.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
    if not upper_dir:
        return None
    try:
        du = await asyncio.create_subprocess_exec(
            *without_priority(),
            *("du", "--summarize", "--one-file-system", "--block-size=1", "--", upper_dir),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except OSError:
        return None
    try:
        output, _ = await du.communicate()
    finally:
        if du.returncode is None:
            du.kill()
            await du.wait()
    # The exit code is 1 whenever a file disappears during the walk, but the sum is still valid.
    total = output.decode(errors="replace").partition("\t")[0]
    return int(total) if is_number(total) else None
