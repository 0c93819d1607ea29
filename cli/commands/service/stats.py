"""The command ``pyswarm service stats``, which shows the resource usage of tasks on all nodes."""

import sys
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import Row, fail_with, list_rows, natural
from pyswarm.cli.shared.units import human_bytes
from pyswarm.cli.tasks.running import RunningTask, all_running_tasks, ask_each, node_names, running_tasks

COLUMNS = {
    "Name": "TASK", "Node": "NODE", "CPUPerc": "CPU %", "MemUsage": "MEM USAGE / LIMIT", "MemPerc": "MEM %",
    "NetIO": "NET I/O", "BlockIO": "BLOCK I/O", "PIDs": "PIDS", "Container": "CONTAINER ID",
}  # fmt: skip
_EVERY_S = 1.0
_CLEAR = "\x1b[H\x1b[2J"


class StatsSample(NamedTuple):
    """The engine's resource statistics for one container, and the monotonic time at which they were received."""

    at_s: float
    stats: Any


@command("stats", "pyswarm service stats\npyswarm service stats --no-stream web db.1")
@click.argument("targets", metavar="[SERVICE|TASK...]", nargs=-1)
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("--no-stream", is_flag=True, help="Disable streaming stats and only pull the first result")
@pass_client
def stats(client: Client, targets: tuple[str, ...], form: str | None, no_stream: bool) -> None:
    """Display resource usage of the given tasks, or of all running tasks."""

    def show(rows: list[Row]) -> None:
        list_rows(rows, COLUMNS, form, [name for name in COLUMNS if name != "Container"])

    follow_stats(client, lambda: _tasks_to_sample(client, targets), show, no_stream=no_stream)


def follow_stats(
    client: Client, tasks: Callable[[], list[RunningTask]], show: Callable[[list[Row]], None], *, no_stream: bool
) -> None:
    """Samples the resource usage of the tasks that ``tasks()`` returns about every second, and calls ``show`` with
    a row for each task that could be sampled. The first samples are not shown, and serve only to compute the CPU
    usage. With ``no_stream``, ends after the first call of ``show``, and raises CliError if a task could not be
    sampled for that call.

    A row has the columns of ``service stats`` (``COLUMNS``), such as ``Name`` and ``CPUPerc``, and the container's
    whole id as ``ID``.
    """
    before: dict[str, StatsSample] = {}
    names = node_names(client)
    while True:
        began_s = time.monotonic()
        found, errors = ask_each(client, tasks(), _sample)
        if before or not found:
            if not no_stream and sys.stdout.isatty():
                sys.stdout.write(_CLEAR)
            rows = [_row(task, names, before.get(task.container), sample) for task, sample in found]
            rows.sort(key=lambda row: natural(row["Name"]))
            show(rows)
            if no_stream:
                fail_with(errors)
                return
            sys.stdout.flush()
        before = {task.container: sample for task, sample in found}
        time.sleep(max(0.0, began_s + _EVERY_S - time.monotonic()))


def _tasks_to_sample(client: Client, targets: tuple[str, ...]) -> list[RunningTask]:
    """Returns the tasks of the named services or tasks that are running now, or all running tasks if ``targets``
    is empty.
    """
    if not targets:
        return all_running_tasks(client)
    return list(dict.fromkeys(task for target in targets for task in running_tasks(client, target)))


def _sample(client: Client, task: RunningTask) -> StatsSample:
    query = {"stream": "false", "one-shot": "true"}
    found = client.get(f"/containers/{task.container}/stats", **query)
    return StatsSample(time.monotonic(), found)


def _row(task: RunningTask, nodes: dict[str, str], before: StatsSample | None, now: StatsSample) -> Row:
    memory = now.stats.get("memory_stats") or {}
    limit = memory.get("limit", 0)
    used = used_memory(memory)
    networks = (now.stats.get("networks") or {}).values()
    received, sent = (sum(network.get(field, 0) for network in networks) for field in ("rx_bytes", "tx_bytes"))
    read, written = (_block_bytes(now.stats, what) for what in ("read", "write"))
    name, node = task.shown(nodes)
    return {
        "Name": name,
        "Node": node,
        "CPUPerc": f"{cpu_percent(before, now):.2f}%" if before is not None else "--",
        "MemUsage": f"{human_bytes(used)} / {human_bytes(limit)}",
        "MemPerc": f"{100 * used / limit if limit else 0:.2f}%",
        "NetIO": f"{_decimal(received)} / {_decimal(sent)}",
        "BlockIO": f"{_decimal(read)} / {_decimal(written)}",
        "PIDs": str((now.stats.get("pids_stats") or {}).get("current", 0)),
        "Container": task.container[:12],
        "ID": task.container,
    }


def cpu_percent(before: StatsSample, now: StatsSample) -> float:
    """Returns a container's CPU usage between two samples in percent, where 100 is one core."""
    used_ns = _cpu_ns(now) - _cpu_ns(before)
    return max(0.0, used_ns / 1e7 / max(now.at_s - before.at_s, 1e-3))


def _cpu_ns(sample: StatsSample) -> int:
    usage = (sample.stats.get("cpu_stats") or {}).get("cpu_usage") or {}
    return int(usage.get("total_usage", 0))


def used_memory(memory: Any) -> int:
    """Returns a container's memory usage in bytes as Docker counts it: without the inactive file cache, which the
    kernel may drop.
    """
    details = memory.get("stats") or {}
    usage = int(memory.get("usage", 0))
    droppable = int(details.get("total_inactive_file", details.get("inactive_file", 0)))
    return usage - droppable if droppable < usage else usage


def _block_bytes(stats: Any, what: str) -> int:
    entries = (stats.get("blkio_stats") or {}).get("io_service_bytes_recursive") or ()
    return sum(entry["value"] for entry in entries if entry["op"].lower() == what)


def _decimal(size: float) -> str:
    """Formats a number of bytes with decimal units, such as ``1.5kB`` for 1500."""
    names, unit = ("B", "kB", "MB", "GB", "TB", "PB"), 0
    while size >= 1000 and unit < len(names) - 1:
        size, unit = size / 1000, unit + 1
    return f"{size:.3g}{names[unit]}"
