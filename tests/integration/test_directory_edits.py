"""Which edits in a writable directory reach its volume, and how they are written there."""

import io
import os
import shutil
import tarfile
import time
from pathlib import Path

import pytest
from support.mounted_project import files
from support.synced_directory import SyncedDirectory

from pyswarm.cli.deploy.storage.directories.baseline import outdated
from pyswarm.common.system.programs import ProgramFailed
from pyswarm.common.volumes.file_digests import EXPECTED_NAME, Expected, packed

pytestmark = pytest.mark.slow


def test_edits_arrive_with_the_volumes_owners_and_nothing_is_deleted(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1", "run": "1", "same": "1", "old": "1"})
    for path in (one.volume, *one.volume.iterdir()):
        os.chown(path, 33, 33)
    (one.volume / "same").chmod(0o600)
    files(one.volume, {"log": "made"})
    (one.local / "old").unlink()
    (one.local / "run").chmod(0o755)
    (one.local / "link").symlink_to("/etc")
    decision = one.up({"a": "2", "new/n\udcffme": "1", ".git/index": "1"})
    assert decision.sent == [b"a", b"link", b"new", b"new/n\xffme", b"run"]
    assert decision.leftovers == [b"old"]
    assert one.held() == {"a": "2", "run": "1", "same": "1", "old": "1", "log": "made", "new/n\udcffme": "1"}
    assert {(one.volume / os.fsdecode(name)).lstat().st_uid for name in decision.sent} == {33}
    assert (os.readlink(one.volume / "link"), (one.volume / "run").stat().st_mode & 0o777) == ("/etc", 0o755)
    os.utime(one.local / "a", (5, 5))
    assert one.up({}).sent == []
    (one.volume / "old").unlink()
    decision = one.up({"a": "3"})
    assert (decision.sent, decision.leftovers) == ([b"a"], [])


@pytest.mark.parametrize(
    ("written", "why"),
    [({"db": "rows"}, "changed db"), ({"db-wal": "rows"}, "written db-wal"), ({}, "removed db")],
)
def test_what_a_container_has_touched_is_data_for_good(tmp_path: Path, written: dict[str, str], why: str) -> None:
    one = SyncedDirectory(tmp_path, {"db": "1", "code": "1"})
    files(one.volume, written) if written else (one.volume / "db").unlink()
    before = one.held()
    assert one.up({"db": "laptop", "code": "2"}).baseline.data == f"a container has {why}"
    assert one.held() == before
    files(one.volume, {"db": "1"})
    assert one.up({"code": "3"}).sent == []


def test_a_directory_with_only_a_placeholder_started_empty(tmp_path: Path) -> None:
    assert SyncedDirectory(tmp_path, {"db/.gitkeep": ""}).up({"db/rows": "1"}).baseline.data == "it started empty"


def test_what_a_container_has_made_stays_its_own(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"code": "1", "state/.gitkeep": "", "plugins/.gitkeep": ""})
    files(one.volume, {"db": "rows", "pg/1": "rows", "state/1": "rows"})
    (one.volume / "out").symlink_to(tmp_path)
    before = one.held()
    unwanted = {"db": "laptop", "db-wal": "x", "out/x": "x", "pg/2": "x", "state/2": "x"}
    assert one.up({"code": "2", "plugins/p": "1", **unwanted}).kept == [name.encode() for name in unwanted]
    assert one.held() == {**before, "code": "2", "plugins/p": "1"}
    (one.volume / "db").unlink()
    assert one.up({"db": "again", "code": "3"}).sent == [b"code"]


def test_new_files_beside_one_that_a_container_has_made_too_are_withheld(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"README": "1", "src/a": "1"})
    files(one.volume, {"CURRENT": "2", "000003.log": "rows"})
    before = one.held()
    database = {"CURRENT": "8", "000009.log": "laptop", "archive/1.ldb": "laptop"}
    for edits in ({**database, "README": "2", "src/b": "1"}, {}):
        assert one.up(edits).withheld == [b"000009.log", b"archive/1.ldb"]
        assert one.held() == {**before, "README": "2", "src/b": "1"}
    for name in database:
        (one.local / name).unlink()
    assert one.up({"NEWS": "1"}).sent == [b"NEWS", b"archive"]


