"""The words in a task's status with which its node says why a running container is not ready. Managers and clients
recognize the wait by these words. Pure.
"""

from typing import Final

#: These begin the status's message, and are followed by a port's number and by the check's output.
AWAITS_PORT: Final = "waiting for it to listen on port "
AWAITS_HEALTH: Final = "waiting, as the health check printed "
#: These begin the status's error once the wait takes longer than it should. The task is not stopped for that.
NOT_LISTENING: Final = "does not listen on port "
NOT_HEALTHY: Final = "not healthy yet"


def is_overdue(error: str) -> bool:
    """Returns whether a task's error says that its container runs, and should have been ready by now."""
    return error.startswith((NOT_LISTENING, NOT_HEALTHY))
