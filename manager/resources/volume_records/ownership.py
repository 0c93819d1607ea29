"""Decides whose data a volume or a host path has, and writes the evidence for that into its record. Decisions ask
``Dataset.owners``. Pure.

A volume's provenance says for which stack the volume was made, and whether a file has declared it external:

1. A stack's file gives the mount of its own volume the stack's label. It gives the mount of an external volume
   options without that label. A mount without options, as from ``--mount-add``, declares nothing.
2. A volume is made for a stack if its first user declares it as the stack's own, unless it was found on its host
   without a label of that stack or Compose project. The stack's label in a record proves nothing, because every
   volume whose name begins with the stack's gets it there.
3. A volume is external from the first service or task that declares it so, in any stack.
4. A record has no provenance at first if it was not made for a task, as in a restore, or if it is from an earlier
   release. The present services and the kept deployments then stand in for those tasks.

A restored volume gets the label of the stack that uses it (``stack_using``), at once or when there is such a
stack. The volume's name decides nothing.

A named volume has the label of one stack, but several stacks may write to a path:

5. A path's record lists its stacks in ``STACKS_LABEL``. That label is copied to the path's backups, to operations
   on it such as moves, and to the data that a restore has replaced.
6. A stack stays listed for as long as the record exists, because its files outlast its services.
7. A path includes the stacks of the recorded paths inside it, because its backups contain their files.
8. A removed service that has used the path, and whose name fits none of the stacks, counts as a stack that no user
   has. Release 0.5 did not store the stacks of paths, so nothing says whose data that is.

A claim has only the name of its service, and ``shop_old_db`` fits the projects ``shop`` and ``shop_old``:

9. The service's stack label decides between them. If the service does not exist, the record's labels decide.
10. Without such evidence, the claim counts for both, because a task must not start without its data.
"""

import json
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Set

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL, STACKS_LABEL
from pyswarm.common.docker.ownership import EXTERNAL_VOLUME_LABEL, is_volume_of_compose
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.types import Service, Task, Volume, VolumeClaim
from pyswarm.common.types.copies import Provenance
from pyswarm.common.types.volume import RestoreState
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.volume_records.mounts import mounts_of_volume, stand_in

#: The stack name for a service that is in no stack, or whose stack is unknown.
NO_STACK = ""


FindService = Callable[[str], Service | None]


