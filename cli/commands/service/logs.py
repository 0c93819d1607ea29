"""The command ``pyswarm service logs``, which shows the output of a service or task."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import truncated_id, write_bytes
from pyswarm.cli.specs.mode import completions_of, mode_of
from pyswarm.cli.tasks.log_stream import LogLines, LogOrigin, log_options, received, removed_logs
from pyswarm.cli.tasks.running import NoSuchServiceOrTask, service_or_task
from pyswarm.cli.tasks.states import slot_of
from pyswarm.common.docker.log_frames import STDOUT
from pyswarm.common.text import escaped, is_number

if TYPE_CHECKING:
    from pyswarm.cli.api.http import HttpReply
    from pyswarm.cli.api.types.specs import ServiceSpec


@command("logs", "pyswarm service logs -f --tail 20 web\npyswarm service logs --since 10m --raw web")
@click.argument("target", metavar="SERVICE|TASK")
@click.option("--details", is_flag=True, help="Show extra details provided to logs")
@click.option("-f", "--follow", is_flag=True, help="Follow log output")
@click.option("--no-resolve", is_flag=True, help="Do not map IDs to Names in output")
@click.option("--no-task-ids", is_flag=True, help="Do not include task IDs in output")
@click.option("--no-trunc", is_flag=True, help="Do not truncate output")
@click.option("--raw", is_flag=True, help="Do not neatly format logs")
@log_options
@pass_client
def logs(
    client: Client,
    target: str,
    details: bool,
    follow: bool,
    no_resolve: bool,
    no_task_ids: bool,
    no_trunc: bool,
    raw: bool,
    since: str | None,
    tail: str,
    timestamps: bool,
) -> None:
    """Fetch the logs of a service or task.

    The saved logs of removed tasks and services are shown with --since, or for a task's ID.
    """
    query = {
        "stdout": "1",
        "stderr": "1",
        "tail": tail,
        # The details say which task a line belongs to.
        "details": str(int(details or not raw)),
        "timestamps": str(int(timestamps)),
        "follow": str(int(follow)),
        **({"since": since} if since else {}),
    }
    reply, is_framed, width = _open(client, target, query, raw=raw)
    if not is_framed:
        for data in received(client, reply):
            write_bytes(sys.stdout, data)
        return
    names = _PrefixNames(
        Client(client.host), width, resolve=not no_resolve, task_ids=not no_task_ids, trunc=not no_trunc
    )

    def prefix(origin: LogOrigin) -> str:
        name = names.of(origin)
        pairs = (
            ",".join(f"{key}={value}" for key, value in sorted(origin.details.items())) + " " if details else ""
        )
        return f"{name}    | {escaped(pairs)}"

    lines = LogLines(None if raw else prefix, timestamps=timestamps)
    for data in received(client, reply):
        for stream, text in lines.of(data):
            write_bytes(sys.stdout if stream == STDOUT else sys.stderr, text)


def _open(client: Client, target: str, query: dict[str, str], *, raw: bool) -> tuple[HttpReply, bool, int]:
    """Opens the log of a service or task, which may have been removed. Returns the stream, whether the stream has
    Docker's frames, and the width of the replicas' numbers.
    """
    try:
        kind, found = service_or_task(client, target)
    except NoSuchServiceOrTask:
        return removed_logs(client, [*query.items(), ("removed", target)]), True, 1
    spec, width = found["Spec"], _width(kind, found)
    tty = bool((spec["TaskTemplate"] if kind == "services" else spec)["ContainerSpec"].get("TTY"))
    if tty and not raw:
        raise CliError("tty service logs only supported with --raw")
    if kind == "services" and "since" in query:
        return client.stream("/pyswarm/logs", {**query, "service": found["ID"], "saved": "1"}), True, width
    return client.stream(f"/{kind}/{quote(found['ID'], safe='')}/logs", query), not tty, width


def _width(kind: str, found: Any) -> int:
    """Returns the number of digits of the largest replica number (the 3 in ``web.3``) of the service ``found``, or
    of the task's own number if ``kind`` is ``tasks``. The prefixes of log lines are padded to it.
    """
    if kind == "tasks":
        return len(_number(slot_of(found)))
    spec: ServiceSpec = found["Spec"]
    if mode_of(spec) == "replicated-job":
        return len(str(max(completions_of(spec) - 1, 0)))
    return len(str((spec["Mode"].get("Replicated") or {}).get("Replicas", 0)))


def _number(slot: str) -> str:
    """Returns a slot's replica number (the 3 in ``web.3``) as text; "0" for a global service, whose tasks are
    identified by their node.
    """
    return slot if is_number(slot) else "0"


class _PrefixNames:
    """Builds the prefixes of log lines, such as ``web.1.<id>@h2``, and caches the names of services and nodes."""

    def __init__(self, client: Client, width: int, *, resolve: bool, task_ids: bool, trunc: bool) -> None:
        self._client = client
        self._width = width
        self._resolve = resolve
        self._task_ids = task_ids
        self._trunc = trunc
        self._known: dict[tuple[str, str], str] = {}

    def of(self, origin: LogOrigin) -> str:
        """Returns the padded name of a task for the prefix of its log lines. Ids stand in for a service or node
        that no longer exists.
        """
        task_id = origin.task_id
        if origin.service_name and self._resolve:
            service = origin.service_name
        else:
            service = self._name("services", origin.service_id, lambda s: s["Spec"]["Name"])
        node = self._name("nodes", origin.node_id, node_display_name)
        slot = _number(origin.slot) if origin.slot else self._slot(task_id)
        task = f"{service}.{slot}" + (f".{truncated_id(task_id, not self._trunc)}" if self._task_ids else "")
        return escaped(f"{task}@{node}") + " " * (self._width - len(slot))

    def _name(self, kind: str, ref: str, read: Any) -> str:
        if not self._resolve:
            return ref
        known = self._known.get((kind, ref))
        if known is None:
            known = self._known[kind, ref] = self._ask(kind, ref, read, ref)
        return known

    def _slot(self, task_id: str) -> str:
        return self._ask("tasks", task_id, lambda task: _number(slot_of(task)), "?")

    def _ask(self, kind: str, ref: str, read: Any, otherwise: str) -> str:
        """Fetches an object and returns what ``read`` takes from it, or ``otherwise`` if the object does not
        exist.
        """
        try:
            return str(read(self._client.one(kind, ref)))
        except DaemonError as exc:
            if exc.status != 404:
                raise
            return otherwise
