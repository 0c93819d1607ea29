"""``make test-long`` leaves no test out, and knows what has passed."""

import re
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

import pytest
from long import parts
from long.runner import INTERRUPTED, Runner
from support.repository import ROOT, git

#: Each part notes that it ran, and then does what the file of its name says.
COMMANDS = {name: ["sh", "-c", f"echo {name} >> .lab/ran; . .lab/{name}"] for name in ("a", "b", "c")}


def test_every_file_of_tests_is_in_exactly_one_part() -> None:
    run = Counter(word for command in parts.commands(1).values() for word in command if "/test_" in word)
    files = {path for path in (ROOT / "tests").rglob("*.py") if re.fullmatch(r"test_.*|.*_test", path.stem)}
    assert run == {str(path.relative_to(ROOT)): 1 for path in files}


@pytest.mark.parametrize("name", parts.PATTERNS)
def test_each_part_has_long_tests_and_no_pattern_is_outdated(name: str) -> None:
    files = [word for word in parts.commands(1)[name] if "/test_" in word]
    assert any("mark.long" in (ROOT / file).read_text() for file in files)
    for pattern in parts.PATTERNS[name].split():
        assert any(fnmatch(file, f"tests/{pattern}") for file in files), pattern


def test_the_programs_of_the_parts_exist() -> None:
    assert all((ROOT / word).exists() for command in parts.PROGRAMS.values() for word in command if "/" in word)


def commit(root: Path) -> None:
    git("add", ".", root=root)
    settings = ("-c", "user.name=Ann", "-c", "user.email=ann@example.org", "-c", "commit.gpgsign=false")
    git(*settings, "commit", "--allow-empty", "--message=change", root=root)


def ran(root: Path) -> str:
    """Returns the parts that have run since the last call."""
    names = (root / ".lab/ran").read_text().split()
    (root / ".lab/ran").write_text("")
    return " ".join(names)


@pytest.fixture
def runner(tmp_path: Path) -> Runner:
    git("init", root=tmp_path)
    (tmp_path / ".gitignore").write_text(".lab/\n")
    (tmp_path / ".lab").mkdir()
    for name in COMMANDS:
        (tmp_path / ".lab" / name).touch()
    commit(tmp_path)
    return Runner(tmp_path, COMMANDS)


def test_a_failure_stops_no_other_part_and_stays_due(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / ".lab/b").write_text("exit 3")
    assert (runner.run(runner.due()), ran(tmp_path)) == (1, "a b c")
    assert Runner(tmp_path, COMMANDS).due() == ["b"]
    head = git("rev-parse", "HEAD", root=tmp_path)[:10]
    rows = [row.split()[:3] for row in runner.table().splitlines()[1:]]
    assert rows == [["a", "passed", head], ["b", "due", "never"], ["c", "passed", head]]


def test_a_part_that_fails_after_it_has_passed_is_due_again(runner: Runner, tmp_path: Path) -> None:
    assert (runner.run(runner.due()), runner.due()) == (0, [])
    (tmp_path / ".lab/a").write_text("exit 1")
    assert (runner.run(["a"]), runner.due()) == (1, ["a"])


def test_an_interrupted_part_cleans_up_and_the_next_run_begins_with_it(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / ".lab/b").write_text("kill -INT $PPID; sleep 0.4; echo cleaned >> .lab/ran")
    assert (runner.run(runner.due()), ran(tmp_path)) == (INTERRUPTED, "a b cleaned")
    assert runner.due() == ["b", "c"]
    commit(tmp_path)
    assert runner.due() == ["b", "c", "a"]


def test_a_pass_counts_only_for_the_files_that_it_ran_with(runner: Runner, tmp_path: Path) -> None:
    (tmp_path / "new.py").write_text("1")
    runner.run(["a"])
    assert "a" not in runner.due()
    (tmp_path / "new.py").write_text("2")
    assert "a" in runner.due()
    (tmp_path / "new.py").unlink()
    assert "a" in runner.due()
    (tmp_path / ".lab/b").write_text("echo build/ >> .gitignore")
    runner.run(["b"])
    assert "b" in runner.due()
