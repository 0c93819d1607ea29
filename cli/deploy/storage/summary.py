"""Prints the line in which ``compose up`` says which backups and standbys (copies on other nodes that can take
over) protect a project's data.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import display_name, largest_first
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.specs.backups import interval_text, swarm_interval_s
from pyswarm.cli.specs.large_backups import has_large_backups
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, decode_paths, is_within, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.docker.volume_drivers import uses_host_disk
from pyswarm.common.text import escaped
from pyswarm.common.types.container import Mount
from pyswarm.common.types.large_data import LARGE_DATA_BYTES
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import parse_interval

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec, Volume
    from pyswarm.cli.api.types.specs import Mount as MountJson
    from pyswarm.cli.api.types.specs import ServiceSpec


_NO_COPY = "no copy on another host"
#: The words for a volume's standby, by the value of its setting ``standby``.
_STANDBYS = {"0": "", "1": "standby", "sync": "synchronous standby"}
_MAX_NAMES = 5
#: Matches a placeholder in a volume's name, such as ``{{.Task.Slot}}``, which is filled in for each task.
_TEMPLATE = re.compile(r"\{\{.*?\}\}")


def print_protection(client: Client, specs: Sequence[ServiceSpec]) -> None:
    """Prints a line that says which backups and standbys (copies on other nodes that can take over) the services'
    data has. Prints nothing if they have no data, or if the daemon answers a request with an error.
    """
    # The project is deployed already, so a failure of these requests must not fail the command.
    with suppress(DaemonError):
        volumes: list[Volume] = []
        swarm_spec: SwarmSpec = {}
        # Any service may have data in a volume of its image.
        if services := [spec["Name"] for spec in specs]:
            volumes = client.get("/pyswarm/volumes", filters=json.dumps({"service": services}))["Volumes"]
        has_named_volumes = any(_is_local_volume(mount) for spec in specs for mount in _mounts(spec))
        if has_named_volumes or any(map(_may_be_too_large, volumes)):
            swarm_spec = client.get("/info")["Swarm"].get("Cluster", {}).get("Spec", {})
        default_s, uses = swarm_interval_s(swarm_spec), _path_uses(client, specs)
        if line := protection_line(specs, volumes, default_s, uses, covers_large=has_large_backups(swarm_spec)):
            emit(escaped(line))


def _path_uses(client: Client, specs: Sequence[ServiceSpec]) -> dict[str, PathUse]:
    """Returns what the label ``PATHS_LABEL`` of the deployed services says about each host path that they mount,
    such as whether it is on a network file system. Only services that write to a host path are read.
    """
    names = [spec["Name"] for spec in specs if _written_paths(spec)]
    services = client.listed("services", {"name": names}) if names else []
    uses: dict[str, PathUse] = {}
    for service in services:
        if service["Spec"]["Name"] in names:
            uses.update(decode_paths(service["Spec"]["Labels"].get(PATHS_LABEL, "{}")))
    return uses


def protection_line(
    specs: Sequence[ServiceSpec],
    volumes: Sequence[Volume],
    default_s: int,
    uses: Mapping[str, PathUse] | None = None,
    *,
    covers_large: bool = False,
) -> str:
    """Returns the line "Data: ...", which lists the services' volumes and written host paths by their kind of
    protection, such as a backup interval or "no copy on another host".

    The result is empty if there is no data. ``volumes`` are the services' volumes that exist by now, and
    ``default_s`` is the swarm's interval between backups. ``uses`` is what the services' labels say about paths. A
    path on a network file system is not listed, as no host keeps it. A path that a non-empty ``uses`` lacks counts
    as unprotected even inside a directory that has backups, because a symbolic link leads out to it.
    ``covers_large`` says whether the swarm has large backups turned on.
    """
    unrecorded = [(path, "") for path in _unrecorded_paths(specs, volumes, uses or {})]
    names: dict[str, list[str]] = {}
    for name, protection in (
        *(_protection_of_volume(volume, covers_large=covers_large) for volume in largest_first(volumes)),
        *_protection_of_new_volumes(specs, volumes, default_s),
        *unrecorded,
    ):
        names.setdefault(protection, []).append(name)
    order = sorted(names, key=lambda protection: (not protection, protection))
    parts = [f"{protection or _NO_COPY}: {_listed(names[protection], protection)}" for protection in order]
    advice = " ('pyswarm status' says what to do)" if "" in names else ""
    return f"Data: {'; '.join(parts)}{advice}" if parts else ""


def _listed(names: Sequence[str], protection: str) -> str:
    """Joins the names, or counts them if there are many. Data without a copy is always named."""
    names = list(dict.fromkeys(names))
    if len(names) <= _MAX_NAMES or not protection:
        return ", ".join(names)
    kinds = sorted({"paths" if is_path(name) else "volumes" for name in names}, reverse=True)
    return f"{len(names)} {' and '.join(kinds)}"


def _unrecorded_paths(
    specs: Sequence[ServiceSpec], volumes: Sequence[Volume], uses: Mapping[str, PathUse]
) -> list[str]:
    """Returns the host paths that the services write to, and that are neither on a network file system nor part of
    a path that the swarm tracks like a volume.
    """
    covering_paths = [path for path, use in uses.items() if use.share] + [volume["Name"] for volume in volumes]
    paths = []
    for spec in specs:
        for path in _written_paths(spec):
            is_covered = any(is_within(path, outer) for outer in covering_paths)
            if not is_covered or (uses and path not in uses):
                paths.append(path)
    return paths


def _protection_of_volume(volume: Volume, *, covers_large: bool) -> tuple[str, str]:
    """Returns the name of an existing volume, and a phrase for its protection, such as "standby"."""
    extras = volume["Pyswarm"]
    settings, protection = extras.get("Settings", {}), extras.get("Protection", {})
    standby = _STANDBYS["sync" if settings.get("IsSynchronous") else str(settings.get("Standby", 0))]
    if protection.get("Problem"):
        return display_name(volume), _protection_text(
            0, standby if "standby" in protection.get("Copies", ()) else ""
        )
    text = _protection_text(protection.get("BackupEvery", 0), standby)
    if not covers_large and _may_be_too_large(volume):
        text += f" if not above {LARGE_DATA_BYTES // 10**9} GB"
    return display_name(volume), "manual backups only" if not text and protection.get("Copies") else text


def _may_be_too_large(volume: Volume) -> bool:
    """Returns whether the swarm's default backup schedule applies to the volume, and may yet skip it as too large:
    the volume has had no backup so far, and lacks the label of the volumes that the swarm has created, so it may
    have older data of any size.
    """
    extras = volume["Pyswarm"]
    has_own_schedule = bool(extras.get("Settings", {}).get("BackupEvery"))
    is_default = bool(extras.get("Protection", {}).get("BackupEvery")) and not has_own_schedule
    return is_default and "LastBackupAt" not in extras and VOLUME_LABEL not in (volume.get("Labels") or {})


def _protection_of_new_volumes(
    specs: Sequence[ServiceSpec], volumes: Sequence[Volume], default_s: int
) -> Iterator[tuple[str, str]]:
    """Yields the name of each named volume on a host's disk that the specs mount but that no task has created yet,
    with a phrase for the backups and the standby copy that it will get.
    """
    known = {volume["Name"] for volume in volumes}
    started = {claim["ServiceName"] for volume in volumes for claim in volume["Pyswarm"]["Claims"]}
    for spec in specs:
        for mount in filter(_is_local_volume, _mounts(spec)):
            source = mount["Source"]
            if source not in known and not (has_template(source) and spec["Name"] in started):
                options = mount.get("VolumeOptions", {}).get("DriverConfig", {}).get("Options") or {}
                stays = spec.get("Pyswarm", {}).get("VolumePlacement") != "free"
                own_interval = options.get("backup-every")
                if own_interval is not None:
                    every_s = parse_interval(own_interval.strip())
                else:
                    every_s = default_s if stays else 0
                standby = _STANDBYS.get(options.get("standby", "0").strip().lower(), "")
                yield _TEMPLATE.sub("*", source), _protection_text(every_s, standby)


def _protection_text(every_s: int, standby: str) -> str:
    """Returns the phrase for a volume's protection, from its backup interval (0 for none) and the words for its
    standby copy (empty for none). Without either, the phrase is empty.
    """
    parts = []
    if standby:
        parts.append(standby)
    if every_s:
        parts.append(f"backup every {interval_text(every_s)}")
    return " and ".join(parts)


def _mounts(spec: ServiceSpec) -> list[MountJson]:
    return spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or []


def _written_paths(spec: ServiceSpec) -> list[str]:
    paths = (_host_path(mount) for mount in _mounts(spec) if not mount.get("ReadOnly"))
    return [path for path in paths if path and may_hold_data(path)]


def _host_path(mount: MountJson) -> str:
    return source_of(msgspec.convert(mount, Mount))


def _is_local_volume(mount: MountJson) -> bool:
    """Returns whether the mount is a named volume on the host's own disk, and does not stand for a path of the
    host.
    """
    driver = mount.get("VolumeOptions", {}).get("DriverConfig", {})
    is_named = mount.get("Type") == "volume" and bool(mount.get("Source"))
    return (
        is_named and not _host_path(mount) and uses_host_disk(driver.get("Name", ""), driver.get("Options") or {})
    )
