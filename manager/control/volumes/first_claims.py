"""Decides which existing volumes the new replicas of a service take, and records their claims. Pure.

1. A replica that has no volume of a name takes an unused volume of that name, on a node that can run the replica.
   A volume is unused if no other replica, service or running container uses it.
2. The replica goes to the node that has most of its volumes. A replica that has data on a node stays there.
3. A replica that can take none starts all the same, and a warning names the volume that it does not get, or
   that it may have to share with a running container.
4. The services of a stack share a volume that was there before them, or that only the stack's jobs have used.
5. A stack's new service waits for the only volume of a name that its constraints allow, if that volume is unused
   and no task has made a volume of that name. In a Compose project, a name means one volume, so a service waits
   for that volume whatever its constraints are. A job also waits for the volume of its stack's other
   services. A warning says what a replica waits for.
6. If there are several volumes to choose from, a warning says how to choose. A service without replicas takes only
   a volume for which it would wait, as its constraints may change before it starts.

The volumes that tasks have made need no claim here, as the scheduler finds them (``locations.py``).
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import count, islice
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL, VOLUME_LABEL
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, Task, Volume, VolumeClaim, VolumeInfo, VolumeSpec
from pyswarm.common.types.copies import CopyState
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import namesakes_in, put_volume, volumes_named
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import Group, Slot, next_task, slot_count
from pyswarm.manager.resources.volume_records.index import VolumeIndex, why_closed
from pyswarm.manager.resources.volume_records.locations import users_of_volume
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes, volume_id
from pyswarm.manager.resources.volume_records.outdated import removed_volumes
from pyswarm.manager.resources.volume_records.ownership import as_found
from pyswarm.manager.resources.volume_records.presence import is_substitute
from pyswarm.manager.resources.volume_records.states import state_of
from pyswarm.manager.tasks.scheduler.constraints import fits, readable
from pyswarm.manager.tasks.scheduler.group_nodes import GroupNodes, group_nodes_in
from pyswarm.manager.volume_data.operations.targets import TargetCapacity

#: How many hosts or volumes a warning lists, and how many warnings there are of one kind.
MAX_SHOWN = 5
#: The states of what a host has under a volume's name in which a replica may take it.
_USABLE = (CopyState.UNMANAGED, CopyState.CURRENT, CopyState.MOVED_OUT)


class NewReplica(NamedTuple):
    """A stand-in for a replica's next task, and those of its volumes whose node is not settled yet."""

    task: Task
    volumes: list[VolumeSpec]


def new_replicas(view: View, service: Service) -> Iterator[NewReplica]:
    """Yields the replicas of the service that have yet to get one of their named volumes."""
    for slot in slot_numbers(view, service):
        task = next_task(service, slot)
        if volumes := [spec for spec in named_volumes(task) if not _is_settled(view, service, task, spec.name)]:
            yield NewReplica(task, volumes)


def slot_numbers(view: View, service: Service) -> Iterator[int]:
    """Yields the numbers of the slots that the service is going to fill: those with a task, and then the lowest
    free numbers. A service that is scaled to 0 still has its first slot.
    """
    used = {task.slot for task in view.tasks.by_service(service.id) if task.is_wanted and task.slot}
    wanted = max(slot_count(service), 1)
    yield from sorted(used)[:wanted]
    yield from islice((slot for slot in count(1) if slot not in used), max(wanted - len(used), 0))


def slot_name(service: Service, slot: int) -> str:
    """Returns what users call a replica, such as ``db.1``. They see the slots of jobs numbered from 0."""
    return f"{service.spec.name}.{slot - service.spec.mode.is_job}"


def _is_settled(view: View, service: Service, task: Task, name: str) -> bool:
    """Returns whether the swarm's records leave no choice of the task's volume or path ``name``."""
    if service.spec.mode.is_job and namesakes_in(view, name).of_stack_for(service):
        return False  # each run needs the stack's volume, and may get a warning
    if is_path(name) or view.volumes.claimed_by(claim_of(task), name):
        return True
    records = volumes_named(view, name)
    if follows_by_name(service) and any(record.claims or record.is_labelled for record in records):
        return True
    return any(Dataset(record).is_from_restore for record in records)


