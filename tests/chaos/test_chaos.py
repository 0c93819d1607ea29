"""A short session; ``make chaos`` runs longer ones."""

import pytest
from chaos.session import LEAST_INCIDENTS, run_session
from support.lab import Lab

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.mark.timeout(900)
def test_no_acknowledged_write_is_lost_while_managers_die_freeze_and_are_cut_off() -> None:
    with Lab("cht") as lab:
        report = run_session(lab, seed=7, seconds=40.0, writers=8)
    assert report.wrong == []
    assert len(report.held) == 3
    assert len(set(report.held.values())) == 1
    assert report.acknowledged > 500, report.answers
    assert len(report.incidents) >= LEAST_INCIDENTS
