"""Decides for which stack a volume was made, and whether a file has declared it external. Pure.

1. A stack's file gives the mount of its own volume the stack's label. It gives the mount of an external volume
   options without that label. A mount without options, as from ``--mount-add``, declares nothing.
2. A volume is made for a stack if its first user declares it as the stack's own, unless it was found on its host
   without a label of that stack or Compose project. The stack's label in a record proves nothing, because every
   volume whose name begins with the stack's gets it there.
3. A volume is external from the first task that declares it so, in any stack.
4. For a record of an earlier release, the present services and the kept deployments stand in for those tasks.
5. While a manager runs release 0.6, only ``EXTERNAL_VOLUME_LABEL`` can be stored. Any other volume then counts as
   made for the stack in its label, because ``compose down -v`` deletes the evidence before it lists the volumes.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.ownership import EXTERNAL_VOLUME_LABEL, is_volume_of_compose
from pyswarm.common.types import Task, Volume
from pyswarm.common.types.copies import Provenance
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.mounts import mounts_of_volume, stand_in


def provenance_of(view: View, volume: Volume) -> Provenance:
    """Returns the volume's stored provenance, or else what the evidence shows."""
    if volume.provenance is not None:
        return volume.provenance
    found = _from_evidence(view, volume)
    if view.cluster is not None and view.cluster.manager_format < features.DATA_IDENTITY:
        return replace(found, made_for=volume.spec.labels.get(STACK_LABEL, ""))
    return found


def as_used_by(tx: Transaction, volume: Volume, task: Task, *, is_first_use: bool) -> Volume:
    """Returns the volume's record with what the task's mounts declare about the volume."""
    declared = _declared(volume, [task])
    if volume.provenance is not None:
        known = volume.provenance
    elif is_first_use:
        known = _from_record(volume)
    else:
        known = _from_evidence(tx.view, volume)
    made_for = known.made_for or (declared.made_for if is_first_use else "")
    return _with(tx, volume, Provenance(made_for=made_for, is_external=known.is_external or declared.is_external))


def as_found(tx: Transaction, volume: Volume, engine_labels: Mapping[str, str]) -> Volume:
    """Returns the record of a volume that its host had before a stack's service came to use it. The volume was
    made for that stack only if its labels on the engine say so.
    """
    stack, known = volume.spec.labels.get(STACK_LABEL, ""), volume.provenance or _from_record(volume)
    is_own = engine_labels.get(STACK_LABEL) == stack or is_volume_of_compose(
        volume.spec.name, engine_labels, stack
    )
    return _with(tx, volume, replace(known, made_for=stack if is_own else ""))


def unmigrated(view: View, *, can_store: bool) -> list[Volume]:
    """Returns the records that ``migrate`` would change. ``can_store`` says that all managers know provenances."""
    lacking = [volume for volume in view.volumes.values() if volume.provenance is None]
    if can_store:
        return lacking
    unlabelled = [volume for volume in lacking if EXTERNAL_VOLUME_LABEL not in volume.spec.labels]
    return [volume for volume in unlabelled if _from_evidence(view, volume).is_external]


def migrate(tx: Transaction, volume: Volume) -> bool:
    """Stores the provenance of a record that has none. Returns whether there still was such a record."""
    stored = tx.view.volumes.get(volume.id)
    if stored is None or stored.provenance is not None:
        return False
    tx.update(_with(tx, stored, _from_evidence(tx.view, stored)))
    return True


def _with(tx: Transaction, volume: Volume, provenance: Provenance) -> Volume:
    """Returns the record with as much of the provenance as all managers can store."""
    if tx.can_store(features.DATA_IDENTITY):
        return replace(volume, provenance=provenance)
    if not provenance.is_external or STACK_LABEL not in volume.spec.labels:
        return volume
    return replace(volume, spec=replace(volume.spec, labels={**volume.spec.labels, EXTERNAL_VOLUME_LABEL: "true"}))


def _from_record(volume: Volume) -> Provenance:
    """Returns what a record shows by itself."""
    stack = volume.spec.labels.get(STACK_LABEL, "")
    # Only a file or the engine can have given the label to a volume that is not named after the stack.
    is_own = volume.spec.image_mount is not None or not volume.spec.name.startswith(f"{stack}_")
    return Provenance(made_for=stack if is_own else "", is_external=EXTERNAL_VOLUME_LABEL in volume.spec.labels)


def _from_evidence(view: View, volume: Volume) -> Provenance:
    recorded, declared = _from_record(volume), _declared(volume, _possible_users(view, volume))
    return Provenance(
        made_for=recorded.made_for or declared.made_for, is_external=recorded.is_external or declared.is_external
    )


def _possible_users(view: View, volume: Volume) -> Iterator[Task]:
    """Yields a task for each present service, and each service of a kept deployment, that may mount the volume."""
    specs = [service.spec for service in view.services.values()]
    specs += [spec for deployment in view.deployments.values() for spec in deployment.spec.services]
    for spec in specs:
        slots = {claim.slot for claim in volume.claims if claim.service_name == spec.name}
        if slots or any(mount.source == volume.spec.name for mount in spec.task_template.container_spec.mounts):
            for slot in slots or (1,):
                yield stand_in(spec, slot)


def _declared(volume: Volume, tasks: Iterable[Task]) -> Provenance:
    """Returns what the mounts of those tasks declare about the volume that belong to a stack."""
    made_for, is_external = "", False
    for task in tasks:
        if STACK_LABEL not in task.service_labels:
            continue
        for mount in mounts_of_volume(task, volume.spec.name):
            if mount.volume_options is None:
                continue
            stack = mount.volume_options.labels.get(STACK_LABEL)
            if stack is None:
                is_external = True
            elif stack == volume.spec.labels.get(STACK_LABEL):
                made_for = stack
    return Provenance(made_for=made_for, is_external=is_external)
