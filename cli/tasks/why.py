"""Formats the output of ``service why``: the leading manager's reasons why a service's tasks do not run."""

from datetime import datetime, timedelta
from itertools import groupby
from typing import Any

from pyswarm.cli.shared.units import go_duration, parse_time
from pyswarm.cli.tasks.canaries import traffic_lines
from pyswarm.common.text import escaped


def why_lines(found: Any, asked: str, now: datetime) -> list[str]:
    """Returns the lines of ``service why`` for ``found``, the API's explanation of why tasks do not run.

    They list each such task with the scheduling rules that exclude nodes, then the hosts that have copies of the
    tasks' volumes, and the states of the service's HTTPS domains. ``asked`` is the service or task that the user
    has named.
    """
    tasks, text = found.get("Tasks") or [], found.get("Text", "")
    lines = [f"{found.get('ServiceName', '')}: {text}"] if text else []
    if problem := found.get("Problem"):
        lines += [escaped(problem["Title"]), *cause_lines(problem), *log_lines(problem["Log"])]
        lines += [escaped(f"  $ {command}") for command in problem["Commands"]]
    if not tasks and not lines:
        lines.append(f"{asked}: no task waits")
    if traffic := found.get("Traffic"):
        lines += traffic_lines(traffic)
    for task in tasks:
        lines.append(f"{task.get('Name', '')}: {_obstacle(task, now)}")
        lines += _rejections(task.get("Rejections") or [])
    if found.get("More"):
        lines.append(f"and {found['More']} more tasks")
    return lines + _copies(found.get("Copies") or []) + _domains(found.get("Domains") or [], now)


def cause_lines(problem: Any) -> list[str]:
    """Returns the cause, the detail and the remedy of a problem of the status, as indented lines."""
    return [escaped(f"  {label}: {problem[label]}") for label in ("Cause", "Detail", "Remedy") if problem[label]]


def log_lines(log: list[str]) -> list[str]:
    """Returns the last lines of a task's log under a heading, or nothing if the log is empty."""
    return ["  The end of the task's log:", *(f"  | {line}" for line in log)] if log else []


def _domains(domains: list[Any], now: datetime) -> list[str]:
    """Returns the lines with each domain's state and problems. Domains with the same state and problems are named
    together.
    """
    alike: dict[tuple[str, ...], list[str]] = {}
    for domain in domains:
        description = (
            domain["State"],
            *(line for problem in domain["Problems"] for line in _problem(problem, now)),
        )
        alike.setdefault(description, []).append(domain["Name"] + domain["Path"])
    lines = []
    for (state, *problems), names in alike.items():
        lines += [f"{', '.join(names)}: {state}", *problems]
    return lines


def _problem(problem: Any, now: datetime) -> list[str]:
    lines = [f"  {problem['Text']}{_next_try(problem, now)}"]
    if detail := problem.get("Detail"):
        lines.append(f"    {detail}")
    if hint := problem.get("Hint"):
        lines.append(f"    -> {hint}")
    return lines


def _copies(copies: list[Any]) -> list[str]:
    """Returns lines that list, for each volume of a replica, the hosts that have a volume of that name. Each host
    has a description and may have a hint, such as the command that makes the swarm use that copy.
    """
    lines = []
    for (slot, name), group in groupby(copies, lambda copy: (copy["Slot"], copy["Name"])):
        rows = [(copy.get("Hostname", ""), copy.get("Text", ""), copy.get("Hint", "")) for copy in group]
        lines += [f"{slot}: copies of volume {name}", *_columns(rows)]
    return lines


def _obstacle(task: Any, now: datetime) -> str:
    """Returns the text that says why a task does not run, such as ``waits for 12s: TEXT`` or ``TEXT; next try in
    3s``.
    """
    parts = [task["Text"]] if task.get("Text") else []
    if what := task.get("What", "waits"):
        since = task.get("Since")
        parts.insert(0, f"{what} for {_seconds(now - parse_time(since))}" if since else what)
    return ": ".join(parts) + _next_try(task, now)


def _next_try(found: Any, now: datetime) -> str:
    return f"; next try in {_seconds(parse_time(due) - now)}" if (due := found.get("Due")) else ""


def _seconds(period: timedelta) -> str:
    return go_duration(max(0, int(period.total_seconds())) * 10**9)


def _rejections(rejections: list[Any]) -> list[str]:
    """Returns an aligned line for each scheduling rule that excludes nodes: the rule, the nodes, and what would
    help.
    """
    rows = []
    for rejection in rejections:
        count, names = rejection.get("Nodes", 0), list(rejection.get("Names") or ())
        more = ["..."] if len(names) < count else []
        text = f"{count} node{'' if count == 1 else 's'}" + (f": {', '.join(names + more)}" if names else "")
        rows.append((rejection.get("Filter", ""), text, rejection.get("Hint", "")))
    return _columns(rows)


def _columns(rows: list[tuple[str, str, str]]) -> list[str]:
    """Returns indented lines with the three columns of the rows aligned. The third column is a hint, and may be
    empty.
    """
    widths = [max((len(row[column]) for row in rows), default=0) for column in (0, 1)]
    return [
        f"  {rule:<{widths[0]}}  " + (f"{text:<{widths[1]}}   -> {hint}" if hint else text)
        for rule, text, hint in rows
    ]
