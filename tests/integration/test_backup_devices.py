"""Finding what a backup cannot hold, with the real ``find``."""

import os
import stat
from pathlib import Path

import pytest

from pyswarm.agent.volumes.backups import copies
from pyswarm.common.errors import FailedPrecondition


async def test_a_list_of_devices_that_is_too_long_is_refused_instead_of_cut(tmp_path: Path) -> None:
    deep = tmp_path.joinpath(*["d" * 250] * 12)
    deep.mkdir(parents=True)
    os.mknod(deep / "first", stat.S_IFCHR, os.makedev(1, 3))
    assert await copies.devices_in(tmp_path) == [deep / "first"]
    for number in range(400):
        os.mknod(deep / str(number), stat.S_IFCHR, os.makedev(1, 3))
    with pytest.raises(FailedPrecondition, match="device files"):
        await copies.devices_in(tmp_path)


async def test_a_nested_subvolume_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (nested := tmp_path / "nested").mkdir()
    await copies.require_no_subvolumes(tmp_path)
    monkeypatch.setattr(copies, "_NESTED_SUBVOLUME_INODE", str(nested.stat().st_ino))
    with pytest.raises(FailedPrecondition, match='"nested" in the volume is a btrfs subvolume'):
        await copies.require_no_subvolumes(tmp_path)
