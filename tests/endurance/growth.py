"""Decides which figures of the calm phase keep growing. Pure."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import NamedTuple, TypeVar

T = TypeVar("T")

#: The values of one moment, by figure and host. A figure's name ends in its unit, unless it is a count.
Sample = Mapping[str, Mapping[str, float]]

#: The settled part of a run is compared in this many periods.
PERIODS = 3
MIN_SAMPLES = 15
#: For how long the swarm keeps saved logs during a run.
SAVED_LOGS_S = 60


class Rule(NamedTuple):
    """What the figures that match ``pattern`` may do."""

    pattern: str
    #: A rise from the first period to the last that means nothing.
    noise: float = 0
    #: Set for what takes longer than a run to reach its bound. Only a value above it is a fault.
    bound: float | None = None


#: The first that matches applies. docs/reference/retention.md has the bounds.
RULES = (
    Rule("log of etcd, MiB", bound=12),
    Rule("log of *", bound=math.inf),  # the journal has them on a real host, and rotates them
    Rule("etcd database, MiB", bound=512),
    Rule("data/etcd, MiB", bound=512 + 4 * 64),
    Rule("timeline, MiB", bound=4),  # each deployment adds to it, and no run has enough of them to fill it
    Rule("timeline lines of *", bound=5),  # a crash loop or a scheduled job adds none after its first
    Rule("age of the oldest saved log, s", bound=SAVED_LOGS_S + 30),
    Rule("stored: operations", bound=200 + 20),  # those that have ended, and those that run
    # The project's five, its last healthy one and one under way, and that of a preview before its removal.
    Rule("stored: deployments", bound=5 + 2 + 1),
    Rule("stored: deployment-files", bound=10),  # the secrets and configs of both, which do not change
    Rule("tasks of the scheduled job", bound=5 + 2),  # its history, a task that runs, and one that is removed
    Rule("scheduled backups of *", bound=3 + 2),  # those that are kept, and those that are about to expire
    Rule("unscheduled backups", noise=6),  # two for each deployment, until the project's history is full
    Rule("volumes/volumes, MiB", bound=2 * 1024),  # the sized volume or its standby, and a preview's
    Rule("data/manager/images, MiB", bound=20 * 1024),
    Rule("data/manager/images files", noise=15),  # a layer of each build of the last 15 minutes
    Rule("saved logs files", noise=30),  # the tasks that were removed in the last minute
    Rule("data/agent files", noise=30),  # it has the saved logs
    Rule("data/agent, MiB", noise=5),  # SQLite's write-ahead log fills up to 4 MiB
    Rule("volumes/backups, MiB", noise=8),  # the ledger's IDs
    Rule("volumes/backups files", noise=20),  # restic merges small packs when there are ten
    Rule("*manager memory, MiB", noise=8),  # events, the audit trail, the timeline and results still fill
    Rule("pyswarmd memory, MiB", noise=8),  # transfers take 10 MiB until the next collection, minutes later
    Rule("dockerd memory, MiB", noise=30),
    Rule("* memory, MiB", noise=4),
    Rule("* threads", noise=4),
    Rule("* open files", noise=6),
    Rule("*, MiB", noise=2),
    Rule("metric series", noise=150),  # a series appears with the first call of its kind
    Rule("*", noise=4),
)
#: The figures of what a task takes with it to another host.
_OF_TASKS = frozenset(
    {"containers", "processes", "mounts", "network devices", "forwarding entries", "iptables rules"}
    | {"nftables rules", "nftables chains and sets", "nftables elements"}
)


def faults(samples: Sequence[Sample], rules: Sequence[Rule] = RULES) -> Iterator[str]:
    """Yields a line for each figure that is above its bound, or has none and keeps growing."""
    for figure, host in sorted({(f, host) for sample in samples for f, hosts in sample.items() for host in hosts}):
        rule = next(rule for rule in rules if fnmatchcase(figure, rule.pattern))
        values = [sample[figure][host] for sample in samples if host in sample.get(figure, {})]
        if rule.bound is not None:
            if max(values) > rule.bound:
                yield f"{figure} on {host} reached {max(values):g}, above its bound of {rule.bound:g}"
        elif len(values) >= MIN_SAMPLES and keeps_growing(lows := _lows(settled(values)), rule.noise):
            by_host = [sample.get(figure, {}) for sample in samples]
            if figure in _OF_TASKS and _has_come_from_other_hosts(by_host, lows[-1] - lows[0]):
                continue
            yield f"{figure} on {host} keeps growing: {', '.join(f'{low:g}' for low in lows)}"


def _has_come_from_other_hosts(by_host: Sequence[Mapping[str, float]], rise: float) -> bool:
    """Returns whether the other hosts have lost most of one host's ``rise``, as when tasks change their host."""
    hosts = {host for values in by_host for host in values}
    totals = [sum(values.values()) for values in by_host if values.keys() == hosts]
    if len(totals) < MIN_SAMPLES:
        return False
    first, *_, last = _lows(settled(totals))
    return last - first < rise / 2


def are_enough(samples: Sequence[Sample]) -> bool:
    """Returns whether one manager has led in enough samples. An election begins new figures for two managers, and
    a figure with too few values is not judged.
    """
    leaders = Counter(host for sample in samples for host in sample.get("leading manager threads", {}))
    return max(leaders.values(), default=0) >= MIN_SAMPLES


def stalled(counts: Sequence[Mapping[str, int]]) -> list[str]:
    """Returns the activities that have not succeeded in the last period. Idle figures would hide a leak."""
    before, last = counts[len(counts) * (PERIODS - 1) // PERIODS], counts[-1]
    return [name for name in last if last[name] == before[name]]


def settled(values: Sequence[T]) -> Sequence[T]:
    """Leaves out the first third of a run, in which caches and histories fill."""
    return values[len(values) // 3 :]


def keeps_growing(lows: Sequence[float], noise: float) -> bool:
    """Whether the rise is more than noise, and each period has a part in it. One step, or a curve that levels off,
    is no leak."""
    rise = lows[-1] - lows[0]
    return rise > noise and all(after - before >= rise / 4 for before, after in pairwise(lows))


def _lows(values: Sequence[float]) -> list[float]:
    """The least value of each period: work in progress raises a figure for a while, but a leak does for good."""
    edges = [len(values) * number // PERIODS for number in range(PERIODS + 1)]
    return [min(values[begin:end]) for begin, end in pairwise(edges)]
