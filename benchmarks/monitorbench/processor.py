"""Measures the processor time of a short, regular job within a process that also does other work."""

import statistics
import time
from bisect import bisect_left

_INTERVAL_S = 0.05


def precise_cpu_s(pid: int) -> float:
    """Returns the processor time of all threads of a process. ``/proc`` has it only in steps of 10 ms."""
    # The clock that clock_getcpuclockid(3) returns, which Python lacks.
    return time.clock_gettime(~pid << 3 | 2)


class Timeline:
    """A record of a process's processor time. The constructor blocks for ``seconds`` to take the samples. Times
    are those of ``time.time``.
    """

    def __init__(self, pid: int, seconds: float) -> None:
        self._times_s, self._cpu_s = [time.time()], [precise_cpu_s(pid)]
        while self._times_s[-1] < self._times_s[0] + seconds:
            time.sleep(_INTERVAL_S)
            self._times_s.append(time.time())
            self._cpu_s.append(precise_cpu_s(pid))
        self.start_s, self.end_s = self._times_s[0], self._times_s[-1]
        self.percent = 100 * self._between(self.start_s, self.end_s) / (self.end_s - self.start_s)
        each_second = [self._between(self.start_s + n, self.start_s + n + 1) for n in range(int(seconds))]
        self._usual_cores = statistics.median(each_second)

    def extra_s(self, start_s: float, end_s: float) -> float:
        """Returns the processor time that the process used between two moments beyond its median rate."""
        return self._between(start_s, end_s) - self._usual_cores * (end_s - start_s)

    def _between(self, start_s: float, end_s: float) -> float:
        return self._cpu_s[bisect_left(self._times_s, end_s)] - self._cpu_s[bisect_left(self._times_s, start_s)]
