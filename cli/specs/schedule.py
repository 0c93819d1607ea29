"""Turns the options ``--schedule`` and ``--schedule-timezone`` into a job's labels, and shows a job's schedule."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.units import parse_time
from pyswarm.common.docker.labels import SCHEDULE_LABEL, SCHEDULE_LABELS, SCHEDULE_TIMEZONE_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


def apply_schedule(spec: ServiceSpec, given: Mapping[str, Any], *, is_new: bool) -> None:
    """Sets the labels for ``--schedule`` and ``--schedule-timezone`` in a service's spec, in place.

    An empty time zone removes its label, and an empty schedule removes both. Raises CliError for an empty schedule
    of a new service.
    """
    labels = spec["Labels"]
    for label, value in zip(SCHEDULE_LABELS, (given["schedule"], given["schedule_timezone"]), strict=True):
        if value:
            labels[label] = value
        elif value is not None:
            labels.pop(label, None)
    if given["schedule"] == "":
        if is_new:
            raise CliError("--schedule is empty, so the job would run at once: give it a value, or leave it out")
        labels.pop(SCHEDULE_TIMEZONE_LABEL, None)


def has_schedule(spec: ServiceSpec) -> bool:
    """Returns whether the spec of a service has the label ``pyswarm.schedule``, which makes it run at set times,
    like a cron job.
    """
    return SCHEDULE_LABEL in (spec.get("Labels") or {})


def is_scheduled(service: Service) -> bool:
    """Returns whether the managers run the service by a schedule, so that it runs only when it is due or
    forced.
    """
    return "Schedule" in service.get("Pyswarm", {})


def is_idle(service: Service) -> bool:
    """Returns whether the service is a scheduled job that is not running now."""
    return is_scheduled(service) and not service["Pyswarm"]["Schedule"]["IsRunning"]


def next_run(service: Service) -> str:
    """Returns when a scheduled job runs next, as text in the user's time zone. Empty if no run is planned.

    If the next run is due while a run is in progress, the result is "after this one".
    """
    text = service.get("Pyswarm", {}).get("Schedule", {}).get("NextRun")
    if text is None:
        return ""
    if (due := parse_time(text)) <= datetime.now(UTC) and not is_idle(service):
        return "after this one"
    return due.astimezone().strftime("%Y-%m-%d %H:%M %Z")


def schedule_status(service: Service) -> str:
    """Returns the status that commands print for a scheduled job instead of waiting for it, with the time of its
    next run.
    """
    return f"scheduled, next run {when}" if (when := next_run(service)) else "not scheduled"


def pretty_schedule(service: Service) -> list[str]:
    """Returns the lines about the schedule in ``service inspect --pretty``."""
    labels = service["Spec"].get("Labels") or {}
    if not (is_scheduled(service) and has_schedule(service["Spec"])):
        return []
    schedule = f"{labels[SCHEDULE_LABEL]} ({labels.get(SCHEDULE_TIMEZONE_LABEL) or 'UTC'})"
    return [f" Schedule:\t{schedule}", f" Next Run:\t{next_run(service) or 'none'}"]
