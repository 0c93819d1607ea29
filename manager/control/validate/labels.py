"""Limits the number and size of an object's labels, and warns of mistakes in them. Pure.

The limits matter because a service's labels are copied into each of its tasks.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from pyswarm.common.docker.labels import MAX_LABEL_VALUE_CHARS
from pyswarm.common.docker.path_labels import PATH_LABEL_PREFIX
from pyswarm.common.docker.recorded_paths import normalized, source_of
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL, promote_after_ns
from pyswarm.common.services.known_labels import MAX_WARNINGS, label_warnings
from pyswarm.common.services.path_options import path_options
from pyswarm.common.text import excerpt
from pyswarm.common.types import Mount, ServiceSpec
from pyswarm.common.types.container import VolumeOptions
from pyswarm.common.types.service import CANARY_LABEL
from pyswarm.common.volumes.settings import SETTINGS

MAX_KEY_CHARS: Final = 256
MAX_LABELS_BYTES: Final = 64 * 1024


def check_labels(labels: Mapping[str, str], where: str = "meta") -> None:
    """Raises InvalidArgument if a label has no name, or if a name, a value or all labels together are too long.
    The message begins with ``where``.
    """
    size = 0
    for key, value in labels.items():
        if not key:
            raise InvalidArgument(f"{where}: a label must have a name")
        if len(key) > MAX_KEY_CHARS:
            raise InvalidArgument(
                f'{where}: the name of label "{key[:32]}..." has {len(key)} characters, '
                f"at most {MAX_KEY_CHARS} are allowed"
            )
        if len(value) > MAX_LABEL_VALUE_CHARS:
            raise InvalidArgument(
                f'{where}: the value of label "{key}" has {len(value)} characters, '
                f"at most {MAX_LABEL_VALUE_CHARS} are allowed"
            )
        size += len(key.encode(errors="replace")) + len(value.encode(errors="replace"))
    if size > MAX_LABELS_BYTES:
        raise InvalidArgument(f"{where}: the labels have {size} bytes, at most {MAX_LABELS_BYTES} are allowed")


def check_driver_options(options: Mapping[str, str]) -> None:
    """Raises InvalidArgument if the options of a network or a template driver are larger than an object's labels
    may be. Like labels, options without an effect are stored and shown.
    """
    size = sum(len((key + value).encode(errors="replace")) for key, value in options.items())
    if size > MAX_LABELS_BYTES:
        raise InvalidArgument(f"the driver's options have {size} bytes, at most {MAX_LABELS_BYTES} are allowed")


def check_switch_label(labels: Mapping[str, str], key: str) -> None:
    """Raises InvalidArgument if the label ``key`` is set to anything but ``true`` or ``false``, as such a value
    would have no effect.
    """
    value = labels.get(key, "false")
    if value not in ("true", "false"):
        raise InvalidArgument(f'invalid label {key} "{excerpt(value)}": it must be true or false')


def service_label_warnings(spec: ServiceSpec) -> list[str]:
    """Returns warnings about probable mistakes in the labels of a service, its containers and its volumes."""
    container = spec.task_template.container_spec
    volumes = [mount.volume_options for mount in container.mounts if mount.volume_options is not None]
    of_paths = {key: text for key, text in labels_of(spec).items() if key.startswith(PATH_LABEL_PREFIX)}
    of_container = (key for key in container.labels if key not in spec.labels and key not in of_paths)
    found = [
        *label_warnings((key for key in spec.labels if key not in of_paths), "service"),
        *label_warnings(of_container, "container"),
        *islice(_path_label_warnings(of_paths, container.mounts), MAX_WARNINGS),
        *label_warnings(dict.fromkeys(key for volume in volumes for key in volume.labels), "volume"),
        *(warning for volume in volumes for warning in _labels_without_option(volume)),
    ]
    if promote_after_ns(spec.labels) and not spec.canary_count:
        found.append(
            f"the label {PROMOTE_AFTER_LABEL} has no effect without canaries: add --update-canary or the label "
            f"{CANARY_LABEL}"
        )
    return list(dict.fromkeys(found))


def _path_label_warnings(labels: Mapping[str, str], mounts: Iterable[Mount]) -> Iterator[str]:
    """Yields a warning for each ``pyswarm.path.TARGET`` label with an invalid value or an unknown target."""
    targets = {normalized(mount.target) for mount in mounts if source_of(mount)}
    for key, text in labels.items():
        if normalized(key.removeprefix(PATH_LABEL_PREFIX)) not in targets:
            yield f"the label {excerpt(key)} has no effect: end it with the target of a bind mount"
            continue
        try:
            path_options(text)
        except InvalidArgument as exc:
            yield f"the label {excerpt(key)} has no effect: {exc}"


def _labels_without_option(volume: VolumeOptions) -> Iterator[str]:
    """Yields a warning for each label of a volume that names a setting, but has no effect because the volume lacks
    the matching driver option.

    pyswarm's client turns such labels in a file into options. ``docker stack deploy`` and ``--mount`` do not.
    """
    options = volume.driver_config.options if volume.driver_config else {}
    for setting in SETTINGS:
        if setting.label in volume.labels and setting.name not in options:
            yield (
                f"the label {setting.label} has no effect here: give the volume the option {setting.name}, in "
                "driver_opts or as a volume-opt"
            )
