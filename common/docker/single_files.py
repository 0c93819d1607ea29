"""Recognizes the mount of a project's writable file, such as ``./acme.json``, which a volume keeps. Pure."""

from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.types.container import Mount


def mounted_file(mount: Mount) -> str:
    """Returns the name that a project's writable file has in its volume, or an empty text for any other mount.
    Such a mount works with each engine, because the agent stands in for one that cannot mount a part of a volume.
    """
    options = mount.volume_options
    if mount.type != "volume" or options is None or SOURCE_LABEL not in options.labels:
        return ""
    return "" if "/" in options.subpath else options.subpath
