"""Finds the records of external volumes that lack ``EXTERNAL_VOLUME_LABEL``, which keeps ``compose down -v`` from
removing a volume. Pure.

A new record gets that label from its first task. A record lacks it if release 0.5 or earlier has made the record,
or if the project has declared its own volume external later. A project's service mounts an external volume
without the stack's label. The present services decide. If they do not mount a volume, or disagree as after
``service update --mount-add``, the latest deployment that mounted the volume decides. One external mount is
enough there.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.docker.labels import ONE_OFF_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.ownership import EXTERNAL_VOLUME_LABEL
from pyswarm.common.types import ServiceSpec, Volume
from pyswarm.manager.consensus.state import Transaction, View


def unmarked_external_volumes(view: View) -> list[Volume]:
    """Returns the records that have a project's label although the volume is external to that project, and that
    do not say so yet.
    """
    present = _declarations(service.spec for service in view.services.values())
    is_external = {key: True in declared for key, declared in present.items() if len(declared) == 1}
    for deployment in sorted(view.deployments.values(), key=lambda deployment: deployment.number, reverse=True):
        for key, declared in _declarations(deployment.spec.services).items():
            is_external.setdefault(key, True in declared)
    unmarked = (volume for volume in view.volumes.values() if EXTERNAL_VOLUME_LABEL not in volume.spec.labels)
    return [v for v in unmarked if is_external.get((v.spec.labels.get(STACK_LABEL, ""), v.spec.name))]


def _declarations(specs: Iterable[ServiceSpec]) -> dict[tuple[str, str], set[bool]]:
    """Returns, by project and volume name, whether the services mount the volume as external. The set has both
    values if their mounts disagree.
    """
    found: dict[tuple[str, str], set[bool]] = {}
    for spec in specs:
        if PROJECT_LABEL not in spec.labels or ONE_OFF_LABEL in spec.labels:
            continue
        for mount in spec.task_template.container_spec.mounts:
            if mount.type == "volume":
                labels = mount.volume_options.labels if mount.volume_options is not None else {}
                found.setdefault((spec.labels[PROJECT_LABEL], mount.source), set()).add(STACK_LABEL not in labels)
    return found


def mark_external(tx: Transaction, volume: Volume) -> bool:
    """Adds ``EXTERNAL_VOLUME_LABEL`` to a volume's record. Returns whether the record still exists."""
    stored = tx.view.volumes.get(volume.id)
    if stored is None:
        return False
    labels = {**stored.spec.labels, EXTERNAL_VOLUME_LABEL: "true"}
    tx.update(replace(stored, spec=replace(stored.spec, labels=labels)))
    return True
