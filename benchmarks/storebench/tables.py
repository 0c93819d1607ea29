"""Turns the results of the store's benchmark into the tables of the manual."""

from collections.abc import Callable
from typing import Any

from figures_page import quantity

from storebench.commits import OUTSTANDING


def _commits(found: dict[str, Any]) -> list[list[str]]:
    rows = [["Writes in flight", "pyswarm, writes/s", "etcd, writes/s", "Ratio", "pyswarm, p99", "etcd, p99"]]
    for count in OUTSTANDING:
        result = found[f"outstanding_{count}"]
        rates = [quantity(result[store]["ops_per_s"]) for store in ("ours", "etcd")]
        latencies = [quantity(result[store]["p99_ms"], "ms") for store in ("ours", "etcd")]
        rows.append([str(count), *rates, f"{result['ratio']:.2f}", *latencies])
    return rows


def _failover(found: dict[str, Any]) -> list[list[str]]:
    rows = [["Time until the next write", "Median", "Longest"]]
    for how in ("killed", "silent"):
        rows.append([f"The leader is {how}", *(quantity(found[how][key], "s") for key in ("median_s", "max_s"))])
    return rows


def _large(found: dict[str, Any]) -> list[list[str]]:
    return [
        [f"With {found['tasks']:,} tasks and {found['nodes']:,} nodes", "pyswarm"],
        ["Resident memory", quantity(found["filled"]["rss_mib"], "MiB")],
        ["Writing a snapshot", quantity(found["snapshot"]["snapshot_s"], "s")],
        ["Longest stall of the event loop meanwhile", quantity(found["snapshot"]["longest_stall_ms"], "ms")],
        ["From the process's start until it leads", quantity(found["restart"]["process_to_leader_s"], "s")],
    ]


#: The parts that the manual shows, each with the function that makes its rows.
TABLES: dict[str, Callable[[dict[str, Any]], list[list[str]]]] = {
    "commits": _commits,
    "failover": _failover,
    "large": _large,
}
