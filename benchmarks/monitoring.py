"""Measures the dashboard, the status and the metrics: on a real host, and on a manager with simulated nodes.

Prints one JSON document to standard output, and progress and a table to standard error.
"""

import argparse
import os
import sys
from pathlib import Path
from typing import Any

import uvloop

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from monitorbench import host, manager, pages, simulated  # noqa: E402 - the folders above are not packages
from monitorbench.swarm import large_swarm  # noqa: E402
from netbench.report import publish_figures, table  # noqa: E402
from storebench.figures import log, some_of  # noqa: E402
from storebench.run import reporting  # noqa: E402
from support.cluster import Cluster  # noqa: E402

OF_A_HOST = {"failure": host.bench_failure, "usage": host.bench_usage}
#: Those that leave failed tasks behind come last.
OF_A_SWARM = {
    "idle": manager.bench_idle,
    "scrape": manager.bench_scrape,
    "views": pages.bench_views,
    "dashboards": manager.bench_dashboards,
    "memory": pages.bench_memory,
}
PARTS = (*OF_A_HOST, *OF_A_SWARM)


def main() -> None:
    """Measures everything on labs of its own and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", type=some_of(PARTS), default=PARTS, help=f"some of {','.join(PARTS)}")
    parser.add_argument("--repeat", type=int, default=5, help="rounds of each measurement [5]")
    parser.add_argument("--nodes", type=int, default=1_000, help="simulated nodes, with ten tasks each [1000]")
    args = parser.parse_args()
    if args.repeat < 1 or args.nodes < 20:
        parser.error("it takes at least 1 round and 20 nodes")

    def measure(parts: dict[str, Any], subject: object) -> None:
        for name in (name for name in parts if name in args.only):
            log(f"measuring: {name}")
            found = parts[name](subject, args.repeat)
            figures.extend(found)
            results[f"{name}_load_average"] = round(os.getloadavg()[0], 1)
            publish_figures(f"monitoring-{name}", found)

    with reporting(table) as (figures, results):
        if OF_A_HOST.keys() & args.only:
            with Cluster.on_a_new_lab("bmon", hosts=1, managers=1) as cluster:
                measure(OF_A_HOST, cluster)
        if OF_A_SWARM.keys() & args.only:
            with large_swarm(args.nodes) as swarm:
                measure(OF_A_SWARM, swarm)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["nodes", addr, token, root, count]:
            uvloop.run(simulated.run(addr, token, Path(root), int(count)))
        case _:
            main()
