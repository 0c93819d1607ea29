"""Measures service networking over its floors and beside Docker Swarm's own overlay, all in one run.

Prints one JSON document to standard output, and progress and a table to standard error. Timings on shared machines
are noisy, so what counts are the ratios, each within a round, and with --repeat their medians.
"""

import argparse
import sys
from collections.abc import Callable, Container, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from netbench.found import bench_found  # noqa: E402 - the folders above are not packages
from netbench.paths import bench_paths  # noqa: E402
from netbench.plain import bench_plain  # noqa: E402
from netbench.programming import bench_programming, bench_published  # noqa: E402
from netbench.queries import bench_queries  # noqa: E402
from netbench.rates import bench_rates  # noqa: E402
from netbench.report import Comparison, Spread, publish_figures, table  # noqa: E402
from netbench.rig import TwoHosts, rig  # noqa: E402
from netbench.transports import bench_transports, transport_rows  # noqa: E402
from netbench.work import bench_work  # noqa: E402
from servicebench.systems import Systems, both_systems  # noqa: E402
from storebench.figures import log, some_of  # noqa: E402
from storebench.run import reporting  # noqa: E402

Figures = Sequence[Comparison | Spread]
#: Parts that are measured on hosts made of namespaces, and parts that need two labs.
ON_RIG: dict[str, Callable[[TwoHosts, int], Figures]] = {
    "rates": bench_rates,
    "programming": bench_programming,
    "published": bench_published,
}
ON_LABS: dict[str, Callable[[Systems, int], Figures]] = {
    # First: once a host has had routing rules, its kernel takes the slower way to every route.
    "plain": bench_plain,
    "paths": bench_paths,
    "work": bench_work,
    "names": bench_found,
    "queries": bench_queries,
}
PARTS = (*ON_RIG, "transports", *ON_LABS)
HOSTS = 3


def main() -> None:
    """Measures everything on hosts of its own and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repeat", type=int, default=3, help="rounds of each comparison [3]")
    parser.add_argument("--only", type=some_of(PARTS), default=PARTS, help=f"some of {','.join(PARTS)}")
    args = parser.parse_args()
    with reporting(table) as (figures, _results):
        measure(args.only, args.repeat, figures)


def measure(parts: Container[str], repeat: int, figures: list[Comparison | Spread]) -> None:
    """Measures part by part. Publishes each part's table, and adds the part's figures to ``figures``."""

    def record(part: str, found: Figures, rows: list[list[str]] | None = None) -> None:
        figures.extend(found)
        publish_figures(f"network-{part}", found, rows)

    for name, on_rig in ON_RIG.items():
        if name in parts:
            log(f"measuring: {name}")
            with rig() as hosts:
                record(name, on_rig(hosts, repeat))
    if "transports" in parts:
        log("measuring: transports")
        transports = list(bench_transports(repeat))
        record("transports", transports, transport_rows(transports))
    if not any(name in parts for name in ON_LABS):
        return
    with both_systems(HOSTS, outside=1, prefixes=("bnet", "bnsw")) as systems:
        for name, on_labs in ON_LABS.items():
            if name in parts:
                log(f"measuring: {name}")
                record(name, on_labs(systems, repeat))


if __name__ == "__main__":
    main()
