"""The daemon runs real child processes."""

import asyncio
import errno
import os
import signal
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import pytest
from support.managers import eventually

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.runtime.process_end import KILLED
from pyswarm.daemon import children
from pyswarm.daemon.children import Child, process_part

PROGRAM = """\
import os, pathlib, signal, sys
if "--deaf" in sys.argv:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
else:
    signal.signal(signal.SIGHUP, lambda *_: os.write(int(sys.argv[-1]), b"x"))
pathlib.Path(__file__).with_name(f"{os.getpid()}.runs").touch()
while True:
    signal.pause()
"""


class Host:
    """Runs a child. While ``trouble`` is set, starting one fails with it; one that is ``deaf`` does not end when
    asked to."""

    def __init__(self, folder: Path, pid_file: Path) -> None:
        self.trouble: OSError | None = None
        self.deaf = False
        self.crashes: list[str] = []
        self.child = Child(
            "child",
            "waiting_child",
            self._args,
            pid_file,
            on_crashed=lambda why, _: self.crashes.append(why),
        )
        self._folder = folder

    def _args(self) -> Sequence[str]:
        if self.trouble is not None:
            raise self.trouble
        return ("--deaf",) if self.deaf else ()

    async def next_pid(self) -> int:
        """Returns the process id of the next child that runs."""

        def started() -> Path | None:
            return next(self._folder.glob("*.runs"), None)

        found = await eventually(started, "a child runs")
        assert found is not None
        found.unlink()
        return int(found.stem)


@pytest.fixture
async def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Host]:
    """A host on which the pid file cannot be written."""
    (tmp_path / "waiting_child.py").write_text(PROGRAM)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    host = Host(tmp_path, tmp_path / "no such folder" / "child.pid")
    host.child.start()
    yield host
    await host.child.stop()


async def test_a_child_that_could_not_be_started_for_a_while_runs_again(host: Host) -> None:
    first = await host.next_pid()
    host.trouble = OSError(errno.ENOMEM, "Cannot allocate memory")
    os.kill(first, signal.SIGKILL)
    await eventually(lambda: "Cannot allocate memory" in host.child.trouble, "the child cannot be started")
    host.trouble = None
    assert await host.next_pid() != first
    await eventually(lambda: not host.child.trouble, "there is no trouble any more")


async def test_a_child_that_does_not_end_when_asked_to_is_replaced_all_the_same(host: Host) -> None:
    host.deaf = True
    os.kill(await host.next_pid(), signal.SIGKILL)
    deaf = await host.next_pid()
    host.deaf = False
    async with asyncio.timeout(10):
        await host.child.replace(timeout_s=0.1)
    assert await host.next_pid() != deaf


async def test_a_replaced_child_may_finish_beside_the_next_until_both_are_stopped(host: Host) -> None:
    old = await host.next_pid()
    await host.child.replace()
    new = await host.next_pid()
    assert all(Path(f"/proc/{pid}").exists() for pid in (old, new))
    assert not host.child.trouble
    await host.child.stop()
    assert not any(Path(f"/proc/{pid}").exists() for pid in (old, new))


async def test_a_child_is_not_taken_from_the_working_directory(
    host: Host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.next_pid()
    (clone := tmp_path / "clone").mkdir()
    (clone / "waiting_child.py").write_text("raise SystemExit(2)")
    monkeypatch.chdir(clone)
    await host.child.replace()
    assert await host.next_pid()


async def test_only_an_end_that_nobody_has_asked_for_is_a_crash(host: Host) -> None:
    await host.next_pid()
    host.child.restart()
    os.kill(await host.next_pid(), signal.SIGKILL)
    await host.next_pid()
    await host.child.stop()
    assert host.crashes == [KILLED]


async def test_the_crash_of_a_child_that_has_worked_does_not_continue_its_earlier_failure(
    host: Host, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    failures.note(process_part("child"), OSError("an earlier crash"))
    os.kill(await host.next_pid(), signal.SIGKILL)
    pid = await host.next_pid()
    assert failures.failing()
    monkeypatch.setattr(children, "_HEALTHY_AFTER_S", 0.0)
    os.kill(pid, signal.SIGKILL)
    await host.next_pid()
    assert not failures.failing()
