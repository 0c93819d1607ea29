"""Declares the option ``--large-backups``, and reads and writes it in the swarm's spec."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.shared.json_objects import without_none

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmExtras, SwarmSpec


def large_backup_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Declares ``--large-backups``, and a hidden option with which tests lower the size of large data."""
    command = click.option("--large-data-bytes", type=click.IntRange(min=1), hidden=True)(command)
    return click.option(
        "--large-backups",
        type=click.Choice(["on", "off", "hosts", "s3"]),
        help="Back up data above 20 GB by default: to hosts, unless you choose s3",
    )(command)


def apply_large_backups(spec: SwarmSpec, given: Mapping[str, Any]) -> None:
    """Sets the given options for large backups in a swarm's spec, in place."""
    values: SwarmExtras = {"LargeBackups": given["large_backups"], "LargeDataBytes": given["large_data_bytes"]}
    if changes := without_none(values):
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), **changes}


def has_large_backups(spec: SwarmSpec) -> bool:
    """Returns whether the default schedule of the swarm with this spec backs up large data."""
    return (spec.get("Pyswarm") or {}).get("LargeBackups", "off") != "off"
