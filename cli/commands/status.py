"""``pyswarm status``: what is broken, since when, why, and what to do."""

import math
import shutil
import sys
import textwrap
import time
from collections.abc import Sequence
from contextlib import closing
from datetime import datetime
from itertools import groupby
from operator import itemgetter
from typing import Any

import click
import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import DaemonError, NoDaemon, ReportedError
from pyswarm.cli.shared.output import emit, emit_lines, template_of
from pyswarm.cli.shared.units import ago, parse_time
from pyswarm.cli.tasks.canaries import traffic_lines
from pyswarm.cli.tasks.progress.operation import described_step
from pyswarm.common.command_lines import QUOTED_COMMAND, command_line, in_quotes, option
from pyswarm.common.security.command_rights import ADMIN, Rights
from pyswarm.common.services.project_texts import by_project_and_cause, shared_title
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.status import ProblemSubject

WIDTH = 80
_PATH = "/pyswarm/status"
_INDENT = " " * 11
#: Stands for a space at which no line may end. Escaped text does not contain this character.
_KEPT_SPACE = "\0"
_WATCH_INTERVAL_S = 1.0
#: The timeout of the requests of ``--watch``, so that an old verdict does not stay on the screen for long after
#: the connection was cut.
_WATCH_TIMEOUT_S = 15.0


@command("status", "pyswarm status\npyswarm status --watch\npyswarm status --format json")
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("-w", "--watch", is_flag=True, help="Keep showing the status as it changes")
@pass_client
def status(client: Client, form: str | None, watch: bool) -> None:
    """Show what is broken in the swarm, since when, why, and what to do. Also works without a quorum. The exit
    code is 1 if there is an error; warnings do not count."""
    found = _fetch(client)
    rights = rights_of(client)
    if watch:
        client.close()
        with closing(Client(client.host, _WATCH_TIMEOUT_S)) as watcher:
            _watch(watcher, found, form, rights)
    _show(found, form, rights)
    if not found["Healthy"]:
        raise ReportedError


def _fetch(client: Client) -> Any:
    """Returns the swarm's status from the API.

    If the client has switched to another manager of a Docker context over SSH, the ``swarm init`` commands that
    the status suggests get ``-H`` with that manager's URL. Otherwise they would go to the host with which the
    context was created, which has not answered.
    """
    found, url = client.get(_PATH), client.host.endpoint.url
    if client.host.own_node_id and url.startswith("ssh://"):
        init_there = command_line("pyswarm", option("-H", url), "swarm", "init")
        for problem in found["Problems"]:
            problem["Commands"] = [
                line.replace("pyswarm swarm init", init_there, 1) for line in problem["Commands"]
            ]
    return found


def _show(found: Any, form: str | None, rights: Rights) -> None:
    if form:
        emit(template_of(form).render(found))
    else:
        emit_lines(status_lines(found, rights))


def _watch(client: Client, found: Any, form: str | None, rights: Rights) -> None:
    """Fetches and shows the status about every second, until it is interrupted. A terminal is redrawn, unless
    ``form`` gives a format. Otherwise the status is printed whenever it has changed. Watching goes on through a
    restart of the daemon.
    """
    redraws = not form and sys.stdout.isatty()
    shown = None
    while True:
        state = found if isinstance(found, str) else {**found, "Time": None}
        if redraws:
            click.clear()
        if redraws or state != shown:
            if isinstance(found, str):
                click.echo(f"No status: {found}", err=True)
            elif redraws:
                emit_lines(fitted(status_lines(found, rights, problems_first=True), *shutil.get_terminal_size()))
            else:
                _show(found, form, rights)
            click.echo(nl=False)  # flushes
        shown = state
        time.sleep(_WATCH_INTERVAL_S)
        try:
            found = _fetch(client)
        except (NoDaemon, DaemonError) as exc:
            found = str(exc)


def fitted(lines: list[str], columns: int, rows: int) -> list[str]:
    """Returns as many of the first lines as a terminal shows without scrolling, with a note if lines were cut. The
    worst problems come first, so they stay visible.
    """
    free_rows = rows - 2  # for the note and the cursor
    for count, line in enumerate(lines):
        free_rows -= max(math.ceil(len(line) / columns), 1)
        if free_rows < 0:
            return [*lines[: max(count, 1)], "More: pyswarm status"]
    return lines


