"""Adds up how long each tier and each file of the tests took, for the end of a run's report."""

from collections import defaultdict

import pytest

#: The folders of ``tests`` that CI runs, those with the longest files first, so that no worker still has one when
#: the others are done.
TIERS = ("e2e", "sim", "integration", "component", "unit")


def tier_of(nodeid: str) -> str:
    """Returns the tier of a test from its name, ``tests/<tier>/...``."""
    return nodeid.split("/")[1]


def rank_of(tier: str) -> int:
    """Returns a tier's place in a run. A folder that has only long tests comes first."""
    return TIERS.index(tier) if tier in TIERS else -1


class Times:
    """A pytest plugin that adds up how long the tests of each tier took, with their fixtures. With
    ``--durations=N`` it also lists the N slowest files.
    """

    def __init__(self) -> None:
        self._tests: dict[str, set[str]] = defaultdict(set)
        self._took_s: dict[str, float] = defaultdict(float)
        self._file_took_s: dict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        tier = tier_of(report.nodeid)
        self._tests[tier].add(report.nodeid)
        self._took_s[tier] += report.duration
        self._file_took_s[report.fspath] += report.duration

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if (count := terminalreporter.config.getoption("durations")) is not None:
            terminalreporter.section("slowest files")
            for file, took_s in sorted(self._file_took_s.items(), key=lambda each: -each[1])[: count or None]:
                terminalreporter.write_line(f"{took_s:7.1f} s {file}")
        terminalreporter.section("what each tier took, one test after the other")
        for tier in sorted(self._tests, key=rank_of):
            terminalreporter.write_line(
                f"{tier:12} {len(self._tests[tier]):5} tests {self._took_s[tier] / 60:7.1f} min"
            )
