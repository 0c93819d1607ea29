"""Measures volumes on three real hosts, each figure as a ratio to a peer in the same run.

Prints one JSON document to standard output, and progress and tables to standard error. With the default size it
needs 40 GB of disk.
"""

import sys
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from storebench.figures import log, some_of  # noqa: E402 - the folders above are not packages
from storebench.run import parser_for, reporting  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from volumebench.backups import bench_backup  # noqa: E402
from volumebench.changes import bench_bytes  # noqa: E402
from volumebench.database import KINDS, bench_downtime, bench_pgbench  # noqa: E402
from volumebench.default_backups import bench_idle, bench_pause, bench_sets  # noqa: E402
from volumebench.deployment import bench_deployment  # noqa: E402
from volumebench.failover import bench_failover  # noqa: E402
from volumebench.figure import Figure, table  # noqa: E402
from volumebench.memory import bench_memory  # noqa: E402
from volumebench.rig import MIB, Rig  # noqa: E402

PARTS: dict[str, Callable[[Rig], list[Figure]]] = {
    "pgbench": bench_pgbench,
    "downtime": bench_downtime,
    "backup": bench_backup,
    "pause": bench_pause,
    "sets": bench_sets,
    "deployment": bench_deployment,
    "bytes": bench_bytes,
    "memory": bench_memory,
    "idle": bench_idle,
    "failover": bench_failover,
}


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
    args = parser.parse_args()
    if min(args.size_mib, args.repeat, args.volumes - 1) < 1:
        parser.error("the size and the rounds must be at least 1, and the volumes at least 2")
    with reporting(table) as (figures, results), Cluster.on_a_new_lab("bvol", hosts=3, managers=1) as cluster:
        rig = Rig(cluster, args.size_mib * MIB, args.repeat, args.volumes, tuple(args.kinds))
        for name in (name for name in PARTS if name in args.only):
            log(f"measuring: {name}")
            began_s = time.monotonic()
            figures += PARTS[name](rig)
            rig.clear()
            results[f"{name}_took_s"] = round(time.monotonic() - began_s)


if __name__ == "__main__":
    main()