def claim_found(
    tx: Transaction, task: Task, mounted: VolumeSpec, node_id: str, engine_labels: Mapping[str, str]
) -> Volume:
    """Records that the task's slot keeps its data in a volume that the node has, and returns the volume's record.
    The claim gets the service's ID when a task is placed.

    The mount's options are not recorded here. The placement of the first task applies them, and would skip options
    that the record has already.
    """
    object_id = volume_id(node_id, mounted.name)
    volume = tx.view.volumes.get(object_id) or Volume(
        id=object_id, node_id=node_id, spec=replace(mounted, options={})
    )
    labels = volume.spec.labels if volume.claims else {**mounted.labels, **volume.spec.labels}
    claim = VolumeClaim(service_name=task.service_name, slot=task.slot)
    claimed = replace(volume, spec=replace(volume.spec, labels=labels), claims=(*volume.claims, claim))
    return put_volume(tx, claimed if volume.claims else as_found(claimed, engine_labels))


class _Candidate(NamedTuple):
    """A node's volume that has the name of a replica's mount."""

    node_id: str
    #: Who else uses the volume, as the end of a warning. Empty if the replica may have the volume.
    other_user: str = ""
    #: Whether the scheduler sends the replica there without a claim.
    is_known: bool = False
    #: Whether the other user is a running container that belongs to no service.
    has_container: bool = False


class _Outcome(NamedTuple):
    """What a replica has got for one of its mounts, as far as warnings need it."""

    task: Task
    name: str
    #: The node of the volume that the replica takes; empty if it takes none.
    node_id: str
    #: Why the replica cannot take each candidate, by node ID. The text is empty if it could.
    obstacles: Mapping[str, str]
    #: The nodes whose volumes could each be the one with the replica's data.
    choices: Sequence[str]
    #: Why the node of the volume that the replica takes cannot run the replica now. Empty if the node can.
    delay: str
    #: The nodes on which the replica may start although a running container uses the volume there.
    shared_ids: Sequence[str]


