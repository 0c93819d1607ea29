"""Sets the pace of every loop in which the client waits or tries again."""

import math
import time
from collections.abc import Iterator


def rounds(interval_s: float, timeout_s: float = math.inf) -> Iterator[None]:
    """Yields at once, and then after each pause of ``interval_s``, until a round ends later than ``timeout_s``
    after the start. So the ``else`` of a ``for`` loop handles the timeout.

    To wait for a change in the swarm, use ``cli/api/polling.py``, which also outlasts an election.
    """
    until_s = None if timeout_s == math.inf else time.monotonic() + timeout_s
    yield
    while until_s is None or time.monotonic() < until_s:
        time.sleep(interval_s)
        yield
