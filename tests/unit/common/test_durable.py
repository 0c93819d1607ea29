"""Small files are complete after any crash."""

import os
from pathlib import Path

import pytest

from pyswarm.common.system.durable import hanging_writes, write_durably
from pyswarm.daemon.state import Folders


def test_a_write_that_fails_leaves_the_old_content(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_durably(path, b"old")
    (tmp_path / "file.new").symlink_to("/dev/full")
    with pytest.raises(OSError, match="No space left"):
        write_durably(path, b"new content")
    assert (os.listdir(tmp_path), path.read_bytes(), path.stat().st_mode & 0o777) == (["file"], b"old", 0o600)


def test_a_node_that_leaves_flushes_the_removal_of_its_membership_and_then_of_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folders = Folders(str(tmp_path), str(tmp_path / "run"))
    folders.raft.mkdir(parents=True)
    folders.membership.touch()
    flushed: list[list[str]] = []
    monkeypatch.setattr(os, "fsync", lambda fd: flushed.append(os.listdir(fd)))
    folders.forget_membership()
    assert (flushed[0], flushed[-1]) == (["manager"], [])


def test_a_write_that_hangs_is_listed_until_it_returns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[list[Path]] = []
    monkeypatch.setattr(os, "fsync", lambda _fd: seen.extend([hanging_writes(-1), hanging_writes(60)]))
    write_durably(tmp_path / "file", b"")
    assert seen == [[tmp_path / "file"], [], [tmp_path], []]
    assert not hanging_writes(-1)