class FirstClaims:
    """Gives existing volumes to the new replicas of one service, in one transaction.

    ``listed`` has the nodes' volumes, by name and then by node ID. ``has_new_mount`` says that the service is new,
    or has just got a mount of another volume.
    """

    def __init__(
        self,
        tx: Transaction,
        service: Service,
        listed: Mapping[str, Mapping[str, VolumeInfo]],
        *,
        has_new_mount: bool,
    ) -> None:
        self._tx, self._view, self._service, self._listed = tx, tx.view, service, listed
        self._has_new_mount = has_new_mount
        self._stack = service.spec.labels.get(STACK_LABEL, "")
        self._constraints = readable(service.spec.task_template.placement.constraints)
        #: The nodes whose volumes replicas have taken so far, by the volume's name.
        self._taken: dict[str, set[str]] = {}
        self._outcomes: list[_Outcome] = []

    @cached_property
    def _index(self) -> VolumeIndex:
        return VolumeIndex(self._view.volumes.values(), self._view.services.values())

    @cached_property
    def _groups(self) -> GroupNodes:
        return group_nodes_in(self._view)

    @cached_property
    def _capacity(self) -> TargetCapacity:
        return TargetCapacity(self._view, self._view.nodes.values())

    def give_volumes_to(self, replica: NewReplica) -> None:
        """Chooses the replica's volumes, and records its claims."""
        task = replica.task
        candidates = {spec.name: self._candidates(task, spec) for spec in replica.volumes}
        if not any(candidates.values()):
            return
        slot = Slot(task.service_id, task.slot)
        group = self._groups.group_of(task) or Group((slot,), {task.service_id: self._service}, ())
        obstacles = self._obstacles(task, group, candidates)
        awaited = {
            name: self._awaited_node(task, name, found, obstacles[name]) for name, found in candidates.items()
        }
        home_id = next(filter(None, awaited.values()), "") or self._best_node(task, obstacles)
        for spec in replica.volumes:
            name, found = spec.name, candidates[spec.name]
            choices = self._choices([candidate for candidate in found if not candidate.is_known])
            node_id = awaited[name] or (home_id if obstacles[name].get(home_id) == "" else "")
            if not slot_count(self._service):
                node_id = awaited[name]
            elif not node_id:
                elsewhere = f"its other data is on {self._view.nodes.display_name(home_id)}"
                obstacles[name] = {other_id: why or elsewhere for other_id, why in obstacles[name].items()}
            delay = ""
            if node_id:
                chosen = next(candidate for candidate in found if candidate.node_id == node_id)
                self._take(task, spec, chosen)
                delay = "" if chosen.other_user else obstacles[name][node_id]
            shared_ids = [] if node_id else self._beside_containers(task, found, home_id)
            self._outcomes.append(_Outcome(task, name, node_id, obstacles[name], choices, delay, shared_ids))
        if home_id:
            self._capacity.take(group, home_id)

    def _beside_containers(self, task: Task, candidates: Sequence[_Candidate], home_id: str) -> list[str]:
        """Returns the IDs of the nodes to which the scheduler may send the task, and on which a running container
        uses the candidate. ``home_id`` is the node of the other volumes that the task takes, if any.
        """
        home_ids = {home_id} if home_id else self._index.nodes_for(task)
        return [
            candidate.node_id
            for candidate in self._allowed(candidates)
            if candidate.has_container and (home_ids is None or candidate.node_id in home_ids)
        ]

    def _take(self, task: Task, spec: VolumeSpec, candidate: _Candidate) -> None:
        self._taken.setdefault(spec.name, set()).add(candidate.node_id)
        if not candidate.is_known:
            labels = self._listed[spec.name][candidate.node_id].labels
            self._index.observe_volume(None, claim_found(self._tx, task, spec, candidate.node_id, labels))

    def _candidates(self, task: Task, spec: VolumeSpec) -> list[_Candidate]:
        """Returns the volumes that may have the task's data for the mount ``spec``."""
        view, taken = self._view, self._taken.get(spec.name, set())
        namesakes = namesakes_in(view, spec.name)
        if of_stack := namesakes.of_stack_for(self._service):
            return [
                _Candidate(volume.node_id, is_known=True) for volume in of_stack if volume.node_id in view.nodes
            ]
        location = namesakes.locate(task, spec, {})
        awaited_ids = {volume.node_id for volume in namesakes.awaited_by(self._service, spec)}
        of_jobs_ids = {volume.node_id for volume in namesakes.of_jobs_for(self._service)}
        shared, others = [], []
        for node_id, info in self._listed.get(spec.name, {}).items():
            if node_id in taken or not self._has_usable_data(node_id, info):
                continue
            if location is not None and all(volume.node_id != node_id for volume in location.volumes):
                continue
            record = view.volumes.get(volume_id(node_id, spec.name))
            users = list(users_of_volume(record, view.services.get, view.services.by_name)) if record else []
            is_made_by_task = record is not None and VOLUME_LABEL in info.labels
            if any(user.id == self._service.id for user in users):
                continue
            if is_made_by_task and node_id in of_jobs_ids:
                shared.append(_Candidate(node_id, is_known=True))
            elif users and self._may_share(users, is_made_by_task=is_made_by_task):
                shared.append(_Candidate(node_id))
            elif not is_made_by_task:
                other_user = self._other_user(info, record, users)
                others.append(_Candidate(node_id, other_user, has_container=bool(other_user) and not users))
            elif node_id in namesakes.spare and location is None and node_id not in awaited_ids:
                others.append(_Candidate(node_id, is_known=True))
        return shared or others

    def _has_usable_data(self, node_id: str, info: VolumeInfo) -> bool:
        """Returns whether a node's volume may be current data, and is not known to be outdated or given up."""
        view = self._view
        if node_id not in view.nodes or state_of(view, node_id, info.name, info) not in _USABLE:
            return False
        if (record := view.volumes.get(volume_id(node_id, info.name))) is not None:
            return not is_substitute(record, info)
        return all(
            (removed.name, removed.given_up_on) != (info.name, node_id) for removed in removed_volumes(view)
        )

    def _may_share(self, users: Sequence[Service], *, is_made_by_task: bool) -> bool:
        """Returns whether rule 4 lets the service use a volume together with these ``users``."""
        if not self._stack or any(user.spec.labels.get(STACK_LABEL) != self._stack for user in users):
            return False
        are_jobs = all(service.spec.mode.is_job for service in (self._service, *users))
        return not is_made_by_task or are_jobs

    def _other_user(self, info: VolumeInfo, record: Volume | None, users: Sequence[Service]) -> str:
        if users:
            return "another service uses that volume"
        # The task of a removed service may still be stopping. ``compose up`` has looked for containers itself, and
        # stops those of a project that moves in.
        is_explained = (record is not None and record.claims) or PROJECT_LABEL in self._service.spec.labels
        return "a running container uses that volume" if info.has_running_user and not is_explained else ""

    def _choices(self, candidates: Sequence[_Candidate]) -> list[str]:
        """Returns the IDs of the nodes whose volumes are unused, and which the service's constraints allow."""
        return [candidate.node_id for candidate in self._allowed(candidates) if not candidate.other_user]

    def _allowed(self, candidates: Sequence[_Candidate]) -> list[_Candidate]:
        """Returns the candidates whose nodes the service's constraints allow."""
        return [each for each in candidates if fits(self._constraints, self._view.nodes.find(each.node_id))]

    def _awaited_node(
        self, task: Task, name: str, candidates: Sequence[_Candidate], obstacles: Mapping[str, str]
    ) -> str:
        """Returns the ID of the node for whose volume the task waits by rule 5, or an empty text. ``obstacles``
        says why the task cannot take each of the candidates now, by node ID.
        """
        if namesakes_in(self._view, name).of_stack_for(self._service):
            return min(obstacles, key=lambda node_id: (bool(obstacles[node_id]), node_id), default="")
        choices = self._choices(candidates)
        if follows_by_name(self._service):
            if len(candidates) == 1:
                return candidates[0].node_id
            return choices[0] if len(choices) == 1 else ""
        if not self._stack or not self._has_new_mount:
            return ""
        if name in self._taken or self._has_data(task) or any(candidate.is_known for candidate in candidates):
            return ""
        if any(record.is_labelled for record in volumes_named(self._view, name)):
            return ""
        return choices[0] if len(choices) == len(self._allowed(candidates)) == 1 else ""

    def _has_data(self, task: Task) -> bool:
        """Returns whether an earlier task of the slot was placed with one of the volumes that ``task`` mounts."""
        claims = (claim for volume in self._index.volumes_for(task) for claim in volume.claims)
        return any((claim.service_id, claim.slot) == (task.service_id, task.slot) for claim in claims)

    def _obstacles(
        self, task: Task, group: Group, candidates: Mapping[str, Sequence[_Candidate]]
    ) -> dict[str, dict[str, str]]:
        """Returns why the task cannot take each of the candidates, by the volume's name and then by the node's ID.
        The text is empty if the task can.
        """
        if (home_ids := self._index.nodes_for(task)) is None:
            home_ids = self._groups.nodes_for(task)

        def obstacle(candidate: _Candidate) -> str:
            node = self._view.nodes.find(candidate.node_id)
            if home_ids is not None and node.id not in home_ids:
                return "its other data is on another host"
            if state := why_closed(node):
                return f"{node.display_name} is {state}"
            return candidate.other_user or self._capacity.obstacle(group, node.id)

        return {name: {c.node_id: obstacle(c) for c in found} for name, found in candidates.items()}

    def _best_node(self, task: Task, obstacles: Mapping[str, Mapping[str, str]]) -> str:
        """Returns the ID of the node on which the task can take most volumes, or an empty text if there is none.
        Among equals, the node on which the replica runs now comes first, and then a node with recorded volumes.
        """
        view = self._view
        present_ids = {
            other.node_id for other in view.tasks.by_slot(task.service_id, task.slot) if other.is_wanted
        }

        def rank(node_id: str) -> tuple[int, bool, int, str]:
            names = [name for name in obstacles if obstacles[name].get(node_id) == ""]
            recorded = sum(volume_id(node_id, name) in view.volumes for name in names)
            return -len(names), node_id not in present_ids, -recorded, view.nodes.display_name(node_id)

        open_ids = {node_id for by_node in obstacles.values() for node_id, why in by_node.items() if not why}
        return min(open_ids, key=rank, default="")

    def warnings(self) -> list[str]:
        """Returns a warning for each name of which a volume is left that may have a replica's data."""
        by_name: dict[str, str] = {}
        # A second writer matters most, and then a replica that starts empty.
        for outcome in sorted(self._outcomes, key=lambda outcome: (not outcome.shared_ids, bool(outcome.node_id))):
            if outcome.name not in by_name and (warning := self._warning(outcome)):
                by_name[outcome.name] = warning
        warnings = list(by_name.values())[:MAX_SHOWN]
        if further := list(by_name)[MAX_SHOWN:]:
            name = self._service.spec.name
            warnings.append(f"replicas of {name} may also miss the data in {abridged(further, MAX_SHOWN)}")
        return warnings

    def _warning(self, outcome: _Outcome) -> str:
        view, name, replica = self._view, outcome.name, slot_name(self._service, outcome.task.slot)
        if outcome.shared_ids:
            hosts = abridged(sorted(map(view.nodes.display_name, outcome.shared_ids)), MAX_SHOWN)
            otherwise = "" if self._runs_only_on(outcome) else ", or start with an empty volume on another host"
            return f"{replica} may share the volume {name} on {hosts} with a running container{otherwise}"
        if outcome.delay:
            hostname = view.nodes.display_name(outcome.node_id)
            return f"{replica} needs the volume {name} on {hostname}, and may have to wait: {outcome.delay}"
        left_ids = outcome.obstacles.keys() - self._taken.get(name, set())
        if outcome.node_id or not all(outcome.obstacles.values()):
            if left_ids.isdisjoint(outcome.choices) or (not outcome.node_id and len(outcome.choices) == 1):
                return ""
            hosts = abridged(
                sorted(map(view.nodes.display_name, {*outcome.choices, outcome.node_id} - {""})), MAX_SHOWN
            )
            taken = (
                f"takes that on {view.nodes.display_name(outcome.node_id)}" if outcome.node_id else "has none yet"
            )
            adopt = quoted_command("pyswarm volume adopt", on_host("HOST", name), replica)
            return f"there is a volume {name} on each of {hosts}, and {replica} {taken}: choose with {adopt}"
        if not left_ids or self._runs_only_on(outcome):
            return ""
        node_id = min(left_ids, key=view.nodes.display_name)
        why = quoted_command("pyswarm service why", self._service.spec.name)
        advice = "" if self._service.spec.mode.is_job else f"; {why} shows the choices"
        return (
            f"{replica} may start with an empty volume {name}, although {view.nodes.display_name(node_id)} has a "
            f"volume of that name: {outcome.obstacles[node_id]}{advice}"
        )

    def _runs_only_on(self, outcome: _Outcome) -> bool:
        """Returns whether all nodes that the service's constraints allow have a volume of the outcome's name."""
        allowed_ids = {node.id for node in self._view.nodes.values() if fits(self._constraints, node)}
        return bool(allowed_ids) and allowed_ids <= self._listed.get(outcome.name, {}).keys()
