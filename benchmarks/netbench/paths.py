"""Measures throughput and latency of every network path to a task, compared with those between the hosts
themselves.
"""

from collections import defaultdict, deque

from servicebench.systems import Systems
from storebench.figures import log
from traffic import Way, latency_us, throughput_gbps

from netbench.report import Comparison
from netbench.ways import Samples, compared, open_ways

SECONDS = 2
#: The cores on which client and server run.
CORES = {"two cores": ("0", "1"), "one core": ("0", "0")}
STREAMS = (1, 4)
#: The aims by number of streams, as a share of the host's own throughput, with each end on a core of its own.
THROUGHPUT_AIMS = {1: 0.6, 4: 0.8}


def bench_paths(systems: Systems, repeat: int) -> list[Comparison]:
    """Measures throughput and latency to a task on h2: from a container on h1 and, by published ports, from
    outside.
    """
    with open_ways(systems) as ways:
        return measure_paths(ways, repeat)


def measure_paths(ways: dict[str, Way], repeat: int) -> list[Comparison]:
    """Measures throughput and latency of each network path in ``ways``, in turn, on one core and on two."""
    throughput: dict[tuple[int, str], Samples] = {
        (streams, cores): defaultdict(list) for cores in CORES for streams in STREAMS
    }
    latency: dict[str, Samples] = {cores: defaultdict(list) for cores in CORES}
    for number in range(repeat):
        order = deque(ways.items())
        order.rotate(number)
        for (streams, cores), samples in throughput.items():
            for name, way in order:
                samples[name].append(throughput_gbps(way, streams, CORES[cores], SECONDS))
                log(f"throughput {number}, {streams} streams, {cores}, {name}: {samples[name][-1]:.2f} Gbit/s")
        for cores, samples in latency.items():
            for name, way in order:
                samples[name].append(latency_us(way, CORES[cores]))
                log(f"latency {number}, {cores}, {name}: {samples[name][-1]:.1f} us")
    figures = [
        compared(f"throughput, {streams} streams, {cores}", "Gbit/s", samples, _aim(streams, cores))
        for (streams, cores), samples in throughput.items()
    ]
    return figures + [compared(f"latency, {cores}", "us", samples) for cores, samples in latency.items()]


def _aim(streams: int, cores: str) -> float | None:
    return THROUGHPUT_AIMS[streams] if cores == "two cores" else None
