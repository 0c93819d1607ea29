"""The commands ``pyswarm compose top`` and ``stats``, which show the processes and the resource usage of a
project's containers.
"""

from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.targets import services_argument, targets
from pyswarm.cli.commands.service.stats import COLUMNS, follow_stats
from pyswarm.cli.commands.service.top import processes
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, poll_snapshot
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import Row, emit, fail_with, list_rows, table, truncated_id
from pyswarm.cli.tasks.running import RunningTask
from pyswarm.cli.tasks.states import exit_code_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service

_COLUMNS = {"ID": "CONTAINER ID", **COLUMNS, "Name": "NAME"}
_DEFAULT = [name for name in _COLUMNS if name not in ("Container", "Node")]
_NO_USAGE = {
    "CPUPerc": "0.00%", "MemUsage": "0B / 0B", "MemPerc": "0.00%", "NetIO": "0B / 0B", "BlockIO": "0B / 0B",
    "PIDs": "0",
}  # fmt: skip


@command("top", "pyswarm compose top\npyswarm compose top web")
@services_argument
@pass_client
def top(client: Client, services: tuple[str, ...]) -> None:
    """Display the running processes of the project's tasks, on all nodes."""
    found = targets(client, services, orphans=True, one_offs=True)
    replicas = {
        RunningTask.of(task): {"SERVICE": found.key_of(service), "#": found.snapshot.name(task).partition(".")[2]}
        for service in found.services
        for task in found.snapshot.running(service)
    }
    answers, errors = processes(client, list(replicas))
    rows = [
        replicas[task] | dict(zip(answer["Titles"], process, strict=False))
        for task, answer in answers
        for process in answer["Processes"] or ()
    ]
    # Hosts may have different versions of ps, whose columns differ.
    titles = sorted(dict.fromkeys(title for row in rows for title in row), key=lambda title: title == "CMD")
    if rows:
        emit(table([titles, *([row.get(title, "-") for title in titles] for row in rows)]))
    fail_with(errors)


@command("stats", "pyswarm compose stats\npyswarm compose stats --no-stream --format json web")
@click.argument("service", metavar="[SERVICE]", required=False)
@click.option("-a", "--all", "every", is_flag=True, help="Also show tasks that have ended")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("--no-stream", is_flag=True, help="Disable streaming stats and only pull the first result")
@click.option("--no-trunc", is_flag=True, help="Do not truncate output")
@pass_client
def stats(
    client: Client, service: str | None, every: bool, form: str | None, no_stream: bool, no_trunc: bool
) -> None:
    """Display the resource usage of the project's tasks, on all nodes."""
    found = targets(client, [service] if service else [], orphans=True, one_offs=True)
    ended: list[Row] = []

    def running() -> list[RunningTask]:
        now = poll_snapshot(client, found.project)
        selected = [deployed for name, deployed in now.services.items() if not service or name in found.names]
        if every:
            ended[:] = [row for deployed in selected for row in _ended_rows(now, deployed)]
        return [RunningTask.of(task) for deployed in selected for task in now.running(deployed)]

    def show(rows: list[Row]) -> None:
        shown = [{**row, "ID": truncated_id(row["ID"], no_trunc), "Container": row["ID"]} for row in rows + ended]
        list_rows(shown, _COLUMNS, form, _DEFAULT)

    follow_stats(client, running, show, no_stream=no_stream)


def _ended_rows(snapshot: ProjectSnapshot, service: "Service") -> list[Row]:
    """Returns a row of ``compose stats``, with all usage at zero, for each replica of the service whose last
    container has exited.
    """
    exited = (task for task in snapshot.latest(service) if exit_code_of(task) is not None)
    return [
        {
            "ID": RunningTask.of(task).container,
            "Name": snapshot.name(task),
            "Node": snapshot.hostname(task),
            **_NO_USAGE,
        }
        for task in exited
    ]
