"""The line in which ``compose up`` says how a project's data is protected."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.specs.backups import interval_text, swarm_interval_s
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, decode_paths, is_within, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.docker.volume_drivers import uses_host_disk
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.container import Mount
from pyswarm.common.volumes.settings import MAX_DEFAULT_BACKUP_BYTES, parse_interval

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume

Json = Mapping[str, Any]

_NO_COPY = "no copy on another host"
#: By the value of the setting.
_STANDBYS = {"0": "", "1": "standby", "sync": "synchronous standby"}
_MAX_NAMES = 5
#: What each task fills in differently.
_TEMPLATE = re.compile(r"\{\{.*?\}\}")


def print_protection(client: Client, specs: Sequence[Json]) -> None:
    """Prints the line, if the services have data."""
    # The project is deployed, whatever becomes of these questions.
    with suppress(DaemonError):
        volumes: list[Volume] = []
        default_s = 0
        # Any service may have data in a volume of its image.
        if services := [spec["Name"] for spec in specs]:
            volumes = client.get("/pyswarm/volumes", filters=json.dumps({"service": services}))["Volumes"]
        if any(_is_local_volume(mount) for spec in specs for mount in _mounts(spec)):
            default_s = swarm_interval_s(client.get("/info")["Swarm"].get("Cluster", {}).get("Spec", {}))
        if line := protection_line(specs, volumes, default_s, _labelled(client, specs)):
            emit(escaped(line))


def _labelled(client: Client, specs: Sequence[Json]) -> dict[str, PathUse]:
    names = [spec["Name"] for spec in specs if _written_paths(spec)]
    services = client.listed("services", {"name": names}) if names else []
    labels = (each["Spec"]["Labels"].get(PATHS_LABEL, "{}") for each in services if each["Spec"]["Name"] in names)
    return {path: use for text in labels for path, use in decode_paths(text).items()}


def protection_line(
    specs: Sequence[Json], volumes: Sequence[Volume], default_s: int, uses: Mapping[str, PathUse] | None = None
) -> str:
    """``volumes`` are those of the services that exist by now, and ``default_s`` is the swarm's interval.
    ``uses`` is what their labels say of paths. No host keeps one on a network file system, and they lack a link
    that leads out of a recorded path."""
    kept = [*(path for path, use in (uses or {}).items() if use.share), *(volume["Name"] for volume in volumes)]
    paths = (path for spec in specs for path in _written_paths(spec))
    unrecorded = [
        (path, _NO_COPY)
        for path in paths
        if not any(is_within(path, outer) for outer in kept) or (uses and path not in uses)
    ]
    names: dict[str, set[str]] = {}
    for name, how in (*map(_of_existing, volumes), *_of_mounts(specs, volumes, default_s), *unrecorded):
        names.setdefault(how, set()).add(name)
    order = sorted(names, key=lambda how: (how == _NO_COPY, how))
    parts = [f"{how}: {abridged(sorted(names[how]), _MAX_NAMES)}" for how in order]
    advice = " ('pyswarm status' says what to do)" if _NO_COPY in names else ""
    return f"Data: {'; '.join(parts)}{advice}" if parts else ""


def _of_existing(volume: Volume) -> tuple[str, str]:
    extras = volume["Pyswarm"]
    settings, protection = extras.get("Settings", {}), extras.get("Protection", {})
    standby = _STANDBYS["sync" if settings.get("IsSynchronous") else str(settings.get("Standby", 0))]
    if protection.get("Problem"):
        return volume["Name"], _how(0, standby if "standby" in protection.get("Copies", ()) else "")
    # Managers of release 0.3 report only the settings.
    how = _how(protection.get("BackupEvery", settings.get("BackupEvery", 0)), standby)
    if _may_be_too_large(volume):
        how += f" if not above {MAX_DEFAULT_BACKUP_BYTES // 10**9} GB"
    return volume["Name"], "manual backups only" if how == _NO_COPY and protection.get("Copies") else how


def _may_be_too_large(volume: Volume) -> bool:
    """Returns whether the default schedule may yet find the data too large: it was there before the swarm, and
    has had no backup so far. A volume that the swarm has created starts empty."""
    extras = volume["Pyswarm"]
    has_own_schedule = bool(extras.get("Settings", {}).get("BackupEvery"))
    is_default = bool(extras.get("Protection", {}).get("BackupEvery")) and not has_own_schedule
    return is_default and "LastBackupAt" not in extras and VOLUME_LABEL not in (volume.get("Labels") or {})


def _of_mounts(specs: Sequence[Json], volumes: Sequence[Volume], default_s: int) -> Iterator[tuple[str, str]]:
    """The volumes that no task has created yet."""
    known = {volume["Name"] for volume in volumes}
    started = {claim["ServiceName"] for volume in volumes for claim in volume["Pyswarm"]["Claims"]}
    for spec in specs:
        for mount in filter(_is_local_volume, _mounts(spec)):
            source = mount["Source"]
            if source not in known and not (has_template(source) and spec["Name"] in started):
                options = mount.get("VolumeOptions", {}).get("DriverConfig", {}).get("Options") or {}
                stays = spec.get("Pyswarm", {}).get("VolumePlacement") != "free"
                own = options.get("backup-every")
                every_s = default_s * stays if own is None else parse_interval(own.strip())
                yield (
                    _TEMPLATE.sub("*", source),
                    _how(every_s, _STANDBYS.get(options.get("standby", "0").strip().lower(), "")),
                )


def _how(every_s: int, standby: str) -> str:
    backup = [f"backup every {interval_text(every_s)}"] if every_s else []
    return " and ".join(([standby] if standby else []) + backup) or _NO_COPY


def _mounts(spec: Json) -> list[Json]:
    return spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or []


def _written_paths(spec: Json) -> list[str]:
    paths = (_host_path(mount) for mount in _mounts(spec) if not mount.get("ReadOnly"))
    return [path for path in paths if path and may_hold_data(path)]


def _host_path(mount: Json) -> str:
    return source_of(msgspec.convert(mount, Mount))


def _is_local_volume(mount: Json) -> bool:
    driver = mount.get("VolumeOptions", {}).get("DriverConfig", {})
    is_named = mount.get("Type") == "volume" and bool(mount.get("Source"))
    return (
        is_named and not _host_path(mount) and uses_host_disk(driver.get("Name", ""), driver.get("Options") or {})
    )
