"""Sets the pace of every loop in which the client waits or tries again."""

import math
import time
from collections.abc import Iterator

#: How many tasks a wait may list at its usual pace. Each further task lengthens its pause, up to a limit.
_FEW_TASKS = 20
_PAUSE_PER_TASK_S, _LONGEST_PAUSE_S = 0.025, 1.0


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


def pause_for_many_tasks(task_count: int, interval_s: float) -> None:
    """Lengthens the pause of a wait that lists ``task_count`` tasks every ``interval_s``, to a second at most.
    Each listed task costs the managers processor time, and many tasks take long to start anyway.
    """
    extra_s = min((task_count - _FEW_TASKS) * _PAUSE_PER_TASK_S, _LONGEST_PAUSE_S - interval_s)
    if extra_s > 0:
        time.sleep(extra_s)