class DataOwners:
    """The stacks and Compose projects to which the data of one volume or host path belongs."""

    __slots__ = ("_record",)

    def __init__(self, record: Volume) -> None:
        self._record = record

    def provenance(self, view: View) -> Provenance:
        """Returns the volume's stored provenance, or else what the evidence shows."""
        return self._record.provenance or _from_evidence(view, self._record)

    def was_made_for(self, stack: str) -> bool:
        """Returns whether the stored provenance says that the volume was made for the stack."""
        return self._record.provenance is not None and self._record.provenance.made_for == stack

    def is_own_volume_of(self, stack: str) -> bool:
        """Returns whether the stored provenance says that the volume was made for the stack, and that no file has
        declared it external.
        """
        return self._record.provenance == Provenance(made_for=stack)

    def present_stacks(self, view: View) -> set[str]:
        """Returns the stacks of the existing services that keep data here, with ``NO_STACK`` for a service that is
        in no stack.
        """
        services = (view.services.get(claim.service_id) for claim in self._record.claims)
        return {service.spec.labels.get(STACK_LABEL, NO_STACK) for service in services if service is not None}

    def path_stacks(self, view: View) -> set[str]:
        """Returns the stacks that have data in a host path: those that its label lists, and those of the services
        that use it. An empty name stands for a service that is in no stack, or whose stack is unknown.
        """
        record = self._record
        stacks = stacks_in(record.spec.labels)
        if record.claims:
            # Paths are recorded before their services are created, so an unknown claim may have become known.
            stacks.discard(NO_STACK)
        stacks |= self.present_stacks(view)
        absent_names = (claim.service_name for claim in record.claims if claim.service_id not in view.services)
        if not all(_stacks_fitting(name, stacks) for name in absent_names):
            stacks.add(NO_STACK)
        return stacks

    def has_claim_of(self, project: str, find: FindService) -> bool:
        """Returns whether a service of the project is recorded as keeping data here. The service may have been
        removed. ``find`` returns a service by its ID.
        """
        prefix = f"{project}_"
        for claim in self._record.claims:
            if claim.service_name.startswith(prefix) and not self._is_of_other_project(claim, project, find):
                return True
        return False

    def _is_of_other_project(self, claim: VolumeClaim, project: str, find: FindService) -> bool:
        """Returns whether a claim whose name fits the project is known to be another project's."""
        if (service := find(claim.service_id)) is not None:
            return service.spec.labels.get(STACK_LABEL, project) != project
        spec = self._record.spec
        stacks = _stacks_fitting(claim.service_name, stacks_in(spec.labels))
        if is_path(spec.name):
            return bool(stacks) and project not in stacks
        # A named volume's label does not list all its users: shop_old may mount a volume of shop as external.
        return any(len(stack) > len(project) for stack in stacks)

    def is_data_of(self, view: View, project: str) -> bool:
        """Returns whether a backup or a restore of the whole project concerns this data. The existing services
        that keep data here decide. Without any, a named volume's label decides, or a path's former services.
        """
        record = self._record
        if stacks := self.present_stacks(view):
            return project in stacks
        if not is_path(record.spec.name):
            return record.spec.labels.get(STACK_LABEL) == project
        history = (deployment for deployment in view.deployments.values() if deployment.spec.name == project)
        if deployed := {service.name for deployment in history for service in deployment.spec.services}:
            return any(claim.service_name in deployed for claim in record.claims)
        return self.has_claim_of(project, view.services.get)

    def is_foreign_to(self, stack: str | None) -> bool:
        """Returns whether the volume has the label of another stack. Nothing is foreign to a mount of no stack."""
        return bool(stack) and self._record.spec.labels.get(STACK_LABEL, stack) != stack

    def is_charged_to(self, stacks: Collection[str]) -> bool:
        """Returns whether the volume counts towards the allowance of a user with these stacks. The volume's stack
        label decides. Without that label, the volume's name has to begin with ``STACK_``.
        """
        if stack := self._record.spec.labels.get(STACK_LABEL):
            return stack in stacks
        return bool(_stacks_fitting(self._record.spec.name, stacks))

    def is_used_only_by(self, view: View, service_names: Set[str]) -> bool:
        """Returns whether some of these services keep data here, and no others do. A removed service does not
        count as another if it was in the project of one of them, to judge by the names and the path's stacks.
        """
        names, stacks = {claim.service_name for claim in self._record.claims}, self.path_stacks(view)
        projects = {_likely_project(name, stacks) for name in names & service_names}
        for name in names - service_names:
            if view.services.by_name(name) or _likely_project(name, stacks) not in projects:
                return False
        return bool(projects)


def _likely_project(service_name: str, stacks: Iterable[str]) -> str:
    """Returns the longest of the stacks that fits a service's name, or else the name up to its first ``_``."""
    return max(_stacks_fitting(service_name, stacks), key=len, default=service_name.partition("_")[0])


def _stacks_fitting(name: str, stacks: Iterable[str]) -> list[str]:
    """Returns those of the stacks after which a service or a volume of this name may be named."""
    return [stack for stack in stacks if name.startswith(f"{stack}_")]


def stacks_in(labels: Mapping[str, str]) -> set[str]:
    """Returns the stacks that are named in the labels of a volume, a backup, or an operation on volumes such as a
    move.
    """
    stacks = {labels[STACK_LABEL]} if STACK_LABEL in labels else set()
    try:
        return stacks.union(msgspec.json.decode(labels.get(STACKS_LABEL, "[]"), type=list[str]))
    except msgspec.DecodeError:  # users can give a named volume any label
        return stacks


def stacks_label(stacks: Iterable[str]) -> dict[str, str]:
    """Returns, as a dict, the label ``STACKS_LABEL`` with the stack names as a JSON list. The dict is empty unless
    one of the names is not empty.
    """
    listed = sorted(set(stacks))
    return {STACKS_LABEL: json.dumps(listed)} if any(listed) else {}


def with_stacks(view: View, records: Mapping[str, Volume]) -> list[Volume]:
    """Returns the records of one node's host paths, given by path, each with a label that lists the stacks which
    have data in the path or in the recorded paths inside it.
    """
    own_stacks = {path: DataOwners(record).path_stacks(view) for path, record in records.items()}
    labelled = []
    for path, record in records.items():
        stacks = set(own_stacks[path])
        for inner, inner_stacks in own_stacks.items():
            if is_within(inner, path):
                stacks |= inner_stacks - {NO_STACK}
        labels = record.spec.labels | stacks_label(stacks)
        labelled.append(replace(record, spec=replace(record.spec, labels=labels)))
    return labelled


