"""A task's health check: its configuration for the engine, and its result. Pure.

The engine runs the check, and ``agent/tasks/early_checks.py`` also runs it until its first success.
``agent/tasks/transitions.py`` decides what the result means for the task.
"""

from collections.abc import Mapping
from typing import Any

from pyswarm.agent.engine.api import HealthCheck
from pyswarm.common.services.start_times import DEFAULT_CHECK_INTERVAL_NS, DEFAULT_CHECK_RETRIES
from pyswarm.common.types import SECOND_NS
from pyswarm.common.types.container import HealthConfig

_DEFAULT_TIMEOUT_S = 30.0
_DEFAULT_SHELL = ("/bin/sh", "-c")


def healthcheck_config(given: HealthConfig) -> dict[str, Any]:
    """Returns the ``Healthcheck`` for ``POST /containers/create``. Unset fields are left out, so the image's
    values apply.
    """
    found: dict[str, Any] = {
        "Test": list(given.test),
        "Interval": given.interval_ns,
        "Timeout": given.timeout_ns,
        "Retries": given.retries,
        "StartPeriod": given.start_period_ns,
        "StartInterval": given.start_interval_ns,
    }
    return {key: value for key, value in found.items() if value}


def health_check_of(config: Mapping[str, Any]) -> HealthCheck | None:
    """Returns the health check in the ``Config`` of an inspected container, or None if it has none."""
    check = config.get("Healthcheck") or {}
    kind, *command = check.get("Test") or ["NONE"]
    if kind == "NONE":
        return None
    if kind == "CMD-SHELL":
        command = [*(config.get("Shell") or _DEFAULT_SHELL), *command]
    return HealthCheck(
        command=tuple(command),
        interval_s=(check.get("Interval") or DEFAULT_CHECK_INTERVAL_NS) / SECOND_NS,
        timeout_s=check.get("Timeout", 0) / SECOND_NS or _DEFAULT_TIMEOUT_S,
        start_period_s=check.get("StartPeriod", 0) / SECOND_NS,
        start_interval_s=check.get("StartInterval", 0) / SECOND_NS,
        retries=check.get("Retries") or DEFAULT_CHECK_RETRIES,
    )


def health_status(state: Mapping[str, Any], check: Mapping[str, Any]) -> str:
    """Returns a container's health (``starting``, ``healthy`` or ``unhealthy``), or an empty string if it has no
    health check.

    The engine also says ``unhealthy`` whenever it stops checking, at a pause or at the container's end. This
    function returns ``starting`` instead, unless enough checks in a row have failed.
    """
    health = state.get("Health") or {}
    found = str(health.get("Status") or "")
    if found == "unhealthy" and health.get("FailingStreak", 0) < (check.get("Retries") or DEFAULT_CHECK_RETRIES):
        return "starting"
    return "" if found == "none" else found


def failure_output(state: Mapping[str, Any]) -> str:
    """Returns the last line that a container's latest health check printed, if that check failed; otherwise an
    empty string. Earlier lines are usually progress messages or a traceback.
    """
    checks = (state.get("Health") or {}).get("Log") or ()
    if not checks or not checks[-1].get("ExitCode"):
        return ""
    lines = str(checks[-1].get("Output") or "").strip().splitlines()
    return lines[-1] if lines else ""
