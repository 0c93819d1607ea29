"""Measures the scheduler. Prints one JSON document to standard output, and progress to standard error.

Each case runs in a process of its own. ``wall_s`` is elapsed time, which means little on a busy machine; ``cpu_s``
is the processor time of the process, which stays the same.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import uvloop

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import PAGE, is_for_the_page, publish_table, quantity  # noqa: E402 - the folders above are not packages
from schedbench import curve, full, loss, more, oneoff  # noqa: E402
from schedbench.cluster import CASES  # noqa: E402
from storebench.figures import log  # noqa: E402

SIZES = ((1_000, 10_000), (1_000, 100_000), (5_000, 150_000))
#: Half of the seconds that SwarmKit's own benchmark took on this kind of machine.
AIMS_S = {("plain", 1_000, 100_000): 5.8, ("plugins", 1_000, 100_000): 8.1, ("constraints", 1_000, 100_000): 8.1}
CURVE_NODES = (100, 500, 1_000, 2_500, 5_000)
CURVE_TASKS = 10_000
MORE_TASKS = (1_000, 10_000, 100_000)
PARTS = ("oneoff", "full", "more", "loss", "curve")


def main() -> None:
    """Measures everything and prints it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="only this part")
    args = parser.parse_args()
    parts = args.only or PARTS
    results: dict[str, Any] = {}
    if "oneoff" in parts:
        results["oneoff"] = [_case(nodes, tasks, case) for nodes, tasks in SIZES for case in CASES]
        _publish("oneoff", results["oneoff"])
    if "full" in parts:
        results["full"] = _in_process("full", 1_000, 100_000, "plain")
        _publish("full", [results["full"]])
    if "more" in parts:
        results["more"] = [_in_process("more", 1_000, tasks, "plain") for tasks in MORE_TASKS]
    if "loss" in parts:
        results["loss"] = uvloop.run(loss.run(nodes=100, services=1_000))
    if "curve" in parts:
        cases = [_in_process("oneoff", nodes, CURVE_TASKS, case) for case in CASES for nodes in CURVE_NODES]
        results["curve"] = cases
        if is_for_the_page():
            (PAGE.parent / "figures/scheduler.svg").write_text(curve.svg(cases))
    print(json.dumps(results, indent=2))


def _publish(part: str, cases: list[dict[str, Any]]) -> None:
    title = "Time of the scheduler alone" if part == "oneoff" else "Time with the orchestrator and Raft's journal"
    rows = [["Nodes", "Tasks", "Case", title, "Resident memory"]]
    for case in cases:
        size = [quantity(case["nodes"]), quantity(case["tasks"]), case["case"]]
        rows.append([*size, quantity(case["wall_s"], "s"), quantity(case["rss_mib"], "MiB")])
    publish_table(f"scheduler-{part}", rows, rounds=1, samples=cases)


def _case(nodes: int, tasks: int, case: str) -> dict[str, Any]:
    found = _in_process("oneoff", nodes, tasks, case)
    aim_s = AIMS_S.get((case, nodes, tasks))
    return found if aim_s is None else {**found, "aim_s": aim_s}


def _in_process(part: str, nodes: int, tasks: int, case: str) -> dict[str, Any]:
    log(f"measuring: {part}, {tasks} tasks on {nodes} nodes, {case}")
    command = [sys.executable, __file__, part, str(nodes), str(tasks), case]
    done = subprocess.run(command, check=True, stdout=subprocess.PIPE)
    found: dict[str, Any] = json.loads(done.stdout)
    log(f"  {found}")
    return found


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["oneoff" | "full" | "more" as part, nodes, tasks, case]:
            run = {"oneoff": oneoff.run, "full": full.run, "more": more.run}[part]
            json.dump(uvloop.run(run(int(nodes), int(tasks), case)), sys.stdout)
        case _:
            main()
