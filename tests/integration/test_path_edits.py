"""How a node compares and writes the files of a host's path."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.sync.jobs import compare, write
from pyswarm.common.system.programs import ProgramFailed
from pyswarm.common.volumes.file_digests import (
    ABSENT,
    EXPECTED_NAME,
    Differences,
    Expected,
    digest_of,
    packed,
    unpacked,
)


def received(tmp_path: Path, names: Sequence[bytes]) -> Path:
    """Returns a directory as a node has it after it has received a file with the text "new" for each name."""
    directory = tmp_path / "received"
    directory.mkdir()
    (directory / EXPECTED_NAME).write_bytes(packed(Expected({}, list(names))))
    for position in range(len(names)):
        (directory / str(position)).write_text("new")
        (directory / str(position)).chmod(0o644)
    return directory


@pytest.fixture
def passwords(tmp_path: Path) -> Path:
    path = tmp_path / "conf" / "passwords"
    path.parent.mkdir()
    path.write_text("old")
    path.chmod(0o600)
    return path


async def test_a_replaced_file_keeps_its_mode_and_a_new_one_gets_the_clients(
    passwords: Path, tmp_path: Path
) -> None:
    assert await write(Files(passwords.parent, is_host_path=True), received(tmp_path, [b"passwords", b"added"]))
    found = {path.name: (path.read_text(), path.stat().st_mode & 0o777) for path in passwords.parent.iterdir()}
    assert found == {"passwords": ("new", 0o600), "added": ("new", 0o644)}


async def test_a_path_that_is_a_file_has_the_empty_name(passwords: Path, tmp_path: Path) -> None:
    files = Files(passwords, is_file=True, is_host_path=True)
    found = unpacked(await compare(files, packed(Expected({b"": ABSENT}, since_s=0))), Differences)
    assert found == Differences({b"": digest_of(str(passwords), passwords.stat().st_mode)}, {b""})
    assert await write(files, received(tmp_path, [b""]))
    assert [path.read_text() for path in passwords.parent.iterdir()] == ["new"]


async def test_the_files_beside_a_path_that_is_a_file_are_out_of_reach(passwords: Path, tmp_path: Path) -> None:
    files = Files(passwords, is_file=True, is_host_path=True)
    with pytest.raises(ProgramFailed, match="is a file"):
        await compare(files, packed(Expected({b"other": ABSENT})))
    with pytest.raises(ProgramFailed, match="is a file"):
        await write(files, received(tmp_path, [b"other"]))
    assert [path.read_text() for path in passwords.parent.iterdir()] == ["old"]
