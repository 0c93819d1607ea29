"""What is written without reserved space leaves the floor of its disk free."""

import asyncio
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.space import floor_bytes_of
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.volumes.settings import GIB


@pytest.mark.parametrize(
    ("disk_gib", "volumes_disk_gib", "configured_gib", "floor_gib"),
    [(100, 100, 80, 80), (100, 100, 0, 0), (50, 50, None, 5), (20, 900, None, 2), (900, 20, None, 2),
     (100, 900, 20, 20), (20, 900, 80, 10)],
)  # fmt: skip
def test_only_a_smaller_disk_has_a_lower_floor(
    disk_gib: int, volumes_disk_gib: int, configured_gib: int | None, floor_gib: int
) -> None:
    configured_bytes = configured_gib and configured_gib * GIB
    assert floor_bytes_of(disk_gib * GIB, volumes_disk_gib * GIB, configured_bytes) == floor_gib * GIB


@pytest.mark.parametrize("when", ["before", "meanwhile", "at the end"])
async def test_writing_fails_below_the_floor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, when: str) -> None:
    disk = SimpleNamespace(total=100 * GIB, free=(29 if when == "before" else 31) * GIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: disk)
    floor = Floor(VolumeStore(tmp_path, SystemClock(), floor_bytes=30 * GIB), SystemClock())

    async def write() -> None:
        assert when != "before"
        disk.free -= 2 * GIB
        if when == "meanwhile":
            await asyncio.Event().wait()

    with pytest.raises(
        FailedPrecondition, match=r"no room for volume db: 29GiB is free, of which 30GiB must stay"
    ):
        await floor.guard(tmp_path, "volume db", write)
