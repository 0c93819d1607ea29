"""What earlier releases stored on a real host opens whole. ``tests/upgrade/record.py`` makes the archives."""

import json
import subprocess
from pathlib import Path

import pytest
from fuzz.recorded import VERSIONS
from support.stored_data import contents

GOLDEN = Path(__file__).parents[3] / "golden"


@pytest.mark.parametrize("version", VERSIONS)
def test_store_backup_and_task_database_are_read_as_their_release_read_them(version: str, tmp_path: Path) -> None:
    subprocess.run(["tar", "-x", "-C", tmp_path, "-f", GOLDEN / f"release_{version}.tar.gz"], check=True)
    assert contents(tmp_path) == json.loads((tmp_path / "contents.json").read_text())
