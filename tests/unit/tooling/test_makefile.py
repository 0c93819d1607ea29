"""``make help`` describes every target, and CI's targets leave out no test and get no more than they install."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest
from support.env import require_binary
from support.repository import ROOT


def make(*arguments: str) -> str:
    require_binary("make")
    command = ["make", "--no-print-directory", *arguments]
    return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout


def selection_of(target: str) -> tuple[set[Path], str]:
    """Returns the files of tests that a target collects, and the expression that selects tests by their marks."""
    words = shlex.split(make("--dry-run", target))
    arguments = words[words.index("pytest") + 1 :]
    ignored = {ROOT / word.removeprefix("--ignore=") for word in arguments if word.startswith("--ignore=")}
    named = {ROOT / word for word in arguments if word.startswith("tests")}
    files = {file for path in named for file in (path.rglob("test_*.py") if path.is_dir() else [path])}
    return files - ignored, arguments[arguments.index("-m") + 1]


def test_help_describes_every_target() -> None:
    targets = re.findall(r"^(\w[\w-]*):(?!=)", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert "test" in targets
    assert re.findall(r"^  (\S+) +\w.*$", make("help"), re.MULTILINE) == targets


def test_ci_runs_every_test_that_is_not_long() -> None:
    assert (ROOT / ".ci/run").read_text().splitlines()[-3:] == ["make check", "make test-e2e", "make test"]
    files, marks = selection_of("test")
    e2e_files, e2e_marks = selection_of("test-e2e")
    assert (marks, e2e_marks) == ("not long", "not long and not main_job")
    left_to_e2e = set((ROOT / "tests").rglob("test_*.py")) - files
    assert left_to_e2e <= e2e_files
    assert not [path for path in left_to_e2e if "main_job" in path.read_text()]


def test_ci_runs_no_test_twice() -> None:
    in_both = selection_of("test")[0] & selection_of("test-e2e")[0]
    assert all(path.is_relative_to(ROOT / "tests/e2e") and "main_job" in path.read_text() for path in in_both)


def test_make_test_runs_with_only_what_it_installs() -> None:
    assert make("--dry-run", "test").startswith("deploy/setup.sh tests -- ")


def test_a_test_that_needs_a_withheld_program_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stand_in = tmp_path / "withheld/tests/chromium"
    stand_in.parent.mkdir(parents=True)
    stand_in.touch(0o755)
    monkeypatch.setenv("PATH", str(stand_in.parent))
    with pytest.raises(pytest.fail.Exception, match="does not install chromium"):
        require_binary("chromium")
