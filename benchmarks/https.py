"""Measures the HTTPS proxy on two real hosts, beside a hand-configured haproxy and beside Traefik.

Prints one JSON document to standard output, and progress and a table to standard error.
"""

import os
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import is_for_the_page  # noqa: E402 - the folders above are not packages
from httpsbench.domains import bench_domains, bench_first  # noqa: E402
from httpsbench.next_address import bench_next_address  # noqa: E402
from httpsbench.requests import bench_requests  # noqa: E402
from httpsbench.rig import Rig  # noqa: E402
from lab import programs  # noqa: E402
from netbench.report import Comparison, publish_figures, table  # noqa: E402
from storebench.figures import log  # noqa: E402
from storebench.releases import THIS_CHECKOUT, daemons_of  # noqa: E402
from storebench.run import parser_for, reporting  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.env import require_binary  # noqa: E402
from support.haproxy_releases import haproxy_on_path  # noqa: E402
from upgrade.releases import PREVIOUS  # noqa: E402

PARTS: dict[str, Callable[[Rig], list[Comparison]]] = {
    "requests": bench_requests,
    "first": bench_first,
    "domains": bench_domains,
    "address": bench_next_address,
}


def main() -> None:
    """Measures everything on a lab of its own and prints it."""
    parser = parser_for(__doc__, PARTS)
    parser.add_argument("--repeat", type=int, default=5, help="rounds of each comparison [5]")
    parser.add_argument(
        "--haproxy",
        choices=[programs.OWN, *programs.HAPROXY.suites],
        default=programs.OWN,
        help="the haproxy release of both pyswarm's proxy and the hand-configured proxy [this machine's own]",
    )
    parser.add_argument(
        "--release",
        choices=[PREVIOUS.version],
        default=THIS_CHECKOUT,
        help="measure the previous release instead",
    )
    args = parser.parse_args()
    if args.repeat < 1:
        parser.error("the rounds must be at least 1")
    if args.release != THIS_CHECKOUT and is_for_the_page():
        parser.error("the page of figures shows this checkout, so WRITE_FIGURES cannot be used with --release")
    require_binary("curl", "h2load", "haproxy", "nginx")
    with (
        haproxy_on_path(args.haproxy),
        daemons_of(args.release),
        reporting(table) as (figures, results),
        tempfile.TemporaryDirectory(prefix="bench-https-") as directory,
        Cluster.on_a_new_lab("btls", hosts=2, managers=1) as cluster,
    ):
        rig = Rig(cluster, Path(directory), args.repeat)
        results["haproxy"] = cluster.lab.sh("h1", "haproxy", "-v").stdout.split()[2]
        results["release"] = args.release
        for name in (name for name in PARTS if name in args.only):
            log(f"measuring: {name}")
            found = PARTS[name](rig)
            figures += found
            publish_figures(f"https-{name}", found)
            results[f"{name}_load_average"] = round(os.getloadavg()[0], 1)
            rig.remove_services()


if __name__ == "__main__":
    main()
