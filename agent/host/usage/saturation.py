"""Finds out whether this host has processor time to spare."""

from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.common.runtime.clock import Clock

#: The shortest time over which the load is measured. The kernel counts in steps of 10 ms.
SAMPLE_S = 0.2
#: The processors are saturated if together they leave less than this share of one processor unused.
MIN_SPARE_CPUS = 0.4


class CpuSaturation:
    """Measures the idle time of the host's processors. It reads the kernel's counter only when it is asked."""

    def __init__(self, counters: KernelCounters, clock: Clock) -> None:
        self._counters = counters
        self._clock = clock
        self._sampled_at_s, self._idle_s = clock.monotonic(), counters.idle_s()
        self._is_saturated = False

    def is_saturated(self) -> bool:
        """Returns whether the processors have had no time to spare since the previous measurement. Within
        ``SAMPLE_S`` of that measurement, it repeats the previous result.
        """
        now_s = self._clock.monotonic()
        if (elapsed_s := now_s - self._sampled_at_s) >= SAMPLE_S:
            idle_s = self._counters.idle_s()
            self._is_saturated = idle_s - self._idle_s < MIN_SPARE_CPUS * elapsed_s
            self._sampled_at_s, self._idle_s = now_s, idle_s
        return self._is_saturated
