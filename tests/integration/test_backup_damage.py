"""Real restic, of Debian and the newest, on a repository whose files are corrupt or gone."""

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from support import conda_forge
from support.env import require_binary
from support.pki import Pki

from pyswarm.agent.volumes.backups.checks import CheckJobs
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.restic import Restic
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system.programs import NO_DEVICES, require_program
from pyswarm.common.types.backup import CheckOrder, PruneOrder, Snapshot
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.operation import JobOrder

pytestmark = pytest.mark.long


class Host:
    """A node whose own disk has the repository."""

    def __init__(self, directory: Path) -> None:
        clock, identity = SystemClock(), Pki().identity("manager")
        self.directory, self.root, self._sequence = directory, directory / "backups" / "volumes" / "u", 0
        self.grant = RepositoryGrant(
            repository=Repository(node_id=identity.node_id, volume_id="u"),
            node_id=identity.node_id,
            access=RepositoryAccess.DELETE,
            password="secret",
        )
        disk = DiskStore(directory / "backups", "h1", lambda: 2**30)
        self._repositories = Repositories(disk, lambda: identity, lambda _name: (), clock)
        self.jobs = Jobs(clock, lambda: identity)
        CheckJobs(cast(Any, SimpleNamespace(scratch=self._scratch)), self._repositories).register(self.jobs)

    @asynccontextmanager
    async def _scratch(self) -> AsyncIterator[Path]:
        (scratch := self.directory / "scratch").mkdir()
        try:
            yield scratch
        finally:
            shutil.rmtree(scratch)

    async def restic(self, *arguments: str) -> None:
        async with self._repositories.open(self.grant) as served:
            restic = Restic(require_program("restic"), NO_DEVICES, ["--no-cache"], served.env)
            await restic.run(*arguments, cwd=self.directory)

    async def run(self, action: str, body: msgspec.Struct) -> bytes:
        self._sequence += 1
        order = JobOrder(key="op", sequence=self._sequence, action=action, body=msgspec.msgpack.encode(body))
        while not (status := await self.jobs.run(order)).ended:
            pass
        assert status.error == ""
        return status.result

    async def findings(self) -> list[bool]:
        """Whether the check of the repository finds damage, and that of the snapshot."""
        grant = msgspec.structs.replace(self.grant, access=RepositoryAccess.READ)
        orders = (CheckOrder(grant=grant), CheckOrder(grant=grant, snapshot=self.snapshot))
        return [bool(await self.run("backup.check", order)) for order in orders]

    async def back_up(self) -> None:
        (self.directory / "live").mkdir()
        (self.directory / "live" / "table").write_bytes(os.urandom(1_000_000))
        await self.restic("init")
        await self.restic("backup", "live")
        self.snapshot = Snapshot(id=self.files("snapshots")[0].name)

    def files(self, pattern: str) -> list[Path]:
        """The largest last."""
        found = (path for path in (self.root / pattern, *(self.root / pattern).rglob("*")) if path.is_file())
        return sorted(found, key=lambda path: path.stat().st_size)


@pytest.fixture(params=["debian", "newest"])
async def host(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Host]:
    require_binary("restic")
    if request.param == "newest":
        monkeypatch.setenv("PATH", str(conda_forge.program("restic").parent), prepend=os.pathsep)
    made = Host(tmp_path)
    await made.back_up()
    yield made
    await made.jobs.stop()


@pytest.mark.parametrize(
    ("directory", "position", "harm"),
    [
        *(("data", -1, harm) for harm in ("changed", "cut", "deleted")),
        *((name, 0, harm) for name in ("data", "index", "config") for harm in ("changed", "deleted")),
        *((name, 0, "changed") for name in ("snapshots", "keys")),
    ],
)
async def test_damage_is_found(host: Host, directory: str, position: int, harm: str) -> None:
    path = host.files(directory)[position]
    content = path.read_bytes()
    path.unlink()
    if harm != "deleted":
        path.write_bytes(content[:40] + (bytes(16) + content[56:] if harm == "changed" else b""))
    assert await host.findings() == [True, True]


async def test_leftovers_are_no_damage_and_the_last_snapshot_takes_the_repository_along(host: Host) -> None:
    (host.directory / "live" / "table").write_bytes(os.urandom(1000))
    earlier = {*host.files("index"), *host.files("snapshots")}
    await host.restic("backup", "live")
    for path in {*host.files("index"), *host.files("snapshots")} - earlier:  # as after a backup that was killed
        path.unlink()
    assert await host.findings() == [False, False]

    await host.run("backup.drop", PruneOrder(grant=host.grant, snapshot_ids=("a" * 64,)))
    assert await host.findings() == [False, False]
    await host.run("backup.drop", PruneOrder(grant=host.grant, snapshot_ids=(host.snapshot.id,)))
    assert host.files(".") == []
