"""The command ``pyswarm compose wait``, which waits until the containers of services exit, and passes their exit
code on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.down import remove_project
from pyswarm.cli.commands.compose.project import ComposeOption
from pyswarm.cli.commands.compose.targets import targets
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.waiting.health import wanted_count
from pyswarm.cli.deploy.waiting.watch import wait_for
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import project_noun
from pyswarm.cli.shared.errors import CliError, RemoteExit
from pyswarm.cli.shared.output import emit_lines, fail_with
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.running import RunningTask
from pyswarm.cli.tasks.states import exit_code_of, has_ended, has_process, is_stopped, slot_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


@command("wait", "pyswarm compose wait tests\npyswarm compose wait --down-project tests")
@click.argument("services", metavar="SERVICE [SERVICE...]", nargs=-1, required=True)
@click.option(
    "--down-project", cls=ComposeOption, is_flag=True, help="Remove the project afterwards, as 'down' does"
)
@pass_client
def wait(client: Client, services: tuple[str, ...], down_project: bool) -> None:
    """Wait until each task of the services has exited once, and exit with the last code that is not 0."""
    found = targets(client, services, one_offs=True)
    if found.missing:
        raise CliError(f'no containers for service "{found.missing[0]}" of {project_noun()} "{found.project}"')
    exits = _Exits(found.snapshot)
    wait_for(client, found.project, found.snapshot, found.names, exits.are_complete, quiet=True)
    if not exits.codes:
        raise CliError(f'no containers for {project_noun()} "{found.project}"')
    if down_project:
        fail_with(remove_project(client, found.project, keeps_images=True))
    if failed := list(filter(None, exits.codes.values())):
        raise RemoteExit(failed[-1])


class _Exits:
    """Collects and prints the first exit code of each replica of the services that ``compose wait`` waits for.

    ``before`` is the project's state when the wait begins. A task that had exited by then counts if it has the
    service's present spec and no task has replaced it, as ``up -d`` may have returned long ago.
    """

    def __init__(self, before: ProjectSnapshot) -> None:
        latest = {task["ID"] for service in before.services.values() for task in before.latest(service)}
        self._old = {task["ID"] for tasks in before.tasks.values() for task in tasks} - latest
        self._seen_running: set[str] = set()
        self.codes: dict[tuple[str, str], int] = {}

    def are_complete(self, service: Service, snapshot: ProjectSnapshot) -> bool:
        """Records and prints the new exit codes of the service's tasks, and returns whether the wait for the
        service is over.

        It is over when each replica has exited once, or when a replica of a job has first exited with a code other
        than 0. For a stopped service, it is over when all its tasks have ended or are on nodes that are down or
        removed.
        """
        current = {task["ID"] for task in snapshot.current_tasks(service)}
        self._seen_running |= {task["ID"] for task in snapshot.current_tasks(service) if has_process(task)}
        tasks = snapshot.tasks_of(service)
        for task in tasks:
            code, key = exit_code_of(task), (service["ID"], slot_of(task))
            counts = task["ID"] in self._seen_running or (task["ID"] in current and task["ID"] not in self._old)
            if code is not None and counts and key not in self.codes:
                self.codes[key] = code
                emit_lines([f'container "{RunningTask.of(task).container}" exited with status code {code}'])
        codes = [code for (owner, _), code in self.codes.items() if owner == service["ID"]]
        if is_stopped(service):
            return all(has_ended(task) or snapshot.is_lost(task) for task in tasks)
        # A job tries a failed task again before it goes on to its other slots.
        return len(codes) >= wanted_count(service, snapshot) or (is_job(mode_of(service["Spec"])) and any(codes))
