"""What earlier releases stored on a real host opens whole. ``tests/upgrade/record.py`` makes the archives."""

import json
import subprocess
from pathlib import Path

import pytest
from fuzz.recorded import VERSIONS, archive_of
from support.stored_data import contents

#: msgspec omits a number that is the same object as its default. Python 3.15 shares the objects of these numbers,
#: and earlier releases do not.
DEFAULTS = (("Mode", 0o444), ("LogEntriesForSlowFollowers", 500))


def without_defaults(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if (name, value) not in DEFAULTS}


@pytest.mark.parametrize("version", VERSIONS)
def test_store_backup_and_task_database_are_read_as_their_release_read_them(version: str, tmp_path: Path) -> None:
    subprocess.run(["tar", "-x", "-C", tmp_path, "-f", archive_of(version)], check=True)
    read, recorded = json.dumps(contents(tmp_path)), (tmp_path / "contents.json").read_text()
    assert json.loads(read, object_hook=without_defaults) == json.loads(recorded, object_hook=without_defaults)
