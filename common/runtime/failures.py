"""Records which parts of this process fail, so that the status can name them.

- A part is a loop, or a loop's work for one object. A part *fails* from its first error until it succeeds, or
  until it has had no error for ``FORGOTTEN_AFTER_S``. So a part must try again within a minute.
- A failure is *lasting* once the part has failed again a minute after its first error.
- An error that repeats is logged once a minute, and with its traceback only the first time.

Like the log, the record exists once in a process: ``FAILURES``. See docs/design/supervision.md.
"""

import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from types import TracebackType
from typing import Self

import msgspec

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.log import get_logger, traceback_text
from pyswarm.common.text import one_line
from pyswarm.common.types.failures import FailedObject

log = get_logger("failures")

LASTING_AFTER_S = 60.0
FORGOTTEN_AFTER_S = 75.0
#: The pause before a part is tried again. It doubles with each failure.
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.25, 10.0
MAX_ERROR_CHARS = 400
#: The event of each log line about an error that no code had expected.
LOG_EVENT = "a part of pyswarm has failed"
_LOG_INTERVAL_S = 60.0
#: The most parts that are recorded as failing. A bug may strike each of thousands of objects.
_MAX_PARTS = 1000
MAX_TRACEBACKS = 20


class FailingPart(msgspec.Struct, frozen=True):
    """A part that has failed ``count`` times without a success in between. ``first_s`` and ``last_s`` are times of
    the host's monotonic clock, which all of its processes share. ``since_s`` is ``first_s`` as a time of day.
    """

    part: str
    failed_object: FailedObject | None
    error: str
    detail: str
    since_s: float
    first_s: float
    last_s: float
    count: int = 1

    @property
    def is_lasting(self) -> bool:
        """Whether the part has failed for a minute."""
        return self.last_s - self.first_s >= LASTING_AFTER_S

    @property
    def pause_s(self) -> float:
        """How long to wait before the part is tried again."""
        return min(FIRST_PAUSE_S * 2.0 ** min(self.count - 1, 16), LONGEST_PAUSE_S)

    def is_forgotten(self, now_s: float) -> bool:
        """Returns whether the part has had no error for so long that it counts as working again."""
        return now_s - self.last_s > FORGOTTEN_AFTER_S


class KeptTraceback(msgspec.Struct, frozen=True):
    """The traceback of an unexpected error, which is kept for ``pyswarm support``. ``at_s`` is a time of day."""

    part: str
    at_s: float
    text: str


def describe(error: BaseException) -> tuple[str, str]:
    """Returns an error as a summary and a detail, each of one line.

    The summary leaves the swarm in notifications and metrics. The message of an unexpected exception may quote a
    spec or a password, so that message is the detail, and the summary says only where the exception was raised.
    """
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    message = one_line(str(error).encode(errors="backslashreplace").decode(), MAX_ERROR_CHARS)
    if isinstance(error, PyswarmError):
        return message, ""
    summary = type(error).__name__
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        if (module := frame.f_globals.get("__name__", "")).startswith("pyswarm."):
            summary += f" in {module}, line {line}"
            break
    if isinstance(error, OSError) and error.strerror:
        return f"{summary}: {error.strerror}", message
    return summary, message


