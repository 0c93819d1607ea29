"""Decides which volume a task has to use when several nodes may have a volume of the name that it mounts. Pure.

1. A slot keeps the volume that it has claimed.
2. In a Compose project, a name normally means one volume in the whole swarm, whichever service mounts it.
3. Elsewhere, a name means a separate volume on each node. A slot without a claim gets the volume that it had under
   an earlier service of the same name, or else a restored volume, or else a volume that no service uses.
4. A stack's job waits for its stack's volume (``Namesakes.of_stack_for``). A job outside stacks waits only for a
   volume that it has used itself. A stack's service prefers a volume that only the stack's jobs use, and never
   waits for that volume.
5. Global services and services with ``--volume-placement free`` do not follow their data.

``start_gate.py`` checks each placement with rules of its own.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property
from typing import NamedTuple

from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.templates import has_template
from pyswarm.common.services.colocation import follows, follows_by_name, needs_several_hosts
from pyswarm.common.types import Service, Task, Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.ownership import FindService


def follows_data(task: Task, find: FindService) -> bool:
    """Returns whether the task has to run where its data is. The tasks of global services and of services with
    ``--volume-placement free`` do not.
    """
    service = find(task.service_id)
    return bool(task.slot) and (service is None or follows(service.spec.pyswarm))


def is_binding(claim: VolumeClaim, find: FindService) -> bool:
    """Returns whether a claim keeps its slot's tasks on the volume's node. It does not if the service was removed,
    is global, or has ``--volume-placement free``. ``find`` returns a service by its id.
    """
    service = find(claim.service_id)
    return bool(claim.slot) and service is not None and follows(service.spec.pyswarm)


def is_per_node(volume: Volume, find: FindService) -> bool:
    """Returns whether the volume has claims, and none of their services follows its data to a node: each is
    global, or has ``--volume-placement free``. A removed service that was not global counts as following its data.
    ``find`` returns a service by its id.
    """
    return bool(volume.claims) and not any(
        claim.slot and (find(claim.service_id) is None or is_binding(claim, find)) for claim in volume.claims
    )


def is_in_use(volume: Volume, find: FindService, find_named: FindService) -> bool:
    """Returns whether a replica of an existing service uses the volume, or is going to get it back. ``find``
    returns a service by its ID, and ``find_named`` by its name.
    """
    return any(users_of_volume(volume, find, find_named))


def users_of_volume(volume: Volume, find: FindService, find_named: FindService) -> Iterator[Service]:
    """Yields the service of each replica that uses the volume, or is going to get it back."""
    for claim in volume.claims:
        service = find(claim.service_id) or find_named(claim.service_name)
        if service is None or not (claim.service_id or 0 < claim.slot <= max(service.spec.replicas, 1)):
            continue
        mounts = service.spec.task_template.container_spec.mounts
        if any(mount.source == volume.spec.name or has_template(mount.source) for mount in mounts):
            yield service


def stack_of_job(service: Service) -> str:
    """Returns the name of a job's stack. Empty for a service that is no job, or is in a Compose project."""
    spec = service.spec
    return spec.labels.get(STACK_LABEL, "") if spec.mode.is_job and PROJECT_LABEL not in spec.labels else ""


def needs_data(task: Task, volume: Volume, find: FindService) -> bool:
    """Returns whether the task must wait, instead of starting with an empty volume, if its node has lost this
    volume. A task that does not follow its data waits only for a volume that has settings or was restored.
    """
    if volume.spec.options.get("device"):
        return False  # the files are not the engine's, and outlast its volume
    if volume.settings != VolumeSettings() or Dataset(volume).is_from_restore:
        return True
    return follows_data(task, find)


class Location(NamedTuple):
    """The volumes of one name that have a task's data. If there are several, a user has to choose among them,
    unless ``is_any`` says that each of them will do.
    """

    volumes: list[Volume]
    is_any: bool = False


