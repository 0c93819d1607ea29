"""Slow hosts keep their tasks, and lost ones lose them in time."""

from collections import Counter

import pytest

from sim.hosts import Hosts


@pytest.mark.timeout(900)  # also in a run of the mutants, which allows a test one minute
def test_a_host_that_keeps_answering_loses_no_task_within_the_limit() -> None:
    counts = Counter[str]()
    for seed in range(8):
        print(f"seed {seed}")
        hosts = Hosts(seed)
        hosts.run()
        counts += hosts.counts
    assert len(counts) == 3, f"some limit was never reached: {counts}"


@pytest.mark.seeds(new_for_s=60)
def test_hosts_keep_and_lose_their_tasks_in_time(seed: int) -> None:
    Hosts(seed).run()
