"""A loop that raises runs again, and the record of failures says since when it fails and why."""

import asyncio
import errno
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from structlog.testing import capture_logs
from support.managers import eventually

from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.failures import FORGOTTEN_AFTER_S, LOG_EVENT, Containment, FailureRecord, describe
from pyswarm.common.runtime.process_end import read_reason
from pyswarm.common.runtime.threads import ThreadPool, keep_in_thread
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.values.durations import parse_duration

WEB, DB = FailedObject("service", "web"), FailedObject("service", "db")


async def _raise_value_error() -> None:
    raise ValueError("a bug")


async def _await_a_cancelled_call() -> None:
    call = asyncio.get_running_loop().create_future()
    call.cancel()
    await call


async def _fail_in_a_task_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(_raise_value_error())


@pytest.mark.parametrize("fail", [_raise_value_error, _await_a_cancelled_call, _fail_in_a_task_group])
async def test_a_loop_that_raises_runs_again(fail: Callable[[], Awaitable[None]], failures: FailureRecord) -> None:
    owner, counts = TaskGroupOwner("agent"), []

    async def run() -> None:
        counts.append(sum(failing.count for failing in failures.failing() if failing.part == "agent.usage"))
        if len(counts) <= 3:
            await fail()

    await owner.keep(run, "usage", longest_pause_s=0.001)
    assert counts == [0, 1, 2, 3]
    assert failures.failing() == []


async def test_a_loop_that_raises_while_it_is_stopped_does_not_run_again(failures: FailureRecord) -> None:
    owner, runs = TaskGroupOwner("agent"), []

    async def run() -> None:
        runs.append(None)
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError(errno.EBADF, "Bad file descriptor")

    task = owner.keep(run, "usage", longest_pause_s=0.001)
    await eventually(lambda: runs, "the loop runs")
    await owner.stop()
    assert (task.done(), len(runs), failures.failing()) == (True, 1, [])


def test_a_loop_in_a_thread_runs_again(failures: FailureRecord) -> None:
    errors, has_run_again = [ValueError("a bug")], threading.Event()

    def run() -> None:
        if errors:
            raise errors.pop()
        has_run_again.set()

    keep_in_thread(run, "overlay-starts")
    assert has_run_again.wait(30)
    assert [kept.part for kept in failures.tracebacks()] == ["overlay-starts"]


def test_a_failure_lasts_after_a_minute_and_is_forgotten_after_a_quiet_time() -> None:
    now_s = [0.0]
    record = FailureRecord(lambda: now_s[0])
    for now_s[0], is_lasting in ((0, False), (59, False), (61, True)):
        assert record.note("part", Unavailable(f"at {now_s[0]}")).is_lasting is is_lasting
    assert [(failing.error, failing.count) for failing in record.failing()] == [("at 61", 3)]
    now_s[0] += FORGOTTEN_AFTER_S + 1
    assert record.failing() == []
    assert not record.note("part", Unavailable("again")).is_lasting


def test_the_pause_grows_to_a_limit_and_a_success_ends_the_failure() -> None:
    record = FailureRecord()
    pauses_s = [record.note("part", Unavailable("away"), WEB).pause_s for _ in range(2000)]
    assert (pauses_s[:3], pauses_s[-1]) == ([0.25, 0.5, 1.0], 10.0)
    record.succeeded("part", DB)
    assert len(record.failing()) == 1
    record.succeeded("part", WEB)
    assert record.failing() == []


def test_a_repeated_error_is_logged_once_a_minute_and_with_one_traceback() -> None:
    now_s = [0.0]
    record = FailureRecord(lambda: now_s[0])
    with capture_logs() as lines:
        for now_s[0] in range(0, 130, 10):
            record.report("part", ValueError("a bug"))
    assert ["exception" in line for line in lines] == [True, False, False]


