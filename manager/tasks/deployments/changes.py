"""Compares two states of a project or stack, and describes their differences for the history. Pure.

These differences are no deployment, and are left out:

- The number of replicas and the count of forced updates. That is all that a scheduler such as swarm-cronjob
  changes in a recorded spec.
- Default values, which some clients write into the specs that they send back.
- What the managers note in a spec by themselves, such as the host of the ports.
- New content of the secrets that the user has declared, which a rollback does not undo.
"""

from msgspec.structs import replace

from pyswarm.common.docker.labels import PORT_HOST_LABEL
from pyswarm.common.services.spec_changes import REPLICAS, RESTART, spec_changes
from pyswarm.common.text import abridged
from pyswarm.common.types import ServiceSpec
from pyswarm.manager.resources.fileversions.deployed import has_same_content
from pyswarm.manager.tasks.deployments.snapshot import (
    DeploymentSnapshot,
    credentials_of,
    domain_secrets,
    name_of,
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
    changes = spec_changes(_without_notes(old), _without_notes(new))
    return [change.key for change in changes if change.key not in (REPLICAS, RESTART)]


def _without_notes(spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec without the host of the ports, and without the platforms that clients copy from images."""
    template = spec.task_template
    return replace(
        spec,
        labels={key: value for key, value in spec.labels.items() if key != PORT_HOST_LABEL},
        task_template=replace(template, placement=replace(template.placement, platforms=())),
    )
