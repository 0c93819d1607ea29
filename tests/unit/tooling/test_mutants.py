"""The list of safeguards is up to date: each stands in the code, and its tests exist."""

import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
sys.path.insert(0, str(TESTS / "mutants"))

from catalogue import MUTANTS  # noqa: E402
from forks import is_doubtful  # noqa: E402
from locate import (  # noqa: E402
    definitions,
    differ_only_in_bodies,
    find_code,
    find_test,
    fingerprint,
    mutated,
    sources,
    without_other_tests,
)
from safeguard import Mutant  # noqa: E402


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_the_code_of_each_safeguard_and_its_tests_exist(mutant: Mutant) -> None:
    for changed, source in mutated(mutant).items():
        compile(source, changed, "exec")
    assert all(map(find_test, mutant.tests))


def test_names_of_safeguards_are_unique() -> None:
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_a_mutant_is_due_again_only_if_its_own_definition_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[0]
    file, offset = find_code(mutant.edits[0])
    text, before = sources()[file], fingerprint(mutant)
    end_of_line = text.index("\n", offset + len(mutant.edits[0].old.rstrip()))

    def fingerprint_with(changed: str) -> str:
        with monkeypatch.context() as patch:
            patch.setitem(sources(), file, changed)
            patch.setattr("locate.definitions", definitions.__wrapped__)
            return fingerprint(mutant)

    assert fingerprint_with(f"{text}\nOTHER = 1\n") == before
    assert fingerprint_with(f"{text[:end_of_line]}  # changed{text[end_of_line:]}") != before
    assert fingerprint(mutant._replace(tests=MUTANTS[-1].tests)) != before


def test_a_test_depends_on_the_helpers_of_its_file_and_not_on_the_other_tests() -> None:
    helper, own, other = "LIMIT = 1\n", "@mark\ndef test_own(): ...\n", "@mark\nasync def test_other(): ...\n"
    text = f"import os\n{helper}\n{other}\n{own}"
    assert without_other_tests(text, "test_own") == helper + own
    assert without_other_tests(text, "") == helper + other + own


@pytest.mark.parametrize(
    ("old", "new", "is_in_body"),
    [
        ("pass", "return", True),
        ("MOST = 1", "MOST = 2", False),
        ("size=3", "size=4", False),
        ("@cache", "", False),
    ],
)
def test_only_a_change_in_a_body_can_be_made_to_a_loaded_function(old: str, new: str, is_in_body: bool) -> None:
    source = "class Log:\n    MOST = 1\n    @cache\n    def cut(self, size=3):\n        pass\n"
    assert differ_only_in_bodies(source, source.replace(old, new)) == is_in_body


@pytest.mark.parametrize(("crowd", "is_busy"), [(1, False), (10, True)])
def test_neither_a_time_limit_on_a_busy_machine_nor_a_missing_name_catches_a_mutant(
    monkeypatch: pytest.MonkeyPatch, crowd: int, is_busy: bool
) -> None:
    monkeypatch.setattr("forks.crowd", lambda: crowd)
    assert is_doubtful(TimeoutError(), is_overdue=False) == is_busy
    assert is_doubtful(subprocess.TimeoutExpired("docker", 1), is_overdue=False) == is_busy
    assert is_doubtful(AssertionError(), is_overdue=True) == is_busy
    assert not is_doubtful(AssertionError(), is_overdue=False)
    assert is_doubtful(NameError(), is_overdue=False)
