"""Remembers the recent repairs of this host's data plane, and when it was last found to be in order."""

from collections import deque
from collections.abc import Iterable

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Finding
from pyswarm.overlay.reporting.metrics import OverlayMetrics

#: How long a repair is included in reports.
MEMORY_S = 300.0
MAX_REMEMBERED = 200


class Repairs:
    """Remembers the recent repairs of this host's data plane, and counts them in the metrics.

    ``network check`` reports them, as most repairs follow a kernel notification and are done before anybody runs a
    check.
    """

    def __init__(self, clock: Clock, metrics: OverlayMetrics) -> None:
        self._clock = clock
        self._metrics = metrics
        self._remembered: deque[tuple[float, Finding]] = deque(maxlen=MAX_REMEMBERED)
        self._in_order_at_s = clock.monotonic()
        metrics.check_age.set_function(lambda: clock.monotonic() - self._in_order_at_s)

    def add(self, found: Iterable[Finding]) -> None:
        """Remembers that the faults ``found`` in the data plane were repaired just now, and counts them in the
        metrics.
        """
        now_s = self._clock.monotonic()
        for finding in found:
            self._metrics.repaired.labels(finding.kind).inc()
            self._remembered.append((now_s, finding))

    def all_in_order(self) -> None:
        """Records that a comparison with the kernel, of at least all networks and published ports, has just ended
        without a failure. This resets the metric of the last check's age.
        """
        self._in_order_at_s = self._clock.monotonic()

    def recent(self, failed: Iterable[Finding]) -> list[Finding]:
        """Returns the repairs of the last ``MEMORY_S`` seconds with their ages, the newest first and at most
        ``MAX_REMEMBERED``. Repairs that did not last, and so are in ``failed``, are left out.
        """
        now_s = self._clock.monotonic()
        broken = {(f.kind, f.what, f.text) for f in failed}
        return [
            msgspec.structs.replace(finding, age_seconds=round(now_s - at_s, 1))
            for at_s, finding in reversed(self._remembered)
            if now_s - at_s <= MEMORY_S and (finding.kind, finding.what, finding.text) not in broken
        ]
