"""Streams logs to the dashboard's page, as one JSON value per line.

- An array ``[time, task id, is stderr, text]`` is a log line.
- An object with ``Connected`` comes first. It lists the nodes that have tasks, and ``IsFinal`` says that no
  further task can add to the log.
- An object with ``Task`` names a task before its first line.
- An object with ``Cut`` has the id of a task whose earlier lines may have been left out.
- An object with ``Warning`` has a warning, and an object with ``Error`` ends the stream.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.dashboard.connections import ClientPool, daemon_time_s
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.shared.errors import CliError, DaemonError, UsageError, ignoring_status
from pyswarm.cli.shared.output import truncated_id
from pyswarm.cli.tasks.log_stream import LogLines, LogOrigin, notice_of, origin_of, received
from pyswarm.cli.tasks.running import node_names
from pyswarm.cli.tasks.states import slot_of
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.log_frames import STDERR, SYSTEM
from pyswarm.common.values.moments import parse_moment

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

#: How many earlier lines of each task are fetched. The page keeps this many lines.
EARLIER_LINES = 5000
#: With many tasks, each task gets an equal share of this many earlier lines.
MAX_EARLIER_LINES = 50_000
#: By how much a node's clock may be ahead of the manager's, for its earlier lines to be recognized as such.
_CLOCK_MARGIN_S = 60


class _LogSource(NamedTuple):
    """Describes which logs to follow: the API's ``path``, the services' names by id, and their present tasks. If
    ``task_id`` is set, the lines of other tasks are left out. ``saved`` has the parameters for saved logs.
    """

    path: str
    services: dict[str, str]
    tasks: list[Task]
    task_id: str = ""
    saved: tuple[tuple[str, str], ...] = ()


class Tail:
    """Tells from a task's lines whether the limit of ``lines`` earlier lines has cut its log. ``opened_s`` is when
    the stream was opened, by the manager's clock.
    """

    def __init__(self, task_count: int, opened_s: float) -> None:
        self.lines = min(EARLIER_LINES, max(MAX_EARLIER_LINES // max(task_count, 1), 1))
        self._earlier_until = f"{datetime.fromtimestamp(opened_s + _CLOCK_MARGIN_S, UTC):%Y-%m-%dT%H:%M:%S}"
        self._counts: Counter[str] = Counter()

    def is_reached_by(self, task_id: str, line_time: str) -> bool:
        """Counts a line, and returns whether it is the last of as many earlier lines as a task may send."""
        self._counts[task_id] += 1
        return self._counts[task_id] == self.lines and line_time < self._earlier_until


def follow(request: PageRequest) -> None:
    """Streams to the page the logs of the ``task``, ``service`` or ``stack`` that the query names. Saved logs
    are included for a ``task``, and with ``since``, which is a time as for ``service logs``.
    """
    with request.swarm.client() as client:
        source, nodes = _source(client, request.query), node_names(client)
        tail = Tail(len(source.tasks), daemon_time_s(client))
    query = [
        *(("service", service_id) for service_id in source.services),
        *((name, "1") for name in ("stdout", "stderr", "details", "timestamps", "follow")),
        *source.saved,
        ("tail", str(tail.lines)),
    ]
    with request.swarm.stream_client() as client:
        data = received(client, client.stream(source.path, query))
        request.stream(_encoded(data, source, _TaskNames(request.swarm, source, nodes), tail), client.interrupt)


def _source(client: Client, query: dict[str, str]) -> _LogSource:
    """Looks up the task, service or stack that the query names, and returns which logs to follow for it."""
    since = _since(query)
    if "task" in query:
        if (task := _found(client, "tasks", query["task"])) is None:
            return _LogSource("/pyswarm/logs", {}, [], saved=(*since, ("removed", query["task"])))
        service = client.one("services", task["ServiceID"])
        # With a terminal, a task's own endpoint sends no frames.
        path = "/pyswarm/logs" if task["Spec"]["ContainerSpec"].get("TTY") else f"/tasks/{task['ID']}/logs"
        return _LogSource(path, {service["ID"]: service["Spec"]["Name"]}, [task], task["ID"], since)
    if "service" in query:
        named = _found(client, "services", query["service"]) if since else client.one("services", query["service"])
        found, saved = ([named], since) if named else ([], (*since, ("removed", query["service"])))
    elif "stack" in query:
        saved = (*since, ("stack", query["stack"])) if since else ()
        found = client.listed("services", {"label": [f"{STACK_LABEL}={query['stack']}"]})
        if not (found or since):
            raise DaemonError(404, f"stack {query['stack']} not found")
    else:
        raise UsageError("name a task, a service or a stack")
    services = {service["ID"]: service["Spec"]["Name"] for service in found}
    tasks = client.listed("tasks", {"service": list(services)}) if services else []
    return _LogSource("/pyswarm/logs", services, tasks, saved=saved)


def _since(query: dict[str, str]) -> tuple[tuple[str, str], ...]:
    """Returns the API's parameters for the query's ``since``, or none without it."""
    if not query.get("since"):
        return ()
    try:
        return ("since", parse_moment(query["since"], time.time())), ("saved", "1")
    except ValueError as exc:
        raise UsageError(f"invalid since: {exc}") from exc


def _found(client: Client, kind: Literal["tasks", "services"], ref: str) -> Any:
    """Returns a task or service, or None if the managers do not have it."""
    with ignoring_status(HTTPStatus.NOT_FOUND):
        return client.one(kind, ref)
    return None


class _TaskNames:
    """Looks up the display names of the tasks and nodes in a log stream, including tasks that start later."""

    def __init__(self, swarm: ClientPool, source: _LogSource, nodes: dict[str, str]) -> None:
        self._swarm = swarm
        self._services = source.services
        self._slots = {task["ID"]: slot_of(task) for task in source.tasks}
        self._nodes = nodes

    def of(self, origin: LogOrigin) -> dict[str, str]:
        """Returns the JSON object that tells the dashboard's page a task's name and node: ``Task`` (the id),
        ``Name`` (such as ``web.3``), ``Node`` (the node's name) and ``NodeID``. Ids stand in for names that the
        swarm no longer knows.
        """
        task_id, service_id, node_id = origin.task_id, origin.service_id, origin.node_id
        slot = origin.slot or self._slots.get(task_id)
        if slot is None or node_id not in self._nodes:
            with self._swarm.client() as client, suppress(CliError):
                if node_id not in self._nodes:
                    self._nodes = node_names(client)
                slot = slot_of(client.one("tasks", task_id))
        slot = slot or truncated_id(task_id)
        # A global service's slot is its node, which is shown anyway.
        name = self._services.get(service_id, origin.service_name or service_id) + (
            "" if slot == node_id else f".{slot}"
        )
        node = self._nodes.get(node_id, truncated_id(node_id))
        return {"Task": task_id, "Name": name, "Node": node, "NodeID": node_id}


def _encoded(data: Iterator[bytes], source: _LogSource, names: _TaskNames, tail: Tail) -> Iterator[bytes]:
    """Converts the daemon's log stream into the JSON lines that the page reads."""
    splitter = LogLines(None, timestamps=True)
    task_ids: dict[bytes, str] = {}

    def values(stream: int, frame: bytes) -> Iterator[Any]:
        if stream == SYSTEM:
            yield {"Warning": notice_of(frame).decode().strip().removeprefix("warning: ")}
            return
        line_time, _, rest = frame.partition(b" ")
        context, _, text = rest.partition(b" ")
        if context not in task_ids:
            origin = origin_of(context.decode(errors="replace"))
            task_ids[context] = origin.task_id
            yield names.of(origin)
        task_id, time_text = task_ids[context], line_time.decode(errors="replace")
        if source.task_id in ("", task_id):
            yield [time_text, task_id, stream == STDERR, text.rstrip(b"\r\n").decode(errors="replace")]
            if tail.is_reached_by(task_id, time_text):
                yield {"Cut": task_id}

    node_ids = {task["NodeID"] for task in source.tasks if task.get("NodeID")}
    is_final = bool(source.task_id) or not source.services
    yield _json_lines([{"Connected": True, "NodeIDs": sorted(node_ids), "IsFinal": is_final}])
    if source.task_id:
        # The page shows the name of its one task even if that task has written nothing.
        task = source.tasks[0]
        yield _json_lines([names.of(LogOrigin(task.get("NodeID", ""), task["ServiceID"], task["ID"], {}))])
    batch: list[Any] = []
    try:
        for part in data:
            for stream, frame in splitter.frames(part):
                batch += values(stream, frame)
            yield _json_lines(batch)
            batch.clear()
    except CliError as exc:
        yield _json_lines([*batch, {"Error": str(exc)}])


def _json_lines(values: list[Any]) -> bytes:
    return "".join(f"{json.dumps(value)}\n" for value in values).encode()


ROUTES = (PageRoute("GET", "/logs", follow),)
