"""How long the start of a task may take. Agents and managers must agree on these times. Pure."""

from datetime import timedelta
from typing import Final

#: After this time a task without a health check counts as running although it does not listen on its ports,
#: because a port may be wrong or unused.
LISTEN_TIMEOUT_S: Final = 60.0
#: How long a task may take to get its image, wait for other services and become ready, before that is a problem.
START_GRACE: Final = timedelta(minutes=5)
