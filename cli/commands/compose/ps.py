"""The command ``pyswarm compose ps``, which lists a project's tasks as Docker Compose lists containers."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.current.deployed import deployed_services
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.waiting.health import has_health_check
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.output import emit_lines, list_rows, natural, parse_filters
from pyswarm.cli.shared.units import ago
from pyswarm.cli.specs.ports import host_ports, published_ports
from pyswarm.cli.specs.schedule import is_idle, next_run
from pyswarm.cli.tasks.states import (
    extras_of,
    has_ended,
    has_failed,
    is_paused,
    is_wanted_running,
    obstacle_of,
    one_line,
    reason_to_stay_ended,
    state_of,
)
from pyswarm.cli.tasks.table import short_image, shown_state

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task

_COLUMNS = {
    "Name": "NAME", "Image": "IMAGE", "Service": "SERVICE", "Node": "NODE", "Status": "STATUS", "Ports": "PORTS",
    "ID": "CONTAINER ID", "Project": "PROJECT", "State": "STATE", "Health": "HEALTH", "ExitCode": "EXIT CODE",
}  # fmt: skip
_DEFAULT = ("Name", "Image", "Service", "Node", "Status", "Ports")
_STATES = ("created", "restarting", "running", "paused", "exited")


@command("ps", "pyswarm compose ps\npyswarm compose ps -a --format json\npyswarm compose ps -q web")
@click.argument("services", metavar="[SERVICE...]", nargs=-1)
@click.option("-a", "--all", "every", is_flag=True, help="Also show tasks that have ended, such as those of jobs")
@click.option("--filter", "filters", multiple=True, help='Filter output ("status=running")')
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("--no-trunc", is_flag=True, help="Do not truncate output")
@click.option("--orphans", is_flag=True, default=None, hidden=True)
@click.option("-q", "--quiet", is_flag=True, help="Only display container IDs")
@click.option("--services", "only_services", is_flag=True, help="Only display the names of services")
@click.option(
    "--status", "states", type=click.Choice(_STATES), multiple=True, help="Only show tasks in this state"
)
@pass_client
def ps(
    client: Client,
    services: tuple[str, ...],
    every: bool,
    filters: tuple[str, ...],
    form: str | None,
    no_trunc: bool,
    orphans: bool | None,
    quiet: bool,
    only_services: bool,
    states: tuple[str, ...],
) -> None:
    """List a project's tasks."""
    if orphans is False:
        raise UsageError(
            "--orphans=false is not supported: name the services that 'compose config --services' lists"
        )
    given = parse_filters(filters)
    wanted = {*states, *given.pop("status", ())}
    if given or not wanted <= set(_STATES):
        raise UsageError(f"invalid filter: the only one is status, with the values {', '.join(_STATES)}")
    project = project_name()
    snapshot = take_snapshot(client, project)
    shown = deployed_services(client, project, services) if services else snapshot.services
    rows = [
        _row(project, service, task, snapshot, no_trunc)
        for service in shown.values()
        for task in snapshot.latest(service)
    ]
    rows += [_idle_row(project, job, no_trunc) for job in shown.values() if is_idle(job) and next_run(job)]
    if wanted:
        rows = [row for row in rows if row["State"] in wanted]
    elif not every:
        rows = [row for row in rows if row["State"] != "exited"]
    rows.sort(key=lambda row: natural(str(row["Name"])))
    if quiet or only_services:
        emit_lines(dict.fromkeys(filter(None, (str(row["Service" if only_services else "ID"]) for row in rows))))
    else:
        list_rows(rows, _COLUMNS, form, _DEFAULT)


def _row(project: str, service: Service, task: Task, snapshot: ProjectSnapshot, no_trunc: bool) -> JsonObject:
    status, container = task["Status"], task["Spec"]["ContainerSpec"]
    name, state = service["Spec"]["Name"], container_state(task)
    # A task with a health check runs once it is healthy, and is stopped when it no longer is.
    health = (
        {"starting": "starting", "running": "healthy"}.get(status["State"], "") if has_health_check(task) else ""
    )
    if snapshot.is_lost(task) and state != "exited":
        health, note = "", "its node is down"
    else:
        note = one_line(obstacle_of(task)) or ("healthy" if health == "healthy" else "")
    shown = "Restarting" if state == "restarting" else shown_state(task)
    return {
        "ID": status.get("ContainerStatus", {}).get("ContainerID", ""),
        "Name": snapshot.name(task),
        "Image": container["Image"] if no_trunc else short_image(container["Image"]),
        "Project": project,
        "Service": name.removeprefix(f"{project}_"),
        "Node": snapshot.hostname(task),
        "State": state,
        "Health": health,
        "ExitCode": status.get("ContainerStatus", {}).get("ExitCode", 0),
        "Status": f"{shown} {ago(status['Timestamp'], datetime.now(UTC)).lower()}"
        + (f" ({note})" if note else ""),
        "Ports": ", ".join(filter(None, (published_ports(service), host_ports(task))))
        if state == "running"
        else "",
    }


def _idle_row(project: str, service: Service, no_trunc: bool) -> JsonObject:
    """Returns the row of ``compose ps`` for a service that runs on a cron schedule and is between two runs. The
    row shows the time of the next run.
    """
    name, image = service["Spec"]["Name"], service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    return {
        **dict.fromkeys(_COLUMNS, ""),
        "Name": name,
        "Image": image if no_trunc else short_image(image),
        "Project": project,
        "Service": name.removeprefix(f"{project}_"),
        "State": "created",
        "ExitCode": 0,
        "Status": f"Scheduled for {next_run(service)}",
    }


def container_state(task: Task) -> str:
    """Returns the task's state in the words that Docker Compose has for containers: created, restarting, running,
    paused or exited.
    """
    if has_ended(task):
        # A task that has failed is wanted until it is replaced, or until the restart policy gives up.
        is_retried = has_failed(task) and is_wanted_running(task)
        return "restarting" if is_retried and not reason_to_stay_ended(task) else "exited"
    if state_of(task) in ("starting", "running"):
        return "paused" if is_paused(task) else "running"
    return "restarting" if extras_of(task).get("Reason") == "restart" else "created"
