"""Declares the option ``--volume-trash``, and reads and writes it in the swarm's spec."""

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
        return parse_retention(text, "no trash")
    except ValueError as exc:
        raise ValueError(f"it must be {exc}") from exc


trash_option = click.option(
    "--volume-trash",
    type=duration_type(_duration_s),
    help="Keep deleted volumes for this long, at first 7d (0: delete at once)",
)


def apply_volume_trash(spec: SwarmSpec, duration_s: int | None) -> None:
    """Sets for how long the trash keeps volumes in a swarm's spec, in place. Does nothing for None."""
    if duration_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "VolumeTrash": duration_s}


def trash_lines(spec: SwarmSpec) -> list[str]:
    """Returns the line of ``pyswarm info`` for the trash, or no line if the swarm has the default."""
    duration_s = (spec.get("Pyswarm") or {}).get("VolumeTrash")
    if duration_s is None:
        return []
    return [f" Volume Trash: {interval_text(duration_s) if duration_s else 'off'}"]
