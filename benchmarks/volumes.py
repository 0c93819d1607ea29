"""Measures volumes on three real hosts, each figure as a ratio to a peer in the same run.

Prints one JSON document to standard output, and progress and tables to standard error. With the default size it
needs 40 GB of disk.
"""

import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import publish_table  # noqa: E402 - the folders above are not packages
from lab.names import lab_of  # noqa: E402
from storebench.figures import log, rss_mib, some_of  # noqa: E402
from storebench.releases import THIS_CHECKOUT, daemons_of  # noqa: E402
from storebench.run import parser_for, reporting  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from upgrade.releases import PREVIOUS  # noqa: E402
from volumebench.backups import bench_backup  # noqa: E402
from volumebench.changes import bench_bytes  # noqa: E402
from volumebench.database import KINDS, bench_downtime, bench_pgbench  # noqa: E402
from volumebench.default_backups import bench_idle, bench_pause, bench_sets  # noqa: E402
from volumebench.deployment import bench_deployment  # noqa: E402
from volumebench.failover import bench_failover  # noqa: E402
from volumebench.figure import Figure, rows, table  # noqa: E402
from volumebench.hourly import bench_hourly  # noqa: E402
from volumebench.library import Library  # noqa: E402
from volumebench.memory import bench_memory  # noqa: E402
from volumebench.rig import MIB, WORKERS, Rig  # noqa: E402

LAB = "bvol"
PARTS: dict[str, Callable[[Rig], list[Figure]]] = {
    "pgbench": bench_pgbench,
    "downtime": bench_downtime,
    "backup": bench_backup,
    "hourly": bench_hourly,
    "pause": bench_pause,
    "sets": bench_sets,
    "deployment": bench_deployment,
    "bytes": bench_bytes,
    "memory": bench_memory,
    "idle": bench_idle,
    "failover": bench_failover,
}


def publish(part: str, figures: list[Figure]) -> None:
    """Publishes the table of one part."""
    samples = {figure.what: figure.as_json()["all"] for figure in figures}
    rounds = max(len(figure.ours) for figure in figures)
    publish_table(f"volumes-{part}", rows(figures), rounds=rounds, samples=samples)


def main() -> None:
    """Measures everything on a lab of its own and prints it."""
    parser = parser_for(__doc__, PARTS)
    parser.add_argument(
        "--size-mib", type=int, default=1024, help="of the data; 'memory' adds ten times it [1024]"
    )
    parser.add_argument("--repeat", type=int, default=2, help="rounds of a part; twice as many of 'pgbench' [2]")
    parser.add_argument("--volumes", type=int, default=100, help="how many 'idle' has [100]")
    parser.add_argument(
        "--kinds", type=some_of(KINDS), default=KINDS, help=f"the volumes of 'downtime': some of {','.join(KINDS)}"
    )
    parser.add_argument(
        "--files", type=int, nargs="+", default=[10_000, 100_000], help="of each library of 'hourly' %(default)s"
    )
    parser.add_argument("--file-bytes", type=int, default=50_000, help="of each of these files [50000]")
    parser.add_argument("--beside", choices=[PREVIOUS.version], help="measure the previous release too")
    args = parser.parse_args()
    if min(args.size_mib, args.repeat, args.volumes - 1) < 1:
        parser.error("the size and the rounds must be at least 1, and the volumes at least 2")
    if min(*args.files, args.file_bytes) < 1:
        parser.error("a library needs at least one file, which is not empty")
    versions = [THIS_CHECKOUT, *([args.beside] if args.beside else [])]
    by_part: dict[str, list[Figure]] = {name: [] for name in PARTS if name in args.only}
    with (
        reporting(table) as (figures, results),
        tempfile.TemporaryDirectory(prefix="bench-volumes-", dir=lab_of(LAB).root.parent) as shared,
    ):
        libraries = tuple(
            Library(Path(shared, str(count)), count, args.file_bytes) for count in sorted(set(args.files))
        )
        for version in versions:
            label = "" if version == THIS_CHECKOUT else f"{version}: "
            with (
                daemons_of(version),
                Cluster.on_a_new_lab(LAB, hosts=3, managers=1, default_backups=False) as cluster,
            ):
                idle_mib = {host: rss_mib(cluster.processes(host)["pyswarmd"]) for host in WORKERS}
                rig = Rig(
                    cluster, args.size_mib * MIB, args.repeat, args.volumes, tuple(args.kinds), libraries, idle_mib
                )
                for name, of_part in by_part.items():
                    log(f"measuring: {label}{name}")
                    began_s = time.monotonic()
                    measured = [replace(figure, what=label + figure.what) for figure in PARTS[name](rig)]
                    figures += measured
                    of_part.extend(measured)
                    if version == versions[-1]:
                        publish(name, of_part)
                    rig.clear()
                    results[f"{label}{name}_took_s"] = round(time.monotonic() - began_s)


if __name__ == "__main__":
    main()
