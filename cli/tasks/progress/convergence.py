"""Waits until a service has converged, which means that its tasks run with its current spec, and shows the
progress, mostly with the texts of Docker's CLI.

``common/services/readiness.py`` compares this wait with that of ``compose up``.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.pacing import pause_for_many_tasks
from pyswarm.cli.specs.domains import warn_if_unavailable
from pyswarm.cli.specs.schedule import is_scheduled, schedule_status
from pyswarm.cli.tasks.canaries import awaits_promotion, has_canaries
from pyswarm.cli.tasks.progress.tasks import ProgressView, ServiceSnapshot, view_of
from pyswarm.cli.tasks.progress.unplaced import warn_of_unplaced
from pyswarm.cli.tasks.progress.update_outcome import UpdateOutcome
from pyswarm.cli.tasks.states import is_running, is_stopped
from pyswarm.common.command_lines import command_line
from pyswarm.common.services.readiness import CLIENT_STABLE_S, filled_count, wanted_count
from pyswarm.common.types.status import ReplicaHealth

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service, Task

_POLL_S = 0.2
#: How long no task may be on its way before a service or job counts as failed, as a failed task may still be
#: replaced.
_SETTLED_S = 3.0
#: The states of a replica that will not start by waiting.
_NOT_AWAITED = (ReplicaHealth.FAILED, ReplicaHealth.UNPLACED, ReplicaHealth.STRANDED, ReplicaHealth.PAUSED)


def wait_converged(
    client: Client,
    service_id: str,
    quiet: bool = False,
    *,
    asked_back: bool = False,
    is_forced: bool = False,
    is_unchanged: bool = False,
    last_lines: Sequence[str] = (),
) -> bool:
    """Shows a service's progress, and returns True once its tasks have run with the current spec for the monitor
    period (``--update-monitor``), the managers report its update as completed or as awaiting promotion, or a
    job is complete.

    Raises CliError, for example for tasks that failed for good, for a service that is removed meanwhile, for an
    update that is paused or leaves tasks failing, and for an update that is rolled back, unless the user has
    requested the rollback (``asked_back``). ``last_lines`` are shown after success, unless the service's HTTPS
    domains are unavailable. A job that runs on a schedule is waited for only after an update that ``is_forced``.
    If the service ``is_unchanged``, an update that has completed earlier does not end the wait.

    Ctrl-C ends the wait, as with Docker, and returns False; the service goes on converging.
    """
    display = Display(quiet)
    outcome = UpdateOutcome(client, service_id, asked_back, is_unchanged=is_unchanged)
    try:
        service = _watch(client, service_id, display, outcome, is_forced)
        is_unavailable = warn_if_unavailable(client, service)
    except KeyboardInterrupt:
        display.say("Operation continuing in background.")
        display.say(f"Use `{command_line('pyswarm service ps', service_id)}` to check progress.")
        return False
    if not is_unavailable:
        for line in last_lines:
            display.say(line)
    return True


def wait_all_converged(
    client: Client,
    services: dict[str, str],
    quiet: bool = False,
    afterwards: Callable[[], None] = lambda: None,
    *,
    are_unchanged: bool = False,
) -> list[str]:
    """Waits until one service after the other has converged, and returns an error line for each service whose wait
    has failed. ``services`` maps ids to names. Ctrl-C ends the whole wait, and adds no error. ``afterwards`` is
    called if all services have converged. ``are_unchanged`` says that the command has not updated the services.
    """
    errors: list[str] = []
    for service_id, name in services.items():
        try:
            if not wait_converged(client, service_id, quiet=quiet, is_unchanged=are_unchanged):
                return errors
        except CliError as exc:
            errors.append(f"{name}: {exc}")
    if not errors:
        afterwards()
    return errors


def _watch(client: Client, service_id: str, display: Display, outcome: UpdateOutcome, is_forced: bool) -> Service:
    """Polls the service and shows its progress until its tasks run stably, or its update or job is complete.
    Returns the service as it was last seen, and does so at once for a job with a schedule unless ``is_forced``.
    Raises CliError if the service or its update fails.
    """
    view: ProgressView | None = None
    run = None
    since = settled_since = 0.0
    done = False
    #: The IDs of the tasks that ran at ``since``.
    verified_ids: set[str] = set()
    for asked_s, (service, tasks, nodes) in polls(
        lambda: (time.monotonic(), _poll(client, service_id)), _POLL_S, tell=display.show_outage
    ):
        if is_scheduled(service):
            if not is_forced:
                display.say(f"job {schedule_status(service)}")
                break
            # The next run may begin as soon as this one is over.
            run = service["JobStatus"] = run or service["JobStatus"]
        view = view or view_of(service)
        if outcome.observe(service, done, display):
            warn_of_unplaced(tasks)
            outcome.tell(False, display)
            break
        seen = ServiceSnapshot(service, tasks, nodes, outcome.is_going_back)
        if awaits_promotion(service) and _have_all_started(seen):
            outcome.tell_of_canaries(service, display)
            break
        monitor_s = ((service["Spec"].get("UpdateConfig") or {}).get("Monitor") or 0) / 10**9 or CLIENT_STABLE_S
        now = time.monotonic()
        if view.show(seen, display):
            running_ids = {task["ID"] for task in tasks if is_running(task)}
            # A task can be replaced between two polls, or end while its state is on the way here.
            done &= running_ids <= verified_ids
            if done and asked_s - since >= monitor_s and not (has_canaries(service) and tasks):
                warn_of_unplaced(tasks)
                outcome.tell(True, display)
                break
            if service.get("JobStatus") is not None:
                # Jobs need no verification, as a completed task stays complete.
                display.say("job complete")
                break
            if not done:
                done, since, verified_ids = True, now, running_ids
            wait_s = max(1, math.ceil(monitor_s - (now - since)))
            display.set("verify", f"Waiting {wait_s} seconds to verify that tasks are stable...")
        elif done:
            done = False
            display.set("verify", "Detected task failure")
        failure = view.failure(seen)
        settled_since = (settled_since or now) if failure else 0.0
        if failure and now - settled_since >= _SETTLED_S:
            raise CliError(failure)
        pause_for_many_tasks(len(tasks), _POLL_S)
    return service


def _have_all_started(seen: ServiceSnapshot) -> bool:
    """Returns whether each replica of a service whose canaries await promotion runs or can find no node. A
    scale-up does not end that wait, so the status does not tell. Failing canaries are not waited for.
    """
    started = filled_count(seen.states) + sum(state in _NOT_AWAITED for state in seen.states)
    is_complete = started == len(seen.states) == wanted_count(seen.states, seen.count)
    return is_complete or bool(update_facts(seen.service["UpdateStatus"]).failing)


def _poll(client: Client, service_id: str) -> tuple[Service, list[Task], list[Node]]:
    """Returns the service, the tasks of its current spec, and all nodes. While canaries await promotion, the
    tasks of the stable version count too. Raises CliError if the service was removed or stopped.
    """
    service = awaited_service(client, service_id)
    of_spec = {} if awaits_promotion(service) else {"_up-to-date": ["true"]}
    tasks = client.listed("tasks", {"service": [service_id], **of_spec})
    return service, tasks, client.listed("nodes")


def awaited_service(client: Client, service_id: str) -> Service:
    """Returns the service with its replicas. Raises CliError if the service was removed or stopped."""
    try:
        service = client.one("services", service_id, replicas="1")
    except DaemonError as exc:
        if exc.status == 404:
            raise CliError("the service was removed while it was being waited for") from exc
        raise
    if is_stopped(service):
        raise CliError("the service was stopped while it was being waited for")
    return service
