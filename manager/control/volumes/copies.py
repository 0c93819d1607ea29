"""Shows the copies of the volumes of a slot (a numbered replica of a service), and lets an admin choose the copy
that the slot uses.

A copy is a volume of the same name on another node in which no slot keeps data. Copies are found by asking the
nodes.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from pyswarm.common.causes import NodeCause
from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.ids import new_id
from pyswarm.common.services.colocation import follows, follows_by_name
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, Service, Task, Volume, VolumeClaim, VolumeInfo, VolumeQuery, VolumeSpec
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.why import VolumeCopy
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import asked_nodes, left_out
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.volumes.first_claims import claim_found, slot_name, slot_numbers
from pyswarm.manager.control.volumes.found import adopt_anonymous, adopt_found, adopt_renamed
from pyswarm.manager.control.volumes.paths import adopt_copy, is_unknown_old_copy
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.resources.volume_records import VolumeIndex, volume_id
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.copies import (
    newest_copy,
    node_failover_command,
    recovery_command,
)
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import Group, Slot, group_of, next_task
from pyswarm.manager.resources.volume_records.links import is_acceptable
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes
from pyswarm.manager.resources.volume_records.moved_paths import moved_since_restore
from pyswarm.manager.resources.volume_records.outdated import forget_copy, outdated_on
from pyswarm.manager.resources.volume_records.presence import as_inspected, inspect_paths
from pyswarm.manager.resources.volume_records.relocation import with_other_data
from pyswarm.manager.resources.volume_records.stranded import hostname_of, last_seen_at, rejoined_as
from pyswarm.manager.volume_data.operations.steps import require_idle
from pyswarm.manager.volume_data.operations.targets import require_open
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_VOLUMES
from pyswarm.proto.v1 import control_pb2 as pb

#: How long ``service why`` waits for nodes that do not list their volumes.
LIST_TIMEOUT_S = 2.0
#: How many volumes of a service are shown with their copies, and how many copies of each.
MAX_VOLUMES, MAX_COPIES = 50, 10


class VolumeCopies(ControlHandlers):
    """Finds unused volumes on other nodes that have the same name as a volume of a service's replica. Also handles
    ``volume adopt``, which makes a replica use such a volume. Runs on the leader only.
    """

    async def of(self, service: Service, slot: int | None) -> list[VolumeCopy]:
        """Returns what ``service why`` shows about the volumes of a service, or of its replica number ``slot``:
        each volume, followed by the unused volumes of the same name on other nodes.

        A volume is shown only if there are such unused volumes, if its node has left the swarm or was removed, or
        if its host has joined again without the volume.
        """
        if not follows(service.spec.pyswarm) or not _claimed(self._store.view, service):
            return []
        names, _ = await self._names_on(asked_nodes(self._store.view, ""), LIST_TIMEOUT_S)
        view = self._store.view
        claimed = [(claim, volume) for claim, volume in _claimed(view, service) if slot in (None, claim.slot)]
        by_volume = []
        for claim, volume in claimed:
            if entries := _with_copies(view, slot_name(service, claim.slot), volume, names):
                by_volume.append(entries)
        return [entry for entries in by_volume[:MAX_VOLUMES] for entry in entries]

    @handles(calls.ADOPT_VOLUME)
    async def adopt(self, request: pb.AdoptVolumeRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Makes the swarm use the data that a node has in the volume or host path that the request names. The
        request's ``slot``, such as ``db.1``, may name the replica that is to use it.

        No data is deleted. Returns notes for the user, such as which volumes are no longer used.
        """
        name = request.name
        await self._raft.read_barrier()
        nodes = asked_nodes(self._store.view, request.node)
        names, answers = await self._names_on(nodes)
        if is_path(name) and not request.node:
            raise InvalidArgument(f"name the host of the path, as in {on_host('NODE', excerpt(name))}")
        if is_path(name) and not request.slot:
            for node_id in names:
                if notes := await self._accept_link(node_id, name):
                    return pb.WarningsReply(warnings=notes)
        for node_id in names:
            names[node_id] |= await self._paths_on(node_id, name)
        holders = sorted(node_id for node_id, found in names.items() if name in found)
        if not holders:
            unheard = f" ({'; '.join(left_out(nodes, answers))})" if answers.failed else ""
            raise NotFound(f"get {excerpt(name)}: no such volume{unheard}")
        if len(holders) > 1:
            example = on_host(self._store.view.nodes.ref_of(holders[0]), name)
            raise InvalidArgument(f"volume {name} is on {len(holders)} nodes: name one, as in {example}")
        (target,) = holders
        if is_path(name) and not request.slot:
            report = (await inspect_paths(self._queries, target, [name]))[name]
            found = await self._store.update(
                lambda tx: _adopt_path(tx, name, target, names[target], report), reason="volume adopt"
            )
            return pb.WarningsReply(warnings=found)
        labels = {info.name: info.labels for info in answers.replies[target]}
        if not request.slot:
            await self._store.update(lambda tx: adopt_found(tx, target, name, labels[name]), reason="volume adopt")
            return pb.WarningsReply()
        notes = await self._store.update(
            lambda tx: _adopt(tx, request.slot, name, target, names[target], labels), reason="volume adopt"
        )
        return pb.WarningsReply(warnings=notes)

    async def _accept_link(self, node_id: str, path: str) -> list[str]:
        """Updates the swarm's record of a host path whose symbolic links now lead elsewhere, so that restores go
        to the new target. Returns a list with a note for the user, or an empty list if nothing was recorded.

        Raises an error if the swarm cannot keep data at the new target, or while an operation such as a move uses
        the path.
        """
        record = self._store.view.volumes.get(volume_id(node_id, path))
        if record is None:
            return []
        info = (await inspect_paths(self._queries, node_id, [path]))[path]
        if info.real_path in ("", path, record.real_path):
            return []
        ref = on_host(self._store.view.nodes.ref_of(node_id), path)
        if not is_acceptable(info):
            reason = excerpt(info.left_out) or "has an invalid target"
            raise FailedPrecondition(f"{ref} cannot be kept like a volume, as it {reason}")

        def build(tx: Transaction) -> None:
            present = tx.view.volumes.find(record.id)
            require_idle(tx.view, present.id)
            accepted = replace(present, real_path=info.real_path)
            # An empty target on another disk stays missing, so that no task starts before it is restored.
            if info.state is PathState.DATA:
                accepted = as_inspected(replace(accepted, mount_point="", inner_disks=()), info)
            tx.update(accepted)

        await self._store.update(build, reason="volume adopt")
        return [f"{ref} is restored at {info.real_path} from now on"]

    async def _paths_on(self, node_id: str, name: str) -> set[str]:
        """Returns which host paths exist on the node and can be managed by the swarm, among ``name`` and the other
        paths of its group.

        ``name`` also counts without existing if the node once had outdated data there, and the swarm has no record
        of that path on any node.
        """
        view = self._store.view
        used = (
            member.spec.name for volume in volumes_named(view, name) for member in group_of(view, volume).volumes
        )
        infos = await inspect_paths(self._queries, node_id, sorted(filter(is_path, {name, *used})))
        found = {path for path, info in infos.items() if info.state is not PathState.MISSING and not info.left_out}
        # A user who has removed an outdated copy may start there without data, if no other host has any.
        if outdated_on(view, node_id, name) and not volumes_named(view, name):
            found.add(name)
        return found

    async def _names_on(
        self, nodes: Mapping[str, Node], timeout_s: float = float("inf")
    ) -> tuple[dict[str, set[str]], Answers[list[VolumeInfo]]]:
        """Asks the nodes for their volumes. Returns the volumes' names for each node that has answered, and the
        answers themselves.
        """
        requests = dict.fromkeys(nodes, VolumeQuery())
        answers = await self._queries.ask_all(LIST_VOLUMES, requests, at_most_s=timeout_s)
        return {node_id: {v.name for v in listed} for node_id, listed in answers.replies.items()}, answers


