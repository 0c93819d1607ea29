"""Gathers what fails in pyswarm's processes on this host, for the leader's status and for the metrics.

- The failing parts of the daemon, the manager and the gateway are reported once they have failed for a minute. A
  failure for one object is reported at once, so that ``service why`` can show it.
- A process *keeps crashing* if it has ended unasked three times in ten minutes. A daemon that was asked to stop
  has not crashed, however it ends.
- The crashes are kept in the run directory, so a reboot forgets them, and a power cut is no crash. They are
  also forgotten when their file is removed.

See docs/design/supervision.md.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, MAX_ERROR_CHARS, FailingPart
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import HashedLabel, PublicLabel
from pyswarm.common.runtime.process_end import KILLED, read_reason, reason_file, reason_kept_in
from pyswarm.common.runtime.shared_failures import (
    SHARE_INTERVAL_S,
    as_failure,
    failures_dir,
    read_failing_parts,
    write_json,
)
from pyswarm.common.system import strict_path
from pyswarm.common.text import one_line
from pyswarm.common.types import timestamp
from pyswarm.common.types.failures import CRASH_WINDOW_S, MAX_FAILURES, Failure, FailureKind

log = get_logger("daemon")

#: The event of the log line with which a daemon reports the crash of its predecessor.
CRASHED_EVENT = "the previous daemon has crashed"
#: So many crashes within ``CRASH_WINDOW_S`` are reported.
MIN_CRASHES = 3
_MAX_KEPT_CRASHES = 20
_CHILDREN = ("manager", "gateway")


class Crash(msgspec.Struct, frozen=True):
    """An end of a process that nobody has asked for. ``at_s`` is a time of day."""

    process: str
    at_s: float
    reason: str
    traceback: str = ""


def crash_file(run_dir: Path) -> Path:
    """Returns the file with the last crashes of the host's processes."""
    return failures_dir(run_dir) / "crashes.json"


def repeated_crashes(crashes: Sequence[Crash], now_s: float) -> Iterator[Failure]:
    """Yields a failure for each process that keeps crashing. ``crashes`` are sorted by time."""
    recent = [crash for crash in crashes if abs(now_s - crash.at_s) < CRASH_WINDOW_S]
    for process in sorted({crash.process for crash in recent}):
        own = [crash for crash in recent if crash.process == process]
        if len(own) >= MIN_CRASHES:
            since = timestamp(own[0].at_s)
            yield Failure(FailureKind.CRASHES, process, error=own[-1].reason, since=since, crashes=len(own))


class HostFailures:
    """Knows the failing parts and the crashes of the daemon and of its children."""

    def __init__(self, run_dir: Path, clock: Clock) -> None:
        self._run_dir = run_dir
        self._clock = clock
        self._crash_file = crash_file(run_dir)
        #: This file exists from the daemon's start until it is asked to stop.
        self._reason_file = reason_file(run_dir, "daemon")
        self._crashes: list[Crash] = []
        self._has_unsaved_crashes = False
        self._load_crashes()
        self._of_children: dict[str, list[FailingPart]] = {}
        self._stopped_manager: Failure | None = None

    @contextmanager
    def noting_crash(self) -> Iterator[None]:
        """Records the crash of the previous daemon, if it has crashed. From then on, an end of this daemon counts
        as a crash, until ``stop_requested`` is called. Only the daemon that holds the lock may use this.
        """
        if strict_path.exists(self._reason_file):
            reason, traceback = read_reason(self._reason_file)
            log.error(CRASHED_EVENT, reason=reason or KILLED)
            self.crashed("daemon", reason or KILLED, traceback)
        with reason_kept_in(self._reason_file):
            yield

    def stop_requested(self) -> None:
        """Notes that the daemon was asked to stop, so that its end is no crash, even if it has to be killed."""
        with suppress(OSError):
            self._reason_file.unlink()

    def crashed(self, process: str, reason: str, traceback: str) -> None:
        """Records that ``process`` has crashed."""
        crash = Crash(process, self._clock.now(), one_line(reason, MAX_ERROR_CHARS), traceback)
        self._load_crashes()
        self._crashes = [*self._crashes, crash][-_MAX_KEPT_CRASHES:]
        try:
            write_json(self._crash_file, self._crashes)
        except OSError as exc:
            self._has_unsaved_crashes = True
            log.warning("cannot save the list of crashes", reason=exc.strerror)
        else:
            self._has_unsaved_crashes = False

    def _load_crashes(self) -> None:
        """Takes the crashes from their file, unless the file is outdated or cannot be read."""
        if not self._has_unsaved_crashes:
            with suppress(OSError, msgspec.DecodeError):
                saved = self._crash_file.read_bytes() if strict_path.exists(self._crash_file) else b"[]"
                self._crashes = msgspec.json.decode(saved, type=list[Crash])

    def set_manager_stopped(self, reason: str) -> None:
        """Records why this host's manager cannot run and is not started again. An empty ``reason`` clears that."""
        error, since = one_line(reason, MAX_ERROR_CHARS), timestamp(self._clock.now())
        stopped = Failure(FailureKind.STOPPED, "manager", error=error, since=since)
        self._stopped_manager = stopped if reason else None

    async def follow_children(self) -> None:
        """Reads the failures that the daemon's children share, until it is cancelled."""
        while True:
            if self._crashes:
                self._load_crashes()
            self._of_children = {child: read_failing_parts(self._run_dir, child) for child in _CHILDREN}
            await self._clock.sleep(SHARE_INTERVAL_S)

    def current(self) -> tuple[Failure, ...]:
        """Returns the failures that this host reports, with those of whole processes and parts first."""
        now_s = FAILURES.monotonic()
        parts = [
            as_failure(process, failing)
            for process, found in {"daemon": FAILURES.failing(), **self._of_children}.items()
            for failing in found
            if not failing.is_forgotten(now_s)
        ]
        due = [failure for failure in parts if failure.is_lasting or failure.object_id]
        due.sort(key=lambda failure: (bool(failure.object_id), failure.since, failure.part))
        stopped = [self._stopped_manager] if self._stopped_manager is not None else []
        return (*stopped, *repeated_crashes(self._crashes, self._clock.now()), *due)[:MAX_FAILURES]


class FailureMetrics:
    """Exports the lasting failures of this host to Prometheus."""

    def __init__(self, failures: Callable[[], Iterable[Failure]]) -> None:
        self._failures = failures

    def collect(self) -> Iterator[Metric]:
        """Yields the metric ``pyswarm_failure``. Prometheus's client calls this."""
        metric = GaugeMetricFamily(
            "pyswarm_failure",
            "1 for each part that has failed for a minute, and each process that keeps crashing or has stopped.",
            # An error may quote any name, and some parts are named after a domain or a backup store.
            labels=[PublicLabel("kind"), PublicLabel("process"), HashedLabel("part"), HashedLabel("error")],
        )
        lasting = (failure for failure in self._failures() if failure.is_lasting)
        for labels in sorted({(f.kind.value, f.process, f.part, f.error) for f in lasting}):
            metric.add_metric(labels, 1)
        yield metric
