"""Declares the option ``--drill-every``, and reads and writes it in the swarm's spec."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.specs.backups import INTERVAL, interval_text

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec

drill_option = click.option(
    "--drill-every", type=INTERVAL, help="Test each project's backups by starting a copy, such as 7d (0: never)"
)


def apply_drill_interval(spec: SwarmSpec, every_s: int | None) -> None:
    """Sets the interval of drills in a swarm's spec, in place. Does nothing for None."""
    if every_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "DrillEvery": every_s}


def drill_lines(spec: SwarmSpec) -> list[str]:
    """Returns the line of ``pyswarm info`` for scheduled drills, or no line if they are off."""
    every_s = (spec.get("Pyswarm") or {}).get("DrillEvery")
    return [f" Drills: every {interval_text(every_s)}"] if every_s else []
