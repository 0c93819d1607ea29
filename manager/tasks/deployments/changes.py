"""Compares two states of a project or stack, and describes their differences for the history. Pure.

These differences are no deployment, and are left out:

- The number of replicas and the count of forced updates. That is all that a scheduler such as swarm-cronjob
  changes in a recorded spec.
- Default values, which some clients write into the specs that they send back.
- What the managers note in a spec by themselves, such as the host of the ports.
- New content of the secrets that the user has declared, which a rollback does not undo.
"""

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import IMAGE_LABEL, PORT_HOST_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import EndpointSpec, ServiceSpec, UpdateConfig
from pyswarm.manager.resources.fileversions.deployed import has_same_content
from pyswarm.manager.tasks.deployments.snapshot import (
    DeploymentSnapshot,
    credentials_of,
    domain_secrets,
    name_of,
)
from pyswarm.manager.tasks.orchestrator.meaning import normalized

_IGNORED_LABELS = (IMAGE_LABEL, PORT_HOST_LABEL)
#: The fields that are compared in another way, or not at all.
_IGNORED_FIELDS = frozenset(
    {"TaskTemplate", "ContainerSpec", "Pyswarm", "Image", "ImageKey", "BuildArchitecture", "PlacedWith"}
)
_MAX_KEYS = 3


def changes_between(before: DeploymentSnapshot, after: DeploymentSnapshot) -> list[str]:
    """Returns a short text, such as ``+web`` or ``db (image)``, for each service, config and mounted file that
    differs. The texts contain no values.
    """
    prefix = f"{after.spec.name}_"
    old, new = ({spec.name: spec for spec in each.spec.services} for each in (before, after))
    lines = []
    for name, spec in new.items():
        if name not in old:
            lines.append(f"+{name.removeprefix(prefix)}")
        elif keys := changed_keys(old[name], spec):
            lines.append(f"{name.removeprefix(prefix)} ({abridged(keys, _MAX_KEYS)})")
    lines += [f"-{name.removeprefix(prefix)}" for name in old if name not in new]
    staying = credentials_of(new.values()) | domain_secrets(new.values())
    earlier = {name_of(file): file for file in before.files}
    for file in sorted(after.files, key=name_of):
        kind, name = key = name_of(file)
        if key in earlier and key not in staying and not has_same_content(earlier[key].content, file.content):
            lines.append(f"{kind} {name.removeprefix(prefix)}")
    return lines


def changed_keys(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Returns the names of the settings in which two recorded specs of a service differ, such as ``env``."""
    if old == new:
        return []
    builds = {old.pyswarm.image_key, new.pyswarm.image_key} - {""}
    image = ["image"] if old.image != new.image or len(builds) > 1 else []
    pairs = zip(_settings(old), _settings(new), strict=True)
    return image + sorted({name.lower() for (name, first), (_, second) in pairs if first != second})


def _settings(spec: ServiceSpec) -> Iterator[tuple[str, object]]:
    """Yields the name and the value of each setting of a service but its image, with the defaults filled in."""
    template, endpoint = normalized(spec.task_template), spec.endpoint_spec or EndpointSpec()
    # Clients copy the platforms from the image.
    template = replace(template, placement=replace(template.placement, platforms=()))
    container = replace(template.container_spec, env=tuple(sorted(template.container_spec.env)))
    yield "Labels", {key: value for key, value in spec.labels.items() if key not in _IGNORED_LABELS}
    yield "Mode", (spec.mode.kind, endpoint.mode or "vip")
    yield "Ports", endpoint.ports
    yield "UpdateConfig", spec.update_config or UpdateConfig()
    yield "RollbackConfig", spec.rollback_config or UpdateConfig()
    for part in (template, container, template.pyswarm, spec.pyswarm):
        fields = zip(part.__struct_encode_fields__, msgspec.structs.astuple(part), strict=True)
        yield from ((name, value) for name, value in fields if name not in _IGNORED_FIELDS)
