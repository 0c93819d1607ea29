"""Runs simulated clusters, and checks that the simulation notices errors."""

import math
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from sim.linearizable import Operation, is_linearizable
from sim.world import World

pytestmark = pytest.mark.slow

#: How many lines of a failing seed's transcript are shown. The whole transcript goes to a file.
_SHOWN_LINES = 60


def simulate(seed: int, folder: Path) -> Counter[str]:
    """Runs a seed, and returns how often each kind of event has happened. Fails at a violation."""
    report = World(seed).run()
    if report.violations:
        (path := folder / "transcript.txt").write_text("\n".join(report.transcript) + "\n")
        lines = [f"seed {seed}: {report.violations[0]}", *report.transcript[-_SHOWN_LINES:], f"All lines: {path}"]
        pytest.fail("\n".join(lines), pytrace=False)
    return report.counts


@pytest.mark.timeout(900)  # also in a run of the mutants, which allows a test one minute
def test_fifty_clusters_meet_the_rare_faults_and_lose_nothing(tmp_path: Path) -> None:
    counts = sum((simulate(seed, tmp_path) for seed in range(1, 51)), Counter[str]())
    rare = ("put back disks refused", "folders emptied", "members replaced")
    for what in (*rare, "timeouts lengthened", "timeouts shortened"):
        assert counts[what], f"never: {what}"


@pytest.mark.seeds(new_for_s=300)
def test_a_simulated_cluster_loses_nothing(tmp_path: Path, seed: int) -> None:
    simulate(seed, tmp_path)


@pytest.mark.long
def test_the_same_seed_gives_the_same_run_in_any_process() -> None:
    digests = [World(seed).run().digest for seed in range(7, 13)]
    program = "from sim.world import World; print([World(seed).run().digest for seed in range(12, 6, -1)])"
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1]), "PYTHONHASHSEED": "random"}
    output = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert len(set(digests)) == len(digests)
    assert output.strip() == str(digests[::-1])


def read(value: str | None, invoked_at: float, returned_at: float) -> Operation:
    return Operation("read", value, invoked_at, returned_at)


def write(value: str, invoked_at: float, returned_at: float = math.inf, before: str | None = "?") -> Operation:
    return Operation("write", value, invoked_at, returned_at, before)


@pytest.mark.parametrize(
    "history",
    [
        [],
        [read(None, 0, 1), write("a", 2, 3), read("a", 4, 5)],
        [write("a", 0, 9), read(None, 1, 2), read("a", 3, 4)],
        [write("a", 0, 5), write("b", 1, 6), read("a", 7, 8)],
        [write("a", 0, 1, None), write("b", 2, 3, "a"), read("b", 4, 5)],
        [write("a", 0), read(None, 5, 6), read("a", 90, 91)],
        [write("a", 0), read(None, 5, 6)],
        [write("a", 0, 1), write("b", 2), write("c", 3, 4, "b"), read("c", 5, 6)],
    ],
)
def test_possible_histories_are_accepted_as_linearizable(history: list[Operation]) -> None:
    assert is_linearizable(history)


@pytest.mark.parametrize(
    "history",
    [
        [write("a", 0, 1), read(None, 2, 3)],
        [write("a", 0, 9), read("a", 1, 2), read(None, 3, 4)],
        [write("a", 0, 1), write("b", 2, 3), read("a", 4, 5)],
        [write("a", 0, 1, None), write("b", 0, 1, None)],
        [read("a", 0, 1), write("a", 2, 3)],
        [write("a", 5), read("a", 0, 1)],
        [write("a", 0, 1), write("b", 2), read("b", 3, 4), read("a", 5, 6)],
        [write("a", 0, 9), write("b", 0, 9), read("a", 1, 2), read("b", 3, 4), read("a", 5, 6)],
    ],
)
def test_impossible_histories_are_recognized(history: list[Operation]) -> None:
    assert not is_linearizable(history)
