"""Times the everyday requests and commands, and the logs, in this checkout and in Docker Swarm.

Both clusters run at once, and take turns for each measurement. Timings on shared machines are noisy, so compare
the ratios of the medians.
"""

import argparse
import sys
import tempfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from apibench.everyday import bench_commands, bench_lists, bench_requests  # noqa: E402 - not packages
from apibench.growth import bench_growth, growth_rows  # noqa: E402
from apibench.logs import bench_logs  # noqa: E402
from apibench.rig import Rig  # noqa: E402
from apibench.stacks import SERVICES_PER_STACK, add_stacks  # noqa: E402
from clients import installed_client  # noqa: E402
from figures_page import publish_table  # noqa: E402
from servicebench.systems import ENGINE_OPTIONS, both_systems  # noqa: E402
from servicebench.table import SampleTable  # noqa: E402
from storebench.figures import log  # noqa: E402
from storebench.releases import THIS_CHECKOUT, daemons_of  # noqa: E402
from storebench.run import interruptible, parser_for  # noqa: E402

#: These parts run with one stack, and again with all stacks.
AT_TWO_SIZES: dict[str, Callable[[Rig, SampleTable, int], None]] = {
    "lists": bench_lists,
    "requests": bench_requests,
    "commands": bench_commands,
}
#: The table of the worst rows has this many, of those that take longer than ``NOTICEABLE_MS``.
WORST_ROWS, NOTICEABLE_MS = 5, 20.0


def main() -> None:
    """Measures the chosen parts on labs of its own, and publishes their tables."""
    args = _arguments()
    with (
        interruptible(),
        tempfile.TemporaryDirectory() as folder,
        daemons_of(THIS_CHECKOUT),
        both_systems(1, prefixes=("bapi", "basw"), managers=1, options=ENGINE_OPTIONS) as systems,
    ):
        clients = {"pyswarm": installed_client(Path(folder)), "swarm": ["docker"]}
        rig = Rig(dict(systems.in_turn(0)), clients, args.repeat)
        if "logs" in args.only:
            log("measuring: logs")
            bench_logs(rig, table := SampleTable(), args.lines)
            _publish("logs", table)
        if "growth" in args.only:
            log("measuring: growth")
            tables = {services: bench_growth(rig, services) for services in (args.stack, 10 * args.stack)}
            samples = {services: table.samples for services, table in tables.items()}
            publish_table("api-growth", growth_rows(tables), rounds=rig.rounds, samples=samples)
        if parts := [part for part in AT_TWO_SIZES if part in args.only]:
            _bench_two_sizes(rig, parts, args.services // SERVICES_PER_STACK)


def _bench_two_sizes(rig: Rig, parts: Sequence[str], stacks: int) -> None:
    tables = {part: SampleTable() for part in parts}
    for added in (range(1), range(1, stacks)):
        add_stacks(rig, added)
        for part, table in tables.items():
            log(f"measuring: {part}")
            AT_TWO_SIZES[part](rig, table, added.stop * SERVICES_PER_STACK)
    for part, table in tables.items():
        _publish(part, table)
    if "requests" in tables and "commands" in tables:
        _publish("worst", _worst_rows((tables["requests"], tables["commands"])))


def _worst_rows(tables: Iterable[SampleTable]) -> SampleTable:
    """Returns the rows with the highest ratios to Docker Swarm, of those that take a noticeable time."""
    joined = SampleTable()
    for table in tables:
        joined.extend(table)
    noticeable = [what for what in joined.samples if joined.median(what, "pyswarm") > NOTICEABLE_MS]
    noticeable.sort(key=lambda what: joined.median(what, "swarm") / joined.median(what, "pyswarm"))
    joined.samples = {what: joined.samples[what] for what in noticeable[:WORST_ROWS]}
    return joined


def _publish(part: str, table: SampleTable) -> None:
    publish_table(f"api-{part}", table.rows(), rounds=table.rounds, samples=table.samples)


def _arguments() -> argparse.Namespace:
    parser = parser_for(__doc__, ("logs", "growth", *AT_TWO_SIZES))
    parser.add_argument("--repeat", type=int, default=5, help="rounds of each comparison [5]")
    parser.add_argument("--services", type=int, default=500, help="of the large swarm, in tens, from 20 [500]")
    parser.add_argument("--lines", type=int, default=20_000, help="for 'logs': of each task, from 10 [20000]")
    parser.add_argument("--stack", type=int, default=10, help="for 'growth': the services of the small stack [10]")
    args = parser.parse_args()
    if min(args.repeat, args.stack) < 1:
        parser.error("the rounds and the services of the stack must be at least 1")
    if args.services < 2 * SERVICES_PER_STACK or args.services % SERVICES_PER_STACK:
        parser.error(f"the services must be a multiple of {SERVICES_PER_STACK}, and at least twice that")
    if args.lines < 10:
        parser.error("a task must write at least 10 lines")
    return args


if __name__ == "__main__":
    main()
