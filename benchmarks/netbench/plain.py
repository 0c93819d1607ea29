"""Measures the overlay beside Swarm's while neither system publishes a port."""

from dataclasses import replace

from servicebench.systems import Systems

from netbench.paths import measure_paths
from netbench.report import Comparison
from netbench.ways import open_plain_ways
from netbench.work import measure_work


def bench_plain(systems: Systems, repeat: int) -> list[Comparison]:
    """Measures throughput, latency and the processor's work between two containers."""
    with open_plain_ways(systems) as ways:
        figures = [*measure_paths(ways, repeat), *measure_work(ways, repeat)]
    return [replace(figure, what=f"nothing published, {figure.what}") for figure in figures]
