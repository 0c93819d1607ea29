"""The names under which a host keeps the data that it sets aside."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
from support.fake_engine import FakeEngine

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import SizedVolume, VolumeStore
from pyswarm.common.runtime.clock import SystemClock


async def test_the_name_of_an_incomplete_copy_is_free_only_for_that_copy(tmp_path: Path) -> None:
    store = VolumeStore(tmp_path, SystemClock(), floor_bytes=0)
    copy = SizedVolume(
        name="data-standby",
        size_bytes=1 << 30,
        file_system="btrfs",
        created_at=datetime.now(UTC),
        is_complete=False,
    )
    store.paths(copy.name).directory.mkdir(parents=True)
    store.paths(copy.name).record.write_bytes(msgspec.json.encode(copy))
    volumes = HostVolumes(FakeEngine(), store)
    assert await volumes.all() == []
    assert await volumes.set_aside.free_name("data", "standby") == "data-standby-2"
    assert await volumes.set_aside.free_name("data", "standby", for_copy=copy.name) == "data-standby"