def _claimed(view: View, service: Service) -> list[tuple[VolumeClaim, Volume]]:
    """Returns each volume in which a numbered replica of the service keeps data, or for which its task waits, as a
    pair of the replica's claim and the volume. The pairs are sorted by replica number and volume name.
    """
    found = {}
    if waiting := [task for task in view.tasks.by_service(service.id) if task.is_wanted and not task.is_placed]:
        index = VolumeIndex(view.volumes.values(), view.services.values())
        found = {(task.slot, v.id): (claim_of(task), v) for task in waiting for v in index.volumes_for(task)}
    for volume in view.volumes.values():
        for claim in volume.claims:
            if claim.service_id == service.id and claim.slot:
                found[claim.slot, volume.id] = (claim, volume)
    return sorted(found.values(), key=lambda pair: (pair[0].slot, pair[1].spec.name))


def _slots_using(view: View, node_id: str, name: str) -> list[str]:
    """Returns the names of the replicas, such as ``db.1``, that keep data in the node's volume ``name``, or
    whose first task is going to.
    """
    volume = view.volumes.get(volume_id(node_id, name))
    if volume is None:
        return []
    slots = []
    for claim in volume.claims:
        service = view.services.get(claim.service_id) or view.services.by_name(claim.service_name)
        if claim.slot and service is not None and (claim.service_id or claim.slot in slot_numbers(view, service)):
            slots.append(slot_name(service, claim.slot))
    return slots


