"""The gate before a start: refuses to place a task on a node that lacks the data which the task is owed. Pure.

A recorded copy counts even if its host is lost or removed, or no longer has it. It is owed to a task if:

1. The task's slot has used the copy, also under an earlier service of the same name.
2. The task's Compose project has one volume of that name for all its tasks, or has kept data at that path.
3. No service uses the copy, and the task's service has too few other slots without a volume to take all such
   copies. Another stack's copy does not count, and neither does one that a global service has left.

Services that do not follow their data are owed nothing. A stack's job is owed its stack's volume. Apart from that,
a job outside projects is owed only what it has used itself, and so is a task whose volume is a cache, has the
option ``device``, or was never made.

A database also waits until its slot's former task has stopped on the node, and until the database of a removed
service has stopped on its volume or path. If other hosts may reach its data, it waits for the former writers on
all nodes (``shared_databases.py``). Any other task waits for its slot's former task on the node if that task holds
anonymous volumes and does not hang, so that it can take the volumes over.

The gate is a second opinion, so it shares the scheduler's predicates in ``locations.py``, but not its search.
"""

import math
from functools import cached_property

from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.unnamed_data import holder_among
from pyswarm.common.services.colocation import follows, needs_several_hosts
from pyswarm.common.types import Service, Task, TaskState, Volume, VolumeSpec
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import namesakes_in, volumes_named
from pyswarm.manager.resources.volume_records.copies import remedies
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.former_writers import FormerWriters
from pyswarm.manager.resources.volume_records.lasting_data import runs_database
from pyswarm.manager.resources.volume_records.locations import is_in_use, is_per_node
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes, volume_id
from pyswarm.manager.resources.volume_records.stopped import stopped_volumes, why_held
from pyswarm.manager.resources.volume_records.stranded import hostname_of


class StartGate:
    """Checks the placements of one transaction. It remembers its searches, so another transaction needs a new
    instance.
    """

    def __init__(self, view: View) -> None:
        self._view = view
        self._writers = FormerWriters(view)
        #: How many more slots may get a new volume despite rule 3, by the service's ID and the volume's name.
        self._spare_slots: dict[tuple[str, str], float] = {}

    @cached_property
    def _stopped(self) -> list[tuple[Volume, str]]:
        return stopped_volumes(self._view)

    def refusal(self, task: Task, node_id: str) -> str:
        """Returns why the task may not be placed on the node, with the user's choices, or an empty text if it may.
        Call it before the placement changes any claim.
        """
        view, specs = self._view, named_volumes(task)
        if specs and (reason := why_held(self._stopped, task, node_id)):
            return reason
        if task.spec.container_spec.mounts and (reason := _former_database(view, task, node_id)):
            return reason
        for writer in self._writers.awaited_by(task):
            # A held task may be prepared while its own slot stops, as the orchestrator looks again later.
            is_of_slot = (writer.service_id, writer.slot_key) == (task.service_id, task.slot_key)
            if self._writers.is_silent(writer) or not (is_of_slot and task.desired_state is TaskState.READY):
                return self._writers.wait_reason(writer)
        service = view.services.get(task.service_id)
        if service is None:
            return ""
        if former := _former_writer(view, service, task, node_id):
            return self._writers.wait_reason(former)
        if holder := _stopping_holder(view, task, node_id):
            return f"task {holder.id} has yet to stop, and has the data of this replica"
        if not task.slot or not follows(service.spec.pyswarm):
            return ""
        for spec in specs:
            here = view.volumes.get(volume_id(node_id, spec.name))
            owed = self._owed(task, service, spec, here)
            if here is not None and here in owed:
                data = Dataset(here)
                if data.is_partial or (data.is_missing_on_host and not here.spec.options.get("device")):
                    hostname = hostname_of(view, here)
                    return f"volume {spec.name} lacks its data on {hostname}: {remedies(view, here)}"
            elif owed:
                hostname = hostname_of(view, owed[0])
                advice = remedies(view, owed[0], node_id if here is None else "")
                return f"the data of volume {spec.name} is on {hostname}: {advice}"
        return ""

    def _owed(self, task: Task, service: Service, spec: VolumeSpec, here: Volume | None) -> list[Volume]:
        """Returns the copies of which the task has to get one. ``here`` is the record on its intended node."""
        view = self._view
        if service.spec.mode.is_job and (of_stack := namesakes_in(view, spec.name).of_stack_for(service)):
            return of_stack
        used = view.volumes.claimed_by(claim_of(task), spec.name)
        if own := [v for v in used if any((c.service_id, c.slot) == (service.id, task.slot) for c in v.claims)]:
            return own
        if here is not None and Dataset(here).is_from_restore:
            return [here]  # a user has brought this data for the services that mount its name
        project = service.spec.labels.get(PROJECT_LABEL)
        if is_path(spec.name):
            if used or project is None:
                return used
            paths = volumes_named(view, spec.name)
            return [v for v in paths if Dataset(v).owners.has_claim_of(project, view.services.get)]
        max_replicas = service.spec.task_template.placement.max_replicas
        if project is not None and not needs_several_hosts(service.spec.replicas, max_replicas):
            return used or [v for v in volumes_named(view, spec.name) if not is_per_node(v, view.services.get)]
        if service.spec.mode.is_job:
            return []
        return [v for v in used if Dataset(v).is_irreplaceable] or self._unused_copies(service, spec, here)

    def _unused_copies(self, service: Service, spec: VolumeSpec, here: Volume | None) -> list[Volume]:
        """Returns the copies that a new slot of the service is owed by rule 3."""
        if here is not None and _is_unused(self._view, here, spec):
            return [here]
        key = (service.id, spec.name)
        if not self._spare_slots.get(key):
            copies = volumes_named(self._view, spec.name)
            unused = [copy for copy in copies if _is_unused(self._view, copy, spec)]
            supplied = {c.slot for copy in copies for c in copy.claims if c.service_name == service.spec.name}
            # A name from a template may be this slot's alone.
            new_slots = service.spec.replicas - len(supplied) if spec.name in _sources(service) else 1
            if unused and new_slots <= len(unused):
                return unused
            self._spare_slots[key] = new_slots - len(unused) if unused else math.inf
        self._spare_slots[key] -= 1
        return []


