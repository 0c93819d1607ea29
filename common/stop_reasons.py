"""What clients read from the reason for which a task was stopped."""

from typing import Final

#: Begins the reason of a task that ended and stays in its slot as it is.
NOT_RESTARTED: Final = "not restarted: "
#: How the error of a task begins that an operation on its volume keeps from starting.
HELD = "waiting for the "
