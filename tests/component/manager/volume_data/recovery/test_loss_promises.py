"""What ``node failover --dry-run`` promises on a drawn swarm is what happens when that host is lost.

The client, the gateway and the leader are real. A failure prints all commands with their output.
"""

from pathlib import Path

import pytest
from support.simulated.loss import losing

pytestmark = pytest.mark.slow


@pytest.mark.seeds(quick=8, new_for_s=60)
def test_the_plan_comes_true(tmp_path: Path, seed: int) -> None:
    with losing(tmp_path, seed) as loss:
        loss.deploy()
        loss.leave_strays()
        for _ in range(2):
            loss.work()
            loss.lose_host()
            loss.fail_over()
            loss.bring_back()


@pytest.mark.seeds(quick=4, new_for_s=60)
def test_each_remedy_helps(tmp_path: Path, seed: int) -> None:
    with losing(tmp_path, seed) as loss:
        loss.deploy()
        loss.work()
        loss.leave_strays()
        loss.recover_by_remedies()
