"""A process that the daemon starts ends when it has to, and its pid file with it."""

import os
import sys
from pathlib import Path

import pytest

from pyswarm.common.runtime.child_process import ChildProcess

OBEDIENT = "import signal; print('ready', flush=True); signal.pause()"
STUBBORN = (
    "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('ready', flush=True); signal.pause()"
)


@pytest.mark.parametrize(("program", "timeout_s", "by_itself"), [(OBEDIENT, 60.0, True), (STUBBORN, 0.1, False)])
async def test_a_process_is_asked_to_end_and_killed_if_it_does_not(
    program: str, timeout_s: float, by_itself: bool, tmp_path: Path
) -> None:
    pid_file = tmp_path / "child.pid"
    reading, writing = os.pipe()
    with os.fdopen(reading) as said, os.fdopen(writing, "wb") as out:
        process = await ChildProcess.start([sys.executable, "-c", program], pid_file, out=out)
        assert said.readline() == "ready\n"
    pid = int(pid_file.read_text())
    assert process.runs
    assert await process.end(timeout_s) is by_itself
    assert not process.runs
    assert not pid_file.exists()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


async def test_a_process_that_has_ended_leaves_the_next_ones_pid_file_alone(tmp_path: Path) -> None:
    pid_file = tmp_path / "child.pid"
    first = await ChildProcess.start([sys.executable, "-c", "raise SystemExit(3)"], pid_file)
    assert await first.wait() == 3
    second = await ChildProcess.start([sys.executable, "-c", "import signal; signal.pause()"], pid_file)
    assert await first.end(60.0)
    assert pid_file.exists()
    await second.end(60.0)
