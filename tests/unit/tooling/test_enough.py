"""Shared fixtures end when no further test of the worker needs them."""

from pathlib import Path

import pytest
from support.enough import FixtureTeardown

pytest_plugins = ["pytester"]

SHARED = """
import pytest

@pytest.fixture(scope="session")
def dear():
    print("made")
    yield
    print("ended")
"""


def test_a_shared_fixture_ends_before_a_file_that_does_not_use_it(pytester: pytest.Pytester) -> None:
    pytester.makeconftest(SHARED)
    files = {"test_a": "dear", "test_b": "dear", "test_c": "", "test_d": "dear"}
    for name, fixture in files.items():
        pytester.makepyfile(**{name: f"def test_one({fixture}): print('one')\ndef test_two(): print('{name}')"})
    used = {Path(pytester.path / f"{name}.py"): {fixture} - {""} for name, fixture in files.items()}
    ran = pytester.runpytest_inprocess(
        "-sq", "-o", "asyncio_default_fixture_loop_scope=function", plugins=[FixtureTeardown(used)]
    )
    ran.assert_outcomes(passed=8)
    said = [line.strip(".") for line in ran.outlines]
    order = [line for line in said if line in {"made", "ended", "one", *files}]
    calm = ["one", "test_c"]
    assert order == ["made", "one", "test_a", "one", "test_b", "ended", *calm, "made", "one", "test_d", "ended"]
