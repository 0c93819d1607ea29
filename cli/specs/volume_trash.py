"""Declares the option ``--volume-trash``, and reads and writes it in the swarm's spec."""

from collections.abc import Mapping
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.backups import interval_text
from pyswarm.common.text import abridged


def _duration_s(text: str) -> int:
    from pyswarm.common.volumes.settings import parse_trash_duration

    try:
        return parse_trash_duration(text)
    except ValueError as exc:
        raise ValueError(f"it must be {exc}") from exc


trash_option = click.option(
    "--volume-trash",
    type=ParsedType("duration", _duration_s),
    help="Keep deleted volumes for this long, at first 7d (0: delete at once)",
)


def apply_volume_trash(client: Client, spec: dict[str, Any], duration_s: int | None) -> None:
    """Sets for how long the trash keeps volumes in a swarm's spec, in place. Does nothing for None. Raises
    CliError while a manager runs a release without a trash, because its API would ignore the value 0.
    """
    if duration_s is None:
        return
    # Imported here, as the other commands start faster without the swarm's types.
    import msgspec

    from pyswarm.common.compatibility import features
    from pyswarm.common.compatibility.node_formats import read_by
    from pyswarm.common.types import NodeDescription

    old_names = []
    for node in client.listed("nodes", {"role": ["manager"]}):
        if read_by(msgspec.convert(node["Description"], NodeDescription)) < features.VOLUME_TRASH:
            old_names.append(node_display_name(node))
    if old_names:
        raise CliError(
            "--volume-trash needs a newer release of pyswarm on every manager: "
            f"upgrade {abridged(sorted(old_names))} first"
        )
    spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "VolumeTrash": duration_s}


def trash_lines(spec: Mapping[str, Any]) -> list[str]:
    """Returns the line of ``pyswarm info`` for the trash, or no line if the swarm has the default."""
    duration_s = (spec.get("Pyswarm") or {}).get("VolumeTrash")
    if duration_s is None:
        return []
    return [f" Volume Trash: {interval_text(duration_s) if duration_s else 'off'}"]
