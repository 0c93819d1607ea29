"""The list of safeguards is up to date: each stands in the code, and its tests exist."""

import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
sys.path.insert(0, str(TESTS / "mutants"))

from catalogue import MUTANTS  # noqa: E402
from locate import definitions, find_code, find_test, fingerprint, mutated, sources, without_other_tests  # noqa: E402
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
