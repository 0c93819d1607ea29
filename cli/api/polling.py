"""Waits for a change in the swarm, by asking again and again. Every such wait outlasts a leader election and a
restart of the daemon.
"""

import math
from collections.abc import Callable, Iterator
from typing import TypeVar

from pyswarm.cli.api.outages import note_outage, read_with_retries
from pyswarm.cli.shared.pacing import rounds

T = TypeVar("T")


def polls(
    ask: Callable[[], T], interval_s: float, timeout_s: float = math.inf, tell: Callable[[str], None] = note_outage
) -> Iterator[T]:
    """Yields the answers of ``ask``, the first one at once, and ends only after ``timeout_s``. ``ask`` must be
    harmless to repeat. ``tell`` shows that an outage begins or ends.
    """
    for _ in rounds(interval_s, timeout_s):
        yield read_with_retries(ask, tell)


def poll_until(
    ask: Callable[[], T], is_done: Callable[[T], object], interval_s: float, timeout_s: float = math.inf
) -> T:
    """Returns the first answer of ``ask`` for which ``is_done`` is true, or the last one after ``timeout_s``."""
    for answer in polls(ask, interval_s, timeout_s):
        if is_done(answer):
            break
    return answer
