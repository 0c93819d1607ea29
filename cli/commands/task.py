"""The command ``pyswarm task inspect``, which shows a task's details and history."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import emit_lines
from pyswarm.cli.shared.output import inspect as print_inspected
from pyswarm.cli.shared.units import ago
from pyswarm.cli.tasks.running import node_names
from pyswarm.cli.tasks.states import extras_of, slot_of
from pyswarm.cli.tasks.table import fetch_services_of, history_lines
from pyswarm.common.services.task_texts import split_note

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task


@command("inspect", "pyswarm task inspect web.3\npyswarm task inspect --pretty k5z1ol9zmwmd")
@click.argument("tasks", metavar="TASK [TASK...]", nargs=-1, required=True)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("--pretty", is_flag=True, help="Print the information in a human friendly format")
@pass_client
def inspect(client: Client, tasks: tuple[str, ...], form: str | None, pretty: bool) -> None:
    """Display detailed information on one or more tasks, and why they were created, placed and stopped.

    A task is given by id, by a unique prefix of one, or by SERVICE.SLOT (SERVICE.NODE for a global service), which
    means the newest task there.
    """
    if not pretty:
        print_inspected(tasks, lambda ref: client.one("tasks", ref), form, "task")
        return
    found = [client.one("tasks", ref) for ref in tasks]
    services = {s["ID"]: s["Spec"]["Name"] for s in fetch_services_of(client, found)}
    nodes = node_names(client)
    for task in found:
        emit_lines(pretty_task(task, services, nodes, datetime.now(UTC)))


def pretty_task(task: Task, services: dict[str, str], nodes: dict[str, str], now: datetime) -> list[str]:
    """Returns the lines that ``task inspect --pretty`` prints for a task. ``services`` and ``nodes`` map ids to
    names.
    """
    status, extras = task["Status"], extras_of(task)
    node, slot = task.get("NodeID", ""), slot_of(task)
    service = services.get(task["ServiceID"], task["ServiceID"])
    since = ago(status.get("Timestamp", ""), now).lower()
    rows = [
        ("ID", task["ID"]),
        ("Name", f"{service}.{nodes.get(slot, slot)}"),
        ("Image", task["Spec"]["ContainerSpec"]["Image"]),
        ("Node", nodes.get(node, node)),
        ("Desired State", task["DesiredState"].capitalize()),
        ("Current State", f"{status['State'].capitalize()} {since}"),
        ("Error", status.get("Err", "")),
        ("Note", split_note(status.get("Message", ""))[1]),
        ("Waits For", extras.get("WaitingFor", "")),
        ("Container", (status.get("ContainerStatus") or {}).get("ContainerID", "")),
        ("Spec Version", str(extras.get("SpecVersion", ""))),
    ]
    lines = [f"{title + ':':<15} {value}" for title, value in rows if value]
    events = [event.get("At", "") for event in extras.get("History") or ()]
    if events:
        lines.append("History:")
    return lines + [f" {at[:19]}  {text}" for at, text in zip(events, history_lines(task), strict=True)]
