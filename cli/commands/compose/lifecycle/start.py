"""The commands ``pyswarm compose start`` and ``restart``, which start a project's stopped services and replace the
tasks of running ones.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.conflicts import retry_on_conflict
from pyswarm.cli.commands.compose.project import ComposeOption
from pyswarm.cli.commands.compose.targets import SelectedServices, services_argument, targets, timeout_option
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.deploy.applying.stopping import progress, request, stop_services
from pyswarm.cli.deploy.current.dependencies import dependencies_of, in_groups, with_dependencies
from pyswarm.cli.deploy.current.sidecars import why_blocked
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.waiting.health import awaited_count, is_complete_job
from pyswarm.cli.deploy.waiting.watch import wait_for, wait_until_up
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import note, warn
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.specs.schedule import is_scheduled
from pyswarm.cli.tasks.progress.unplaced import warn_of_unplaced
from pyswarm.cli.tasks.states import (
    exit_code_of,
    has_ended,
    has_process,
    is_live,
    is_stopped,
    reason_to_stay_ended,
    slot_of,
)
from pyswarm.common.types.status import ReplicaHealth

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task


@command("start", "pyswarm compose start\npyswarm compose start --wait web")
@services_argument
@click.option("--wait", is_flag=True, help="Wait until the services are healthy")
@click.option("--wait-timeout", type=click.IntRange(min=0), metavar="SECONDS", help="Fail after waiting this long")
@pass_client
def start(client: Client, services: tuple[str, ...], wait: bool, wait_timeout: int | None) -> None:
    """Start services that were stopped or have exited, and those that they depend on."""
    found = targets(client, services)
    before = found.snapshot
    if (services and found.missing) or not found.names:
        which = f'service "{found.missing[0]}"' if found.missing else f"project {found.project}"
        raise CliError(f"{which} has no container to start: create it with 'pyswarm compose up'")
    names = with_dependencies(found.names, before.services)
    ended = [name for group in in_groups(names, before.services) for name in group if _has_exited(before, name)]
    for name in ended:
        _start(client, before, name)
        progress(before, filter(has_ended, before.latest(before.services[name])), "Starting")
    if wait:
        wait_until_up(client, found.project, names, before, is_changed=True, timeout_s=wait_timeout)
    else:
        old = {task["ID"] for tasks in before.tasks.values() for task in tasks if not is_live(task)}
        _wait_until_started(client, found, ended, old)


@command("restart", "pyswarm compose restart\npyswarm compose restart --no-deps web")
@services_argument
@click.option(
    "--no-deps",
    cls=ComposeOption,
    is_flag=True,
    help="Leave out the services that depend on these with restart: true",
)
@timeout_option
@pass_client
def restart(client: Client, services: tuple[str, ...], no_deps: bool, timeout: int | None) -> None:
    """Replace the tasks of services as an update does, or with --timeout all at once. Changes of the files are
    not applied."""
    found = targets(client, services)
    before = found.snapshot
    names = set(found.names) if no_deps or not services else _with_dependents(found)
    if not names:
        note("No container to restart")
    for name in sorted(names):
        service = before.services[name]
        if not is_scheduled(service) and (why := why_blocked(service, before.services, names)):
            raise CliError(f"cannot restart {name}, as {why}")
    old = {task["ID"] for tasks in before.tasks.values() for task in tasks}
    for group in in_groups(names, before.services):
        progress(before, (task for name in group for task in before.latest(before.services[name])), "Restarting")
        if timeout is not None:
            stop_services(client, found.project, before, group, timeout)
        for name in group:
            _restart(client, before.services[name], was_just_stopped=timeout is not None)
        _wait_until_started(client, found, group, old)
        if awaited := _awaited_in(group, names, before):
            wait_for(client, found.project, before, awaited, _is_ready)


def _restart(client: Client, service: Service, *, was_just_stopped: bool) -> None:
    """Restarts one service for ``compose restart``: starts it if it is stopped, and otherwise replaces its tasks
    by a forced update.

    A job always gets the forced update, which runs it again. The exception is a job with a cron schedule, which is
    only started and waits for its next time.
    """
    # Starting a job would only continue its run. A scheduled job is to wait for its time.
    is_down = (was_just_stopped or is_stopped(service)) and not is_job(mode_of(service["Spec"]))
    if is_down or is_scheduled(service):
        request(client, service, "start")
    else:
        _force_update(client, service)


def _awaited_in(group: list[str], names: Collection[str], snapshot: ProjectSnapshot) -> list[str]:
    """Returns those services of ``group`` on which one of the services ``names`` depends with the condition that
    they are healthy or have completed, and not merely started.
    """
    awaited = set()
    for name in names:
        for dependency, condition in dependencies_of(snapshot.services[name]).items():
            if dependency in group and condition != "started":
                awaited.add(dependency)
    return sorted(awaited)


def _has_exited(snapshot: ProjectSnapshot, name: str) -> bool:
    """Returns whether ``compose start`` has to start the service ``name``: it is stopped, has a task that has
    ended and is not restarted, or is a job whose tasks have completed. A job that runs on a cron schedule counts
    only if it was stopped.
    """
    service = snapshot.services[name]
    if is_scheduled(service):
        return is_stopped(service)
    is_given_up = any(map(reason_to_stay_ended, snapshot.latest(service)))
    return is_stopped(service) or is_given_up or is_complete_job(service, snapshot)


def _start(client: Client, snapshot: ProjectSnapshot, name: str) -> None:
    """Starts the service ``name`` again. A job whose tasks have completed runs again, unless it has a cron
    schedule.
    """
    service = snapshot.services[name]
    if is_complete_job(service, snapshot) and not is_scheduled(service):
        _force_update(client, service)
    else:
        request(client, service, "start")


def _force_update(client: Client, service: Service) -> None:
    """Replaces the service's tasks by a forced update, without resolving the image's tag again.

    Unlike ``service update --force``, this leaves the service's previous spec, to which a rollback returns,
    unchanged. The exception is a service that rolls back automatically, because a failed restart would then return
    to that older spec.
    """

    def send() -> None:
        found = client.one("services", service["ID"])
        template = found["Spec"]["TaskTemplate"]
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
        query = {"version": str(found["Version"]["Index"]), "registryAuthFrom": "spec", "resolveImage": "0"}
        warn(client.post(f"/services/{found['ID']}/update", found["Spec"], restart="1", **query))

    retry_on_conflict(send)


def _with_dependents(found: SelectedServices) -> set[str]:
    """Returns the names of the selected services, and of the deployed services that depend on them, directly or
    not, with ``restart: true`` in ``depends_on``. Only the Compose files have that setting, so without them no
    service is added.
    """
    names = set(found.names)
    followed = {
        service_name(found.project, key): {
            service_name(found.project, other)
            for other, dependency in service.get("depends_on", {}).items()
            if dependency.get("restart")
        }
        for key, service in (found.files.all_services if found.files is not None else {}).items()
    }
    while added := {name for name, others in followed.items() if others & names} - names:
        names |= added
    return names & found.snapshot.services.keys()


def _wait_until_started(client: Client, found: SelectedServices, names: list[str], old: Collection[str]) -> None:
    """Waits until the containers of the services ``names`` have started, not counting the tasks with the ids
    ``old``. For a job, one task is enough, and a job with a cron schedule is not waited for.

    As with Docker Compose, a container has started even if it is not healthy, or exits at once.
    """

    def has_started(service: Service, snapshot: ProjectSnapshot) -> bool:
        if is_scheduled(service):
            return True
        tasks = _started(service, snapshot, old)
        needed = awaited_count(service, snapshot)
        if is_job(mode_of(service["Spec"])):
            # The tasks of a job may run one after the other.
            needed = min(needed, 1)
        if len(set(map(slot_of, tasks))) < needed:
            return False
        progress(snapshot, tasks, "Started")
        return True

    last = wait_for(client, found.project, found.snapshot, names, has_started)
    warn_of_unplaced(task for name in names for task in last.tasks_of(last.services[name]))


def _started(service: Service, snapshot: ProjectSnapshot, old: Collection[str]) -> list[Task]:
    """Returns the tasks with the service's present spec whose containers run or have exited, except the tasks with
    the ids ``old``.
    """
    tasks = (task for task in snapshot.current_tasks(service) if task["ID"] not in old)
    return [task for task in tasks if has_process(task) or exit_code_of(task) is not None]


def _is_ready(service: Service, snapshot: ProjectSnapshot) -> bool:
    """Returns whether the services that depend on this service can go on: all its replicas run with its present
    spec. A job must instead have completed, or have a cron schedule.
    """
    if is_job(mode_of(service["Spec"])):
        return is_scheduled(service) or is_complete_job(service, snapshot)
    states = [replica.state for replica in snapshot.replicas(service)]
    return states.count(ReplicaHealth.SERVING) >= awaited_count(service, snapshot)
