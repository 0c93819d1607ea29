"""Adds to a failed test's report what the daemons of its lab warned of, as their logs go with the lab."""

import json
from collections.abc import Generator, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import pytest

from support.lab import Lab

MOST_LINES = 15
MOST_CHARACTERS = 240


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        used = (getattr(each, "lab", each) for each in (getattr(item, "funcargs", None) or {}).values())
        folders = {each.datadir for each in used if isinstance(each, Lab)}
        if lines := sorted(line for folder in folders for line in warnings_in(folder, call.start)):
            report.sections.append(("the last warnings of the lab's daemons", "\n".join(lines[-MOST_LINES:])))
    return report


def warnings_in(folder: Path, since_s: float) -> Iterator[str]:
    """Yields a text for each warning and error of a lab's daemons: a line that begins with the time, and the
    traceback if there is one.
    """
    for log in folder.glob("*/pyswarmd.log"):
        for line in log.read_text(errors="replace").splitlines():
            with suppress(ValueError, KeyError, TypeError):  # libraries write lines of their own
                said = json.loads(line)
                at = datetime.fromisoformat(said["timestamp"])
                if said["level"] not in ("debug", "info") and at.timestamp() >= since_s:
                    text = f"{at:%T.%f} {log.parent.name} {said['event']} {said.get('reason', '')}"
                    traceback = said.get("exception", "")
                    yield f"{text[:MOST_CHARACTERS]}\n{traceback}".rstrip()
