"""The swarm's default schedule of backups, as an option and in its spec, and what it leaves out."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from pyswarm.cli.parsing.base import ParsedType
from pyswarm.common.docker.host_paths import may_hold_data

#: What ``swarm create`` sets.
CREATED_WITH_S = 3600
_UNITS_S = {"d": 24 * 3600, "h": 3600, "m": 60, "s": 1}


def _interval_s(text: str) -> int:
    from pyswarm.common.volumes.settings import parse_interval

    try:
        return parse_interval(text)
    except ValueError as exc:
        raise ValueError(f"it must be {exc}") from exc


def backup_option(default: str = "") -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Declares ``--volume-backup-every``; ``default`` is for its help."""
    text = "Back up volumes that have no setting of their own (0: never)" + (f" [{default}]" if default else "")
    return click.option("--volume-backup-every", type=ParsedType("duration", _interval_s), help=text)


def apply_backup_interval(spec: dict[str, Any], every_s: int | None) -> None:
    """Puts the interval into a swarm's spec, in place, if one was given."""
    if every_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "VolumeBackupEvery": every_s}


def swarm_interval_s(spec: Mapping[str, Any]) -> int:
    """The interval in a swarm's spec; 0 without one."""
    return int((spec.get("Pyswarm") or {}).get("VolumeBackupEvery", 0))


def interval_text(every_s: int) -> str:
    """An interval as users write it, such as ``6h``."""
    return next(f"{every_s // unit_s}{unit}" for unit, unit_s in _UNITS_S.items() if every_s % unit_s == 0)


def writable_paths(spec: Mapping[str, Any]) -> list[str]:
    """The paths of hosts in which a service may keep data, which no schedule backs up."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    sources = (mount["Source"] for mount in mounts if mount.get("Type") == "bind" and not mount.get("ReadOnly"))
    return list(filter(may_hold_data, sources))