def status_lines(found: Any, rights: Rights = ADMIN, *, problems_first: bool = False) -> list[str]:
    """Returns the output of ``pyswarm status`` as lines: whether the swarm is healthy, the numbers of nodes,
    managers, services and tasks, the running operations, the notices, and a paragraph for each project's
    problems of one cause. The problems end the output, unless ``problems_first`` puts them before the notices.
    """
    problems, summary = _merged_problems(found), found["Summary"]
    errors = sum(problem["Severity"] == "error" for problem in problems)
    counts = ((errors, "error"), (len(problems) - errors, "warning"))
    totals = ", ".join(f"{number} {word}{'s' if number > 1 else ''}" for number, word in counts if number)
    verdict = "The swarm is healthy" if found["Healthy"] else "The swarm is unhealthy"
    lines = [
        f"{verdict}: {totals}." if totals else f"{verdict}.",
        "Nodes {Ready}/{Total}   ".format_map(summary["Nodes"])
        + "Managers {Reachable}/{Total}   ".format_map(summary["Managers"])
        + "Services {Healthy}/{Total}   ".format_map(summary["Services"])
        + "Tasks {Running}/{Desired}".format_map(summary["Tasks"]),
    ]
    for condition, names in found.get("Conditions", {}).items():
        lines += textwrap.wrap(
            escaped(f"{condition.capitalize()}: {abridged(names)}"), WIDTH, break_on_hyphens=False
        )
    if found["Stale"]:
        lines.append("This is what one manager last knew; it may be stale.")
    for operation in found.get("Operations", ()):
        lines += ["", *_operation_lines(operation, parse_time(found["Time"]))]
    paragraphs = []
    for problem in problems:
        paragraphs += ["", *_problem_lines(problem, parse_time(found["Time"]))]
    if found["Omitted"]:
        paragraphs += ["", f"and {found['Omitted']} more problems"]
    notices = _notice_lines(found, rights)
    return lines + (paragraphs + notices if problems_first else notices + paragraphs)


def _merged_problems(found: Any) -> list[Any]:
    """Returns the status's problems, with those of one project and cause made into one."""

    def subject_of(problem: Any) -> ProblemSubject:
        return msgspec.convert(found.get("Subjects", {}).get(problem["ID"], {}), ProblemSubject)

    def texts_of(problem: Any) -> list[str]:
        return [*(problem[key] for key in ("Severity", "Title", "Cause", "Detail", "LastResort")), *problem["Log"]]

    return [
        {
            **group[0],
            "Title": shared_title(group[0]["Title"], [subject_of(problem) for problem in group]),
            "Remedy": " ".join(dict.fromkeys(problem["Remedy"] for problem in group)),
            "Commands": list(dict.fromkeys(line for problem in group for line in problem["Commands"])),
            "Affected": list(dict.fromkeys(name for problem in group for name in problem["Affected"])),
        }
        for group in by_project_and_cause(found["Problems"], subject_of, texts_of)
    ]


def _notice_lines(found: Any, rights: Rights) -> list[str]:
    """Returns the paragraph with the hints that are no problems, and with what the loss of a host would cost."""
    lines = _unprotected_lines(found.get("Unprotected", ())) + _open_port_lines(found.get("OpenPorts", ()))
    if clear := found.get("ClearTraffic"):
        lines += _wrapped(
            "NOTICE",
            f"Containers' traffic crosses the public addresses of {abridged(clear['Nodes'])} in clear. Open port "
            f"{clear['WireguardPort']}/udp between the hosts, and encrypt the swarm. The command lists the "
            "networks that you must replace",
        )
        lines += _command_lines(command_line("pyswarm swarm update --encrypted"), rights)
    if ignored := found.get("IgnoredLimits"):
        lines += _wrapped(
            "NOTICE",
            f"The memory limit of {abridged(ignored['Services'])} is not in force on "
            f"{abridged(ignored['Nodes'])}, where the memory cgroup is off. Add cgroup_enable=memory to the "
            "kernel's command line there, and reboot",
        )
    if names := found.get("RebootRequired"):
        lines += _wrapped("NOTICE", f"Updates on {abridged(names)} need a reboot")
        lines += _command_lines(command_line("pyswarm node reboot", *names), rights)
    for notice in found.get("Canaries", ()):
        lines += _wrapped("NOTICE", notice["Title"])
        lines += _wrapped("  Since:", ago(notice["Since"], parse_time(found["Time"])))
        for line in traffic_lines(notice["Traffic"]) if "Traffic" in notice else ():
            lines += _wrapped("", line)
        for line in notice["Commands"]:
            lines += _command_lines(line, rights)
    for notice in found.get("NewerImages", ()):
        lines += _wrapped("NOTICE", notice["Title"])
        lines += _wrapped("  Since:", ago(notice["Since"], parse_time(found["Time"])))
        lines += _wrapped("  Verdict:", notice["Verdict"])
        lines += _command_lines(notice["Command"], rights)
    for notice in found.get("FailingChecks", ()):
        lines += _wrapped("NOTICE", notice["Title"])
        lines += _wrapped("  Cause:", notice["Reason"])
        lines += _wrapped("  Remedy:", notice["Remedy"])
        for line in notice["Commands"]:
            lines += _command_lines(line, rights)
    if found.get("RecoveryKeyUnseen"):
        lines += _wrapped(
            "NOTICE", "The daily backups of the swarm's state are in clear text until you save the recovery key"
        )
        lines += _command_lines(command_line("pyswarm backup key"), rights)
    if found.get("UndoUntil") or found.get("UndoObstacle"):
        if day := found.get("UndoUntil"):
            undo = in_quotes(command_line("pyswarm swarm move-in undo"))
            way_back = f"Until {day}, {undo} returns to Docker Swarm"
        else:
            way_back = f"The swarm cannot return to Docker Swarm now: {found['UndoObstacle']}"
        lines += _wrapped(
            "NOTICE",
            f"{way_back}. Once you know that you stay, delete the hosts' copies of Docker Swarm's state, which "
            "have its secrets",
        )
        lines += _command_lines(command_line("pyswarm swarm move-in finish"), rights)
    if found.get("CanRebalance") and not found["Problems"]:
        rebalance = command_line("pyswarm swarm rebalance")
        who = "" if rights.may_run(rebalance) else "an admin has to "
        lines += _wrapped("NOTICE", f"Some hosts run more tasks than others: {who}run {in_quotes(rebalance)}")
    if found.get("HostLoss"):
        lines.append(escaped(found["HostLoss"]))
    return ["", *lines] if lines else []