class Namesakes:
    """The records of one volume name on all nodes, with lookup tables that spare each replica a search.

    ``find`` returns a service by its ID, and ``find_named`` by its name. A change of the records or of a service
    needs a new instance.
    """

    def __init__(self, volumes: Iterable[Volume], find: FindService, find_named: FindService) -> None:
        self._volumes, self._find, self._find_named = list(volumes), find, find_named
        #: The volume that a slot has claimed, by the service's ID and the slot.
        self.claimed: dict[tuple[str, int], Volume] = {}
        #: The volumes in which slots have kept data, by the service's name and then by the slot.
        self.of_slots: dict[str, dict[int, list[Volume]]] = defaultdict(dict)
        self._left_by_stack: dict[str | None, list[Volume]] = {}
        for volume in self._volumes:
            for claim in volume.claims:
                self.claimed[claim.service_id, claim.slot] = volume
                self.of_slots[claim.service_name].setdefault(claim.slot, []).append(volume)

    @cached_property
    def unused(self) -> dict[str, Volume]:
        """The volumes that no replica of an existing service uses or is going to get back, by node ID."""
        return {v.node_id: v for v in self._volumes if not is_in_use(v, self._find, self._find_named)}

    @cached_property
    def spare(self) -> dict[str, Volume]:
        """The unused volumes that new slots prefer, by node ID: all but those that a stack's job has left."""

        def is_left_by_job(claim: VolumeClaim) -> bool:
            service = self._find_named(claim.service_name)
            return not claim.slot and service is not None and bool(stack_of_job(service))

        return {
            node_id: volume
            for node_id, volume in self.unused.items()
            if not volume.claims or not all(map(is_left_by_job, volume.claims))
        }

    @cached_property
    def _restored(self) -> list[Volume]:
        """The restored volumes, without those that were lost with their node after services had used them."""
        restored = (volume for volume in self._volumes if Dataset(volume).is_from_restore)
        return [volume for volume in restored if Dataset(volume).removed_host is None or not volume.claims]

    def of_stack_for(self, job: Service) -> list[Volume]:
        """Returns the volumes in which the job's stack has its data, and of which the job has to use one. The list
        is empty for a service that is no job, is in no stack, or is in a Compose project.

        These are the volumes that the stack's services use, apart from its jobs. Without any, they are the volumes
        that the stack's other jobs use or in which other services have kept data, unless a volume was restored
        or the job has another volume already.
        """
        if not (stack := stack_of_job(job)):
            return []
        of_services, of_others, own = [], [], []
        for volume in self._volumes:
            users = users_of_volume(volume, self._find, self._find_named)
            specs = [user.spec for user in users if user.spec.labels.get(STACK_LABEL) == stack]
            if any(not spec.mode.is_job for spec in specs):
                of_services.append(volume)
            elif any(spec.name != job.spec.name for spec in specs) or self._is_left_by_stack(volume, job):
                of_others.append(volume)
            if any(spec.name == job.spec.name for spec in specs):
                own.append(volume)
        if own:
            of_others = [volume for volume in of_others if volume in own]
        found = of_services or ([] if self._restored else of_others)
        # No task starts on a volume of which a newer copy is known, so the job waits there only if it must.
        return [volume for volume in found if not volume.replication.newer_node_id] or found

    def _is_left_by_stack(self, volume: Volume, job: Service) -> bool:
        """Returns whether the volume has the label of the job's stack, and another service has kept data in it."""
        data = Dataset(volume)
        if volume.spec.labels.get(STACK_LABEL) != stack_of_job(job) or not data.is_irreplaceable:
            return False
        return any(claim.slot and claim.service_name != job.spec.name for claim in volume.claims)

    def of_jobs_for(self, service: Service) -> list[Volume]:
        """Returns the volumes that only the jobs in the service's stack use. The list is empty for a job, and once
        another service of the stack uses a volume of this name.
        """
        stack = service.spec.labels.get(STACK_LABEL)
        if not stack or service.spec.mode.is_job:
            return []
        found = []
        for volume in self._volumes:
            users = list(users_of_volume(volume, self._find, self._find_named))
            if any(user.spec.labels.get(STACK_LABEL) == stack and not user.spec.mode.is_job for user in users):
                return []
            if users and not volume.replication.newer_node_id and all(stack_of_job(u) == stack for u in users):
                found.append(volume)
        return found

    def awaited_by(self, service: Service, spec: VolumeSpec) -> list[Volume]:
        """Returns the unused volumes for which new slots of the service wait if they have the mount ``spec``."""
        if service.spec.mode.is_job:
            return []
        stack = spec.labels.get(STACK_LABEL)
        if stack not in self._left_by_stack:
            left = self._left_by_stack[stack] = []
            for volume in self.unused.values():
                data = Dataset(volume)
                is_wanted = data.is_irreplaceable and not data.owners.is_foreign_to(stack)
                if is_wanted and not is_per_node(volume, self._find):
                    left.append(volume)
        return self._left_by_stack[stack]

    def locate(self, task: Task, spec: VolumeSpec, planned: Mapping[str, Mapping[str, int]]) -> Location | None:
        """Returns where the data is that a task which follows its data needs for the mounted volume ``spec``, or
        None if the task may get a new volume.

        ``planned`` counts the slots that are about to claim a volume of this name, by node ID and service name.
        """
        service = self._find(task.service_id)
        own = self.claimed.get((task.service_id, task.slot))
        if service is not None and (of_stack := self.of_stack_for(service)):
            return Location(of_stack, is_any=True)
        if own is not None:
            volumes = [own]
        elif is_path(spec.name):
            volumes = _path_for(task, self._volumes, self._find)
        elif follows_by_name(service):
            volumes = self._of_project(task)
        elif service is None:
            volumes = _newest(self._restored)
        elif not (volumes := self._of_replica(task, service)):
            return self._left_over(service, spec, planned)
        return Location(volumes) if volumes else None

    def _of_project(self, task: Task) -> list[Volume]:
        """Returns the volumes that the name may mean in a Compose project. There are several only if a restore or
        release 0.3 has made them.
        """
        known = [v for v in self._volumes if not is_per_node(v, self._find)]
        used = [v for v in known if any(is_binding(claim, self._find) for claim in v.claims)]
        candidates = used or [v for v in known if v.claims] or known
        return (
            _newest([v for v in self._restored if v in used or not used])
            or _of_slot(task, known)
            or _of_service(task, candidates)
            or candidates
        )

    def _of_replica(self, task: Task, service: Service) -> list[Volume]:
        """Returns the volume that the slot had under an earlier service of its name, or else a restored volume."""
        spec = service.spec
        earlier = [v for v in self.of_slots[spec.name].get(task.slot, ()) if _is_awaited(v, service)]
        if earlier and spec.replicas <= 1:
            # A volume that was restored since is meant to take the earlier volume's place.
            return _newest([v for v in self._restored if not v.claims]) or earlier
        if earlier or needs_several_hosts(spec.replicas, spec.task_template.placement.max_replicas):
            return earlier
        return _newest(self._restored)

    def _left_over(
        self, service: Service, spec: VolumeSpec, planned: Mapping[str, Mapping[str, int]]
    ) -> Location | None:
        """Returns the unused volumes of which a new slot has to take one, or None if the service has enough other
        slots without a volume to take them all.
        """
        volumes = [v for v in self.awaited_by(service, spec) if v.node_id not in planned]
        if not volumes:
            return None
        name, mounts = service.spec.name, service.spec.task_template.container_spec.mounts
        supplied = len(self.of_slots[name]) + sum(slots.get(name, 0) for slots in planned.values())
        # A name from a template may be this slot's alone.
        is_common = any(mount.source == spec.name for mount in mounts)
        if is_common and service.spec.replicas - supplied > len(volumes):
            return None
        return Location(volumes, is_any=True)