def _is_unused(view: View, copy: Volume, mounted: VolumeSpec) -> bool:
    """Returns whether the copy counts in rule 3 for a task with this mount."""
    if is_in_use(copy, view.services.get, view.services.by_name):
        return False
    data = Dataset(copy)
    is_of_other_stack = data.owners.is_foreign_to(mounted.labels.get(STACK_LABEL))
    return data.is_irreplaceable and not is_of_other_stack and not is_per_node(copy, view.services.get)


def _former_database(view: View, task: Task, node_id: str) -> str:
    """Returns a message if the database of a removed service may still write to the task's data on the node, or
    else an empty text. The removal of a service does not wait for its tasks, which a lost host stops only when it
    returns.
    """
    sources = {mount.source for mount, _ in database_mounts(task.spec.container_spec) if mount.source}
    for other in view.tasks.by_node(node_id) if sources else ():
        if other.service_id in view.services or not other.is_placed or other.status.state.ended:
            continue
        for mount, database in database_mounts(other.spec.container_spec):
            if mount.source in sources:
                return f"{database} of the removed service {other.service_name} has yet to stop on {mount.source}"
    return ""


def _former_writer(view: View, service: Service, task: Task, node_id: str) -> Task | None:
    """Returns a task of the same slot that was told to stop, and whose database may still run on the node.

    The orchestrator does not wait for a node that is down, and that node may return before the task is placed. A
    task that is still held may be prepared there, because the orchestrator looks again before it starts the task.
    """
    if task.desired_state is TaskState.READY:
        return None
    for other in view.tasks.by_slot(service.id, task.slot_key):
        is_stopping = other.is_placed and not other.is_wanted and not other.status.state.ended
        if is_stopping and other.node_id == node_id and runs_database(service.spec, other):
            return other
    return None


def _stopping_holder(view: View, task: Task, node_id: str) -> Task | None:
    """Returns the task that holds the anonymous volumes of the same slot, if it is stopping on the node. As in
    ``_former_writer``, a held task need not wait here.
    """
    holder = holder_among(view.tasks.by_slot(task.service_id, task.slot_key))
    if holder is None or holder.node_id != node_id or task.desired_state is TaskState.READY:
        return None
    return None if holder.is_wanted or holder.status.state.ended or holder.status.is_stuck else holder


def _sources(service: Service) -> list[str]:
    return [mount.source for mount in service.spec.task_template.container_spec.mounts]
