"""Real stores of volumes with a size, in a test's own directory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pyswarm.agent.volumes.store import VolumeStore
from pyswarm.common.runtime.clock import SystemClock
from support.env import require_binary, require_root


@asynccontextmanager
async def volume_store(directory: Path) -> AsyncIterator[VolumeStore]:
    """A store without a floor. Its mounts and loop devices are removed at the end."""
    require_root()
    for program in ("mkfs.btrfs", "mkfs.xfs"):
        require_binary(program)
    store = VolumeStore(directory, SystemClock(), floor_bytes=0)
    try:
        yield store
    finally:
        await store.remove_unfinished()
        for name in store.names():
            await store.remove(name)