def _is_awaited(volume: Volume, service: Service) -> bool:
    """Returns whether a slot waits for a volume that it has not claimed, rather than merely prefers its node."""
    may_wait = not service.spec.mode.is_job or bool(stack_of_job(service))
    return may_wait and Dataset(volume).is_irreplaceable


def _path_for(task: Task, volumes: Collection[Volume], find: FindService) -> list[Volume]:
    """Returns the records that the task has to use among ``volumes``, which are records of the same bind-mounted
    path on different hosts.

    The same path on another host is other data. So a record counts only if the task's own service or Compose
    project has kept data there, or else if the path was restored and no service has used it yet. Outside
    projects, a database's new replica is not sent to the data of another replica.
    """
    project = task.service_labels.get(PROJECT_LABEL, "")
    is_shared = bool(project) or not any(database_mounts(task.spec.container_spec))
    return (
        _of_slot(task, volumes)
        or (_of_service(task, volumes) if is_shared else [])
        or [v for v in volumes if Dataset(v).owners.has_claim_of(project, find)]
        or _newest([v for v in volumes if Dataset(v).is_from_restore and not v.claims])
    )


def _newest(volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with only the newest of the volumes, or an empty list."""
    if not volumes:
        return []
    oldest_first = sorted(volumes, key=lambda volume: (volume.created_at, volume.node_id))
    return [oldest_first[-1]]


def _of_slot(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns the volumes in which the task's slot is recorded to keep data. It goes by the service's name and the
    slot's number, so an earlier service of that name counts too.
    """
    slot = (task.service_name, task.slot)
    return [v for v in volumes if any((c.service_name, c.slot) == slot for c in v.claims)]


def _of_service(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with the volume in which the task's service, or an earlier service of its name, keeps the
    data of its lowest-numbered replica. The list is empty if no replica keeps data in any of ``volumes``.
    """
    by_slot = {}
    for volume in volumes:
        for claim in volume.claims:
            if claim.slot and claim.service_name == task.service_name:
                by_slot[claim.slot] = volume
    return [by_slot[min(by_slot)]] if by_slot else []
