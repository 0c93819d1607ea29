"""Decides from the proxies' requests whether canaries are clearly worse than the stable replicas. Pure.

- The versions are compared in each step of 15 seconds by itself, so a fault that both share is no evidence. A step
  in which a version has had no request says nothing.
- If the versions are alike, each 5xx response of a step falls on the canaries with their share of the requests.
  The *evidence* is the likelihood ratio of canaries that fail more often, multiplied over the steps.
- The leader looks after every step, so the test is sequential: by Ville's inequality, the evidence against equal
  versions ever reaches ``_PROOF`` with a probability of at most 1 / ``_PROOF``. That holds for an hour in which
  every step has errors, and each further hour adds half as much.
- No single step is proof, as a host may be lost or a replica may start in the middle of it.
- A difference below ``_MIN_EXCESS`` in the last five minutes fails nothing, however certain it is.
- Latency fails nothing.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.types import Service
from pyswarm.common.types.usage import STEP_S, STEPS, ServedRequests
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.orchestrator.dirty import is_clean

#: How many times as often the canaries are suspected to fail. The evidence is the mean for these suspicions.
_ODDS_RATIOS = (3.0, 30.0)
_PROOF = 10_000.0
#: Half of the suspicion is that the canaries are worse from their start. The other half is spread over the steps
#: of an hour, so that a long good time does not hide a later fault.
_FIRST_WEIGHT, _LATER_WEIGHT = 0.5, 0.5 / STEPS
_MAX_STEP_FACTOR = 500.0
_MIN_EXCESS = 0.01
_RECENT_STEPS = 5 * 60 // STEP_S


class StepCounts(NamedTuple):
    """The requests and the 5xx responses of both versions in one step."""

    step: int
    canary_total: int
    canary_errors: int
    stable_total: int
    stable_errors: int


class Comparison(NamedTuple):
    """The requests that the two versions of a service have had since its canaries got their version."""

    canary: ServedRequests = ServedRequests()
    stable: ServedRequests = ServedRequests()
    #: The evidence for each of ``_ODDS_RATIOS``.
    evidence: tuple[float, ...] = (_FIRST_WEIGHT,) * len(_ODDS_RATIOS)
    #: The steps of the last five minutes in which both versions had requests.
    recent: tuple[StepCounts, ...] = ()
    #: Whether a node still has to send its counts, which may yet fail the canaries.
    awaits_counts: bool = False

    def with_step(self, step: int, canary: ServedRequests, stable: ServedRequests) -> "Comparison":
        """Returns the comparison with the requests of a further step."""
        counts = StepCounts(step, canary.total, canary.errors, stable.total, stable.errors)
        recent = tuple(earlier for earlier in self.recent if earlier.step > step - _RECENT_STEPS)
        evidence = self.evidence
        if canary.total and stable.total:
            recent += (counts,)
            if canary.errors or stable.errors:
                evidence = tuple(
                    min((earlier + _LATER_WEIGHT) * _likelihood_ratio(counts, ratio), _PROOF * _MAX_STEP_FACTOR)
                    for earlier, ratio in zip(evidence, _ODDS_RATIOS, strict=True)
                )
        return Comparison(self.canary + canary, self.stable + stable, evidence, recent)

    @property
    def is_clearly_worse(self) -> bool:
        """Whether the canaries have failed."""
        if not self.recent or sum(self.evidence) / len(self.evidence) < _PROOF:
            return False
        _, canary_total, canary_errors, stable_total, stable_errors = map(sum, zip(*self.recent, strict=True))
        return bool(canary_errors / canary_total - stable_errors / stable_total >= _MIN_EXCESS)

    @property
    def text(self) -> str:
        """The figures, as the cause of a failed update."""
        return (
            f"the canaries answered {self.canary.errors} of {self.canary.total} requests with a 5xx status, "
            f"and the stable replicas {self.stable.errors} of {self.stable.total}"
        )


#: Returns the requests of the versions of a service with canaries, or None while they are not known.
ComparisonOf = Callable[[Service], Comparison | None]


def _likelihood_ratio(counts: StepCounts, odds_ratio: float) -> float:
    """Returns how much likelier the step's errors are with canaries that fail ``odds_ratio`` times as often than
    with equal versions, but at most ``_MAX_STEP_FACTOR``.
    """
    share = counts.canary_total / (counts.canary_total + counts.stable_total)
    errors = counts.canary_errors + counts.stable_errors
    logarithm = counts.canary_errors * math.log(odds_ratio) - errors * math.log(1 - share + share * odds_ratio)
    return math.exp(min(logarithm, math.log(_MAX_STEP_FACTOR)))


def version_keys(service: Service) -> tuple[str, str]:
    """Returns the keys under which the nodes count the requests of the service's canaries and stable replicas.
    The keys change when the canaries are replaced by an update, so that the new canaries are judged afresh.
    """
    update = f"{service.id}/{service.spec_version}"
    return f"{update}/canary", f"{update}/stable"


def versions_of_tasks(view: View) -> dict[str, str]:
    """Returns the key of the version for each task whose requests are compared, by the task's ID."""
    keys = {}
    for service in view.services.values():
        if service.canaries is None or not service.endpoint.domains:
            continue
        versions, (canary_key, stable_key) = versions_of(service), version_keys(service)
        for task in view.tasks.by_service(service.id):
            if is_clean(versions.for_slot(task.slot_key), task, view.nodes.get(task.node_id)):
                keys[task.id] = canary_key if is_canary(service, task.slot_key) else stable_key
    return keys
