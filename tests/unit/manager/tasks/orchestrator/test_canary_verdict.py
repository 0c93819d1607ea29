"""The verdict on the requests of canaries, for seeded random traffic."""

import random
from collections.abc import Callable

import pytest

from pyswarm.common.types.usage import STEP_S, STEPS, ServedRequests
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison

#: Returns the shares of errors of the canary and of the stable replicas in a step.
Shares = Callable[[int], tuple[float, float]]


def failed_after_s(
    chance: random.Random, shares: Shares, *, replicas: int = 3, per_second: int = 3, steps: int = STEPS
) -> int | None:
    """Returns after how many seconds a release with one canary is failed, or None. It looks after every step."""
    comparison, requests = Comparison(), per_second * STEP_S
    for step in range(steps):
        to_canary = chance.binomialvariate(requests, 1 / replicas)
        canary, stable = (
            ServedRequests(total, chance.binomialvariate(total, share))
            for total, share in zip((to_canary, requests - to_canary), shares(step), strict=True)
        )
        comparison = comparison.with_step(step, canary, stable)
        if comparison.is_clearly_worse:
            return (step + 1) * STEP_S
    return None


def test_at_most_one_of_1000_equal_releases_is_failed_in_an_hour() -> None:
    chance = random.Random(1)
    verdicts = [
        failed_after_s(
            chance,
            lambda _: (0.05, 0.05),
            replicas=chance.choice([2, 3, 10]),
            per_second=chance.choice([1, 3, 100]),
        )
        for _ in range(1000)
    ]
    assert verdicts.count(None) >= 999


@pytest.mark.parametrize("replicas", [2, 3, 4])
def test_three_errors_in_ten_fail_a_canary_in_90_seconds_at_three_requests_a_second(replicas: int) -> None:
    chance = random.Random(replicas)
    verdicts = [failed_after_s(chance, lambda _: (0.3, 0), replicas=replicas, steps=6) for _ in range(300)]
    assert verdicts.count(None) <= 3


def test_an_hour_without_a_difference_does_not_hide_a_later_fault() -> None:
    after_s = failed_after_s(random.Random(1), lambda step: (0.05 if step < STEPS else 0.5, 0.05), steps=2 * STEPS)
    assert after_s is not None
    assert 3600 < after_s <= 3600 + 180


@pytest.mark.parametrize(
    "shares",
    [
        lambda step: (0.9, 0.9) if step % 40 < 10 else (0, 0),
        lambda step: (1, 0) if step == 0 else (0, 0),
        lambda _: (0.005, 0),
        lambda _: (0.22, 0.2),
        lambda _: (0, 0.5),
    ],
    ids=["shared outages", "one bad step", "half a percent", "a little worse", "better"],
)
def test_what_fails_no_release_even_with_much_traffic(shares: Shares) -> None:
    assert failed_after_s(random.Random(1), shares, per_second=2000) is None


def test_without_requests_to_stable_replicas_there_is_no_verdict() -> None:
    assert failed_after_s(random.Random(1), lambda _: (1, 0), replicas=1) is None


def test_latency_is_shown_and_fails_nothing() -> None:
    slow, fast = ServedRequests.of(100, 0, {3: 90, 4321: 5, 9000: 5}), ServedRequests.of(100, 0, {3: 100})
    comparison = Comparison()
    for step in range(10):
        comparison = comparison.with_step(step, slow, fast)
    assert (comparison.canary.p95_ms, comparison.stable.p95_ms, ServedRequests().p95_ms) == (4300, 3, None)
    assert not comparison.is_clearly_worse
