"""Lets a reconciler count a repair whose first attempt has failed. Pure."""

from typing import Generic, TypeVar

T = TypeVar("T")


class Unrepaired(Generic[T]):
    """Remembers the state that a failed attempt was to restore in the kernel, until an attempt succeeds.

    After a failure, a reconciler no longer knows which state is applied. Without this record, it would take the
    next attempt for a new change, and report no repair.
    """

    def __init__(self) -> None:
        self._state: T | None = None

    def baseline(self, applied: T | None) -> T | None:
        """Returns the state from which a difference in the kernel counts as damage, or None if there is none.
        ``applied`` is the state that is known to be applied.
        """
        return self._state if applied is None else applied

    def note_failure(self, applied: T | None, want: T) -> None:
        """Records that the change from ``applied`` to ``want`` was not completed. Only a repair is remembered, as
        what a half-applied change has left cannot be told from damage by another program.
        """
        self._state = want if self.baseline(applied) == want else None

    def clear(self) -> None:
        """Records that an attempt has succeeded."""
        self._state = None
