"""The command ``pyswarm timeline``, which tells what has happened in the swarm."""

import time
from datetime import datetime
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import ParsedType, command, pass_client
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.output import list_rows
from pyswarm.common.values.moments import parse_moment

_FIELDS = ("Time", "Until", "Kind", "Type", "Name", "Stack", "Nodes", "User", "Event", "Text", "Count", "Command")
_COLUMNS = {field: field.upper() for field in _FIELDS}


@command(
    "timeline",
    "pyswarm timeline\npyswarm timeline --since 7d shop\npyswarm timeline --format '{{.Time}} {{.Text}}' h2",
)
@click.argument("name", metavar="[SERVICE|STACK|NODE]", required=False)
@click.option(
    "--since",
    type=ParsedType("time", lambda text: parse_moment(text, time.time())),
    default="24h",
    show_default=True,
    help="Show what has happened since a time (2013-01-02T13:23:37Z) or relative to now (7d)",
)
@click.option("--format", "form", help="'table', 'table TEMPLATE', 'json' or a Go template")
@pass_client
def timeline(client: Client, name: str | None, since: str, form: str | None) -> None:
    """Show what has happened in the swarm.

    Lists deployments and changes, crashes, lost hosts, failovers, failed backups and problems, the oldest first.
    """
    lines = client.get("/pyswarm/timeline", since=since, name=name or "")
    is_table = not form or form.startswith("table")
    rows = [_row(line, is_table=is_table) for line in lines]
    users = ["User"] if any(row["User"] for row in rows) else []
    list_rows(rows, _COLUMNS, form, ["Time", "Until", "Name", *users, "Event"])


def _row(line: dict[str, Any], *, is_table: bool) -> JsonObject:
    """Returns a line's fields for ``--format``. A table has short local times, and other formats have RFC 3339."""
    began = datetime.fromisoformat(line["Time"]).astimezone()
    row = {field: line.get(field, "") for field in _FIELDS}
    row["Until"] = "ongoing" if line["IsOngoing"] else line["Until"] or ""
    row["Nodes"] = ",".join(line["Nodes"])
    row["Event"] = line["Text"]
    if line["Command"]:
        row["Event"] += f". {'First log' if line['Count'] > 1 else 'Log'}: {line['Command']}"
    if is_table:
        row["Time"] = f"{began:%Y-%m-%d %H:%M:%S}"
        row["Name"] = line["Name"] or line["Type"]
        if line["Type"] in ("secret", "config"):
            row["Name"] = f"{line['Type']} {line['Name']}"
        if line["Until"]:
            until = datetime.fromisoformat(line["Until"]).astimezone()
            row["Until"] = f"{until:%H:%M:%S}" if until.date() == began.date() else f"{until:%Y-%m-%d %H:%M:%S}"
    return row
