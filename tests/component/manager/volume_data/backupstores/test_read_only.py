"""A read-only store at a real S3 server, through the real client, gateway and manager. The S3 key may write."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.managers import eventually
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, s3_server

from pyswarm.cli.commands.compose import data
from pyswarm.cli.deploy.project_data import restore
from pyswarm.common.backupstores.keys import new_recovery_key, repository_password, swarm_id
from pyswarm.common.backupstores.record_files import encode_record, record_name
from pyswarm.common.backupstores.requests import StoreRequest, execute
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.types.backup import Backup, BackupSpec, Snapshot
from pyswarm.common.types.backup_store import Repository, RepositoryAccess
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.choice import stores_of

KEY = new_recovery_key()


class OtherSwarm:
    """A bucket with the records of another swarm, and the swarm under test, which has the bucket's S3 key."""

    def __init__(self, swarm: ComposeSwarm, s3: S3Server) -> None:
        self.swarm, self.s3 = swarm, s3
        self.add = f"backup store add old {s3.url} --secret s3key"
        self.add_read_only = f"{self.add} --read-only --recovery-key-file old.key"

    async def run(self, line: str, code: int = 0) -> str:
        return await self.swarm.pyswarm(*line.split(), code=code)

    async def record(self, backup_id: str, *, is_removed: bool = False) -> None:
        """Writes a record file, as the other swarm does."""
        backup = Backup(
            id=backup_id,
            snapshot=Snapshot(id="0" * 64),
            spec=BackupSpec(name="data", hostname="lost"),
            repository=Repository(store="offsite", volume_id="v1"),
            is_removed=is_removed,
        )
        key = f"records/{swarm_id(KEY)}/{record_name(KEY, backup)}"
        await asyncio.to_thread(S3Store(self.s3.store()).put, key, encode_record(KEY, backup))

    def content(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.s3.bucket_dir.rglob("*") if path.is_file()}


@pytest.fixture
async def other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[OtherSwarm]:
    with s3_server(tmp_path / "s3") as s3:
        async with compose_swarm(tmp_path, monkeypatch) as swarm:
            (catalog,) = swarm.api.cluster.read_only_catalogs.values()
            swarm.api.cluster.owner.spawn(catalog.run(), catalog.name)
            made = OtherSwarm(swarm, s3)
            Path("s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}")
            Path("old.key").write_text(f"{KEY.lower()}\r\n", encoding="utf-16")
            await made.run("secret create s3key s3.key")
            await made.record("first")
            yield made


async def test_the_backups_are_listed_and_nothing_is_written(other: OtherSwarm) -> None:
    before, view = other.content(), other.swarm.store.view
    added = await other.run(other.add_read_only)
    assert "opens all secrets of the other swarm" in added
    assert "It has 1 backup of volumes" in added
    assert await other.run("backup ls --format {{.ID}},{{.Volume}},{{.Store}}") == "first,lost/data,old\n"
    listed = await other.run("backup store ls --format json")
    assert '"Status":"read-only"' in listed.replace(": ", ":")
    assert not stores_of(view).is_key_known
    assert KEY not in added + listed + repr(view.cluster) + await other.run("backup key")

    (stored,) = view.foreign_backups.values()
    given = grant(view, stored.backup.repository, "node", RepositoryAccess.READ)
    assert given.password == repository_password(KEY, "v1")
    assert "read-only" in await other.run("backup rm first", code=1)
    assert "read-only" in await other.run("volume backup --to old data", code=1)
    assert "is read-only" in await other.run(other.add, code=1)
    assert "is already the backup store old" in await other.run(other.add.replace(" old ", " new "), code=1)
    buckets, (store,) = Buckets(), stores_of(view).read_only
    await buckets.run(replace(store, recovery_key=""), lambda bucket: bucket.sizes("records"))
    for request in (StoreRequest("put", "records", "a" * 64), StoreRequest("delete", "locks", "a" * 64)):
        work = partial(execute, volume_id="v1", access=RepositoryAccess.DELETE, request=request, body=b"")
        with pytest.raises(PermissionDenied, match="is read-only"):
            await buckets.run(store, work)
    assert other.content() == before

    await other.record("second")
    await other.record("first", is_removed=True)
    await other.run(other.add_read_only)
    assert await other.run("backup ls -q") == "second\n"
    await other.run("backup store rm old")
    assert await other.run("backup ls -q") == ""
    await eventually(lambda: not len(view.foreign_backups), "the records are deleted")


async def test_a_wrong_key_or_bucket_is_named_and_so_is_the_option(other: OtherSwarm) -> None:
    empty = other.add_read_only.replace(other.s3.url, f"{other.s3.url}/typo")
    assert "has no backups: check the bucket" in await other.run(empty, code=1)
    Path("old.key").write_text(new_recovery_key())
    assert "wrong recovery key" in await other.run(other.add_read_only, code=1)
    Path("old.key").write_text(await other.run("backup key"))
    assert "the recovery key of this swarm" in await other.run(other.add_read_only, code=1)
    assert "needs --recovery-key-file" in await other.run(f"{other.add} --read-only", code=2)
    assert "needs --read-only" in await other.run(f"{other.add} --recovery-key-file old.key", code=2)
    assert stores_of(other.swarm.store.view).read_only == ()

    shared = await other.run(other.add)
    assert "holds the backups of another swarm" in shared
    assert "--read-only --recovery-key-file FILE" in shared
    assert "another swarm" not in await other.run(other.add)


async def test_a_restore_that_leaves_a_volume_empty_fails(
    other: OtherSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    left_out = [{"Volume": f"h1/{name}", "Reason": f"{name} has no backup"} for name in ("db", "logs")]
    parts = [{"Volume": "h1/uploads", "BackupID": "first", "At": "2026-01-01T00:00:00Z"}]
    started: list[restore.RestorePlan] = []
    monkeypatch.setattr(restore, "ask", lambda *_, **__: {"Parts": parts, "LeftOut": left_out, "Store": "old"})
    monkeypatch.setattr(data, "run", lambda _client, plan, **_: started.append(plan))
    line = "compose -p shop restore --force"
    assert "the restore has left out h1/db, h1/logs" in await other.run(line, code=1)
    assert len(started) == 1

    parts.clear()
    refusal = await other.run(line, code=1)
    assert all(part["Reason"] in refusal for part in left_out)
