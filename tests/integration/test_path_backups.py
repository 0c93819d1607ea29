"""Backups of a host's paths, with real restic."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from support.env import require_binary
from support.path_host import PathHost
from support.volume_files import described, fill, set_default_acl

from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.backup import Backup, BackupOrder, BackupResult, ReadOrder, RestoreOrder
from pyswarm.proto import jobs as actions

pytestmark = pytest.mark.long


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[PathHost]:
    require_binary("restic")
    made = PathHost(tmp_path)
    yield made
    await made.jobs.stop()


async def copy(host: PathHost, name: str, target: Path, **labels: str) -> None:
    made = await host.do(actions.CREATE_BACKUP, BackupOrder(volume=name, grant=host.grant))
    read = ReadOrder(
        backup=Backup(id="b", snapshot=msgspec.convert(made, BackupResult).snapshot), grant=host.grant
    )
    for _ in range(2):
        await host.do(actions.RESTORE_BACKUP, RestoreOrder(volume=str(target), labels=labels, backup=read))


def attributes(path: Path) -> tuple[int, int, int]:
    status = path.stat()
    return status.st_uid, status.st_gid, status.st_mode & 0o7777


async def test_a_directory_comes_back_with_owners_and_modes_and_without_its_shares(host: PathHost) -> None:
    app, new = host.srv / "app", host.srv / "new" / "app"
    (app / "nas[1]").mkdir(parents=True)
    (app / "nas[1]" / "film").touch()
    (app / "tool").write_text("rows")
    host.set_mounts((app / "nas[1]", "nfs", "nas:/films"))
    for path, mode in ((app, 0o2770), (app / "tool", 0o4750)):
        os.chown(path, 70, 71)
        path.chmod(mode)
    await copy(host, str(app), new)
    assert [os.listdir(new.parent), os.listdir(new)] == [["app"], ["tool"]]
    assert [attributes(new), attributes(new / "tool")] == [(70, 71, 0o2770), (70, 71, 0o750)]


@pytest.mark.parametrize("exists", [False, True])
async def test_restored_files_inherit_no_acl(host: PathHost, exists: bool) -> None:
    app, new = fill(host.srv / "app"), host.srv / "new"
    (app / "program").unlink()
    set_default_acl(host.srv)
    if exists:
        new.mkdir()
    await copy(host, str(app), new)
    for directory in (app, new):
        os.utime(directory, (0, 0))
    assert described(new) == described(app)


async def test_a_single_file_comes_back_as_a_file(host: PathHost) -> None:
    (host.srv / "db").write_text("rows")
    os.chown(host.srv / "db", 70, 71)
    (host.srv / "db").chmod(0o600)
    await copy(host, str(host.srv / "db"), host.srv / "new", **{FILE_LABEL: ""})
    assert ((host.srv / "new").read_text(), attributes(host.srv / "new")) == ("rows", (70, 71, 0o600))
    assert sorted(os.listdir(host.srv)) == ["db", "new"]


async def test_a_bound_volume_is_backed_up_from_its_device(host: PathHost) -> None:
    (host.srv / "app").mkdir()
    (host.srv / "app" / "rows").touch()
    options = {"type": "none", "o": "bind", "device": str(host.srv / "app")}
    host.engine.stored["data"] = VolumeInfo(name="data", driver="local", options=options)
    await copy(host, "data", host.srv / "new")
    assert os.listdir(host.srv / "new") == ["rows"]


async def test_no_backup_is_made_of_an_empty_mount_point(host: PathHost) -> None:
    (host.srv / "disk").mkdir()
    name = str(host.srv / "disk")
    status = await host.run(actions.CREATE_BACKUP, BackupOrder(volume=name, grant=host.grant, mount_point=name))
    assert "is no longer on the file system at" in status.error
