"""Declares the option ``--drill-every``, and reads and writes it in the swarm's spec."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.specs.backups import INTERVAL, interval_text
from pyswarm.cli.specs.manager_releases import require_managers

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec

drill_option = click.option(
    "--drill-every", type=INTERVAL, help="Test each project's backups by starting a copy, such as 7d (0: never)"
)


def apply_drill_interval(client: Client, spec: SwarmSpec, every_s: int | None) -> None:
    """Sets the interval of drills in a swarm's spec, in place. Does nothing for None. Raises CliError while a
    manager runs a release without drills, because its API would ignore the value 0.
    """
    if every_s is not None:
        from pyswarm.common.compatibility import features

        require_managers(client, "--drill-every", features.DRILLS)
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "DrillEvery": every_s}


def drill_lines(spec: SwarmSpec) -> list[str]:
    """Returns the line of ``pyswarm info`` for scheduled drills, or no line if they are off."""
    every_s = (spec.get("Pyswarm") or {}).get("DrillEvery")
    return [f" Drills: every {interval_text(every_s)}"] if every_s else []
