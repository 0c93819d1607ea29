"""Measures services in this checkout, in Docker Swarm and in the previous release, on real engines and in one run.

Only one cluster runs on the machine at a time, and each round recreates the cluster. Timings on shared machines
are noisy, so compare the ratios of the medians.
"""

import argparse
import asyncio
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import uvloop

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import publish_table  # noqa: E402 - the folders above are not packages
from servicebench import agents  # noqa: E402
from servicebench.certificates import bench_certificates  # noqa: E402
from servicebench.chart import redraw_chart  # noqa: E402
from servicebench.create_remove import bench_create  # noqa: E402
from servicebench.elections import bench_elections  # noqa: E402
from servicebench.engines import bench_engines  # noqa: E402
from servicebench.false_alarms import bench_leader_lost, bench_paused  # noqa: E402
from servicebench.growth import bench_growth  # noqa: E402
from servicebench.heartbeats import bench_heartbeats  # noqa: E402
from servicebench.idle import bench_idle  # noqa: E402
from servicebench.images import bench_images  # noqa: E402
from servicebench.join import bench_join  # noqa: E402
from servicebench.lost import bench_firewall, bench_lost  # noqa: E402
from servicebench.remote import bench_remote  # noqa: E402
from servicebench.rotate import bench_rotate, bench_traffic  # noqa: E402
from servicebench.systems import ENCRYPTED, SYSTEMS, cluster_of, order_of_round  # noqa: E402
from servicebench.table import SampleTable  # noqa: E402
from servicebench.turn import Turn  # noqa: E402
from servicebench.update import bench_update  # noqa: E402
from storebench.figures import log, some_of  # noqa: E402
from storebench.run import interruptible  # noqa: E402

HOSTS = 4
CERTIFIED_AGENTS = 100
Part = Callable[[Turn], None]
#: These parts have one host, and a service of half the size.
ON_ONE_HOST: dict[str, Part] = {"single": bench_rotate, "limit": bench_create}
#: These parts share a cluster of ``HOSTS`` hosts, and run in this order.
ON_SEVERAL_HOSTS: dict[str, Part] = {
    "idle": bench_idle,
    "update": bench_update,
    "rotate": bench_rotate,
    "traffic": bench_traffic,
    "create": bench_create,
    "remote": bench_remote,
    "images": bench_images,
    "join": bench_join,
    "lost": bench_lost,
    "firewall": bench_firewall,
    "paused": bench_paused,
    "elections": bench_elections,
}
#: The parts that show the cost of encryption. The encrypted cluster runs no others.
ENCRYPTED_PARTS = ("idle", "rotate")
ON_OWN_LABS: dict[str, Callable[[argparse.Namespace], SampleTable]] = {
    "leader": lambda args: bench_leader_lost([each for each in args.systems if each != ENCRYPTED], args.hosts),
    "engines": lambda args: bench_engines(args.engine, args.repeat),
    "growth": lambda _args: bench_growth(),
    "heartbeats": lambda args: asyncio.run(bench_heartbeats(args.agents)),
    "certificates": lambda _args: asyncio.run(bench_certificates(CERTIFIED_AGENTS)),
}


def main() -> None:
    """Measures the chosen parts on labs of its own, and publishes their tables."""
    args = _arguments()
    with interruptible():
        _compare(ON_ONE_HOST, args, hosts=1, replicas=max(1, args.replicas // 2))
        _compare(ON_SEVERAL_HOSTS, args, hosts=HOSTS, replicas=args.replicas)
        for part, measure in ON_OWN_LABS.items():
            if part in args.only:
                log(f"measuring: {part}")
                _publish(part, measure(args))


def _compare(parts: Mapping[str, Part], args: argparse.Namespace, *, hosts: int, replicas: int) -> None:
    """Measures those of the parts that were chosen, in rounds in which the systems take turns."""
    tables = {part: SampleTable() for part in parts if part in args.only}
    for number in range(args.repeat):
        for system in order_of_round(args.systems, number):
            if chosen := _parts_of(system, list(tables)):
                with cluster_of(system, hosts) as cluster:
                    for part in chosen:
                        log(f"measuring: {part}")
                        parts[part](Turn(system, cluster, tables[part], replicas))
    for part, table in tables.items():
        _publish(part, table)


def _parts_of(system: str, parts: Sequence[str]) -> list[str]:
    return [part for part in parts if system != ENCRYPTED or part in ENCRYPTED_PARTS]


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    for option, choices, default in (
        ("--only", (*ON_ONE_HOST, *ON_SEVERAL_HOSTS, *ON_OWN_LABS), "single,idle,update,rotate,lost"),
        ("--systems", SYSTEMS, f"pyswarm,swarm,{ENCRYPTED}"),
    ):
        parser.add_argument(
            option, type=some_of(choices), default=default, help=f"some of {','.join(choices)} [{default}]"
        )
    parser.add_argument("--repeat", type=int, default=3, help="rounds of each comparison [3]")
    parser.add_argument("--replicas", type=int, default=100, help="of a large service; one host gets half [100]")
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
