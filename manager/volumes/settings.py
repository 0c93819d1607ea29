"""Decides whether a volume may have the settings that a user asks for. Pure."""

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.sizes import human_bytes
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volume_settings import check_size
from pyswarm.manager.state import View


def check_settings(_view: View, name: str, settings: VolumeSettings, present: VolumeSettings) -> None:
    """Raises InvalidArgument if the volume cannot go from the ``present`` settings to these."""
    if not settings.size_bytes:
        if settings.file_system != present.file_system:
            raise InvalidArgument(f"volume {name} needs a size to have a file system of its own")
        return
    check_size(settings.size_bytes, settings.file_system)
    remedy = "back it up and restore it into a new volume"
    if settings.size_bytes < present.size_bytes:
        raise InvalidArgument(
            f"volume {name} has a size of {human_bytes(present.size_bytes)} and cannot shrink to "
            f"{human_bytes(settings.size_bytes)}: {remedy}"
        )
    if present.size_bytes and settings.file_system != present.file_system:
        raise InvalidArgument(f"volume {name} has {present.file_system}, which cannot be changed: {remedy}")
