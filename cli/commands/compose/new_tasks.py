"""Finds the tasks that ``exec``, ``cp`` and ``port`` use: the tasks with the service's present spec.

Docker Compose's ``up -d`` returns when the new containers have started, and pyswarm's returns before that. So
these commands wait.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_if_any, project_name
from pyswarm.cli.deploy.current.deployed import deployed_name, find_services
from pyswarm.cli.deploy.current.sidecars import owner_of, why_blocked
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.waiting.health import awaited_count
from pyswarm.cli.deploy.waiting.watch import wait_for
from pyswarm.cli.parsing.typed_command import typed_stack
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.specs.schedule import is_idle
from pyswarm.cli.tasks.canaries import awaits_promotion
from pyswarm.cli.tasks.running import NotRunning
from pyswarm.cli.tasks.states import is_complete, is_live, is_stopped, reason_to_stay_ended, slot_of
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import PULLED_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task

index_option = click.option(
    "--index", type=click.IntRange(0), metavar="NUMBER", help="The replica, if the service has several"
)


def new_tasks(
    client: Client, key: str, index: int | None, *, every: bool = False
) -> tuple[ProjectSnapshot, list[Task]]:
    """Waits until the service that the Compose files call ``key`` has a task with its present spec whose container
    runs, healthy or not. Returns the project's services and tasks at that moment, and all such tasks of the
    service. For a sidecar, it first waits for an update of the service whose network namespace the sidecar uses.
    Without ``every``, tasks that this update is still to replace are returned only if there are no others.

    With ``index``, only that replica counts. With ``every``, it waits for all replicas that are still to get such
    a task. Raises NotRunning if no such task is to come, and another CliError if, for example, the service is not
    deployed or its new tasks fail.
    """
    project = project_name()
    before = take_snapshot(client, project)
    name = deployed_name(project, key, before.services)
    if name in before.services:
        before = _wait_for_owner(client, project, before, name, index, every=every)
    if name not in before.services:
        find_services(project, before.services, [key])

    def has_new_tasks(service: Service, snapshot: ProjectSnapshot) -> bool:
        if _was_rolled_back(service):
            _require_version_of_files(client, key, service)
        tasks, coming = _running(service, snapshot, index), _may_come(service, snapshot, index)
        if not tasks and (why := why_blocked(service, snapshot.services)):
            raise NotRunning(f'service "{key}" is not running, as {why}')
        if not tasks and not coming:
            which = f" container #{index}" if index else ""
            listing = quoted_command("pyswarm stack ps", project) if typed_stack() else "'pyswarm compose ps -a'"
            raise NotRunning(f'service "{key}" is not running{which}; see {listing}')
        if not tasks and _is_update_paused(service):
            raise _old_version_error(key, service)
        return bool(tasks) and not (every and coming)

    found = before
    if not has_new_tasks(before.services[name], before):
        found = wait_for(client, project, before, [name], has_new_tasks)
    service = found.services[name]
    tasks = _running(service, found, index)
    if every:
        return found, tasks
    return found, [task for task in tasks if not _has_old_owner(task, service, found)] or tasks


def _wait_for_owner(
    client: Client, project: str, before: ProjectSnapshot, name: str, index: int | None, *, every: bool
) -> ProjectSnapshot:
    """Waits until an update of a sidecar's owner has reached a replica that the command needs, or with ``every``
    all of them. That update replaces the sidecar's tasks too.

    Returns the latest snapshot. The wait also ends if the update does not proceed, as the sidecar then stays.
    """
    owner_name = owner_of(before.services[name])

    def is_over(owner: Service, snapshot: ProjectSnapshot) -> bool:
        if name not in snapshot.services or _is_update_paused(owner):
            return True
        sidecar = snapshot.services[name]
        tasks = _running(sidecar, snapshot, index)
        old = [task for task in tasks if _has_old_owner(task, sidecar, snapshot)]
        return not old or (not every and len(old) < len(tasks))

    if owner_name not in before.services or is_over(before.services[owner_name], before):
        return before
    return wait_for(client, project, before, [owner_name], is_over, may_give_up=True)


def _has_old_owner(task: Task, service: Service, snapshot: ProjectSnapshot) -> bool:
    """Returns whether the task is a sidecar, and the same replica of its owner still runs an earlier spec."""
    owner = snapshot.services.get(owner_of(service))
    if owner is None:
        return False
    old_slots = {slot_of(other) for other in snapshot.running(owner) if other["ID"] not in snapshot.up_to_date}
    return slot_of(task) in old_slots


def of_replica(service: Service, snapshot: ProjectSnapshot, tasks: list[Task], index: int | None) -> list[Task]:
    """Returns those of the ``tasks`` that belong to the replica ``index``, counted from 1. Without an index, all
    tasks are returned.
    """
    if not index:
        return tasks
    mode = mode_of(service["Spec"])
    if mode.startswith("global"):
        # The tasks of a global service have no numbers, so their slots are counted.
        slots = list(dict.fromkeys(map(slot_of, snapshot.latest(service))))[index - 1 : index]
    else:
        # The slots of a job are numbered from 0.
        slots = [str(index - 1 if is_job(mode) else index)]
    return [task for task in tasks if slot_of(task) in slots]


def _running(service: Service, snapshot: ProjectSnapshot, index: int | None) -> list[Task]:
    """Returns the tasks with the service's present spec whose containers run and that were not told to stop. With
    ``index``, only those of that replica are returned.
    """
    current = {task["ID"] for task in snapshot.current_tasks(service) if is_live(task)}
    tasks = [task for task in snapshot.running(service) if task["ID"] in current]
    return of_replica(service, snapshot, tasks, index)


def _may_come(service: Service, snapshot: ProjectSnapshot, index: int | None) -> bool:
    """Returns whether some replica of the service is still to get a running task with the service's present spec.

    It is False for a stopped service, and for a job with a cron schedule between its runs. With ``index``, it is
    also False once that replica has such a task, or has ended for good.
    """
    wanted, job = awaited_count(service, snapshot), is_job(mode_of(service["Spec"]))
    newest = {slot_of(task): task for task in snapshot.current_tasks(service)}
    over = [task for task in newest.values() if reason_to_stay_ended(task) or (job and is_complete(task))]
    settled = [*over, *_running(service, snapshot, None)]
    if is_stopped(service) or is_idle(service) or (index and of_replica(service, snapshot, settled, index)):
        return False
    return len(set(map(slot_of, settled))) < wanted


def _is_update_paused(service: Service) -> bool:
    is_paused = service.get("UpdateStatus", {}).get("State") in ("paused", "rollback_paused")
    return is_paused and not awaits_promotion(service)


def _was_rolled_back(service: Service) -> bool:
    """Returns whether the swarm has begun or finished rolling the service's last update back by itself. A rollback
    that a user asked for does not count; it is recognized by the ``PreviousSpec`` that it leaves in the service.
    """
    state = service.get("UpdateStatus", {}).get("State", "")
    return state.startswith("rollback") and "PreviousSpec" not in service


def _require_version_of_files(client: Client, key: str, service: Service) -> None:
    """Raises CliError if a service whose last update was rolled back differs from what the project's Compose files
    describe. If the user has given only the project's name, so that no files are loaded, it only warns.

    After a rollback the old tasks match the service's spec again, so only the files tell whether they are the
    tasks that the user wants.
    """
    from pyswarm.cli.composefile.cluster.translate import translate
    from pyswarm.cli.deploy.current.files import deployed_files
    from pyswarm.cli.deploy.current.networks import known_networks
    from pyswarm.cli.deploy.current.ownership import kept_restarts
    from pyswarm.cli.deploy.move_in.record import moved_project
    from pyswarm.cli.deploy.planning.plan import Choices, Planner

    name, project = service["Spec"]["Name"], project_if_any([key])
    if project is None:
        warn(None, [f"the last update of {name} was rolled back, so it runs the version before"])
        return
    project = moved_project(client, project)
    translation = translate(
        project, known_networks(client, project), kept_restarts([service]), deployed_files(client, project)
    )
    others = frozenset(spec["Name"] for spec in translation.stack.services) - {name}
    choices = Choices(left_out=others, resolve_image="never")
    if PULLED_LABEL in service["Spec"]["Labels"]:
        # With "never", the plan would replace the registry's image by the project's build.
        choices = Choices(left_out=others, resolve_image="changed", may_pull_builds=True)
    if name in Planner(client, project, translation, choices).plan().services:
        raise _old_version_error(key, service)


def _old_version_error(key: str, service: Service) -> CliError:
    """Returns the error for a service that runs only its old version, as its update has failed."""
    name, why = service["Spec"]["Name"], service["UpdateStatus"].get("Message", "")
    return CliError(
        f'service "{key}" does not run its new version: {why}. {quoted_command("pyswarm service ps", name)} '
        f"shows why, and {quoted_command('pyswarm service exec', name, 'COMMAND')} enters the old one"
    )
