"""``make test-long`` leaves no test out, and knows what has passed."""

import re
import shutil
import sys
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

import pytest
from long import parts
from long.inputs import PASSES_FILE
from long.runner import INTERRUPTED, OPTIONS, Part, Runner
from support.repository import ROOT, git
from support.seeds import FAILED_SEEDS

#: Each part notes that it ran, and then does what the file of its name says.
PARTS = {
    name: Part(["sh", "-c", f"echo {name} >> .lab/ran; . .lab/{name}"], [file])
    for name, file in {"a": "tests/e2e/test_a.py", "b": "tests/e2e/test_b.py", "c": "tests/arm/run.py"}.items()
}
FILES = {
    ".gitignore": ".lab/",
    ".lab/a": "",
    ".lab/b": "",
    ".lab/c": "",
    PASSES_FILE: "{}",
    FAILED_SEEDS: "tests/e2e/test_a.py::test_walk 17",
    "README.md": "",
    "agent/main.py": "",
    "benchmarks/api.py": "",
    "deploy/constraints.txt": "",
    "docs/guides/other.md": "",
    "docs/runbooks/disk.md": "",
    "examples/shop/README.md": "",
    "tests/arm/boot.sh": "",
    "tests/arm/machine.py": "",
    "tests/arm/run.py": "import machine",
    "tests/conftest.py": "",
    "tests/e2e/test_a.py": "from support.shop import order",
    "tests/e2e/test_b.py": "PAGES = 'docs/runbooks'",
    "tests/golden/state.bin": "",
    "tests/support/fake.py": "",
    "tests/support/of_script.py": "",
    "tests/support/script.py": "import of_script",
    "tests/support/shop.py": "def order():\n    from support import waiting",
    "tests/support/waiting.py": "",
    "tests/unit/test_quick.py": "from support import fake, of_script",
}


@pytest.fixture(scope="module")
def files_by_part() -> dict[str, list[str]]:
    return {name: list(part.files) for name, part in parts.all_parts().items()}


def test_every_file_with_long_tests_is_in_exactly_one_part(files_by_part: dict[str, list[str]]) -> None:
    runs = Counter(file for name in parts.PATTERNS for file in files_by_part[name])
    # A mark in another module would hide its tests from the parts.
    marking = git("grep", "--untracked", "-lE", r"mark\.(long|seeds)", "tests", ":!tests/support/seeds.py").split()
    assert set(runs.values()) == {1}
    assert [file for file in marking if file not in runs and not file.endswith("/conftest.py")] == []
    assert "tests/integration/test_proxy_repeats.py" in runs  # A fixture's parameters have the mark.


@pytest.mark.parametrize("name", parts.PATTERNS)
def test_no_pattern_is_outdated(name: str, files_by_part: dict[str, list[str]]) -> None:
    for pattern in parts.PATTERNS[name].split():
        assert any(fnmatch(file, f"tests/{pattern}") for file in files_by_part[name]), pattern


def test_the_files_of_the_parts_exist(files_by_part: dict[str, list[str]]) -> None:
    assert [file for files in files_by_part.values() for file in files if not (ROOT / file).exists()] == []


def ran(root: Path) -> str:
    """Returns the parts that have run since the last call."""
    names = (root / ".lab/ran").read_text().split()
    (root / ".lab/ran").write_text("")
    return " ".join(names)


@pytest.fixture
def runner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Runner:
    for name in (*OPTIONS, "CI"):
        monkeypatch.delenv(name, raising=False)
    git("init", root=tmp_path)
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    git("add", ".", root=tmp_path)
    return Runner(tmp_path, PARTS)


def test_a_failure_stops_no_other_part_and_stays_due(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / ".lab/b").write_text("exit 3")
    assert (runner.run(runner.due()), ran(tmp_path)) == (1, "a b c")
    *rows, total = runner.table().splitlines()[1:]
    assert [row.split()[:2] for row in rows] == [["a", "passed"], ["b", "due"], ["c", "passed"]]
    assert total.startswith("1 of 3 parts are due.")


