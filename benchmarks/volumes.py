"""Measures volumes on three real hosts, each figure as a ratio to a peer in the same run.

Prints one JSON document to standard output, and progress and tables to standard error. With the default size it
needs 40 GB of disk.
"""

import argparse
import json
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from storebench.figures import log, some_of  # noqa: E402 - the folders above are not packages
from support.cluster import Cluster  # noqa: E402
from volumebench.backups import bench_backup  # noqa: E402
from volumebench.changes import bench_bytes  # noqa: E402
from volumebench.database import bench_downtime, bench_pgbench  # noqa: E402
from volumebench.figure import Figure, table  # noqa: E402
from volumebench.memory import bench_memory  # noqa: E402
from volumebench.rig import MIB, Rig  # noqa: E402

PARTS: dict[str, Callable[[Rig], list[Figure]]] = {
    "pgbench": bench_pgbench,
    "downtime": bench_downtime,
    "backup": bench_backup,
    "bytes": bench_bytes,
    "memory": bench_memory,
}


def main() -> None:
    """Measures everything on a lab of its own and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", type=some_of(list(PARTS)), default=PARTS, help=f"some of {','.join(PARTS)}")
    parser.add_argument(
        "--size-mib", type=int, default=1024, help="of the data; 'memory' adds ten times it [1024]"
    )
    parser.add_argument("--repeat", type=int, default=2, help="rounds of 'backup', half those of 'pgbench' [2]")
    args = parser.parse_args()
    if min(args.size_mib, args.repeat) < 1:
        parser.error("the size and the rounds must be at least 1")
    # So that the lab is taken down, as after Ctrl-C.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    results: dict[str, Any] = {}
    figures: list[Figure] = []
    try:
        with Cluster.on_a_new_lab("bvol", hosts=3, managers=1) as cluster:
            rig = Rig(cluster, args.size_mib * MIB, args.repeat)
            for name in (name for name in PARTS if name in args.only):
                log(f"measuring: {name}")
                began_s = time.monotonic()
                figures += PARTS[name](rig)
                rig.clear()
                results[f"{name}_took_s"] = round(time.monotonic() - began_s)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    finally:
        # These figures are kept when a later part fails.
        print(json.dumps(results | {figure.what: figure.as_json() for figure in figures}, indent=2))
        log(f"\n{table(figures)}\n")


if __name__ == "__main__":
    main()
