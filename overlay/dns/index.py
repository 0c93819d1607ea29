"""Keeps the resolver's index of names up to date, also while the names of some objects cannot be indexed."""

from pyswarm.common.runtime.failures import FAILURES, Containment
from pyswarm.overlay.dns.answers import ClusterNames
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.shares import StateSplitter

_PART = "overlay.name-index"


class NameIndex:
    """The index of the cluster's names. If a whole state cannot be indexed, the last good state stays."""

    def __init__(self) -> None:
        self._names = ClusterNames()
        self._containment = PlanContainment(_PART, StateSplitter())
        self._followed: OverlayState | None = None
        #: When to try again after a whole state could not be indexed.
        self._retry_at_s: float | None = None

    @property
    def is_retry_due(self) -> bool:
        """Whether indexing has failed, and the next call of `of` tries again."""
        if self._retry_at_s is not None:
            return FAILURES.monotonic() >= self._retry_at_s
        return self._containment.is_retry_due

    def of(self, state: OverlayState) -> ClusterNames:
        """Returns the index, after updating it to ``state``."""
        if state is not self._followed or self.is_retry_due:
            self._followed, self._retry_at_s = state, None
            with Containment(_PART, None) as attempt:
                self._containment.plan(state, self._follow)
            if attempt.failure is not None:
                self._retry_at_s = attempt.failure.last_s + attempt.failure.pause_s
                self._follow(self._containment.last_good or OverlayState())
        return self._names

    def _follow(self, state: OverlayState) -> None:
        try:
            self._names.follow(state)
        except BaseException:
            self._names = ClusterNames()  # The index may be half updated.
            raise