def stack_using(view: View, volume: Volume) -> str:
    """Returns the stack whose services mount a named volume, now or in a kept deployment. Among several, a stack
    that declares the volume as its own comes first. Returns ``NO_STACK`` unless that leaves exactly one stack.
    """
    name = volume.spec.name
    tasks = [task for task in _possible_users(view, volume) if mounts_of_volume(task, name)]
    declaring = [task for task in tasks if _declares_as_own(task, name)]
    stacks = {task.service_labels.get(STACK_LABEL, NO_STACK) for task in declaring or tasks}
    return stacks.pop() if len(stacks) == 1 else NO_STACK


def _declares_as_own(task: Task, name: str) -> bool:
    """Returns whether the task's stack declares the volume ``name`` as its own, and not as external."""
    options = filter(None, (mount.volume_options for mount in mounts_of_volume(task, name)))
    stack = task.service_labels.get(STACK_LABEL)
    return stack is not None and any(option.labels.get(STACK_LABEL) == stack for option in options)


def _is_restored_volume(volume: Volume) -> bool:
    return volume.restore is not RestoreState.NONE and not is_path(volume.spec.name)


def awaits_stack(volume: Volume) -> bool:
    """Returns whether the record is that of a restored named volume which belongs to no stack yet."""
    return _is_restored_volume(volume) and STACK_LABEL not in volume.spec.labels


def with_stack(view: View, volume: Volume) -> Volume:
    """Returns the record of a restored volume without a stack with the label of the stack that uses the volume, if
    there is one. Returns any other record as it is.
    """
    stack = stack_using(view, volume) if awaits_stack(volume) else NO_STACK
    return _with_stack_label(volume, stack) if stack else volume


def _with_stack_label(volume: Volume, stack: str) -> Volume:
    return replace(volume, spec=replace(volume.spec, labels={**volume.spec.labels, STACK_LABEL: stack}))


def as_used_by(view: View, volume: Volume, task: Task, *, is_first_use: bool) -> Volume:
    """Returns the volume's record with what the task's mounts declare about the volume.

    A restored volume goes to the task's stack if that declares the volume as its own, unless the services of the
    volume's present stack keep data in it.
    """
    volume = with_stack(view, volume)
    is_unused = volume.spec.labels.get(STACK_LABEL) not in DataOwners(volume).present_stacks(view)
    if _is_restored_volume(volume) and is_unused and _declares_as_own(task, volume.spec.name):
        volume = _with_stack_label(volume, task.service_labels[STACK_LABEL])
    declared = _declared(volume, [task])
    if volume.provenance is not None:
        known = volume.provenance
    elif is_first_use:
        known = _from_record(volume)
    else:
        known = _from_evidence(view, volume)
    made_for = known.made_for or (declared.made_for if is_first_use else "")
    is_external = known.is_external or declared.is_external
    return replace(volume, provenance=Provenance(made_for=made_for, is_external=is_external))


def newly_external(view: View, service: Service) -> list[Volume]:
    """Returns the changed records of the volumes that the service is the first to declare external. That change
    cannot be left to the service's tasks, because none of them may ever get a node.
    """
    task = stand_in(service.spec, 1)
    return [
        replace(volume, provenance=replace(known, is_external=True))
        for name in {mount.source for mount in task.spec.container_spec.mounts}
        for volume in view.volumes.named(name)
        if (known := volume.provenance) is not None
        and not known.is_external
        and _declared(volume, [task]).is_external
    ]


def as_found(volume: Volume, engine_labels: Mapping[str, str]) -> Volume:
    """Returns the record of a volume that its host had before a stack's service came to use it. The volume was
    made for that stack only if its labels on the engine say so.
    """
    stack, known = volume.spec.labels.get(STACK_LABEL, ""), volume.provenance or _from_record(volume)
    is_own = engine_labels.get(STACK_LABEL) == stack or is_volume_of_compose(
        volume.spec.name, engine_labels, stack
    )
    return replace(volume, provenance=replace(known, made_for=stack if is_own else ""))


def incomplete_records(view: View) -> list[Volume]:
    """Returns the records that have no provenance yet, and those of restored volumes that can get a stack now."""
    volumes = view.volumes.values()
    return [volume for volume in volumes if volume.provenance is None or with_stack(view, volume) != volume]


def with_provenance(view: View, volume: Volume) -> Volume:
    """Returns the record with the provenance that the evidence shows, or the record itself if it has one."""
    return volume if volume.provenance is not None else replace(volume, provenance=_from_evidence(view, volume))


def _from_record(volume: Volume) -> Provenance:
    """Returns what a record shows by itself."""
    stack = volume.spec.labels.get(STACK_LABEL, "")
    # Only a file or the engine can have given the label to a volume that is neither restored nor named after the
    # stack.
    is_declared = not _is_restored_volume(volume) and not volume.spec.name.startswith(f"{stack}_")
    is_own = volume.spec.image_mount is not None or is_declared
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
