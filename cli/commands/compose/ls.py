"""The command ``pyswarm compose ls``, which lists the swarm's Compose projects."""

import json
import re
from collections import Counter

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.ps import container_state
from pyswarm.cli.deploy.current.snapshot import take_snapshot
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, emit_lines, parse_filters, table
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.tasks.states import is_stopped


@command("ls", "pyswarm compose ls\npyswarm compose ls -a --format json")
@click.option("-a", "--all", "every", is_flag=True, help="Also show stopped projects")
@click.option("--filter", "filters", multiple=True, help='Filter output ("name=shop")')
@click.option("--format", "form", type=click.Choice(["table", "json"]), default="table", help="Format the output")
@click.option("-q", "--quiet", is_flag=True, help="Only display project names")
@pass_client
@may_be_stale
def ls(client: Client, every: bool, filters: tuple[str, ...], form: str, quiet: bool) -> None:
    """List the Compose projects of the swarm, with the result of their last drill."""
    from pyswarm.common.docker.labels import PROJECT_LABEL

    patterns = _patterns(filters)
    services = client.listed("services", {"label": [PROJECT_LABEL]})
    projects = {
        service["Spec"]["Labels"][PROJECT_LABEL] for service in services if every or not is_stopped(service)
    }
    drills = {} if quiet else _last_drills(client)
    rows = []
    for name in sorted(projects):
        if patterns and not any(pattern.search(name) for pattern in patterns):
            continue
        status = _status(client, name, every=every)
        if status or every:
            # The swarm does not know the client's files. Docker Compose shows "N/A" in such a case.
            rows.append({"Name": name, "Status": status, "ConfigFiles": "N/A"})
            if drills:
                rows[-1]["LastDrill"] = drills.get(name, "")
    if quiet:
        emit_lines(row["Name"] for row in rows)
    elif form == "json":
        emit(json.dumps(rows, separators=(",", ":")))
    else:
        headings = ["NAME", "STATUS", "CONFIG FILES", *(["LAST DRILL"] if drills else [])]
        emit(table([headings, *(list(row.values()) for row in rows)]))


def _last_drills(client: Client) -> dict[str, str]:
    """Returns the result and the date of each project's last drill, such as ``checked, 2026-05-01 12:00``."""
    texts = {}
    for last in client.get("/pyswarm/drills"):
        level = f"{last['Level']} in part" if last.get("Partial") else last["Level"]
        result = level if last["Outcome"] == "passed" else last["Outcome"]
        if left_out := last["Plan"].get("LeftOut"):
            result += f" ({len(left_out)} left out)"
        texts[last["Project"]] = f"{result}, {parse_time(last['At']).astimezone():%Y-%m-%d %H:%M}"
    return texts


def _patterns(filters: tuple[str, ...]) -> list[re.Pattern[str]]:
    """Returns the regular expressions of the ``name`` filters. Raises CliError for any other filter."""
    given = parse_filters(filters)
    if unknown := sorted(given.keys() - {"name"}):
        raise CliError(f"invalid filter '{unknown[0]}': the only one is name")
    try:
        return [re.compile(text) for text in given.get("name", ())]
    except re.error as exc:
        raise CliError(f"invalid filter 'name': it must be a regular expression: {exc}") from exc


def _status(client: Client, project: str, *, every: bool) -> str:
    """Returns the number of the project's containers in each state, such as ``exited(1), running(2)``. Exited
    containers count only with ``every``.
    """
    snapshot = take_snapshot(client, project)
    states = Counter(
        container_state(task) for service in snapshot.services.values() for task in snapshot.latest(service)
    )
    return ", ".join(f"{state}({count})" for state, count in sorted(states.items()) if every or state != "exited")
