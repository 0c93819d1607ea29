"""How long a control loop waits before it handles the next batch of changes. The caller passes the time."""


class Pace:
    """Computes the pauses of a control loop, so that the loop reacts at once while there is little to do, and
    takes a limited share of the time while there is much.

    Each second of work adds a debt of ``busy_factor`` seconds of rest, which passing time reduces. Up to
    ``credit_s`` of debt causes no pause beyond ``debounce_s``, so that a change after a quiet moment is not
    delayed by the work before. The loop waits for the debt beyond that, at most for ``max_pause_s``. So in the
    long run, work takes at most one part in ``1 + busy_factor`` of the time, unless single batches need a longer
    rest than ``max_pause_s``.
    """

    def __init__(self, *, debounce_s: float, busy_factor: float, credit_s: float, max_pause_s: float) -> None:
        self._debounce_s = debounce_s
        self._busy_factor = busy_factor
        self._credit_s = credit_s
        self._max_pause_s = max_pause_s
        self._debt_s = 0.0
        self._at_s = 0.0

    def worked(self, began_s: float, now_s: float) -> None:
        """Records that the loop has worked from ``began_s`` to ``now_s``, which lengthens its next pause. Both
        times are of one monotonic clock.
        """
        left_s = max(self._debt_s - max(began_s - self._at_s, 0.0), 0.0)
        # Debt beyond the longest pause is dropped, so that it does not delay later changes.
        self._debt_s = min(left_s + self._busy_factor * (now_s - began_s), self._credit_s + self._max_pause_s)
        self._at_s = now_s

    def pause_s(self, now_s: float) -> float:
        """Returns how long the loop should wait before its next work. That is at least the debounce time, so that
        changes that come together are handled together.
        """
        owed_s = self._debt_s - max(now_s - self._at_s, 0.0) - self._credit_s
        return max(self._debounce_s, min(owed_s, self._max_pause_s))