class FailureRecord:
    """The parts of a process that fail, and the last tracebacks. Any thread may use it."""

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self.monotonic = monotonic
        self._lock = threading.Lock()
        self._parts: dict[tuple[str, FailedObject | None], FailingPart] = {}
        #: When each error was last logged, by the part's name and the error's summary.
        self._logged_at_s: dict[tuple[str, str], float] = {}
        self._tracebacks: deque[KeptTraceback] = deque(maxlen=MAX_TRACEBACKS)

    def report(self, part: str, error: BaseException, failed_object: FailedObject | None = None) -> FailingPart:
        """Records and logs an error that no code had expected. Returns the part's record."""
        failing, _ = self._record(part, error, failed_object)
        key, now_s = (part, failing.error), failing.last_s
        with self._lock:
            logged_at_s = self._logged_at_s.get(key)
            if logged_at_s is not None and now_s - logged_at_s < _LOG_INTERVAL_S:
                return failing
            recent = {k: at_s for k, at_s in self._logged_at_s.items() if now_s - at_s < 3 * _LOG_INTERVAL_S}
            is_new, self._logged_at_s = key not in recent, recent | {key: now_s}
        fields: dict[str, object] = {"part": part, "reason": ": ".join(filter(None, describe(error)))}
        if failed_object is not None:
            fields[failed_object.kind] = failed_object.id
        if is_new:
            text = traceback_text(error).encode(errors="backslashreplace").decode()
            self._tracebacks.append(KeptTraceback(part, time.time(), text))
            fields["exception"] = text
        log.error(LOG_EVENT, **fields)
        return failing

    def note(self, part: str, error: BaseException, failed_object: FailedObject | None = None) -> FailingPart:
        """Records an error that the caller has expected, and logs in its own words. Returns the part's record.

        Nobody expects that the error lasts. So it is logged as an unexpected error once it does.
        """
        failing, was_lasting = self._record(part, error, failed_object)
        if failing.is_lasting and not was_lasting:
            log.error(LOG_EVENT, part=part, reason=failing.error)
        return failing

    def _record(
        self, part: str, error: BaseException, failed_object: FailedObject | None
    ) -> tuple[FailingPart, bool]:
        """Returns the part's new record, and whether its failure was lasting before."""
        summary, detail = describe(error)
        key, now_s = (part, failed_object), self.monotonic()
        failing = FailingPart(part, failed_object, summary, detail, time.time(), now_s, now_s)
        with self._lock:
            before = self._parts.get(key)
            if before is not None and not before.is_forgotten(now_s):
                failing = msgspec.structs.replace(
                    before, error=summary, detail=detail, last_s=now_s, count=before.count + 1
                )
            if len(self._parts) >= _MAX_PARTS:
                self._forget_old(now_s)
            if len(self._parts) < _MAX_PARTS or before is not None or failed_object is None:
                self._parts[key] = failing
        return failing, before is not None and before.is_lasting

    def succeeded(self, part: str, failed_object: FailedObject | None = None) -> None:
        """Records that a part has done its work, so that its failure is over."""
        if self._parts:
            with self._lock:
                self._parts.pop((part, failed_object), None)

    def failing(self) -> list[FailingPart]:
        """Returns the parts that fail at present."""
        with self._lock:
            self._forget_old(self.monotonic())
            return list(self._parts.values())

    def tracebacks(self) -> list[KeptTraceback]:
        """Returns the tracebacks of the last unexpected errors, also of parts that work again."""
        return list(self._tracebacks)

    def clear(self) -> None:
        """Forgets all failures and tracebacks."""
        with self._lock:
            self._parts, self._logged_at_s = {}, {}
            self._tracebacks.clear()

    def _forget_old(self, now_s: float) -> None:
        self._parts = {key: failing for key, failing in self._parts.items() if not failing.is_forgotten(now_s)}


FAILURES = FailureRecord()


class Containment:
    """A context manager that keeps an error in a part's work for one object from harming the other objects.

    An exception ends the block, is reported, and is then suppressed, unless it is one of ``passing``. Afterwards
    ``failure`` is the part's record, or None if the block has succeeded. The caller leaves the object as it is,
    and tries again after ``failure.pause_s``.
    """

    def __init__(
        self, part: str, failed_object: FailedObject | None, passing: tuple[type[Exception], ...] = ()
    ) -> None:
        self._part = part
        self._object = failed_object
        self._passing = passing
        self.failure: FailingPart | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _traceback: TracebackType | None
    ) -> bool:
        if error is None:
            FAILURES.succeeded(self._part, self._object)
        elif isinstance(error, Exception) and not isinstance(error, self._passing):
            self.failure = FAILURES.report(self._part, error, self._object)
        return self.failure is not None
