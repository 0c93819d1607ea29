"""The command ``pyswarm compose images``, which lists the images of a project's containers."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, TypedDict

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import swarm_if_admin
from pyswarm.cli.commands.compose.targets import services_argument, targets
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, emit_lines, fail_with, table, truncated_id, warn
from pyswarm.cli.shared.units import ago, human_size
from pyswarm.cli.tasks.running import RunningTask, ask_each
from pyswarm.common.docker.architecture import architecture

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

_HEADINGS = ("CONTAINER", "REPOSITORY", "TAG", "PLATFORM", "IMAGE ID", "SIZE", "CREATED")
_UNKNOWN = "N/A"


class _ImageRow(TypedDict, total=False):
    """One line of ``compose images``, with the keys of its JSON format."""

    ID: str
    ContainerName: str
    Repository: str
    Tag: str
    Platform: str
    Size: int
    Created: str


@command("images", "pyswarm compose images\npyswarm compose images -q web")
@services_argument
@click.option("--format", "form", type=click.Choice(["table", "json"]), default="table", help="Format the output")
@click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
@pass_client
def images(client: Client, services: tuple[str, ...], form: str, quiet: bool) -> None:
    """List the images of the project's tasks. Only admins see their IDs, sizes and ages."""
    found = targets(client, services, orphans=True, one_offs=True)
    snapshot = found.snapshot
    tasks = [
        task
        for service in found.services
        for task in snapshot.latest(service)
        if task["Status"].get("ContainerStatus", {}).get("ContainerID")
    ]
    is_admin = swarm_if_admin(client) is not None
    if quiet and not is_admin:
        raise CliError("the IDs of images need the role admin: repeat the command without --quiet")
    details, errors = _details(client, [t for t in tasks if not snapshot.is_lost(t)]) if is_admin else ({}, [])
    rows = [_row(task, snapshot, details.get(RunningTask.of(task), {})) for task in tasks]
    if quiet:
        emit_lines(dict.fromkeys(row["ID"].removeprefix("sha256:") for row in rows if row["ID"]))
    elif form == "json":
        emit(json.dumps(rows, separators=(",", ":")))
    else:
        emit(table([_HEADINGS, *map(_cells, rows)]))
    fail_with(errors)


def _details(client: Client, tasks: list[Task]) -> tuple[dict[RunningTask, dict[str, Any]], list[str]]:
    """Returns the details of the image that each task's container runs, and an error line for each container that
    did not answer.

    Each container is asked for its image's id, as the image's name may mean a newer image by now.
    """
    listed = client.get("/pyswarm/images")
    warn(listed)
    by_id = {image["Id"]: image for image in listed["Images"]}
    answers, errors = ask_each(
        client, [*map(RunningTask.of, tasks)], lambda own, task: own.get(f"/containers/{task.container}/json")
    )
    return {task: by_id.get(answer["Image"], {"Id": answer["Image"]}) for task, answer in answers}, errors


def _row(task: Task, snapshot: ProjectSnapshot, image: dict[str, Any]) -> _ImageRow:
    name = task["Spec"]["ContainerSpec"]["Image"].partition("@")[0]
    repository, _, tag = name.rpartition(":") if ":" in name.rpartition("/")[2] else (name, "", "")
    node = snapshot.nodes.get(task["NodeID"])
    machine = node["Description"].get("Platform", {}).get("Architecture", "") if node is not None else ""
    row: _ImageRow = {
        "ID": image.get("Id", ""),
        "ContainerName": snapshot.name(task),
        "Repository": repository,
        "Tag": tag,
        "Platform": f"linux/{architecture(machine)}" if machine else "",
        "Size": image.get("Size", 0),
    }
    if "Created" in image:
        row["Created"] = f"{datetime.fromtimestamp(image['Created'], UTC):%Y-%m-%dT%H:%M:%SZ}"
    return row


def _cells(row: _ImageRow) -> list[str]:
    return [
        row["ContainerName"],
        row["Repository"],
        row["Tag"] or "<none>",
        row["Platform"] or _UNKNOWN,
        truncated_id(row["ID"].removeprefix("sha256:")) or _UNKNOWN,
        human_size(row["Size"]) if "Created" in row else _UNKNOWN,
        ago(row["Created"], datetime.now(UTC)) if "Created" in row else _UNKNOWN,
    ]
