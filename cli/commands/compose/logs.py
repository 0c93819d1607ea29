"""The command ``pyswarm compose logs``, which shows the output of a project's services from all nodes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import closing
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.current.deployed import deployed_name, deployed_services
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import truncated_id, write_bytes
from pyswarm.cli.tasks.log_stream import MOMENT, LogLines, LogOrigin, log_options, received, removed_logs
from pyswarm.cli.tasks.running import node_names
from pyswarm.cli.tasks.states import slot_of
from pyswarm.common.docker.log_frames import SYSTEM
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task

_COLORS = ("cyan", "yellow", "green", "magenta", "blue")


@command("logs", "pyswarm compose logs -f\npyswarm compose logs --tail 20 web db")
@click.argument("names", metavar="[SERVICE...]", nargs=-1)
@click.option("-f", "--follow", is_flag=True, help="Follow log output")
@click.option("--no-color", is_flag=True, help="Produce monochrome output")
@click.option("--no-log-prefix", is_flag=True, help="Do not print the task's name before each line")
@log_options
@click.option("--until", type=MOMENT, help="Show logs before a time, or relative to now")
@pass_client
def logs(
    client: Client,
    names: tuple[str, ...],
    follow: bool,
    no_color: bool,
    no_log_prefix: bool,
    since: str | None,
    tail: str,
    timestamps: bool,
    until: str | None,
) -> None:
    """Show the output of the project's services, from all nodes.

    The saved logs of removed tasks and services are shown with --since.
    """
    project = project_name()
    services = _existing(client, project, names) if since else deployed_services(client, project, names)
    switches = {
        "stdout": True,
        "stderr": True,
        "details": not no_log_prefix,
        "timestamps": timestamps,
        "follow": follow,
    }
    query = [
        *(("service", service["ID"]) for service in services.values()),
        *((name, "1") for name, is_on in switches.items() if is_on),
        *((name, value) for name, value in (("since", since), ("until", until), ("tail", tail)) if value),
    ]
    if since:
        present = {service["Spec"]["Name"] for service in services.values()}
        query += [
            ("saved", "1"),
            ("stack", project),
            *(("removed", deployed_name(project, name, present)) for name in names),
        ]
    is_colored = not (no_color or os.environ.get("NO_COLOR")) and sys.stdout.isatty()
    with closing(Client(client.host)) as streaming:
        prefixes = _Prefixes(client, project, services, is_colored=is_colored)
        lines = LogLines(None if no_log_prefix else prefixes.of, timestamps=timestamps, prefix_first=True)
        reply = streaming.stream("/pyswarm/logs", query) if services else removed_logs(streaming, query)
        for data in received(streaming, reply):
            for stream, text in lines.of(data):
                write_bytes(sys.stderr if stream == SYSTEM else sys.stdout, text)


def _existing(client: Client, project: str, names: Sequence[str]) -> dict[str, Service]:
    """Returns those of the named services that exist, or else all of the project's, by their short names."""
    found = {service["Spec"]["Name"]: service for service in listed(client, "services", project)}
    if not names:
        return {name.removeprefix(f"{project}_"): found[name] for name in sorted(found)}
    return {key: found[name] for key in names if (name := deployed_name(project, key, found)) in found}


class _Prefixes:
    """Makes the aligned, coloured prefixes of log lines: ``web-2  | `` for a replica, and ``web-h2 | `` for a
    global service's task on the node h2.
    """

    def __init__(self, client: Client, project: str, services: dict[str, Service], *, is_colored: bool) -> None:
        self._client = client
        self._project = project
        self._is_colored = is_colored
        self._services = {service["ID"]: name for name, service in services.items()}
        self._nodes = node_names(client)
        tasks = client.listed("tasks", {"service": list(self._services)}) if services else []
        self._names = {task["ID"]: self._name(task) for task in tasks}
        self._width = max(map(len, self._names.values()), default=0)

    def of(self, origin: LogOrigin) -> str:
        """Returns the prefix for the log lines of the task ``origin``."""
        if origin.service_name:
            service = self._services.setdefault(
                origin.service_id, origin.service_name.removeprefix(f"{self._project}_")
            )
            name = escaped(f"{service}-{self._nodes.get(origin.slot, origin.slot)}")
        else:
            name = self._names.get(origin.task_id) or self._name_of_new(origin)
        self._width = max(self._width, len(name))
        prefix = f"{name:{self._width}}  | "
        color = _COLORS[list(self._services).index(origin.service_id) % len(_COLORS)]
        return click.style(prefix, fg=color) if self._is_colored else prefix

    def _name(self, task: Task) -> str:
        slot = slot_of(task)
        return escaped(f"{self._services[task['ServiceID']]}-{self._nodes.get(slot, slot)}")

    def _name_of_new(self, origin: LogOrigin) -> str:
        """Looks up the name of a task that was created after the command began. A task that is gone already is
        named by its id.
        """
        if origin.node_id not in self._nodes:
            self._nodes = node_names(self._client)
        try:
            return self._name(self._client.one("tasks", origin.task_id))
        except DaemonError as exc:
            if exc.status != 404:
                raise
            return f"{self._services[origin.service_id]}-{truncated_id(origin.task_id)}"
