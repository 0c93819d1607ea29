"""Declares the option ``--saved-logs``, and reads and writes it in the swarm's spec."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.cli.specs.backups import interval_text

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec


def _duration_s(text: str) -> int:
    from pyswarm.common.volumes.settings import parse_retention

    try:
        return parse_retention(text, "no saved logs")
    except ValueError as exc:
        raise ValueError(f"it must be {exc}") from exc


saved_logs_option = click.option(
    "--saved-logs",
    type=duration_type(_duration_s),
    help="Keep the logs of removed tasks for this long, at first 7d (0: keep none)",
)


def apply_saved_logs(spec: SwarmSpec, duration_s: int | None) -> None:
    """Sets for how long hosts keep saved logs in a swarm's spec, in place. Does nothing for None."""
    if duration_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "SavedLogs": duration_s}


def saved_logs_lines(spec: SwarmSpec) -> list[str]:
    """Returns the line of ``pyswarm info`` for saved logs, or no line if the swarm has the default."""
    duration_s = (spec.get("Pyswarm") or {}).get("SavedLogs")
    if duration_s is None:
        return []
    return [f" Saved Logs: {interval_text(duration_s) if duration_s else 'off'}"]
