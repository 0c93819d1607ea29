"""Whether a container has written to a volume follows from the times of its files."""

import os
import subprocess
from pathlib import Path

import pytest
from support.disk_errors import failing_lookups
from support.env import wait_until

from pyswarm.agent.volumes.local.writes import was_written


def next_moment(directory: Path) -> float:
    """A time after all changes so far, by the file system's coarse clock."""
    mark = directory / "mark"
    mark.touch()
    before_ns = mark.stat().st_ctime_ns

    def has_passed() -> bool:
        mark.touch()
        return mark.stat().st_ctime_ns > before_ns

    wait_until(has_passed, 5, "the clock ticks")
    return mark.stat().st_ctime


@pytest.mark.parametrize(
    ("is_filled", "script", "expected"),
    [
        (True, "cat sub/seed", False),
        (True, "echo more >> sub/seed", True),
        (True, "cp -p sub/seed sub/copy", True),
        (True, "rm sub/seed", True),
        (True, "mkdir -p conf/inner; echo by the engine > conf/inner/mounted", False),
        (True, "mkdir -p conf/inner; touch conf/inner/mounted conf/own", True),
        (False, "chmod 700 .; touch gone; rm gone; mkfifo pipe", False),
        (False, "mkdir bucket", True),
        (False, "ln -s /nowhere link", True),
    ],
)
def test_only_changes_of_the_container_count(tmp_path: Path, is_filled: bool, script: str, expected: bool) -> None:
    volume, created_s = tmp_path / "volume", next_moment(tmp_path)
    volume.mkdir()
    if is_filled:
        (volume / "sub").mkdir()
        (volume / "sub/seed").write_text("from the image")
        os.utime(volume / "sub/seed", (0, 0))
    started_s = next_moment(tmp_path)
    subprocess.run(["sh", "-ec", script], cwd=volume, check=True, capture_output=True)
    assert was_written(str(volume), created_s, started_s, {"conf/inner/mounted"}) is expected


def test_a_write_counts_although_the_engine_notes_the_start_later(tmp_path: Path) -> None:
    (tmp_path / "volume").mkdir()
    created_s = next_moment(tmp_path)
    (tmp_path / "volume/row").write_text("early")
    assert was_written(str(tmp_path / "volume"), created_s, next_moment(tmp_path), ())
    assert not was_written(str(tmp_path / "removed"), created_s, created_s, ())


def test_a_volume_that_fails_after_a_file_has_vanished_counts_as_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "listdir", lambda _path: ["vanished"])
    with failing_lookups(lambda path: path == str(tmp_path)):
        assert was_written(str(tmp_path), 0, 0, ())
