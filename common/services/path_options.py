"""Parses the value of a service's label ``pyswarm.path.TARGET``. Pure."""

from pyswarm.common.docker.path_labels import EXCLUDE, INCLUDE
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

#: The volume settings that a path can have. The other settings need a volume with a file system of its own.
_SETTINGS = ("backup-every", "backup-keep", "backup-to", "backup-max-pause", "cache")


def path_options(text: str) -> dict[str, str]:
    """Parses the value of a ``pyswarm.path.TARGET`` label, such as ``backup-every=6h``, into a dict of volume
    settings. The dict is empty for the values ``include`` and ``exclude``. Raises InvalidArgument.
    """
    if text.strip() in (INCLUDE, EXCLUDE):
        return {}
    # These are imported only now, because the stored types make a command start slower.
    from pyswarm.common.types.volume import VolumeSettings
    from pyswarm.common.volumes.settings import with_options

    words = [word.partition("=") for word in text.split()]
    if not words or any(name not in _SETTINGS or not value for name, _, value in words):
        raise InvalidArgument(
            f'invalid value "{excerpt(text)}": write {INCLUDE}, {EXCLUDE}, or settings such as backup-every=6h, '
            f"separated by spaces; a path has {', '.join(_SETTINGS)}"
        )
    options = {name: value.lower() if name == "cache" else value for name, _, value in words}
    with_options(VolumeSettings(), options)
    return options
