"""How long the start of a task may take. Agents and managers must agree on these times. Pure."""

from datetime import timedelta
from typing import Final

#: After this time a task without a health check counts as running although it does not listen on its ports,
#: because a port may be wrong or unused.
LISTEN_TIMEOUT_S: Final = 60.0
#: How long a task may take to get its image, wait for other services and become ready, before that is a problem.
START_GRACE: Final = timedelta(minutes=5)
#: For how long a service waits for more than ``depends_on`` asks, such as the health of a started dependency.
MAX_EXTRA_WAIT: Final = timedelta(seconds=30)
#: The engine's defaults for a health check: the time between checks, and how many checks in a row have to fail.
DEFAULT_CHECK_INTERVAL_NS: Final = 30 * 10**9
DEFAULT_CHECK_RETRIES: Final = 3
