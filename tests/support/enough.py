"""Ends shared fixtures as soon as a worker no longer needs them, whereas pytest keeps them until it ends.

Idle engines, daemons and overlays still take processor time from the other workers.
"""

from collections.abc import Collection, Generator, Mapping
from pathlib import Path
from typing import Any

import pytest


class FixtureTeardown:
    """A pytest plugin that tears down a worker's shared fixtures as soon as the next test file does not use them.
    ``used`` has the shared fixtures of each file.

    `sharing.py` first gives a worker the files that use the fixtures it already has, so a fixture that the next
    file does not use is not needed again. If it were, pytest would recreate it.
    """

    def __init__(self, used: Mapping[Path, Collection[str]]) -> None:
        self._used = used
        self._shared = {name for names in used.values() for name in names}
        self._made: dict[str, tuple[pytest.FixtureDef[Any], Any]] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any], request: Any) -> None:
        """Records which fixtures exist."""
        if fixturedef.argname in self._shared:
            self._made[fixturedef.argname] = (fixturedef, request)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> Generator[None, None, None]:
        """After the test's own fixtures, ends those that no further test needs."""
        yield
        if nextitem is None:
            return
        for name in self._made.keys() - set(self._used[nextitem.path]):
            fixture, request = self._made.pop(name)
            fixture.finish(request)