def _with_copies(view: View, slot: str, volume: Volume, names: Mapping[str, Collection[str]]) -> list[VolumeCopy]:
    """Returns the entries that ``service why`` shows for the volume of the replica ``slot``, and for the unused
    volumes of the same name on other nodes. An entry may have a hint with a command. The list is empty if there is
    nothing to tell.

    ``names`` has the names of the volumes on each node that has answered.
    """
    name, node = volume.spec.name, view.nodes.get(volume.node_id)
    holders = (view.nodes.get(node_id) for node_id, found in names.items() if name in found)
    others = [other for other in holders if other is not None and not _slots_using(view, other.id, name)]
    state = _node_problem(node)
    has_left = node is None or node.status.cause is NodeCause.LEFT
    # The command has the node's ID. By the time it is typed, the host name may mean a new node that has the data.
    hint = (
        f"to start without this data: {command_line('pyswarm volume rm --force', on_host(volume.node_id, name))}"
    )
    new = rejoined_as(view, hostname_of(view, volume), last_seen_at(view, volume)) if state else None
    if new is not None and new.id in names and name not in names[new.id]:
        state, hint = "the new node with its hostname lacks it", _recovery_hint(view, volume) or hint
    elif not others and not has_left:
        return []
    elif not others and new is None:
        hint = f"join its host again, or {_recovery_hint(view, volume) or hint}"
    current = VolumeCopy(
        slot=slot,
        name=name,
        node_id=volume.node_id,
        hostname=hostname_of(view, volume),
        text=f"current, but {state}" if state else "current",
        hint=hint if state else "",
    )
    # A host that has joined again is among the newest nodes.
    newest = sorted(others, key=lambda other: other.created_at, reverse=True)[:MAX_COPIES]
    return [current, *(_unused_copy(view, slot, name, other) for other in newest)]


def _node_problem(node: Node | None) -> str:
    """Returns words for why a volume's node cannot be used, or an empty string if it is up. ``node`` is None if it
    was removed."""
    if node is None:
        return "its node was removed"
    if not node.status.is_away:
        return ""
    return "its node left the swarm" if node.status.cause is NodeCause.LEFT else "its node is down"


def _unused_copy(view: View, slot: str, name: str, node: Node) -> VolumeCopy:
    """Returns the entry that ``service why`` shows for the node's unused volume ``name``, with the command that
    gives that volume to the replica ``slot``.
    """
    adopt = command_line("pyswarm volume adopt", on_host(view.nodes.ref_of(node.id), name), slot)
    return VolumeCopy(
        slot=slot,
        name=name,
        node_id=node.id,
        hostname=node.description.hostname,
        text="not in use",
        hint=f"to use this data: {adopt}",
    )


