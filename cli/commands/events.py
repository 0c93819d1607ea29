"""The command ``pyswarm events``, which shows the swarm's events or its audit trail."""

import json
import sys
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpReply
from pyswarm.cli.parsing.base import ParsedType, command, pass_client, together
from pyswarm.cli.shared.errors import NoDaemon
from pyswarm.cli.shared.output import emit, emit_lines, parse_filters, template_of

_FIELDS = {
    "scope": "Scope", "time": "Time", "timeNano": "TimeNano", "status": "Status", "id": "ID", "from": "From",
}  # fmt: skip
_MOMENT = "a time (2013-01-02T13:23:37Z) or relative to now (42m)"


def _moment(text: str) -> str:
    from pyswarm.common.values.moments import parse_moment

    return parse_moment(text, time.time())


time_options = together(
    click.option("--since", type=ParsedType("time", _moment), help=f"Show all events created since {_MOMENT}"),
    click.option("--until", type=ParsedType("time", _moment), help=f"Stream events until {_MOMENT}"),
)


@command(
    "events",
    "pyswarm events --filter type=service\n"
    "pyswarm events --since 1h --format '{{json .}}'\n"
    "pyswarm events --audit --filter who=root",
)
@click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("type=node", "service=web")')
@click.option("--format", "form", help="'json' or a Go template")
@click.option("--audit", is_flag=True, help="Show the audit trail of changes and rejected requests, and exit")
@time_options
@pass_client
def events(
    client: Client, filters: tuple[str, ...], form: str | None, audit: bool, since: str | None, until: str | None
) -> None:
    """Get real time events from the swarm and from this host's engine.

    With --audit, filters are type, event, name, id, who, from, manager and result.
    """
    template = template_of(form) if form and form not in ("json", "{{json .}}") else None
    query = {name: value for name, value in (("since", since), ("until", until)) if value}
    if wanted := parse_filters(filters):
        query["filters"] = json.dumps({name: dict.fromkeys(values, True) for name, values in wanted.items()})
    lines = _lines(client, client.stream("/pyswarm/audit", query)) if audit else follow_events(client, query)
    for line in lines:
        if template is not None:
            emit(template.render_row(_fields(json.loads(line))))
        else:
            emit_lines([line if form else _pretty(json.loads(line))])
        sys.stdout.flush()


def follow_events(client: Client, query: dict[str, str]) -> Iterator[str]:
    """Yields the daemon's events as lines of JSON. If the stream breaks off and the client can switch to another
    manager of the Docker context, the stream continues there from the time of the last event.
    """
    while True:
        reply, last = client.stream("/events", query), ""
        try:
            for last in _lines(client, reply):
                yield last
        except NoDaemon:
            if not client.fail_over():
                raise
        else:
            # A daemon that stops ends the stream properly too.
            if "until" in query or not client.fail_over():
                return
        if last:
            seconds, nanoseconds = divmod(json.loads(last)["timeNano"] + 1, 10**9)
            query = {**query, "since": f"{seconds}.{nanoseconds:09d}"}
        elif "since" not in query:
            query = {**query, "since": _server_time(reply)}


def _server_time(reply: HttpReply) -> str:
    """Returns the time in the reply's Date header, in seconds since 1970. It tells when the stream began by the
    daemon's clock, which also dates the events.
    """
    from email.utils import parsedate_to_datetime

    return f"{parsedate_to_datetime(reply.headers['date']).timestamp():.0f}"


def _lines(client: Client, reply: HttpReply) -> Iterator[str]:
    while line := client.received(reply.read_line):
        yield line.decode(errors="replace").rstrip("\n")


def _fields(event: dict[str, Any]) -> dict[str, Any]:
    """Returns the event with its keys renamed to the field names that ``--format`` templates use."""
    return {_FIELDS.get(name, name): value for name, value in event.items()}


def _pretty(event: dict[str, Any]) -> str:
    actor = event.get("Actor") or {}
    attributes = actor.get("Attributes") or {}
    shown = ", ".join(f"{name}={attributes[name]}" for name in sorted(attributes))
    what = (local_time(event.get("timeNano", 0)), event["Type"], event["Action"], actor.get("ID", ""))
    text = " ".join(part for part in what if part)  # what was refused may have no id
    return f"{text} ({shown})" if shown else text


def local_time(time_ns: int) -> str:
    """Formats nanoseconds since 1970 as a local time, as Docker does: ``2026-01-02T15:04:05.000000006+01:00``."""
    moment = datetime.fromtimestamp(time_ns // 10**9).astimezone()
    zone = moment.strftime("%z")
    shown = "Z" if zone == "+0000" else f"{zone[:3]}:{zone[3:5]}"
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{time_ns % 10**9:09d}{shown}"
