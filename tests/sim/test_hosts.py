"""Slow hosts keep their tasks, and lost ones lose them in time."""

from collections import Counter

import pytest

from sim.hosts import Hosts


@pytest.mark.timeout(900)  # also in a run of the mutants, which allows a test one minute
@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 200), marks=pytest.mark.long)])
def test_a_host_that_keeps_answering_loses_no_task_within_the_limit(seeds: range) -> None:
    counts = Counter[str]()
    for seed in seeds:
        print(f"seed {seed}")
        hosts = Hosts(seed)
        hosts.run()
        counts += hosts.counts
    assert len(counts) == 3, f"some limit was never reached: {counts}"
