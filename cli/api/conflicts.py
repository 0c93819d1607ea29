"""Retries an update that was refused because the object changed after it was read."""

from collections.abc import Callable
from typing import TypeVar

from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.errors import UpdateOutOfSequence

T = TypeVar("T")

_ATTEMPTS = 5


def retry_on_conflict(read_and_update: Callable[[], T]) -> T:
    """Calls ``read_and_update`` and returns its result. Calls it again, a few times at most, if the daemon refuses
    the update because the object was changed after it was read.

    Use it only for a change that is still right whatever else has changed in the object.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return read_and_update()
        except DaemonError as exc:
            if exc.code != UpdateOutOfSequence.code:
                raise
    return read_and_update()
