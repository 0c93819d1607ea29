"""The archive from which a directory's volume is filled."""

import io
import os
import tarfile
from pathlib import Path

import pytest
from support.mounted_project import files

from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.deploy.storage.directories.seeding import archive
from pyswarm.cli.shared.errors import CliError


def directory(path: Path, *inner: str) -> Directory:
    return Directory(str(path), "./data", "p_data", inner, None)


def test_it_has_modes_times_and_links_and_leaves_out_other_volumes(tmp_path: Path) -> None:
    files(tmp_path, {"a": "one", "empty": "", "db/other": "x", "n\udcffme": "y"})
    tmp_path.chmod(0o2770)
    os.utime(tmp_path / "a", (5, 5))
    os.link(tmp_path / "a", tmp_path / "b")
    (tmp_path / "out").symlink_to("/etc")
    with tarfile.open(fileobj=io.BytesIO(b"".join(archive(directory(tmp_path, "db", "x/y"))))) as found:
        assert found.getnames() == [".", "a", "b", "db", "empty", "n\udcffme", "out", "x", "x/y"]
        top, first = found.getmember("."), found.getmember("a")
        assert (top.mode, top.uid, first.mtime, first.size) == (0o2770, os.getuid(), 5, 3)
        assert [found.getmember(name).linkname for name in ("b", "out")] == ["a", "/etc"]


def test_every_user_can_write_to_a_directory_that_did_not_exist(tmp_path: Path) -> None:
    with tarfile.open(fileobj=io.BytesIO(b"".join(archive(directory(tmp_path / "new"))))) as found:
        assert [(member.name, member.mode) for member in found] == [(".", 0o777)]


def test_a_file_that_is_written_meanwhile_ends_the_copy(tmp_path: Path) -> None:
    files(tmp_path, {"db": "old"})
    pieces = archive(directory(tmp_path))
    while next(pieces) != b"old":
        pass
    os.utime(tmp_path / "db", (1, 1))
    with pytest.raises(CliError, match=r"cannot copy \./data into a volume: .*/db changed meanwhile"):
        next(pieces)
