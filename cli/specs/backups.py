"""Declares the option ``--volume-backup-every``, the swarm's default interval between backups of volumes, and
reads and writes it in the swarm's spec. Also lists a service's bind-mounted host paths that may lack backups.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.values import new_swarm

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec
    from pyswarm.cli.api.types.specs import ServiceSpec

_UNITS_S = {"d": 24 * 3600, "h": 3600, "m": 60, "s": 1}


def _interval_s(text: str) -> int:
    from pyswarm.common.volumes.settings import parse_interval

    try:
        return parse_interval(text)
    except ValueError as exc:
        raise ValueError(f"it must be {exc}") from exc


INTERVAL = duration_type(_interval_s)


def backup_option(*, is_new_swarm: bool) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Returns the decorator that declares ``--volume-backup-every``. For a new swarm, the option's help shows
    the default.
    """
    text = "Back up volumes that have no setting of their own (0: never)"
    if is_new_swarm:
        text += f" [{interval_text(new_swarm.BACKUP_EVERY_S)}]"
    return click.option("--volume-backup-every", type=INTERVAL, help=text)


def apply_backup_interval(spec: SwarmSpec, every_s: int | None) -> None:
    """Sets the default interval between backups in a swarm's spec, in place. Does nothing if ``every_s`` is
    None.
    """
    if every_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "VolumeBackupEvery": every_s}


def swarm_interval_s(spec: SwarmSpec) -> int:
    """Returns the default interval between backups of volumes in a swarm's spec, or 0 if it has none."""
    return (spec.get("Pyswarm") or {}).get("VolumeBackupEvery", 0)


def interval_text(every_s: int) -> str:
    """Returns an interval as users write it, such as ``6h``, in the largest unit that divides it."""
    return next(f"{every_s // unit_s}{unit}" for unit, unit_s in _UNITS_S.items() if every_s % unit_s == 0)


def writable_paths(spec: ServiceSpec) -> list[str]:
    """Returns the host paths of a service's writable bind mounts, except for sockets and system paths such as
    ``/proc``.

    Such a path may hold data, and gets no backups unless the swarm tracks it like a volume.
    """
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    sources = (mount["Source"] for mount in mounts if mount.get("Type") == "bind" and not mount.get("ReadOnly"))
    return list(filter(may_hold_data, sources))
