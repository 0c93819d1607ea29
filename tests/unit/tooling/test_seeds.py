"""A long test draws new seeds for a set time, and keeps those that fail."""

import os
import re
import subprocess
import sys
from pathlib import Path

from support.repository import ROOT
from support.seeds import FAILED_SEEDS, VARIABLE, failed_seeds

NAME = "tests/test_walk.py::test_walk"
#: A walk whose third new seed fails, in the teardown of a fixture.
WALK = """
import pytest

drawn = []

@pytest.fixture
def checked(seed):
    yield
    assert drawn[2:] != [seed]

@pytest.mark.seeds(quick=2, new_for_s=60)
def test_walk(tmp_path, checked, seed):
    (tmp_path / "used").mkdir()
    if seed > 1:
        drawn.append(seed)
"""


def run(root: Path, *arguments: str, seeds: str = "") -> str:
    """Runs pytest with only the plugin and its own, and returns the output."""
    variables = {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", VARIABLE: seeds}
    argv = [sys.executable, "-m", "pytest", "-v", "-p", "support.seeds", "-p", "pytest_timeout", *arguments]
    environment = {**os.environ, **variables, "PYTEST_ADDOPTS": f"--basetemp={root / 'temporary'}"}
    return subprocess.run(argv, cwd=root, env=environment, capture_output=True, text=True, check=False).stdout


def cases_in(output: str) -> list[str]:
    return re.findall(r"test_walk\[(\w+)\] PASSED", output)


def test_a_new_seed_that_fails_is_named_and_kept(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = long")
    (tmp_path / "tests/test_walk.py").write_text(WALK)
    (tmp_path / FAILED_SEEDS).touch()
    output = run(tmp_path, "-m", "long")
    ((name, seed),) = failed_seeds(tmp_path)
    assert name == NAME
    assert f"{VARIABLE}={seed} .venv/bin/pytest {NAME}\n" in output
    assert " 3 new seeds in " in output
    assert cases_in(run(tmp_path)) == ["0", "1", str(seed)]
    assert " 1 new seeds in " in run(tmp_path, seeds="0s")
    assert cases_in(run(tmp_path, seeds="5-7")) == ["5", "6", "7"]
    assert failed_seeds(tmp_path) == [(NAME, seed), (NAME, 7)]


def test_each_failed_seed_belongs_to_a_test() -> None:
    for name, _ in failed_seeds(ROOT):
        file, function = name.split("::")
        assert re.search(rf"mark\.seeds\(.*\n(async )?def {function}\(", (ROOT / file).read_text()), name
