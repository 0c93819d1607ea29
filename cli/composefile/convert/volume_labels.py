"""Reads the labels that give volumes their pyswarm settings, such as a size or backups. Docker Compose ignores
such labels. Pure.
"""

from collections.abc import Mapping

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt


def options_of(key: str, volume: Config) -> dict[str, str]:
    """Returns the ``driver_opts`` of the top-level volume ``key``, with the settings from its labels added as
    options. Raises InvalidValue.
    """
    options: dict[str, str] = volume.get("driver_opts", {})
    for label, text in volume.get("labels", {}).items():
        try:
            options = {**_setting(label, text, volume), **options}
        except InvalidArgument as exc:
            raise InvalidValue(str(exc), "volumes", key, "labels", label) from exc
    return options


def _setting(label: str, text: str, volume: Config) -> Mapping[str, str]:
    """Returns ``{option: text}`` if a volume's label stands for one of pyswarm's volume options, such as its size,
    and an empty dict for other labels.

    Raises InvalidArgument for a misspelt label, an invalid value, or a conflict with the volume's ``driver`` or
    ``driver_opts``.
    """
    if not label.lower().startswith("py"):
        return {}
    # These are imported only now, because the stored types make a command start slower.
    from pyswarm.common.services.known_labels import has_our_prefix, similar_label
    from pyswarm.common.types.volume import VolumeSettings
    from pyswarm.common.volumes.settings import SETTINGS, engine_options, with_options

    names = {setting.label: setting.name for setting in SETTINGS}
    if (name := names.get(label)) is None:
        if has_our_prefix(label) or similar_label(label, names):
            raise InvalidArgument(f'a volume has no label "{excerpt(label)}": it has {", ".join(names)}')
        return {}
    options = volume.get("driver_opts", {})
    if volume.get("driver", "") not in ("", "local") or engine_options(options):
        raise InvalidArgument(f"{label} is for a volume whose files the host keeps, not its driver or driver_opts")
    wanted = with_options(VolumeSettings(), {name: text})
    if name in options and with_options(VolumeSettings(), {name: options[name]}) != wanted:
        raise InvalidArgument(
            f"{label} is {excerpt(text)}, but {name} in driver_opts is {excerpt(options[name])}: keep one of them"
        )
    return {name: text}


def check_cache_label(key: str, service: Config) -> None:
    """Raises InvalidValue if a service has a misspelling or a wrong value of the label ``pyswarm.image-volumes:
    cache``, which declares the data in the volumes of its image (``VOLUME``) disposable.
    """
    for under, part in (((), service), (("deploy",), service.get("deploy", {}))):
        for label, text in part.get("labels", {}).items():
            if (label, text) != (IMAGE_VOLUMES_LABEL, "cache") and _is_like_cache_label(label):
                given = excerpt(f"{label}: {text}")
                message = f'invalid label "{given}": write "{IMAGE_VOLUMES_LABEL}: cache"'
                raise InvalidValue(message, "services", key, *under, "labels", label)


def _is_like_cache_label(label: str) -> bool:
    if not label.lower().startswith("py"):
        return False
    from pyswarm.common.services.known_labels import similar_label

    return bool(similar_label(label, [IMAGE_VOLUMES_LABEL]))