def _recovery_hint(view: View, volume: Volume) -> str:
    """Returns a hint with the command that recovers a lost volume from its standby copy or its backup, or that
    shows how it could be recovered. Returns an empty string if no such copy is usable and within reach.
    """
    if (copy := newest_copy(view, volume)) is None:
        return ""
    if volume.node_id in view.nodes:
        return (
            "to see what can continue from its copies: "
            f"{command_line('pyswarm node failover --dry-run', volume.node_id)}"
        )
    what = "continue with its standby" if copy.backup is None else "restore its backup"
    return f"to {what}: {node_failover_command(view, volume) or recovery_command(view, volume, copy)}"


def _adopt(
    tx: Transaction,
    slot_ref: str,
    name: str,
    target: str,
    names: Collection[str],
    labels: Mapping[str, Mapping[str, str]],
) -> list[str]:
    """Gives the volume ``name`` of the node ``target`` to the replica or service that ``slot_ref`` names, such as
    ``db.1``. For an anonymous volume, ``slot_ref`` is ``PROJECT/SERVICE.REPLICA:PATH``. Returns notes for the
    user. ``names`` are the volumes and paths that the node has, and ``labels`` the labels of its volumes by name.
    """
    view = tx.view
    if ":" in slot_ref:
        adopt_anonymous(tx, target, name, slot_ref)
        return []
    stored = view.volumes.get(volume_id(target, name))
    mount = stored.spec.image_mount if stored is not None else None
    if stored is not None and mount is not None and not _is_slot(view, slot_ref):
        adopt_renamed(tx, stored, mount, slot_ref)
        return []
    service, number = _service_of(view, slot_ref), slot_ref.partition(".")[2]
    volumes = {claim.slot: volume for claim, volume in _claimed(view, service) if volume.spec.name == name}
    unplaced = {task.slot: task for task in _tasks_mounting(view, service, name) if task.slot not in volumes}
    slots = [slot for slot in (*volumes, *unplaced) if number in ("", slot_name(service, slot).rpartition(".")[2])]
    if not slots:
        raise NotFound(f"{excerpt(slot_ref)} keeps no data in a volume called {name}")
    if len(slots) > 1:
        example = slot_name(service, min(slots))
        raise InvalidArgument(f"{len(slots)} slots have a volume {name}: name one, as in {example}")
    if slots[0] in volumes:
        return _adopt_group(tx, volumes[slots[0]], target, names)
    return _adopt_before_start(tx, unplaced[slots[0]], name, target, names, labels)


def _tasks_mounting(view: View, service: Service, name: str) -> list[Task]:
    """Returns a stand-in for the next task of each of the service's replicas that mounts the volume ``name``."""
    tasks = (next_task(service, slot) for slot in slot_numbers(view, service))
    return [task for task in tasks if not is_path(name) and any(v.name == name for v in named_volumes(task))]


def _adopt_before_start(
    tx: Transaction,
    task: Task,
    name: str,
    target: str,
    names: Collection[str],
    labels: Mapping[str, Mapping[str, str]],
) -> list[str]:
    """Gives the volume ``name`` of the node ``target`` to a replica none of whose tasks has had a volume of that
    name, together with the replica's other volumes there. ``task`` stands in for the replica's next task. Returns
    notes for the user.
    """
    view, service = tx.view, tx.view.services.find(task.service_id)
    mounted = named_volumes(task)
    chosen = [volume for spec in mounted for volume in view.volumes.claimed_by(claim_of(task), spec.name)]
    if not chosen:
        # A project's volume or a restored volume would count for more than the claim.
        located = VolumeIndex(view.volumes.values(), view.services.values()).volumes_for(task)
        chosen = [volume for volume in located if follows_by_name(service) or Dataset(volume).is_from_restore]
    notes = _adopt_group(tx, chosen[0], target, names) if chosen else []
    node = view.nodes.find(target)
    require_open(Group((Slot(service.id, task.slot),), {service.id: service}, ()), node)
    for spec in mounted:
        if spec.name not in labels or view.volumes.claimed_by(claim_of(task), spec.name):
            continue
        if not follows_by_name(service):
            _require_unused(view, node, spec.name)
        require_idle(view, volume_id(target, spec.name))
        claim_found(tx, task, spec, target, labels[spec.name])
    return notes


