"""What clients read from the reason for which a task was stopped."""

from typing import Final

#: Begins the reason of a task that ended and stays in its slot as it is.
NOT_RESTARTED: Final = "not restarted: "
