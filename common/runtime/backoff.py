"""Exponential backoff between the retries of a failing operation."""


class Backoff:
    """Gives the delays between retries, which double from ``first_s`` to at most ``longest_s`` until they are
    reset.
    """

    def __init__(self, first_s: float, longest_s: float) -> None:
        self._first_s = first_s
        self._longest_s = longest_s
        self._next_s = first_s

    def next_s(self) -> float:
        """Returns the delay before the next retry, and doubles the following delay up to the limit."""
        wait_s = self._next_s
        self._next_s = min(wait_s * 2, self._longest_s)
        return wait_s

    def reset(self) -> None:
        """Returns to the shortest delay. Call it after a success."""
        self._next_s = self._first_s
