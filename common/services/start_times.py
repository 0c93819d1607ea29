"""How long the start of a task may take. Agents and managers must agree on these times. Pure."""

from datetime import timedelta
from typing import Final

#: After this time a task without a health check counts as running although it does not listen on its ports,
#: because a port may be wrong or unused. A task with ``must_listen`` goes on waiting, and reports an error.
LISTEN_TIMEOUT_S: Final = 60.0
#: For how long a task with ``may_start_slowly`` that has never been healthy is not stopped for its health check.
SLOW_START_S: Final = 600.0
#: How long a task may take to get its image, wait for other services and become ready, before that is a problem.
START_GRACE: Final = timedelta(minutes=5)
#: For how long a service waits for more than ``depends_on`` asks, such as the health of a started dependency.
MAX_EXTRA_WAIT: Final = timedelta(seconds=30)
#: The engine's defaults for a health check: the time between checks, and how many checks in a row have to fail.
DEFAULT_CHECK_INTERVAL_NS: Final = 30 * 10**9
DEFAULT_CHECK_RETRIES: Final = 3


def extra_wait_s(start_period_s: float, interval_s: float, retries: int) -> float:
    """Returns for how long a container's health is awaited by a service that only needs the container to start.
    An interval or a number of retries of 0 stands for the engine's default.

    The wait is at most half the time that the container survives if all its checks fail, because the checks may
    need the waiting service.
    """
    retries_s = (interval_s or DEFAULT_CHECK_INTERVAL_NS / 10**9) * (retries or DEFAULT_CHECK_RETRIES)
    return min(MAX_EXTRA_WAIT.total_seconds(), (start_period_s + retries_s) / 2)
