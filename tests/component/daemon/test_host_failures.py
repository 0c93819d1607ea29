"""What a host reports about the failures of its daemon, its manager and its gateway."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from support.managers import eventually
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime import process_end
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.failures import FORGOTTEN_AFTER_S, FailureRecord
from pyswarm.common.runtime.shared_failures import read_failing_parts, share_failures
from pyswarm.common.types.failures import CRASH_WINDOW_S, MAX_FAILURES, FailedObject, FailureKind
from pyswarm.daemon.failures import FailureMetrics, HostFailures, crash_file


@pytest.fixture(autouse=True)
def _own_fault_handler_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process_end.faulthandler, "enable", lambda _fd: None)


@pytest.fixture
def now_s(failures: FailureRecord, monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The host's monotonic clock, as the only item of a list."""
    times_s = [1000.0]
    monkeypatch.setattr(failures, "monotonic", lambda: times_s[0])
    return times_s


def run_daemon(run_dir: Path, clock: VirtualClock, *, end: str) -> HostFailures:
    """Starts and ends a daemon, and returns what it knew. ``end`` is ``killed``, ``stopped`` or ``bug``."""
    host = HostFailures(run_dir, clock)
    with suppress(KeyError), host.noting_crash():
        if end == "stopped":
            host.stop_requested()
        if end == "bug":
            raise KeyError("a bug")
    return host


async def test_a_daemon_that_has_crashed_three_times_is_reported_for_ten_minutes(tmp_path: Path) -> None:
    clock = VirtualClock()
    for end in ("killed", "killed", "bug"):
        assert run_daemon(tmp_path, clock, end=end).current() == ()
    host = run_daemon(tmp_path, clock, end="stopped")
    (failure,) = host.current()
    assert (failure.kind, failure.process, failure.crashes) == (FailureKind.CRASHES, "daemon", 3)
    assert failure.error.startswith("KeyError")
    assert "KeyError: 'a bug'" in (tmp_path / "failures" / "crashes.json").read_text()
    await clock.advance(CRASH_WINDOW_S)
    assert host.current() == ()


def test_crashes_are_forgotten_with_their_file_unless_they_could_not_be_saved(tmp_path: Path) -> None:
    host = HostFailures(tmp_path, VirtualClock())
    for _ in range(3):
        crash_file(tmp_path).unlink(missing_ok=True)
        host.crashed("manager", "a bug", "")
    assert host.current() == ()
    host = HostFailures(tmp_path / "no such directory", VirtualClock())
    for _ in range(3):
        host.crashed("manager", "a bug", "")
    assert [failure.crashes for failure in host.current()] == [3]


def test_a_requested_restart_is_no_crash(tmp_path: Path) -> None:
    clock = VirtualClock()
    assert [run_daemon(tmp_path, clock, end="stopped").current() for _ in range(5)] == [()] * 5


def test_a_part_is_reported_after_a_minute_but_a_service_at_once(
    tmp_path: Path, failures: FailureRecord, now_s: list[float]
) -> None:
    host, collectors = HostFailures(tmp_path, VirtualClock()), CollectorRegistry()
    collectors.register(FailureMetrics(host.current))
    labels = {"kind": "part", "process": "daemon", "part": "agent.trash", "error": "the disk fails"}
    failures.note("agent.trash", Unavailable("the disk fails"))
    failures.note("overlay.mesh", ValueError("a bug"), FailedObject("service", "web"))
    assert [(failure.part, failure.is_lasting) for failure in host.current()] == [("overlay.mesh", False)]
    assert [metric.samples for metric in collectors.collect()] == [[]]
    now_s[0] += 60
    failures.note("agent.trash", Unavailable("the disk fails"))
    assert [failure.part for failure in host.current()] == ["agent.trash", "overlay.mesh"]
    assert collectors.get_sample_value("pyswarm_failure", labels) == 1


def test_failures_of_many_objects_do_not_hide_a_stopped_manager(tmp_path: Path, failures: FailureRecord) -> None:
    host = HostFailures(tmp_path, VirtualClock())
    for number in range(100):
        failures.note("agent.task", ValueError(), FailedObject("task", str(number)))
    host.set_manager_stopped("the log is damaged")
    assert (len(host.current()), host.current()[0].error) == (MAX_FAILURES, "the log is damaged")
    host.set_manager_stopped("")
    assert {failure.kind for failure in host.current()} == {FailureKind.PART}


async def test_tracebacks_outlast_a_restart_and_the_next_failure(tmp_path: Path, failures: FailureRecord) -> None:
    for record, part in ((failures.report, "earlier"), (failures.note, "later")):
        failures.clear()
        record(part, ValueError("a bug"))
        sharing = asyncio.create_task(share_failures(tmp_path, "daemon"))
        await eventually(
            lambda part=part: part in [failing.part for failing in read_failing_parts(tmp_path, "daemon")], part
        )
        sharing.cancel()
    assert "ValueError: a bug" in (tmp_path / "failures" / "daemon.json").read_text()


async def test_the_failure_of_a_child_is_reported_until_it_is_forgotten(
    tmp_path: Path, failures: FailureRecord, now_s: list[float]
) -> None:
    for now_s[0] in (1000, 1060):
        failures.note("manager.events", Unavailable("it fails"))
    sharing = asyncio.create_task(share_failures(tmp_path, "manager"))
    await eventually(lambda: read_failing_parts(tmp_path, "manager"), "the manager has shared its failure")
    sharing.cancel()
    failures.clear()
    host = HostFailures(tmp_path, SystemClock())
    following = asyncio.create_task(host.follow_children())
    await eventually(host.current, "the daemon has read the failure")
    following.cancel()
    assert [(failure.process, failure.part) for failure in host.current()] == [("manager", "manager.events")]
    now_s[0] += FORGOTTEN_AFTER_S + 1
    assert host.current() == ()
