"""Names listed volumes for people, and orders them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from pyswarm.common.volumes.names import on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume


def display_name(volume: Volume, project: str = "") -> str:
    """Returns the volume's name or, for an anonymous volume, its service and mount, such as ``redis: /data``. The
    service is given without the prefix of the ``project``.
    """
    return volume["Pyswarm"].get("DisplayName", "").removeprefix(f"{project}_") or volume["Name"]


def host_ref(volume: Volume) -> str:
    """Returns a listed volume's node as commands name it: by its hostname, or its ID if it shares the hostname."""
    return volume["Pyswarm"].get("NodeRef") or volume["Pyswarm"]["Hostname"]


def volume_ref(volume: Volume) -> str:
    """Returns a listed volume as commands name it: ``HOST/NAME``."""
    return on_host(host_ref(volume), volume["Name"])


def largest_first(volumes: Iterable[Volume]) -> list[Volume]:
    """Returns the volumes by falling size, as far as their sizes are known, and then by name."""
    return sorted(volumes, key=lambda volume: (-_size_bytes(volume), volume["Name"]))


def _size_bytes(volume: Volume) -> int:
    return volume["Pyswarm"].get("BackupBytes") or volume["Pyswarm"].get("Usage", {}).get("UsedBytes", 0)
