"""The leader keeps the swarm's backup in each store, and says when it cannot."""

import asyncio
from pathlib import Path

import pytest
from support.managers import eventually
from support.s3_server import s3_server
from support.state_objects import add, service
from support.store import local_store

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Cluster
from pyswarm.common.types.backup_store import BackupStore, BackupStores
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.recovery import sync


async def test_a_store_that_was_away_is_brought_up_to_date(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sync, "INTERVAL_S", 0.2)
    store, _ = local_store(SystemClock())
    seen_services = []

    async def read_backup() -> bytes:
        return b"state"

    async def save_images(_store: BackupStore) -> None:
        seen_services.append(len(store.view.services))

    with s3_server(tmp_path) as s3:
        stores = BackupStores(recovery_key=new_recovery_key(), stores=(s3.store(),))
        await add(store, Cluster(id="c", backup_stores=stores))
        loop = sync.StoreSync(store, SystemClock(), Buckets(), read_backup, save_images)
        running = asyncio.ensure_future(loop.run())
        try:
            await eventually(lambda: loop.statuses()[0].is_current, "the swarm is saved")
            s3.stop()
            await add(store, service("s1", "web"))
            await eventually(lambda: "cannot reach" in loop.statuses()[0].error, "the failure is shown")
            assert not loop.statuses()[0].is_current
            await asyncio.to_thread(s3.start)
            await eventually(lambda: loop.statuses()[0].is_current, "the swarm is saved again")
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
        assert len(list(s3.bucket_dir.rglob("*.backup"))) == 2
    assert seen_services == [0, 1]
