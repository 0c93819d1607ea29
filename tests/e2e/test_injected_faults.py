"""A short round of injected faults. ``make inject`` and ``make test-long PART=inject`` run longer rounds."""

import pytest
from injection.calm import run_calm_round
from injection.round import run_round

pytestmark = pytest.mark.e2e


@pytest.mark.timeout(1500)
def test_the_swarm_converges_after_two_minutes_of_faults() -> None:
    run_round("inj", seed=2, seconds=120)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_status_has_no_error_in_a_calm_round() -> None:
    run_calm_round("calm")
