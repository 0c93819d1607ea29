"""The command ``pyswarm service top``, which lists the processes in the containers of tasks."""

from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import emit, fail_with, natural, table
from pyswarm.cli.tasks.running import RunningTask, ask_each, node_names, running_tasks


@command(
    "top",
    "pyswarm service top web\npyswarm service top web.3 -o pid,rss,args",
    context_settings={"allow_interspersed_args": False},
)
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("options", metavar="[PS OPTIONS]", nargs=-1, type=click.UNPROCESSED)
@pass_client
def top(client: Client, target: str, options: tuple[str, ...]) -> None:
    """Display the running processes of a task, or of all tasks of a service."""
    found, errors = processes(client, running_tasks(client, target), options)
    nodes = node_names(client)
    # Hosts may have different versions of ps, whose columns differ.
    tables: dict[tuple[str, ...], list[list[str]]] = {}
    for task, answer in found:
        rows = tables.setdefault(tuple(answer["Titles"]), [])
        rows += [[*task.shown(nodes), *process] for process in answer["Processes"]]
    for titles, rows in tables.items():
        emit(table([["TASK", "NODE", *titles], *sorted(rows, key=lambda row: natural(row[0]))]))
    fail_with(errors)


def processes(
    client: Client, tasks: list[RunningTask], options: tuple[str, ...] = ()
) -> tuple[list[tuple[RunningTask, Any]], list[str]]:
    """Runs ``ps`` with these options for each task's container. Returns the tasks with their process tables, and
    an error line for each task whose request has failed.
    """
    query = {"ps_args": " ".join(options)} if options else {}
    return ask_each(client, tasks, lambda own, task: own.get(f"/containers/{task.container}/top", **query))
