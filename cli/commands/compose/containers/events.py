"""The command ``pyswarm compose events``, which shows the events of a project's tasks as Docker's container
events.
"""

import json
import sys
from collections.abc import Iterator, Mapping
from datetime import datetime

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import filters_of
from pyswarm.cli.commands.compose.targets import services_argument, targets
from pyswarm.cli.commands.events import follow_events, local_time, time_options
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import emit_lines
from pyswarm.cli.tasks.states import rank

_KEPT = ("name", "exitCode", "error", "node.id")


@command("events", "pyswarm compose events\npyswarm compose events --json --since 1h web")
@services_argument
@click.option("--json", "as_json", is_flag=True, help="Output events as a stream of JSON objects")
@time_options
@pass_client
def events(client: Client, services: tuple[str, ...], as_json: bool, since: str | None, until: str | None) -> None:
    """Show the events of the project's tasks on all nodes, with the words that Docker has for containers."""
    found = targets(client, services)
    keys = {
        service_name(found.project, key): key
        for key in services or (found.files.all_services if found.files else ())
    }
    query = {name: value for name, value in (("since", since), ("until", until)) if value}
    query["filters"] = json.dumps(filters_of(found.project, {"type": ["task"]}))
    for event in map(json.loads, follow_events(client, query)):
        task_id, given = event["Actor"]["ID"], event["Actor"]["Attributes"]
        name, time_ns = given["service.name"], event["timeNano"]
        if services and name not in keys and name not in found.names:
            continue
        attributes = {key: given[key] for key in _KEPT if key in given}
        for action in container_actions(event["Action"], given):
            if as_json:
                service = keys.get(name, name.removeprefix(f"{found.project}_"))
                fields = {"action": action, "attributes": attributes, "id": task_id, "service": service}
                line = json.dumps(
                    {**fields, "time": local_time(time_ns), "type": "container"}, separators=(",", ":")
                )
            else:
                shown = ", ".join(f"{key}={value}" for key, value in attributes.items())
                moment = datetime.fromtimestamp(time_ns / 1e9)
                line = f"{moment:%Y-%m-%d %H:%M:%S.%f} container {action} {task_id} ({shown})"
            emit_lines([line])
        sys.stdout.flush()


def container_actions(action: str, attributes: Mapping[str, str]) -> Iterator[str]:
    """Yields the container events, in Docker's words, that a task's event stands for, such as ``start`` and
    ``die``. There may be several, as a node may report several steps as one.
    """
    old, new = attributes.get("state.old", ""), attributes.get("state.new", "")
    if action != "update":
        yield "create" if action == "create" else "destroy"
        return
    if "unhealthy.new" in attributes:
        yield "health_status: unhealthy"
    if new in ("starting", "running", "complete", "failed") and rank(old) < rank("starting"):
        yield "start"
    was_stopped = new == "shutdown" and rank(old) >= rank("starting")
    if was_stopped:
        yield "stop"
    if was_stopped or new in ("complete", "failed"):
        yield "die"
