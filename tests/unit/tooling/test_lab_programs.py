"""The versions of engine and etcd that the lab offers, and the error for others."""

from pathlib import Path

import pytest
from lab import programs
from lab.errors import LabError


def test_installed_programs_of_the_machine_need_no_folder() -> None:
    assert programs.chosen(programs.ENGINE, "own,own") == [None, None]


def test_a_folder_must_hold_the_program(tmp_path: Path) -> None:
    with pytest.raises(LabError, match="the directory does not contain 'dockerd'"):
        programs.chosen(programs.ENGINE, str(tmp_path))
    program = tmp_path / "dockerd"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    assert programs.chosen(programs.ENGINE, f"own,{tmp_path}") == [None, tmp_path]


@pytest.mark.parametrize("version", ["", "25", "28.5", "26;reboot", "trixie", "own,"])
def test_an_unknown_version_is_refused_with_a_list_of_the_known_ones(version: str) -> None:
    with pytest.raises(LabError, match="choose one of own, 26, 28, or give the absolute path of a directory"):
        programs.chosen(programs.ENGINE, version)
