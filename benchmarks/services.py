"""Measures services in this checkout, an earlier release and Docker Swarm, on real engines and in one run.

Prints each part's table and samples as soon as the part ends. Timings on shared machines are noisy, so what counts
are the ratios, and with --repeat the medians.
"""

import argparse
import asyncio
import sys
from collections.abc import Callable
from pathlib import Path

import uvloop

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import publish_table  # noqa: E402 - the folders above are not packages
from servicebench import agents  # noqa: E402
from servicebench.certificates import bench_certificates  # noqa: E402
from servicebench.chart import redraw_chart  # noqa: E402
from servicebench.create_remove import bench_create  # noqa: E402
from servicebench.elections import ELECTIONS_PER_ROUND, bench_elections  # noqa: E402
from servicebench.engines import bench_engines  # noqa: E402
from servicebench.false_alarms import bench_leader_lost, bench_paused  # noqa: E402
from servicebench.growth import bench_growth  # noqa: E402
from servicebench.heartbeats import bench_heartbeats  # noqa: E402
from servicebench.idle import bench_idle  # noqa: E402
from servicebench.lost import bench_firewall, bench_lost  # noqa: E402
from servicebench.rotate import bench_rotate, bench_traffic  # noqa: E402
from servicebench.systems import PREFIXES, Clusters, clusters_of  # noqa: E402
from servicebench.table import SampleTable  # noqa: E402
from servicebench.update import bench_update  # noqa: E402
from storebench.figures import log, some_of  # noqa: E402
from storebench.run import interruptible  # noqa: E402

HOSTS = 4
CERTIFIED_AGENTS = 100
#: These parts share one cluster of each system, and run in this order.
ON_SHARED_CLUSTERS: dict[str, Callable[[Clusters, argparse.Namespace], SampleTable]] = {
    "idle": lambda clusters, args: bench_idle(clusters, args.repeat),
    "update": lambda clusters, args: bench_update(clusters, args.repeat),
    "rotate": lambda clusters, args: bench_rotate(clusters, args.repeat, args.replicas),
    "traffic": lambda clusters, args: bench_traffic(clusters, args.repeat, args.replicas),
    "create": lambda clusters, args: bench_create(clusters, args.repeat, args.replicas),
    "lost": lambda clusters, args: bench_lost(clusters, args.repeat),
    "firewall": lambda clusters, args: bench_firewall(clusters, args.repeat),
    "paused": lambda clusters, args: bench_paused(clusters, args.repeat),
    "elections": lambda clusters, args: bench_elections(clusters, ELECTIONS_PER_ROUND * args.repeat),
}
ON_OWN_LABS: dict[str, Callable[[argparse.Namespace], SampleTable]] = {
    "leader": lambda args: bench_leader_lost(args.systems, args.hosts),
    "engines": lambda args: bench_engines(args.engine, args.repeat),
    "growth": lambda _args: bench_growth(),
    "heartbeats": lambda args: asyncio.run(bench_heartbeats(args.agents)),
    "certificates": lambda _args: asyncio.run(bench_certificates(CERTIFIED_AGENTS)),
}


def main() -> None:
    """Measures the chosen parts on labs of its own, and publishes their tables."""
    args = _arguments()
    with interruptible():
        if shared := [part for part in ON_SHARED_CLUSTERS if part in args.only]:
            with clusters_of(args.systems, HOSTS) as clusters:
                for part in shared:
                    log(f"measuring: {part}")
                    _publish(part, ON_SHARED_CLUSTERS[part](clusters, args))
        for part, measure in ON_OWN_LABS.items():
            if part in args.only:
                log(f"measuring: {part}")
                _publish(part, measure(args))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    for option, choices, default in (
        ("--only", (*ON_SHARED_CLUSTERS, *ON_OWN_LABS), "idle,update,rotate,traffic,lost"),
        ("--systems", tuple(PREFIXES), "pyswarm,0.8,swarm"),
    ):
        parser.add_argument(
            option, type=some_of(choices), default=default, help=f"some of {','.join(choices)} [{default}]"
        )
    parser.add_argument("--repeat", type=int, default=1, help="rounds of each comparison [1]")
    parser.add_argument("--replicas", type=int, default=100, help="of 'rotate', 'traffic' and 'create' [100]")
    parser.add_argument("--engine", default="own,26,28", help="for 'engines': as 'lab up' takes them [own,26,28]")
    parser.add_argument("--agents", type=int, default=1_000, help="how many send heartbeats [1000]")
    parser.add_argument("--hosts", type=int, default=30, help="for 'leader', at least 3 [30]")
    args = parser.parse_args()
    if min(args.repeat, args.replicas) < 1:
        parser.error("the rounds and the replicas must be at least 1")
    if "pyswarm" not in args.systems:
        parser.error("the systems must include pyswarm")
    return args


def _publish(part: str, measured: SampleTable) -> None:
    publish_table(f"services-{part}", measured.rows(), rounds=measured.rounds, samples=measured.samples)
    redraw_chart()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["agents", host, token, root]:
            uvloop.run(agents.run(host, token, Path(root)))
        case _:
            main()
