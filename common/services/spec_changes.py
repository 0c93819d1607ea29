"""Describes how two specs of a service differ, for a stack's history, the audit trail and the timeline. Pure.

- A description has the values of the image and of the number of replicas. Any other value may be secret, so
  variables, labels and options appear by their names alone.
- A default value that a client has written out is no change.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from pyswarm.common.docker.labels import IMAGE_LABEL
from pyswarm.common.services.meaning import normalized
from pyswarm.common.text import abridged, one_line
from pyswarm.common.types import EndpointSpec, ServiceSpec, UpdateConfig

#: The keys of the changes that schedulers and autoscalers make all the time.
REPLICAS: Final = "replicas"
RESTART: Final = "restart"

#: The fields that are compared in another way, or that the managers fill in.
_IGNORED_FIELDS = frozenset(
    {"task_template", "container_spec", "pyswarm", "image", "image_key", "image_rebuilt", "build_architecture"}
    | {"placed_with", "env", "labels", "force_update"}
)
_MAX_NAMES = 10
_MAX_NAME_CHARS = 64
#: Keeps twelve digits of a digest, as Docker's tables do of an ID.
_DIGEST_CHARS = len("sha256:") + 12


class SpecChange(NamedTuple):
    """One setting that differs, such as ``env``, and what may be told of the difference, such as ``PORT``."""

    key: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.key} {self.detail}".rstrip()


def spec_changes(old: ServiceSpec, new: ServiceSpec) -> list[SpecChange]:
    """Returns the differences between two specs: the image, the replicas, and then the others by their keys."""
    if old == new:
        return []
    changes = []
    if old.image != new.image:
        changes.append(SpecChange("image", _image_change(old.image, new.image)))
    elif len({old.pyswarm.image_key, new.pyswarm.image_key} - {""}) > 1:
        changes.append(SpecChange("image", f"{_short_image(new.image)} rebuilt"))
    if _replicas(old) != _replicas(new):
        changes.append(SpecChange(REPLICAS, f"{_replicas(old)} -> {_replicas(new)}"))
    pairs = zip(_settings(old), _settings(new), strict=True)
    others = {SpecChange(setting_name(name)) for (name, first), (_, second) in pairs if first != second}
    if variables := changed_names(_variables(old), _variables(new)):
        others.add(SpecChange("env", variables))
    if labels := changed_names(_labels(old), _labels(new)):
        others.add(SpecChange("labels", labels))
    if old.task_template.force_update != new.task_template.force_update:
        others.add(SpecChange(RESTART))
    return changes + sorted(others)


def setting_name(field: str) -> str:
    """Returns the name of a field as options spell it: ``stop-grace-period`` for ``stop_grace_period_ns``."""
    return field.removesuffix("_ns").removesuffix("_s").replace("_", "-")


def first_settings(spec: ServiceSpec) -> list[SpecChange]:
    """Returns what is told of a new service: its image, and its number of replicas unless it is global."""
    image = SpecChange("image", _short_image(spec.image))
    return [image] if spec.mode.is_global else [image, SpecChange(REPLICAS, _replicas(spec))]


def changed_names(old: Mapping[str, object], new: Mapping[str, object]) -> str:
    """Returns the names that were added (``+NAME``), removed (``-NAME``) or have another value, as one text."""
    names = []
    for name in sorted(old.keys() | new.keys()):
        shown = one_line(name, _MAX_NAME_CHARS)
        if name not in old:
            names.append(f"+{shown}")
        elif name not in new:
            names.append(f"-{shown}")
        elif old[name] != new[name]:
            names.append(shown)
    return abridged(names, _MAX_NAMES)


def _image_change(old: str, new: str) -> str:
    """Returns both images, with their digests only if the names alone do not differ."""
    old_name, new_name = _short_image(old), _short_image(new)
    if old_name == new_name:
        old_name, new_name = _short_image(old, with_digest=True), _short_image(new, with_digest=True)
    return f"{old_name} -> {new_name}"


def _short_image(image: str, *, with_digest: bool = False) -> str:
    name, _, digest = image.partition("@")
    return f"{name}@{digest[:_DIGEST_CHARS]}" if digest and with_digest else name


def _replicas(spec: ServiceSpec) -> str:
    if spec.mode.replicated_job is None:
        return str(spec.replicas)
    is_all_at_once = spec.max_concurrent == spec.completions
    return str(spec.completions) if is_all_at_once else f"{spec.completions} ({spec.max_concurrent} at once)"


def _variables(spec: ServiceSpec) -> dict[str, str]:
    return {entry.partition("=")[0]: entry for entry in spec.task_template.container_spec.env}


def _labels(spec: ServiceSpec) -> dict[str, tuple[str | None, str | None]]:
    """Returns each label's value on the service and on its containers. A stack's label that repeats the image is
    left out.
    """
    own, of_containers = spec.labels, spec.task_template.container_spec.labels
    names = (own.keys() - {IMAGE_LABEL}) | of_containers.keys()
    return {name: (own.get(name), of_containers.get(name)) for name in names}


def _settings(spec: ServiceSpec) -> Iterator[tuple[str, object]]:
    """Yields the name and the value of each setting that is told by its name alone, with defaults filled in."""
    template, endpoint = normalized(spec.task_template), spec.endpoint_spec or EndpointSpec()
    yield "mode", (spec.mode.kind, endpoint.mode or "vip")
    yield "ports", endpoint.ports
    yield "update_config", spec.update_config or UpdateConfig()
    yield "rollback_config", spec.rollback_config or UpdateConfig()
    for part in (template, template.container_spec, template.pyswarm, spec.pyswarm):
        fields = zip(part.__struct_fields__, msgspec.structs.astuple(part), strict=True)
        yield from ((name, value) for name, value in fields if name not in _IGNORED_FIELDS)
