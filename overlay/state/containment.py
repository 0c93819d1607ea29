"""Keeps one object from stopping a planner, which is a function that plans for all objects at once.

- The planner gets its whole input. Only if it raises is the input split into one share for each object.
- The planner first has to work with an ordinary sample object. If it does not, no object is to blame.
- The shares are then added to an empty input, by bisection, to find those with which the planner raises.
- Each such share is replaced by the first of its substitutes with which the planner works, and is recorded as a
  failure of its object.
- The planner's error is raised, and so nothing is applied, if no object explains the error, if an object has no
  substitute that works, or if too many objects fail.

See docs/design/supervision.md.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Generic, Protocol, TypeVar

from pyswarm.common.runtime.failures import FAILURES, LONGEST_PAUSE_S
from pyswarm.common.types.failures import MAX_FAILURES, FailedObject

Whole = TypeVar("Whole")
Share = TypeVar("Share")
Plan = TypeVar("Plan")

#: Planners do no I/O, so these errors are the host's. They may be gone at the next attempt, and blame no object.
_OF_THE_HOST = (MemoryError, OSError)
_SAMPLE = FailedObject("service", "sample")


class Splitter(Protocol[Whole, Share]):
    """Knows which share of a planner's input belongs to which object."""

    def split(self, whole: Whole) -> dict[FailedObject, Share]:
        """Returns each object's share of ``whole``."""

    def join(self, whole: Whole, shares: Mapping[FailedObject, Share]) -> Whole:
        """Returns ``whole`` with ``shares`` in place of all of its own shares."""

    def sample(self, whole: Whole) -> Share:
        """Returns the share of a made-up ordinary service, with which every planner should work."""

    def rank(self, key: FailedObject) -> int:
        """Returns a number for an object. Of two objects that fail only together, the higher is the culprit."""

    def substitutes(
        self, culprit: FailedObject, wanted: Mapping[FailedObject, Share], last_good: Mapping[FailedObject, Share]
    ) -> Iterator[Share]:
        """Yields what may stand in for the culprit's share in ``wanted``, the best first. ``last_good`` has the
        shares with which the planner has last worked.
        """


class PlanContainment(Generic[Whole, Share]):
    """Runs one planner, and remembers the last input with which it has worked. ``part`` is the name under which
    failures are recorded. It is for one thread at a time.
    """

    def __init__(self, part: str, splitter: Splitter[Whole, Share]) -> None:
        self._part = part
        self._splitter = splitter
        self._planned_at_s = 0.0
        #: The input of the last plan, with its substitutes; None before the first plan.
        self.last_good: Whole | None = None
        #: The substitutes in ``last_good``.
        self.substituted: Mapping[FailedObject, Share] = {}

    @property
    def is_retry_due(self) -> bool:
        """Whether an object fails, and it is time to plan again although nothing has changed."""
        return bool(self.substituted) and FAILURES.monotonic() - self._planned_at_s >= LONGEST_PAUSE_S

    def plan(self, whole: Whole, planner: Callable[[Whole], Plan], *, is_partial: bool = False) -> Plan:
        """Returns what ``planner`` returns for ``whole``, in which the objects that fail have substitutes.

        The planner may be called many times, so it must change nothing but its own caches. Its last call is the
        one whose result is returned. ``is_partial`` says that it does only some of the usual planning, so that its
        success proves nothing and is not remembered.
        """
        self._planned_at_s = FAILURES.monotonic()
        substituted: dict[FailedObject, Share] = {}
        try:
            plan = planner(whole)
        except _OF_THE_HOST:
            raise
        except Exception:
            search = _Search(self._splitter, whole, self.last_good, planner)
            if not search.run():
                raise
            whole = self._splitter.join(whole, search.accepted)
            plan = planner(whole)
            for culprit, error in search.errors.items():
                FAILURES.report(self._part, error, culprit)
                substituted[culprit] = search.accepted[culprit]
        if not is_partial:
            for recovered in self.substituted.keys() - substituted.keys():
                FAILURES.succeeded(self._part, recovered)
            self.last_good, self.substituted = whole, substituted
        return plan


class _Search(Generic[Whole, Share]):
    """One search for the objects with which a planner raises, and for their substitutes."""

    def __init__(
        self,
        splitter: Splitter[Whole, Share],
        whole: Whole,
        last_good: Whole | None,
        planner: Callable[[Whole], object],
    ) -> None:
        self._splitter = splitter
        self._whole = whole
        self._planner = planner
        self._wanted = splitter.split(whole)
        self._last_good = {} if last_good is None else splitter.split(last_good)
        #: The shares and substitutes with which the planner works.
        self.accepted: dict[FailedObject, Share] = {}
        #: The planner's error for each culprit.
        self.errors: dict[FailedObject, Exception] = {}

    def run(self) -> bool:
        """Searches, and returns whether there are culprits and each has a substitute."""
        if self._accept({_SAMPLE: self._splitter.sample(self._whole)}) is not None:
            return False
        self.accepted = {}
        # Of two objects that fail only together, the later is the culprit. So the changed objects come last.
        groups: dict[tuple[bool, int], list[FailedObject]] = {}
        for key, share in self._wanted.items():
            groups.setdefault((share != self._last_good.get(key), self._splitter.rank(key)), []).append(key)
        return all(self._add(groups[order]) for order in sorted(groups)) and bool(self.errors)

    def _add(self, group: Sequence[FailedObject]) -> bool:
        """Accepts the share or a substitute of each object of the group. Returns False if that is impossible."""
        error = self._accept({key: self._wanted[key] for key in group})
        if error is None:
            return True
        if middle := len(group) // 2:
            return self._add(group[:middle]) and self._add(group[middle:])
        [culprit] = group
        self.errors[culprit] = error
        if len(self.errors) > MAX_FAILURES:
            return False  # The search would take long, and a host could not report them all.
        substitutes = self._splitter.substitutes(culprit, self._wanted, self._last_good)
        return any(self._accept({culprit: substitute}) is None for substitute in substitutes)

    def _accept(self, shares: Mapping[FailedObject, Share]) -> Exception | None:
        """Accepts ``shares`` too if the planner works with them, and otherwise returns the planner's error."""
        trial = {**self.accepted, **shares}
        whole = self._splitter.join(self._whole, trial)
        try:
            self._planner(whole)
        except _OF_THE_HOST:
            raise
        except Exception as exc:  # noqa: BLE001 - the caller reports it
            return exc
        self.accepted = trial
        return None