def _command_lines(line: str, rights: Rights) -> list[str]:
    """Returns the lines that offer a notice's command to the user, or leave it to an admin."""
    if rights.may_run(line):
        return [escaped(f"  $ {line}")]
    return _wrapped("  Remedy:", f"An admin has to run {in_quotes(line)}.")


def _operation_lines(operation: Any, now: datetime) -> list[str]:
    return [
        *_wrapped("NOTICE", operation["Title"]),
        *_wrapped("  Since:", ago(operation["Since"], now)),
        *_wrapped("  Project:", abridged(operation["Projects"])),
        *_wrapped("  Step:", described_step(operation["Step"], operation["Progress"])),
        *_wrapped("  Stopped:", ", ".join(operation["Stopped"])),
    ]


def _unprotected_lines(unprotected: Sequence[Any]) -> list[str]:
    """Returns the lines of the notice about data that has no copy on another host. Consecutive entries with the
    same remedy share one line for that remedy, and a project's data on one host is one item.
    """
    if not unprotected:
        return []
    lines = _wrapped("NOTICE", "This data has no copy on another host")
    for remedy, entries in groupby(unprotected, key=itemgetter("Remedy")):
        for group in by_project_and_cause(
            entries,
            lambda entry: ProblemSubject(project=entry.get("Project", "")),
            lambda entry: [entry["Hostname"]],
        ):
            first = group[0]
            names = ", ".join(entry.get("DisplayName") or entry["Name"] for entry in group)
            users = f"project {first['Project']}" if len(group) > 1 else abridged(first["Services"])
            text = f"{names} on {first['Hostname']}{f', used by {users}' if users else ''}"
            lines += _wrapped(f"  {first['Kind'].capitalize()}:", text)
        # The remedy is not wrapped, as it may end with a command.
        lines.append("  Remedy:".ljust(len(_INDENT)) + escaped(remedy))
    return lines


def _open_port_lines(ports: Sequence[Any]) -> list[str]:
    if not ports:
        return []
    names = ", ".join(f"{port['Port']} ({port['Database']}) of {port['Service']}" for port in ports)
    title = _wrapped("NOTICE", f"Open to everybody, despite firewalls: {names}")
    return title + _wrapped("  Remedy:", ports[0]["Remedy"])


def _problem_lines(problem: Any, now: datetime) -> list[str]:
    fields = {
        "Since": [ago(problem["Since"], now)] if problem["Since"] else [],
        "Cause": [problem["Cause"]],
        "Detail": [problem["Detail"]],
        "Log": problem["Log"],
        "Affects": [", ".join(problem["Affected"])],
        "Remedy": [problem["Remedy"], problem["LastResort"]],
    }
    lines = _wrapped(problem["Severity"].upper(), problem["Title"])
    for label, texts in fields.items():
        for number, text in enumerate(texts):
            lines += _wrapped("" if number else f"  {label}:", text)
    # Commands are not wrapped, so that they can be copied.
    return lines + [f"  $ {line}" for line in problem["Commands"]]


def _wrapped(label: str, text: str) -> list[str]:
    """Returns a text wrapped into indented lines, with the label before the first line. A quoted command stays on
    one line, so that it can be pasted.
    """
    text, command_count = QUOTED_COMMAND.subn(lambda match: match[0].replace(" ", _KEPT_SPACE), escaped(text))
    lines = textwrap.wrap(
        text,
        WIDTH,
        initial_indent=label.ljust(len(_INDENT)),
        subsequent_indent=_INDENT,
        break_on_hyphens=False,
        break_long_words=command_count == 0,
    )
    return [line.replace(_KEPT_SPACE, " ") for line in lines]