def test_another_checkout_knows_what_is_due(
    runner: Runner, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    runner.run(["a", "c"])
    other = tmp_path_factory.mktemp("other") / "checkout"
    shutil.copytree(tmp_path, other, ignore=shutil.ignore_patterns(".lab"))
    assert Runner(other, PARTS).due() == ["b"]


def test_a_part_that_fails_after_it_has_passed_is_due_again(runner: Runner, tmp_path: Path) -> None:
    assert (runner.run(runner.due()), runner.due()) == (0, [])
    (tmp_path / ".lab/a").write_text("exit 1")
    assert (runner.run(["a"]), runner.due()) == (1, ["a"])


def test_an_interrupted_part_cleans_up_and_the_next_run_begins_with_it(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / ".lab/b").write_text("kill -INT $PPID; sleep 0.4; echo cleaned >> .lab/ran")
    assert (runner.run(runner.due()), ran(tmp_path)) == (INTERRUPTED, "a b cleaned")
    assert runner.due() == ["b", "c"]
    (tmp_path / "agent/main.py").write_text("changed = True")
    assert runner.due() == ["b", "c", "a"]


@pytest.mark.parametrize(
    ("changed", "due"),
    [
        ("agent/main.py", "a b c"),
        ("agent/new.py", "a b c"),
        ("deploy/constraints.txt", "a b c"),
        ("tests/golden/state.bin", "a b c"),
        ("tests/conftest.py", "a b"),
        ("tests/e2e/test_a.py", "a"),
        ("tests/support/waiting.py", "a"),
        ("tests/support/script.py", "a"),
        ("tests/support/of_script.py", "a"),
        (FAILED_SEEDS, "a"),
        ("docs/runbooks/disk.md", "b"),
        ("examples/shop/README.md", "a b c"),
        ("tests/arm/machine.py", "c"),
        ("tests/arm/boot.sh", "c"),
        ("tests/support/fake.py", ""),
        ("tests/unit/test_quick.py", ""),
        ("docs/guides/other.md", ""),
        ("benchmarks/api.py", ""),
        ("README.md", ""),
    ],
)
def test_a_pass_holds_until_an_input_of_its_part_changes(
    runner: Runner, tmp_path: Path, changed: str, due: str
) -> None:
    runner.run(runner.due())
    with (tmp_path / changed).open("a") as file:
        file.write("\n")
    assert runner.due() == due.split()


def test_a_deleted_file_and_another_command_make_a_part_due(runner: Runner, tmp_path: Path) -> None:
    runner.run(runner.due())
    assert Runner(tmp_path, PARTS | {"a": PARTS["a"]._replace(command=["true"])}).due() == ["a"]
    (tmp_path / "tests/arm/machine.py").unlink()
    assert runner.due() == ["c"]


def test_a_part_whose_inputs_change_while_it_runs_stays_due(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / ".lab/a").write_text("echo >> agent/main.py")
    (tmp_path / ".lab/b").write_text("echo >> README.md")
    assert (runner.run(runner.due()), runner.due()) == (0, ["a"])


@pytest.mark.parametrize("variable", ["PYTEST_ADDOPTS", "ENDURANCE_SECONDS", "STEPS"])
def test_a_run_with_an_option_is_no_pass(
    runner: Runner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, "1")
    assert (runner.run(["a"]), ran(tmp_path), runner.due()) == (0, "a", ["a", "b", "c"])


def test_each_variable_that_a_test_reads_is_an_option_or_leaves_the_test_as_it_is() -> None:
    harmless = {"CI", "ENDURANCE_SEED", "KILL_FROM", "PYSWARM_LAB_PREFIX", "PYSWARM_SCREENSHOTS"}
    harmless |= {"PYTEST_XDIST_WORKER", "XDG_CACHE_HOME"}
    lines = git("grep", "--untracked", "-hF", "os.environ.get(", "tests", ":!tests/mutants")
    assert set(re.findall(r'environ\.get\("(\w+)"', lines)) - harmless - set(OPTIONS) == set()


def test_a_part_that_lacks_a_program_fails(runner: Runner, tmp_path: Path) -> None:
    script = "from support.env import require_binary; require_binary('missing')"
    (tmp_path / ".lab/a").write_text(f'cd {ROOT}/tests; {sys.executable} -c "{script}" 2>{tmp_path}/.lab/said')
    assert runner.run(["a"]) == 1
    assert "Failed: the test environment lacks something" in (tmp_path / ".lab/said").read_text()