def test_a_file_becomes_a_directory_but_no_directory_is_deleted(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1", "b/c": "1"})
    (one.local / "a").unlink()
    shutil.rmtree(one.local / "b")
    assert one.up({"a/x": "1", "b": "file"}).blocked == [b"b"]
    assert one.held() == {"a/x": "1", "b/c": "1"}
    shutil.rmtree(one.volume / "b")
    assert one.up({}).sent == [b"b"]


def test_nothing_is_written_if_a_container_wrote_meanwhile(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"db": "1", "code": "1"})
    files(one.local, {"db": "laptop", "code": "2"})
    decision = one.plan()
    files(one.volume, {"db": "rows"})
    assert not one.send(decision)
    assert one.up({}).baseline.data == "a container has changed db"
    assert one.held() == {"db": "rows", "code": "1"}


@pytest.mark.parametrize("arrived", [{}, {"a": "2"}, {"a": "2", "b": "2", "d/new": "2"}])
def test_the_next_up_completes_an_interrupted_one(tmp_path: Path, arrived: dict[str, str]) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1", "b": "1"})
    files(one.local, {"a": "2", "b": "2", "d/new": "2"})
    one.plan()
    files(one.volume, arrived)
    assert b"d/new" in one.up({"a": "1"}).sent
    assert one.held() == {"a": "1", "b": "2", "d/new": "2"}


def test_a_restore_is_neither_undone_nor_taken_for_a_containers_change(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1", "b": "1"})
    backup = shutil.copytree(one.volume, tmp_path / "backup")
    one.up({"a": "2", "d/new": "2"})
    shutil.rmtree(one.volume)
    backup.rename(one.volume)
    one.epoch += 1
    assert (one.up({}).sent, outdated(one.baseline)) == ([], [b"a", b"d/new"])
    assert one.up({"b": "2", "d/other": "1"}).sent == [b"b", b"d", b"d/other"]
    assert one.up({}, resend=True).sent == [b"a", b"d/new"]
    files(one.volume, {"a": "1"})
    assert one.up({"b": "3"}).baseline.data == "a container has changed a"


def test_a_volume_without_a_baseline_is_data_unless_its_times_show_otherwise(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1", "b": "1"})
    made_s = time.time() + 10
    files(one.local, {"a": "2", "new": "1"})
    assert one.adopt(made_s, is_original=False).data == "a container may have changed a"
    assert outdated(one.adopt(made_s)) == [b"a", b"new"]
    assert (one.up({}).sent, one.up({"b": "2"}).sent) == ([], [b"b"])
    for path, name in ((one.volume, "new"), (one.volume / "b", "b")):
        os.utime(path, (made_s + 1, made_s + 1))
        assert one.adopt(made_s).data == f"a container may have changed {name}"
    for name in ("a", "b"):
        (one.volume / name).unlink()
    assert one.adopt(made_s).data == "it started empty"


def test_no_name_and_no_link_leads_out_of_the_volume(tmp_path: Path) -> None:
    one = SyncedDirectory(tmp_path, {"a": "1"})
    (one.volume / "out").symlink_to(tmp_path)

    def archive(name: bytes) -> bytes:
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as tar:
            for member, content in ((EXPECTED_NAME, packed(Expected({}, [name]))), ("0", b"x")):
                info = tarfile.TarInfo(member)
                info.size = len(content)
                tar.addfile(info, io.BytesIO(content))
        return buffer.getvalue()

    assert one.receive(archive(b"../escaped"))
    with pytest.raises(ProgramFailed, match="No such file"):
        one.receive(archive(b"out/escaped"))
    assert not (tmp_path / "escaped").exists()
    assert sorted(os.listdir(one.volume)) == ["a", "escaped", "out"]