def _require_unused(view: View, node: Node, name: str) -> None:
    if users := _slots_using(view, node.id, name):
        ref = on_host(node.description.hostname, name)
        raise FailedPrecondition(f"{ref} holds the data of {', '.join(users)}: choose another copy")


def _adopt_path(tx: Transaction, path: str, target: str, names: Collection[str], info: PathInfo) -> list[str]:
    """Makes the swarm use the data that the node ``target`` has at a path, also in place of the same path on
    another node. Returns notes for the user.

    ``names`` are the volumes and paths that the node has, and ``info`` is its report about the path.
    """
    view, here = tx.view, tx.view.volumes.get(volume_id(target, path))
    if here is not None:
        require_idle(view, here.id)
        if Dataset(here).is_missing_on_host or any(volume == here for volume, _ in moved_since_restore(view)):
            tx.update(
                replace(with_other_data(tx, here), is_missing=False, found_on=(), mount_point="", inner_disks=())
            )
        return []
    others, copies = volumes_named(view, path), outdated_on(view, target, path)
    others = [volume for volume, _ in copies if volume.id] or others
    if len(others) > 1:
        raise InvalidArgument(f"{len(others)} hosts have data in {path}: name the service that is to use this one")
    if not others and is_unknown_old_copy(view, target, path, info):
        # The host keeps its mark, which a record from after the restore overrules.
        new = Volume(id=volume_id(target, path), spec=VolumeSpec(name=path), node_id=target, uid=new_id())
        tx.create(as_inspected(new, info))
    elif not (others or copies):
        raise NotFound(f"the swarm keeps no {excerpt(path)}: 'pyswarm compose up' records the paths of a project")
    for volume, copy in copies:
        forget_copy(tx, volume.uid, copy)
    return _adopt_group(tx, view.volumes.find(others[0].id), target, names) if others else []


def _adopt_group(tx: Transaction, first: Volume, target: str, names: Collection[str]) -> list[str]:
    """Makes the replicas that use the volume ``first`` use the volume of that name on the node ``target`` instead.
    The same goes for all volumes in the group of ``first``.

    ``names`` are the volumes that ``target`` has. No data is copied. Returns notes about the volumes that are no
    longer used, and about those that are adopted together with ``first``.
    """
    view, name = tx.view, first.spec.name
    node, group = view.nodes.find(target), group_of(view, first)
    volumes = [volume for volume in group.volumes if volume.node_id != target]
    for volume in volumes:
        own, hostname = volume.spec.name, node.description.hostname
        if own not in names:
            raise FailedPrecondition(
                f"{hostname} has no volume {own}, which is used together with {name}: copy it there, or give it "
                f"up with {quoted_command('pyswarm volume rm --force', on_host(volume.node_id, own))}"
            )
        _require_unused(view, node, own)
        require_open(group, node)
        require_idle(view, volume.id)
        require_idle(view, volume_id(target, own))
    notes = [
        f"{on_host(hostname_of(view, volume), volume.spec.name)} is no longer used; 'pyswarm volume rm' deletes it"
        for volume in volumes
        if not is_gone(view, volume.node_id) and not is_path(volume.spec.name)
    ]
    for volume in volumes:
        adopt_copy(tx, volume, target, group.slots)
        if volume.spec.name != name:
            ref = on_host(node.description.hostname, volume.spec.name)
            notes.append(f"{ref} is adopted too, because it is used together with {name}")
    return notes


def _is_slot(view: View, slot_ref: str) -> bool:
    try:
        view.services.find(slot_ref.partition(".")[0])
    except NotFound:
        return False
    return True


def _service_of(view: View, slot_ref: str) -> Service:
    """Returns the service that ``slot_ref`` names, as in ``db`` or ``db.2``. Raises FailedPrecondition if its
    tasks do not follow their data.
    """
    service = view.services.find(slot_ref.partition(".")[0])
    if service.spec.mode.is_global or not follows(service.spec.pyswarm):
        reason = "is global" if service.spec.mode.is_global else "has --volume-placement free"
        raise FailedPrecondition(f"service {service.spec.name} {reason}, so its tasks use any host's volume")
    return service