def test_an_expected_error_is_logged_as_a_failure_once_it_lasts() -> None:
    now_s = [0.0]
    record = FailureRecord(lambda: now_s[0])
    with capture_logs() as lines:
        for now_s[0] in range(0, 130, 10):
            record.note("part", Unavailable("the kernel refuses it"))
            assert len(lines) == (now_s[0] >= 60)
    assert (lines[0]["event"], lines[0]["reason"]) == (LOG_EVENT, "the kernel refuses it")


def test_a_bug_for_thousands_of_objects_does_not_hide_the_failure_of_a_loop() -> None:
    record = FailureRecord()
    for number in range(1100):
        record.note("planning", ValueError(), FailedObject("service", str(number)))
    record.note("loop", ValueError())
    assert (len(record.failing()), record.failing()[-1].part) == (1001, "loop")


def test_the_summary_of_an_unexpected_error_quotes_nothing() -> None:
    with pytest.raises(AttributeError) as caught:
        parse_duration(7)  # type: ignore[arg-type]
    summary, detail = describe(ExceptionGroup("several", [caught.value]))
    assert summary.startswith("AttributeError in pyswarm.common.values.durations, line ")
    assert detail == str(caught.value)
    assert describe(ValueError("password=\udcff\nhunter2")) == ("ValueError", "password=\\udcff hunter2")
    assert describe(OSError(errno.EMFILE, "Too many open files", "/secret"))[0] == "OSError: Too many open files"


def test_an_isolated_error_concerns_only_its_object(failures: FailureRecord) -> None:
    planned = []
    for failed_object in (WEB, DB):
        with Containment("planning", failed_object):
            planned.append({DB: "plan"}[failed_object])
    assert (planned, [failing.failed_object for failing in failures.failing()]) == (["plan"], [WEB])
    with pytest.raises(NotLeader), Containment("planning", DB, passing=(NotLeader,)):
        raise NotLeader("no longer")
    with Containment("planning", WEB) as attempt:
        pass
    assert (attempt.failure, failures.failing()) == (None, [])


@pytest.mark.parametrize(
    ("statement", "reason", "in_traceback"),
    [
        ("raise Unavailable('the port is in use')", "the port is in use", ""),
        ("1 / 0", "ZeroDivisionError", "division by zero"),
        ("abort(Unavailable('stuck in a namespace'))", "stuck in a namespace", ""),
        ("import ctypes; ctypes.string_at(0)", "Fatal Python error: Segmentation fault", "string_at"),
    ],
)
def test_a_process_leaves_the_reason_for_its_end(
    tmp_path: Path, statement: str, reason: str, in_traceback: str
) -> None:
    program = f"""
import pathlib, sys
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.process_end import abort, reason_kept_in
with reason_kept_in(pathlib.Path(sys.argv[1])):
    {statement}
"""
    path = tmp_path / "daemon.failed"
    assert subprocess.run([sys.executable, "-c", program, path], cwd=tmp_path, check=False).returncode != 0
    assert read_reason(path)[0].startswith(reason)
    assert in_traceback in read_reason(path)[1]


def test_a_thread_that_cannot_leave_a_namespace_ends_its_process(tmp_path: Path) -> None:
    program = """
import threading
from unittest import mock
from pyswarm.overlay.linux import netns

def enter_and_leave():
    with mock.patch.object(netns, "_LIBC", setns=mock.Mock(side_effect=[0, -1])), netns.entered("/dev/null"):
        pass

thread = threading.Thread(target=enter_and_leave)
thread.start()
thread.join()
"""
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, check=False)
    assert done.returncode == 70
    assert b"cannot leave a container's network namespace" in done.stdout + done.stderr


def test_a_call_for_which_no_thread_could_be_started_never_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    calls: list[str] = []
    with ThreadPool(1) as pool:
        with monkeypatch.context() as shortage:
            shortage.setattr(threading.Thread, "start", refuse)
            with pytest.raises(RuntimeError):
                pool.submit(calls.append, "refused")
        pool.submit(calls.append, "later")
    assert calls == ["later"]
