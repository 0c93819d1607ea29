"""Adds up the nodes' counts of the requests to canaries and to stable replicas. Pure."""

from collections.abc import Iterable, Mapping

from pyswarm.common.types import Service
from pyswarm.common.types.usage import STEP_S, ServedRequests
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison, version_keys

#: For how many steps in a row missing counts are awaited, so that one faulty node cannot stop all promotions.
_MAX_AWAITED_STEPS = 2 * 60 // STEP_S


class CanaryLedger:
    """Holds the comparison of the two versions of each service with canaries."""

    def __init__(self) -> None:
        #: The counts that no comparison has yet, by the key of their version and by step.
        self._pending: dict[str, dict[int, ServedRequests]] = {}
        #: The comparisons by the keys of their versions. None until the nodes have been asked.
        self._comparisons: dict[tuple[str, str], Comparison] | None = None
        #: For how many steps in a row some node has not sent its counts.
        self._incomplete_steps = 0

    def add(self, step: int, versions: Mapping[str, ServedRequests]) -> None:
        """Adds one node's counts of a step."""
        for key, served in versions.items():
            by_step = self._pending.setdefault(key, {})
            by_step[step] = by_step.get(step, ServedRequests()) + served

    def complete(self, services: Iterable[Service], *, lacks_nodes: bool) -> None:
        """Moves the added counts into the comparisons, and forgets the updates that no longer have canaries.
        ``lacks_nodes`` says that a node which is not down has not sent its counts.
        """
        self._incomplete_steps = self._incomplete_steps + 1 if lacks_nodes else 0
        earlier, self._comparisons = self._comparisons or {}, {}
        pending, self._pending = self._pending, {}
        for keys in (version_keys(service) for service in services if service.canaries is not None):
            comparison = earlier.get(keys, Comparison())
            canary, stable = (pending.get(key, {}) for key in keys)
            for step in sorted(canary.keys() | stable.keys()):
                comparison = comparison.with_step(
                    step, canary.get(step, ServedRequests()), stable.get(step, ServedRequests())
                )
            self._comparisons[keys] = comparison

    def comparison_of(self, service: Service) -> Comparison | None:
        """Returns the requests of the versions of a service with canaries, or None before the nodes' answers."""
        if self._comparisons is None:
            return None
        awaits_counts = bool(service.endpoint.domains) and 0 < self._incomplete_steps <= _MAX_AWAITED_STEPS
        return self._comparisons.get(version_keys(service), Comparison())._replace(awaits_counts=awaits_counts)
