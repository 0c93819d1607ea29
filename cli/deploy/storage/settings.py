"""Gives existing volumes the settings that their labels in the Compose file ask for, as ``volume update`` does.

A mount's options reach a volume only when a task is placed, and cannot give a size to a volume that has none.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.composefile.cluster.mounts.sharing import SLOT
from pyswarm.cli.deploy.stack.leader_check import StackPart
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.settings import SETTINGS, is_sync, with_options

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume
    from pyswarm.cli.api.types.specs import Mount, ServiceSpec


class VolumeChange(NamedTuple):
    """An update of one existing volume: the ``settings`` that its labels ask for, and that it does not have yet.

    ``source`` is the volume's name in mounts, which may be a template.
    """

    source: str
    volume: Volume
    settings: dict[str, str]

    @property
    def is_conversion(self) -> bool:
        """Whether the change gives a fixed size to a volume that has none, for which its data must be copied into
        a file system of that size.
        """
        return "size" in self.settings and "Usage" not in self.volume["Pyswarm"]

    @property
    def is_adoption(self) -> bool:
        """Whether the change gives the volume a synchronous standby, and does not also give the volume its first
        fixed size.
        """
        return is_sync(self.settings.get("standby", "")) and not self.is_conversion

    @property
    def part(self) -> StackPart:
        """The update as the leader's check of a deployment takes it."""
        name, node_id = self.volume["Name"], self.volume["Pyswarm"]["NodeID"]
        kind = "adoption" if self.is_adoption else "volume"
        return StackPart(kind, name, {"Name": name, "NodeID": node_id, "Settings": self.settings})

    def __str__(self) -> str:
        settings = ", ".join(f"{name} {text}" for name, text in self.settings.items())
        note = " (its tasks stop while it is copied)" if self.is_conversion else ""
        return f"volume {volume_ref(self.volume)}: {settings}{note}"


def volume_changes(client: Client, specs: Iterable[ServiceSpec]) -> tuple[list[VolumeChange], list[str]]:
    """Returns the updates that the labels in these services' mounts ask of existing volumes, and notices.

    A notice names each volume that is larger than its label says, as a volume cannot shrink.
    """
    wanted = {}
    for spec in specs:
        for mount in _mounts(spec):
            if options := _settings_in_labels(mount):
                wanted[mount["Source"]] = options
    volumes = client.get("/pyswarm/volumes")["Volumes"] if wanted else []
    changes, notices = [], []
    for source, options in sorted(wanted.items()):
        for volume in _volumes_of_source(source, volumes):
            present = _settings_of(volume)
            lacking = {}
            for name, text in options.items():
                if with_options(present, {name: text}) != present:
                    lacking[name] = text
            if with_options(present, options).size_bytes < present.size_bytes:
                notices.append(
                    f"volume {volume_ref(volume)} has grown to {human_bytes(present.size_bytes)}, "
                    f"and cannot shrink to its label's {lacking.pop('size')}"
                )
            if lacking:
                changes.append(VolumeChange(source, volume, lacking))
    return changes, notices


def before_conversions(spec: ServiceSpec, changes: Iterable[VolumeChange]) -> ServiceSpec:
    """Returns a service's spec without the ``VolumeOptions`` of the existing volumes that are about to get their
    first fixed size.

    The leader checks this spec before the volumes are changed, and would refuse a size for a volume that has none
    yet.
    """
    plain = {change.source for change in changes if change.is_conversion}
    if not plain:
        return spec
    template = spec["TaskTemplate"]
    mounts: list[Mount] = [
        {**mount, "VolumeOptions": {}} if mount.get("Source") in plain else mount for mount in _mounts(spec)
    ]
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": {**template["ContainerSpec"], "Mounts": mounts}}}


def update_volumes(client: Client, changes: Iterable[VolumeChange]) -> None:
    """Applies the changes one after the other, and waits until each volume has its settings. Raises CliError."""
    for change in changes:
        emit(f"Updating {change}")
        path = f"/pyswarm/volumes/{quote(change.volume['Name'], safe='')}/update"
        try:
            answer = client.post(path, change.settings, node=change.volume["Pyswarm"]["NodeID"])
        except DaemonError as exc:
            raise CliError(f"failed to update volume {volume_ref(change.volume)}: {exc}") from exc
        warn(answer)
        if answer["Operation"] is not None:
            follow(client, answer["Operation"])


def _mounts(spec: ServiceSpec) -> list[Mount]:
    return list(spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()))


def _settings_in_labels(mount: Mount) -> dict[str, str]:
    """Returns the settings that a mount's volume labels ask for, by the setting's name."""
    labels = mount.get("VolumeOptions", {}).get("Labels", {}) if "Source" in mount else {}
    return {setting.name: labels[setting.label] for setting in SETTINGS if setting.label in labels}


def _volumes_of_source(source: str, volumes: Sequence[Volume]) -> Iterator[Volume]:
    """Returns the volumes that a mount's source names. They are several if the source has the template
    ``{{.Task.Slot}}``, which gives each replica its own volume.

    If services keep data in a volume, an unused volume of the same name on another host is a leftover, and is left
    out.
    """
    pattern = "[0-9]+".join(map(re.escape, source.split(SLOT)))
    named = [volume for volume in volumes if re.fullmatch(pattern, volume["Name"])]
    claimed = {volume["Name"] for volume in named if volume["Pyswarm"]["Claims"]}
    return (volume for volume in named if volume["Pyswarm"]["Claims"] or volume["Name"] not in claimed)


def _settings_of(volume: Volume) -> VolumeSettings:
    """Returns a volume's present settings, with the size and file system that its node reports.

    The stored size may be one to which the volume has failed to grow.
    """
    about = volume["Pyswarm"]
    settings = msgspec.convert(about.get("Settings", {}), VolumeSettings)
    if (usage := about.get("Usage", {})).get("SizeBytes"):
        return replace(settings, size_bytes=usage["SizeBytes"], file_system=usage["FileSystem"])
    return settings
