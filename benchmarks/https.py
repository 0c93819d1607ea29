"""Measures the HTTPS proxy on two real hosts, beside a hand-configured haproxy and beside Traefik.

Prints one JSON document to standard output, and progress and a table to standard error.
"""

import argparse
import json
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from httpsbench.domains import bench_domains, bench_first  # noqa: E402 - the folders above are not packages
from httpsbench.requests import bench_requests  # noqa: E402
from httpsbench.rig import Rig  # noqa: E402
from netbench.report import Comparison, table  # noqa: E402
from storebench.figures import log, some_of  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.env import require_binary  # noqa: E402

PARTS: dict[str, Callable[[Rig], list[Comparison]]] = {
    "requests": bench_requests,
    "first": bench_first,
    "domains": bench_domains,
}


def main() -> None:
    """Measures everything on a lab of its own and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", type=some_of(list(PARTS)), default=PARTS, help=f"some of {','.join(PARTS)}")
    parser.add_argument("--repeat", type=int, default=5, help="rounds of each comparison [5]")
    args = parser.parse_args()
    if args.repeat < 1:
        parser.error("the rounds must be at least 1")
    require_binary("curl", "h2load", "haproxy", "nginx")
    # So that the lab is taken down, as after Ctrl-C.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    results: dict[str, Any] = {}
    figures: list[Comparison] = []
    try:
        with (
            tempfile.TemporaryDirectory(prefix="bench-https-") as directory,
            Cluster.on_a_new_lab("btls", hosts=2, managers=1) as cluster,
        ):
            rig = Rig(cluster, Path(directory), args.repeat)
            for name in (name for name in PARTS if name in args.only):
                log(f"measuring: {name}")
                figures += PARTS[name](rig)
                results[f"{name}_load_average"] = round(os.getloadavg()[0], 1)
                rig.remove_services()
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    finally:
        # These figures are kept when a later part fails.
        print(json.dumps(results | {figure.what: figure.as_json() for figure in figures}, indent=2))
        log(f"\n{table(figures)}\n")


if __name__ == "__main__":
    main()
