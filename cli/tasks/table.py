"""Tables of tasks, for ``service ps``, ``node ps`` and ``stack ps``."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.causes import node_cause
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.parsing.base import together
from pyswarm.cli.shared.output import Row, emit, list_rows, natural, truncated_id
from pyswarm.cli.shared.units import ago, parse_time
from pyswarm.cli.specs.ports import host_ports
from pyswarm.cli.tasks.canaries import awaits_promotion, canary_slots
from pyswarm.cli.tasks.states import extras_of, has_ended, is_live, is_paused, obstacle_of, slot_of, state_of
from pyswarm.common.causes import NodeCause

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service, Task

COLUMNS = {
    "ID": "ID", "Name": "NAME", "Image": "IMAGE", "Node": "NODE", "DesiredState": "DESIRED STATE",
    "CurrentState": "CURRENT STATE", "Error": "ERROR", "Ports": "PORTS", "Why": "WHY",
}  # fmt: skip
_OPTIONS = (
    click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("desired-state=running")'),
    click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template"),
    click.option("--no-resolve", is_flag=True, help="Do not map IDs to Names"),
    click.option("--no-trunc", is_flag=True, help="Do not truncate output"),
    click.option("-q", "--quiet", is_flag=True, help="Only display task IDs"),
)
_MAX_ERROR_CHARS = 30
#: The most services that a request names. The list of all services keeps the URL short instead.
_MAX_IDS_IN_FILTER = 100


def task_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a command that lists tasks with the options ``--filter``, ``--format``, ``--no-resolve``,
    ``--no-trunc`` and ``--quiet``.
    """
    return together(*_OPTIONS)(function)


def short_image(image: str) -> str:
    """Returns an image reference without its digest. A reference that has no tag keeps the digest."""
    name = image.partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else image


def engine_down(node: Node) -> bool:
    """Returns whether the node is ready but its Docker Engine cannot be used. The node's status message then says
    why.
    """
    status = node["Status"]
    has_error = status.get("Message", "") != status.get("RoleError", "")
    return status["State"] == "ready" and has_error and not disk_not_writable(node)


def disk_not_writable(node: Node) -> bool:
    """Returns whether the node reports that its disk is not writable. It then starts no tasks, because it cannot
    save their state.
    """
    return node_cause(node) is NodeCause.DISK_NOT_WRITABLE


def history_lines(task: Task) -> list[str]:
    """Returns a line for each event in the task's history, which says what happened and why."""
    lines = []
    for event in extras_of(task).get("History") or ():
        detail, why = event.get("Detail", ""), event.get("Why", "")
        explanation = f"{why} ({detail})" if why and detail else f"{why}{detail}"
        lines.append(f"{event.get('Event', '')}: {explanation}" if explanation else str(event.get("Event", "")))
    return lines


def shown_state(task: Task) -> str:
    """Returns the task's state as a table shows it: capitalized, and ``Paused`` for a paused container."""
    return "Paused" if is_paused(task) else state_of(task).capitalize()


def _shown_error(text: str, no_trunc: bool) -> str:
    """Returns an error in quotes for the table, shortened on a terminal unless ``no_trunc`` is set."""
    if not text:
        return ""
    on_terminal = sys.stdout.isatty()
    if not no_trunc and on_terminal and len(text) > _MAX_ERROR_CHARS:
        text = text[: _MAX_ERROR_CHARS - 1] + "…"
    return f'"{text}"'


def fetch_services_of(client: Client, tasks: Iterable[Task]) -> list[Service]:
    """Fetches the services of the tasks. If those are many, the result has all other services too."""
    ids = sorted({task["ServiceID"] for task in tasks})
    return client.listed("services", {"id": ids} if len(ids) <= _MAX_IDS_IN_FILTER else None)


def print_tasks(
    client: Client, tasks: Iterable[Task], *, no_trunc: bool, quiet: bool, no_resolve: bool, form: str | None
) -> None:
    """Prints a table of the tasks, or with ``quiet`` only their IDs, sorted by name.

    Among the tasks of one replica, the task whose desired state is ``running`` or ``complete`` comes first. The
    others follow from the newest on, and the default table indents them.
    """
    names: dict[str, str] = {}
    nodes: dict[str, str] = {}
    silent: set[str] = set()
    canaries: set[tuple[str, str]] = set()
    found = list(tasks)
    if not no_resolve and found:
        services = fetch_services_of(client, found)
        names = {s["ID"]: s["Spec"]["Name"] for s in services}
        canaries = {(s["ID"], slot) for s in services if awaits_promotion(s) for slot in canary_slots(s)}
        listed = client.listed("nodes")
        nodes = {node["ID"]: node_display_name(node) for node in listed}
        silent = {n["ID"] for n in listed if engine_down(n)}

    def name(task: Task) -> str:
        slot = slot_of(task)
        return f"{names.get(task['ServiceID'], task['ServiceID'])}.{nodes.get(slot, slot)}"

    found.sort(key=lambda t: (parse_time(t["CreatedAt"]), t["ID"]), reverse=True)
    found.sort(key=lambda t: t["DesiredState"] not in ("running", "complete"))
    found.sort(key=lambda t: natural(name(t)))
    if quiet:
        for task in found:
            emit(truncated_id(task["ID"], no_trunc))
        return
    rows: list[Row] = []
    previous = ""
    now = datetime.now(UTC)
    for task in found:
        status, shown = task["Status"], name(task)
        image = task["Spec"]["ContainerSpec"]["Image"]
        node = task.get("NodeID", "")
        error = obstacle_of(task)
        if not error and node in silent and not has_ended(task):
            error = f"engine of {nodes[node]} does not answer"
        state = f"{shown_state(task)} {ago(status.get('Timestamp', ''), now).lower()}"
        if (task["ServiceID"], slot_of(task)) in canaries and is_live(task):
            state += " (canary, awaits promotion)"
        rows.append(
            {
                "ID": truncated_id(task["ID"], no_trunc),
                # A table indents the earlier tasks of a slot; a template gets the plain name.
                "Name": f" \\_ {shown}" if shown == previous and form in (None, "", "table") else shown,
                "Image": image if no_trunc else short_image(image),
                "Node": nodes.get(node, node),
                "DesiredState": task["DesiredState"].capitalize(),
                "CurrentState": state,
                "Error": _shown_error(error, no_trunc),
                "Ports": host_ports(task),
                "Why": "; ".join(history_lines(task)),
            }
        )
        previous = shown
    # The column WHY is long, so it is only shown without truncation.
    list_rows(rows, COLUMNS, form, [name for name in COLUMNS if no_trunc or name != "Why"])
