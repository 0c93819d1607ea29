"""What earlier releases stored on a real host opens whole. ``tests/upgrade/record.py`` makes the archives."""

import json
import subprocess
from pathlib import Path

import pytest
from fuzz.recorded import VERSIONS, archive_of
from support.stored_data import contents


@pytest.mark.parametrize("version", VERSIONS)
def test_store_backup_and_task_database_are_read_as_their_release_read_them(version: str, tmp_path: Path) -> None:
    subprocess.run(["tar", "-x", "-C", tmp_path, "-f", archive_of(version)], check=True)
    assert contents(tmp_path) == json.loads((tmp_path / "contents.json").read_text())
