"""Shows the progress of services until all are up, or says why a service is not up."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Container, Iterator
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING
from urllib.parse import quote

from pyswarm.cli.api.causes import task_causes
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.api.polling import polls
from pyswarm.cli.deploy.current.dependencies import dependencies_of, with_dependencies
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, snapshot_of, take_snapshot
from pyswarm.cli.deploy.waiting.health import Phase, ProjectHealth, ServiceProgress
from pyswarm.cli.parsing.typed_command import project_noun, typed_stack
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, Detached
from pyswarm.cli.shared.messages import advise, conclude
from pyswarm.cli.shared.output import fail_with, note
from pyswarm.cli.shared.pacing import pause_for_many_tasks, rounds
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.log_stream import LogLines, received
from pyswarm.cli.tasks.progress.unplaced import unplaced_lines, warn_of_unplaced
from pyswarm.cli.tasks.states import awaits_port, is_live, is_overdue, is_stopped
from pyswarm.cli.tasks.why import cause_lines, log_lines, why_lines
from pyswarm.common.causes import TaskCause
from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.text import abridged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task

_POLL_S = 0.5
#: A poll that takes this long is taken to have waited for an election.
_OUTAGE_S = 3.0
#: For how long ``wait_for`` prints nothing, and how often it polls meanwhile. Most tasks start within this time.
_QUIET_S, _SHORT_POLL_S = 3.0, 0.1
_LOG_LINES = 20


def wait_until_up(
    client: Client,
    stack: str,
    names: list[str],
    before: ProjectSnapshot,
    *,
    is_changed: bool,
    timeout_s: int | None = None,
    way_back: Callable[[], str] = str,
    listen_advice: str = "",
) -> ProjectSnapshot:
    """Shows the progress of the services ``names``, and returns a snapshot of the stack once all are up.

    ``before`` is the stack's state before the deployment, and ``is_changed`` says whether the deployment has
    changed anything. Prints the reason and raises CliError if a service fails, is stuck or is not up within
    ``timeout_s``. Raises Detached for Ctrl-C. ``way_back`` returns the command that undoes the deployment, if
    there is one, which is shown while a service is down. ``listen_advice`` follows the error about a task that
    does not listen.
    """
    display = Display(quiet=False)
    # Lines that have scrolled out of the terminal cannot be updated.
    display.is_terminal &= len(names) < shutil.get_terminal_size().lines - 1
    health = ProjectHealth(names, before, datetime.now(UTC), has_timeout=bool(timeout_s))
    began_s, notices = time.monotonic(), _DowntimeNotices(display, way_back)

    def poll() -> ProjectSnapshot:
        asked_s = time.monotonic()
        found = read_with_retries(lambda: take_snapshot(client, stack), display.show_outage)
        if (waited_s := time.monotonic() - asked_s) >= _OUTAGE_S:
            health.note_outage(waited_s)
        return found

    try:
        was_stopped = any(map(is_stopped, before.services.values()))
        is_current = not is_changed and not was_stopped
        for _ in rounds(_POLL_S):
            snapshot, is_current = before if is_current else poll(), False
            now = datetime.now(UTC)
            health.observe(snapshot, now)
            _show_progress(display, health, _unchanged(before, snapshot))
            late = [name for name, status in health.statuses.items() if status.phase is not Phase.UP]
            if not late:
                warn_of_unplaced(task for name in names for task in snapshot.tasks_of(snapshot.services[name]))
                break
            culprits, what = health.in_phase(Phase.FAILED), "failed"
            if not culprits and health.is_stuck(now):
                culprits, what = _causes(late, snapshot), "cannot start"
            if not culprits and timeout_s and time.monotonic() - began_s >= timeout_s:
                culprits, what = _causes(late, snapshot), f"is not up after {timeout_s}s"
            if culprits:
                _conclude_failure(stack, snapshot, health, culprits, what)
                fail_with(_report(client, health, culprits, what, listen_advice))
            notices.show(health.statuses)
            awaited = chain.from_iterable(snapshot.tasks_of(snapshot.services[name]) for name in late)
            pause_for_many_tasks(sum(map(is_live, awaited)), _POLL_S)
    except KeyboardInterrupt:
        advice = "'pyswarm compose ps' shows them, and 'compose down' removes them"
        if typed_stack():
            advice = f"{quoted_command('pyswarm stack ps', stack)} shows them"
        display.say(f"The services go on starting. {advice}.")
        raise Detached from None
    return snapshot


def _unchanged(before: ProjectSnapshot, now: ProjectSnapshot) -> set[str]:
    """Returns the names of the services that were neither updated nor started between the snapshots."""
    specs = {name: service["Spec"] for name, service in before.services.items() if not is_stopped(service)}
    return {name for name, service in now.services.items() if service["Spec"] == specs.get(name)}


def _show_progress(display: Display, health: ProjectHealth, unchanged: Container[str] = ()) -> None:
    """Shows the state of each service. An ``unchanged`` service gets no line as long as it is up."""
    for name, status in health.statuses.items():
        if status.phase is Phase.UP and name in unchanged:
            display.settle(name, status.text)
        elif status.phase in (Phase.STARTING, Phase.BLOCKED) and not _is_late(status):
            display.set_passing(name, status.text)
        else:
            display.set(name, "failed" if status.phase is Phase.FAILED else status.text)


def _is_late(status: ServiceProgress) -> bool:
    return status.task is not None and is_overdue(status.task)


def _conclude_failure(
    stack: str, snapshot: ProjectSnapshot, health: ProjectHealth, names: list[str], what: str
) -> None:
    """Has the last lines repeat which services are not up, as their logs may be long."""
    states = []
    for name in names:
        runs = name in snapshot.services and snapshot.running(snapshot.services[name])
        states.append(f"{name} {what}, {'but still has running tasks' if runs else 'and does not run'}")
    count = f"{len(health.in_phase(Phase.UP))} of {len(health.statuses)} services are up"
    conclude(f"{project_noun().capitalize()} {stack}: {'; '.join(states)}; {count}", is_failure=True)
    if names[0] in snapshot.services:
        advise(f"To see why: {command_line('pyswarm service why', names[0])}")


class _DowntimeNotices:
    """Says that nothing serves a service, and names the way back. So that a large project gets few lines, it says
    so for the first services that are down, and later only for a service whose start is overdue.
    """

    def __init__(self, display: Display, way_back: Callable[[], str]) -> None:
        self._display = display
        self._way_back = way_back
        self._named: set[str] = set()

    def show(self, statuses: dict[str, ServiceProgress]) -> None:
        """Prints the notice if one is due."""
        names = []
        for name, status in statuses.items():
            if status.is_down and name not in self._named and (_is_late(status) or not self._named):
                names.append(name)
        self._named.update(names)
        if names and (command := self._way_back()):
            self._display.say(
                f"Nothing serves {abridged(names)} during this start. To go back, press Ctrl-C and run: {command}"
            )


def wait_until_settled(client: Client, names: list[str]) -> list[str]:
    """Waits until each of the services ``names``, of whichever stack, is up, has failed or is stuck. Returns the
    error lines for the services that have failed or are blocked, and for replicas that find no node.

    Jobs are not waited for. Tasks that failed before the call do not count, unless the managers refuse to restart
    them. Raises Detached for Ctrl-C.
    """
    display = Display(quiet=False)
    display.is_terminal &= len(names) < shutil.get_terminal_size().lines - 1

    snapshots = polls(lambda: snapshot_of(client, {}), _POLL_S, tell=display.show_outage)
    try:
        first = next(snapshots)
        found = (service["Spec"] for name in names if (service := first.services.get(name)) is not None)
        health = ProjectHealth([s["Name"] for s in found if not is_job(mode_of(s))], first, datetime.now(UTC))
        for snapshot in chain([first], snapshots):
            health.observe(snapshot, now := datetime.now(UTC))
            _show_progress(display, health)
            failed, blocked = health.in_phase(Phase.FAILED), health.in_phase(Phase.BLOCKED)
            if len(failed) + len(health.in_phase(Phase.UP)) == len(health.statuses) or health.is_stuck(now):
                break
        up = filter(None, map(snapshot.services.get, health.in_phase(Phase.UP)))
        unplaced = unplaced_lines(task for service in up for task in snapshot.tasks_of(service))
        return [
            *_report(client, health, failed, "failed"),
            *_report(client, health, blocked, "cannot start"),
            *(f"Error: {line}" for line in unplaced),
        ]
    except KeyboardInterrupt:
        display.say("The services go on starting. 'pyswarm status' shows them.")
        raise Detached from None


def wait_for(
    client: Client,
    stack: str,
    before: ProjectSnapshot,
    names: list[str],
    is_done: Callable[[Service, ProjectSnapshot], bool],
    *,
    quiet: bool = False,
    may_give_up: bool = False,
) -> ProjectSnapshot:
    """Polls the stack until ``is_done`` has been true for each of the services ``names``, and returns the last
    snapshot of its services and tasks.

    Raises CliError if a service that is not done yet fails or is stuck, by the rules of ``compose up``. Tasks that
    have already failed in the snapshot ``before`` do not count, unless the managers refuse to restart them.
    With ``may_give_up``, the wait ends without an error in these cases. Progress goes only to standard error.
    """
    health = ProjectHealth(with_dependencies(names, before.services), before, datetime.now(UTC))
    late, shown, quiet_until_s = names, set(), time.monotonic() + _QUIET_S
    ask = partial(take_snapshot, client, stack)
    for snapshot in chain(polls(ask, _SHORT_POLL_S, _QUIET_S), polls(ask, _POLL_S)):
        now = datetime.now(UTC)
        late = [n for n in late if n not in snapshot.services or not is_done(snapshot.services[n], snapshot)]
        if not late:
            break
        health.observe(snapshot, now)
        failed = [name for name in health.in_phase(Phase.FAILED) if name in late]
        blocked = [name for name in health.in_phase(Phase.BLOCKED) if name in late and health.is_stuck(now)]
        if may_give_up and (failed or blocked):
            break
        if failed:
            fail_with(_report(client, health, failed, "failed"))
        if blocked:
            fail_with(_report(client, health, blocked, "cannot start"))
        if time.monotonic() > quiet_until_s and not quiet:
            for name in late:
                status = health.statuses[name]
                if status.phase is not Phase.UP and (line := f"Waiting for {name}: {status.text}") not in shown:
                    shown.add(line)
                    note(line)
    return snapshot


def _causes(late: list[str], snapshot: ProjectSnapshot) -> list[str]:
    """Returns the ``late`` services that depend on no other late service, and so are the cause of the delay."""
    return [name for name in late if dependencies_of(snapshot.services[name]).keys().isdisjoint(late)]


def _report(
    client: Client, health: ProjectHealth, names: list[str], what: str, listen_advice: str = ""
) -> list[str]:
    """Returns the error lines for the services ``names``, each with the leader's reasons and the end of a task's
    log. ``what`` says what went wrong, such as "failed".
    """
    lines = []
    for name in names:
        status = health.statuses[name]
        lines.append(f"Error: service {name} {what}: {status.text}")
        if status.task is not None and TaskCause.NO_ACCESS in task_causes(status.task):
            lines.append("  If the image is private, run 'pyswarm login', or use --with-registry-auth.")
        try:
            lines += _details(client, name, status)
        except CliError as exc:
            lines.append(f"  No details: {exc}")
        if listen_advice and status.task is not None and awaits_port(status.task):
            lines.append(f"  {listen_advice}")
    return lines


def _details(client: Client, name: str, status: ServiceProgress) -> Iterator[str]:
    """Yields the leader's reasons why the service's tasks do not run, and the end of a log, as indented lines."""
    found = client.get(f"/pyswarm/services/{quote(name, safe='')}/why")
    if status.phase is Phase.BLOCKED:
        yield from (f"  {line}" for line in why_lines(found, name, datetime.now(UTC)))
        return
    if problem := found.get("Problem"):
        yield from cause_lines(problem)
    try:
        yield from log_lines(_last_log_lines(client, status.task))
    except CliError:
        if not problem:
            raise
        # The leader may still have a few lines of a task that is gone.
        yield from log_lines(problem["Log"])


def _last_log_lines(client: Client, task: Task | None) -> list[str]:
    """Returns the last lines of a task's log; none unless the task is starting, runs, has exited or has failed."""
    if task is None or task["Status"]["State"] not in ("starting", "running", "complete", "failed"):
        return []
    query = {"stdout": "1", "stderr": "1", "tail": str(_LOG_LINES)}
    with closing(Client(client.host)) as reader:
        data = b"".join(received(reader, reader.stream(f"/tasks/{task['ID']}/logs", query)))
    if not task["Spec"]["ContainerSpec"].get("TTY"):
        data = b"".join(text for _, text in LogLines(None, timestamps=False).of(data))
    return data.decode(errors="replace").splitlines()[-_LOG_LINES:]
