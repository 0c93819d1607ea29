"""A pytest plugin that chooses the seeds of a test with a parameter ``seed`` and the mark
``@pytest.mark.seeds(quick=3, new_for_s=90)``.

- The first ``quick`` seeds, from 0 on, are ordinary tests.
- The seeds that ``failed_seeds.txt`` lists for the test are long tests.
- With ``-m long``, the case ``new`` draws seeds for ``new_for_s`` seconds. Each seed has its own fixtures.
  The case stops at the first seed that fails, and adds that seed to the file.
- The variable ``PYSWARM_SEEDS`` replaces all of these with one seed (``17``), a range whose failures are added to
  the file (``100-199``), or new seeds for another time (``600s``).
"""

import os
import random
import re
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

VARIABLE = "PYSWARM_SEEDS"
#: The file's path in the repository. Each line has a test's name and a seed.
FAILED_SEEDS = "tests/failed_seeds.txt"
#: The property of a report that says how many new seeds the test has tried.
_TRIED = "new seeds"


def failed_seeds(root: Path) -> list[tuple[str, int]]:
    """Returns the test's name and the seed for each failure that is kept in the repository at ``root``."""
    rows = (line.partition("#")[0].split() for line in (root / FAILED_SEEDS).read_text().splitlines())
    return [(row[0], int(row[1])) for row in rows if row]


def _name_of(test: pytest.Item) -> str:
    return test.nodeid.partition("[")[0]


def _cases(test: pytest.Item, *, quick: int = 0, new_for_s: int) -> list[Any]:
    asked = os.environ.get(VARIABLE, "")
    if match := re.fullmatch(r"(\d+)s", asked):
        return [_new_case(test, int(match[1]))]
    if match := re.fullmatch(r"(\d+)(?:-(\d+))?", asked):
        return list(range(int(match[1]), int(match[2] or match[1]) + 1))
    if asked:
        raise pytest.UsageError(f"{VARIABLE}={asked}: give a seed (17), a range (100-199) or a time (600s)")
    kept = {seed for name, seed in failed_seeds(test.config.rootpath) if name == _name_of(test) and seed >= quick}
    cases = [*range(quick), *(pytest.param(seed, marks=pytest.mark.long) for seed in sorted(kept))]
    # A run that only names the test, such as a mutant's, must neither take minutes nor add seeds to the file.
    if "long" in test.config.getoption("markexpr") or not cases:
        cases.append(_new_case(test, new_for_s, pytest.mark.long))
    return cases


def _new_case(test: pytest.Item, duration_s: int, *marks: pytest.MarkDecorator) -> Any:
    timeout = pytest.mark.timeout(duration_s + float(test.config.getini("timeout") or 0))
    return pytest.param(None, id="new", marks=[pytest.mark.new_seeds(duration_s), timeout, *marks])


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "seeds(quick, new_for_s): gets its seeds from tests/support/seeds.py")
    config.addinivalue_line("markers", "new_seeds(duration_s): the case of such a test that draws new seeds")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if mark := metafunc.definition.get_closest_marker("seeds"):
        metafunc.parametrize("seed", _cases(metafunc.definition, **mark.kwargs))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Function, nextitem: pytest.Item | None) -> bool | None:
    """Runs the case ``new`` with one seed after the other, and reports the last run."""
    if (mark := item.get_closest_marker("new_seeds")) is None:
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    began_s, tried = time.monotonic(), 0
    while True:
        tried += 1
        item.user_properties[:] = [(_TRIED, tried)]
        item._report_sections.clear()
        item.callspec.params["seed"] = random.SystemRandom().randrange(10**9)
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        took_s = time.monotonic() - began_s
        if took_s >= mark.args[0] or not all(report.passed for report in reports):
            break
    for report in reports:
        report.duration = took_s if report.when == "call" else 0
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the command that repeats a failure to its report, and keeps a seed that a search has found."""
    report = yield
    if report.failed and item.get_closest_marker("seeds"):
        name, seed, root = _name_of(item), item.callspec.params["seed"], item.config.rootpath
        is_search = item.get_closest_marker("new_seeds") or "-" in os.environ.get(VARIABLE, "")
        if is_search and (name, seed) not in failed_seeds(root):
            with (root / FAILED_SEEDS).open("a") as file:
                file.write(f"{name} {seed}\n")
        report.sections.append((f"Seed {seed} failed. To repeat it", f"{VARIABLE}={seed} .venv/bin/pytest {name}"))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in (*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")):
        if tried := dict(getattr(report, "user_properties", ())).get(_TRIED):
            terminalreporter.write_line(f"{tried:6} new seeds in {report.duration:4.0f} s: {report.nodeid}")
