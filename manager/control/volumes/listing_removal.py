"""Lists and removes volumes. The nodes know which volumes exist, and the managers' records say which services need
their data.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.recorded_paths import bound_path
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    Node,
    NodeDescription,
    Volume,
    VolumeClaim,
    VolumeInfo,
    VolumePrune,
    VolumeQuery,
    VolumeSpec,
    timestamp,
)
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import RestoreState, VolumeUsage
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.common.volumes.settings import BTRFS, MAX_SIZE_BYTES, MIN_SIZE_BYTES
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.visibility import sees_listed
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.control.asked_nodes import asked_nodes, left_out
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.volumes.filters import check_filters, passes, prune_order
from pyswarm.manager.control.volumes.of_stacks import selects_stack, with_recorded_labels, without_moved_out
from pyswarm.manager.control.volumes.paths import require_unused
from pyswarm.manager.nodes.queries import Answers, QueryBroker
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.resources.volume_records import give_up_volume, release_volume, volume_id
from pyswarm.manager.resources.volume_records.copies import copies_of, remedies
from pyswarm.manager.resources.volume_records.index import restore_problem
from pyswarm.manager.resources.volume_records.losses import removal_notes
from pyswarm.manager.resources.volume_records.mounts import innermost
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.presence import is_substitute
from pyswarm.manager.resources.volume_records.stranded import hostname_of, stranded_volumes
from pyswarm.manager.resources.volume_records.successors import successor_uid
from pyswarm.manager.volume_data.backups.last_backups import keep_last_backups
from pyswarm.manager.volume_data.backups.protection import with_protection
from pyswarm.manager.volume_data.backups.sets import other_members
from pyswarm.manager.volume_data.operations.preemption import preempt
from pyswarm.manager.volume_data.operations.steps import require_idle, unfinished
from pyswarm.manager.volume_data.standby.status import with_standbys
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_VOLUMES, PRUNE_VOLUMES, REMOVE_VOLUME
from pyswarm.proto.v1 import control_pb2 as pb

_MAX_SHOWN = 10
#: The time that a node gets for a removal, in addition to a query's usual timeout. Callers wait longer.
REMOVAL_EXTRA_S = 15.0
_Found = tuple[list[VolumeInfo], Mapping[str, Node], Answers[list[VolumeInfo]]]


class VolumeControl:
    """Handles the calls that list, remove and prune volumes, and resolves the names of volumes for other handlers.
    Runs on the leader only.
    """

    def __init__(self, store: Store, raft: RaftLeadership, clock: Clock, queries: QueryBroker) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._queries = queries

    @handles(calls.LIST_VOLUMES)
    async def find(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the volumes that pass the filters, sorted by host and name, and a warning for each node that did
        not answer.

        For a node that did not answer, only the volumes of which the managers have a record are listed.
        """
        wanted = decode_filters(request.filters)
        check_filters(wanted)
        found, nodes, answers = await self._ask(request.node, request.name)
        passing = [volume for volume in found if passes(volume, wanted)]
        warnings = _left_out(self._store.view, nodes, answers)
        if selects_stack(wanted):
            passing, unanswered = await without_moved_out(self._store.view, self._queries, passing, answers.failed)
            warnings += unanswered
        passing = with_protection(self._store.view, passing)
        if request.name:
            passing = [_with_set_members(callers_view(self._store.view), volume) for volume in passing]
        return list_reply(with_standbys(self._store.view, passing, timestamp(self._clock.now())), warnings)

    async def named(self, name: str) -> list[VolumeInfo]:
        """Returns the volumes with this name on all nodes, including volumes that the caller may not see."""
        return (await self._ask_for_all_stacks("", name))[0]

    async def _ask(self, node_ref: str, name: str) -> _Found:
        """Asks the nodes for their volumes, and returns the volumes that the caller may see, the asked nodes and
        their answers. An empty ``node_ref`` or ``name`` means all.
        """
        found, nodes, answers = await self._ask_for_all_stacks(node_ref, name)
        caller = require_caller(self._store.view, ORIGIN.get())
        if caller is not None and caller.stacks:
            found = [volume for volume in found if sees_listed(caller, volume, self._store.view)]
        return found, nodes, answers

    async def _ask_for_all_stacks(self, node_ref: str, name: str) -> _Found:
        await self._raft.read_barrier()
        nodes = _with_removed_nodes(self._store.view, node_ref)
        answers = await self._queries.ask_all(LIST_VOLUMES, dict.fromkeys(nodes, VolumeQuery(name=name)))
        view = self._store.view
        found = self._shown(view, nodes, answers, name)
        return sorted(found, key=lambda v: (v.hostname, v.node_id, v.name)), nodes, answers

    def _shown(
        self, view: View, nodes: Mapping[str, Node], answers: Answers[list[VolumeInfo]], name: str = ""
    ) -> list[VolumeInfo]:
        """Merges the volumes that the nodes have listed with the managers' records of volumes, and returns the
        entries that clients see. With ``name``, only volumes of that name are returned.
        """
        found: list[VolumeInfo] = []
        for node_id, node in nodes.items():
            hostname = node.display_name
            if node_id in answers.failed:
                known = (v for v in view.volumes.values() if v.node_id == node_id)
                here: Iterable[VolumeInfo] = (_info_from_record(v) for v in known)
            else:
                here = _with_lost([v for v in answers.replies[node_id] if not is_path(v.name)], view, node_id)
            for volume in (v for v in here if name in ("", v.name)):
                claims = _claims(view, node_id, volume.name)
                stored = view.volumes.get(volume_id(node_id, volume.name))
                shown = replace(volume, node_id=node_id, hostname=hostname, claims=claims, stored=stored)
                shown = with_recorded_labels(view, shown, node)
                if stored is not None and stored.restore is RestoreState.FAILED:
                    shown = replace(shown, usage=VolumeUsage(problem=restore_problem(stored, hostname)))
                elif stored is not None and stored.removed_node is not None:
                    problem = f"volume {volume.name} is on {hostname}, which was removed: {remedies(view, stored)}"
                    shown = replace(shown, usage=replace(shown.usage or VolumeUsage(), problem=problem))
                found.append(shown)
        return found

    async def resolve(self, ref: str) -> Volume:
        """Returns the managers' record of the one volume that ``NAME`` or ``HOST/NAME`` means among the volumes
        that the caller sees. For a volume with ``o: bind``, that may be the record of the host path behind it.

        A missing record is created, even if no service keeps data in the volume. It gets a ``uid``, the identity
        that backups refer to. If the record exists already, the volume's node need not answer.
        """
        node_ref, name = split_ref(ref)
        if not name:
            raise InvalidArgument("the volume's name is missing")
        found, nodes, answers = await self._ask(node_ref, name)
        if not found:
            raise _not_found(ref, _left_out(self._store.view, nodes, answers))
        # Each host that has had a bound path keeps the engine's volume for it.
        bound = [ref for volume in found if (ref := _bound_record(self._store.view, volume))]
        if len(bound) == 1:
            return await self.resolve(bound[0])
        if len(found := _without_abandoned(found)) > 1:
            raise InvalidArgument(_ambiguous(found))
        (info,) = found
        if info.driver != "local" or "device" in info.options:
            raise InvalidArgument(f"the files of volume {name} are kept by its driver, not by {info.hostname}")
        if info.stored is not None and info.stored.restore.is_incomplete:
            raise FailedPrecondition(restore_problem(info.stored, info.hostname))
        if info.stored is not None and is_path(name):
            return info.stored
        uid = new_id()

        def build(tx: Transaction) -> Volume:
            stored = tx.view.volumes.get(volume_id(info.node_id, name))
            volume = (
                _record_from_info(stored, info) if info.node_id in answers.replies or stored is None else stored
            )
            volume = replace(volume, uid=volume.uid or uid)
            if stored is None:
                tx.create(volume)
            elif volume != stored:
                tx.update(volume)
            return volume

        return await self._store.update(build, reason="volume identity")

    @handles(calls.REMOVE_VOLUME)
    async def remove(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Removes a volume with its data, so that it no longer keeps tasks on its node. Of a host path, only the
        swarm's record is removed, and the files stay. Returns warnings that name the affected services, standby
        copies and backups.

        With ``force`` it is no error if all nodes answer that the volume does not exist. And if the volume's node
        does not answer, ``force`` makes the swarm forget the data there.
        """
        name = request.name
        if not name:
            raise InvalidArgument("the volume's name is missing")
        found, nodes, answers = await self._ask(request.node, name)
        if not found:
            warnings = _left_out(self._store.view, nodes, answers)
            if request.force and not warnings:
                return pb.WarningsReply()
            raise _not_found(name, warnings)
        if not request.all_nodes and len(found := _without_abandoned(found)) > 1:
            raise InvalidArgument(f"{_ambiguous(found)}, or say --all-nodes")
        notes: list[str] = []
        failures = []
        for volume in found:
            try:
                notes += await self._remove_one(volume, answers.failed.get(volume.node_id), force=request.force)
            except PyswarmError as exc:
                failures.append(exc)
        if failures:
            raise failures[0]
        return pb.WarningsReply(warnings=notes)

    async def _remove_one(self, volume: VolumeInfo, failed: PyswarmError | None, *, force: bool) -> list[str]:
        """Removes a volume from its node first and then from the managers' records, so that it stays known which
        services use it if the Docker engine refuses. Of a host path, only the record is removed. Returns notes for
        the user.

        ``failed`` is the node's error from when it was asked for its volumes, or None.
        """
        query = VolumeQuery(name=volume.name, force=force)
        forget: Callable[[Transaction, str, str], None] = release_volume
        is_lost = volume.usage is not None and volume.usage.is_damaged
        has_standby = volume.stored is not None and bool(volume.stored.replication.any_standby_id)
        if has_standby and (is_lost or failed is not None) and not force:
            raise FailedPrecondition(
                f"remove {volume.name}: its standby may be the last copy; continue with it by "
                f"{quoted_command('pyswarm volume failover', on_host(volume.hostname, volume.name))}, or give "
                "the volume up with --force"
            )
        try:
            if failed is not None:
                raise failed
            require_idle(self._store.view, volume_id(volume.node_id, volume.name))
            if not volume.used_by:
                await preempt(self._store, self._clock, volume_id(volume.node_id, volume.name))
            if volume.stored is not None and is_path(volume.name):
                require_unused(self._store.view, volume.stored)
            else:
                await self._queries.ask(volume.node_id, REMOVE_VOLUME, query, REMOVAL_EXTRA_S)
        except NotFound:
            pass  # it is removed already, perhaps by an earlier try
        except NodeUnreachable as exc:
            if not force:
                raise Unavailable(
                    f"remove {volume.name}: {volume.hostname} does not answer ({exc}); "
                    "with --force the cluster stops counting on the data there"
                ) from exc
            forget, is_lost = give_up_volume, True
        if is_lost:
            lost_id = volume_id(volume.node_id, volume.name)
            await self._store.update(lambda tx: keep_last_backups(tx, lost_id), reason="volume remove")
        stored = self._store.view.volumes.get(volume_id(volume.node_id, volume.name))
        notes = list(removal_notes(self._store.view, stored, keeps_standby=is_lost)) if stored is not None else []
        if has_standby and is_lost:
            await self._store.update(lambda tx: _detach_standby(tx, volume), reason="volume remove")
        await self._store.update(lambda tx: forget(tx, volume.node_id, volume.name), reason="volume remove")
        return notes

    @handles(calls.PRUNE_VOLUMES)
    async def prune(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.ListReply:
        """Removes the volumes that pass the filters, that no container uses and in which no service keeps data.
        Returns those that were removed.

        Volumes that may still be needed stay too, such as those that are being moved, and those that may be the
        last copy of a lost volume.
        """
        wanted = decode_filters(request.filters)
        order = prune_order(wanted)
        await self._raft.read_barrier()
        nodes = asked_nodes(self._store.view, request.node)
        damaged = await self._damaged(nodes)
        orders = {node_id: self._order_for(node_id, order, damaged.get(node_id, ())) for node_id in nodes}
        answers = await self._queries.ask_all(PRUNE_VOLUMES, orders, REMOVAL_EXTRA_S)
        gone: list[VolumeInfo] = []
        for node_id, node in nodes.items():
            if node_id in answers.replies:
                hostname = node.display_name
                removed = answers.replies[node_id]
                gone += [replace(volume, node_id=node_id, hostname=hostname, claims=()) for volume in removed]
        known = [v for v in gone if volume_id(v.node_id, v.name) in self._store.view.volumes]
        view = self._store.view
        stored = (view.volumes.find(volume_id(v.node_id, v.name)) for v in known)
        notes = [note for volume in stored for note in removal_notes(view, volume, keeps_standby=False)]
        if known:

            def release(tx: Transaction, volume: VolumeInfo) -> bool:
                release_volume(tx, volume.node_id, volume.name)
                return True

            await self._store.update_each(known, release, reason="volume prune")
        return list_reply(gone, [*left_out(nodes, answers), *notes])

    async def _damaged(self, nodes: Mapping[str, Node]) -> dict[str, list[str]]:
        """Returns, by node ID, the names of the damaged volumes with a fixed size that have a standby copy or a
        backup. A prune spares them, as that copy would be deleted or expire with the volume.
        """
        view = self._store.view
        sized = (v for v in view.volumes.values() if v.node_id in nodes and v.settings.size_bytes)
        copied = {(v.node_id, v.spec.name) for v in sized if copies_of(view, v)}
        answers = await self._queries.ask_all(LIST_VOLUMES, {node_id: VolumeQuery() for node_id, _ in copied})
        return {
            node_id: [v.name for v in listed if (node_id, v.name) in copied and v.usage and v.usage.is_damaged]
            for node_id, listed in answers.replies.items()
        }

    def _order_for(self, node_id: str, order: VolumePrune, damaged: Iterable[str]) -> VolumePrune:
        """Returns the prune request for one node, with the names of the volumes that the node has to keep."""
        view = self._store.view
        kept = (v for v in view.volumes.values() if v.node_id == node_id and _claims(view, node_id, v.spec.name))
        # A host that has joined again may have the only copy of the data that a slot waits for, or will.
        lost = (*stranded_volumes(view), *(v for v in view.volumes.values() if v.is_missing))
        awaited = (v for v in lost if v.claims)
        # Volumes of operations are matched by name, as the copy on the target of a move has no record yet.
        locked = {locked_id for op in unfinished(view) for locked_id in op.spec.volumes}
        locked |= {v.id for v in view.volumes.values() if v.restore.is_incomplete}
        busy = (v for v in view.volumes.values() if volume_id(node_id, v.spec.name) in locked)
        names = (v.spec.name for v in (*kept, *awaited, *busy))
        return replace(order, keep=tuple(dict.fromkeys((*names, *damaged))))


def _bound_record(view: View, volume: VolumeInfo) -> str:
    """For a volume with the option ``o: bind``, returns ``NODE:/PATH`` of the host path that contains its files
    and of which the swarm has a record. Returns an empty string if there is no such record.
    """
    path = innermost(paths_on(view, volume.node_id), bound_path(volume.options))
    return on_host(volume.node_id, path) if path else ""


def _with_set_members(view: View, listed: VolumeInfo) -> VolumeInfo:
    """Returns a listed volume with ``set_members`` filled in: the other volumes that are backed up together with
    it.
    """
    path = innermost(paths_on(view, listed.node_id), bound_path(listed.options))
    record = view.volumes.get(volume_id(listed.node_id, path or listed.name))
    if record is None:
        return listed
    refs = (on_host(hostname_of(view, member), member.spec.name) for member in other_members(view, record))
    return replace(listed, set_members=tuple(refs))


def _without_abandoned(found: list[VolumeInfo]) -> list[VolumeInfo]:
    """Returns the volumes of one name that a user may mean. A volume of a removed node in which no service keeps
    data is left out, unless there are only such volumes.
    """
    return [v for v in found if v.claims or v.stored is None or v.stored.removed_node is None] or found


def _left_out(view: View, nodes: Mapping[str, Node], answers: Answers[list[VolumeInfo]]) -> list[str]:
    """Returns a warning for each node that did not answer. Removed nodes get no warning, as their listed volumes
    say that the node was removed.
    """
    failed = {node_id: error for node_id, error in answers.failed.items() if node_id in view.nodes}
    return left_out(nodes, Answers[list[VolumeInfo]](failed=failed))


def _detach_standby(tx: Transaction, lost: VolumeInfo) -> None:
    """Gives a lost volume's record another ``uid``, the identity by which its standby copy on another node refers
    to it. The standby copy then becomes an ordinary volume, instead of being deleted with the lost volume or
    overwritten by an empty volume that takes its place.
    """
    if (volume := tx.view.volumes.get(volume_id(lost.node_id, lost.name))) is not None:
        replication = Replication(epoch=volume.replication.epoch)
        tx.update(replace(volume, uid=successor_uid(volume.uid), replication=replication))


def _not_found(ref: str, warnings: Sequence[str]) -> NotFound:
    heard = f" ({'; '.join(warnings)})" if warnings else ""
    return NotFound(f"get {excerpt(ref)}: no such volume{heard}")


def _ambiguous(found: Sequence[VolumeInfo]) -> str:
    """Returns the error message for a volume name that is on several nodes."""
    name, hosts = found[0].name, sorted(volume.hostname for volume in found)
    shown = ", ".join(hosts[:_MAX_SHOWN]) + (", ..." if len(hosts) > _MAX_SHOWN else "")
    return (
        f"volume {name} is on {len(hosts)} nodes ({shown}): "
        f"name one as {on_host(hosts[0] if hosts.count(hosts[0]) == 1 else 'NODE_ID', name)}"
    )


def _record_from_info(stored: Volume | None, info: VolumeInfo) -> Volume:
    """Returns the managers' record ``stored`` of a volume, or a new record if that is None. The result has the
    size and the file system that the node reports in ``info``, and is marked as having data.
    """
    spec = VolumeSpec(name=info.name, options=info.options, labels=info.labels)
    volume = stored or Volume(id=volume_id(info.node_id, info.name), spec=spec, node_id=info.node_id)
    usage, settings = info.usage, volume.settings
    if usage is None:
        settings = replace(settings, size_bytes=0, file_system=BTRFS)
    elif usage.file_system in MIN_SIZE_BYTES and 0 < usage.size_bytes <= MAX_SIZE_BYTES:
        settings = replace(settings, size_bytes=usage.size_bytes, file_system=usage.file_system)
    return replace(volume, settings=settings, has_data=True)


def _with_removed_nodes(view: View, ref: str) -> dict[str, Node]:
    """Returns, by ID, the nodes that ``ref`` names, or all nodes if it is empty. This includes stand-ins for
    removed nodes that still have recorded volumes.
    """
    removed = {}
    for volume in view.volumes.values():
        former = volume.removed_node
        if former is not None and ref in ("", volume.node_id, former.hostname):
            removed[volume.node_id] = Node(
                id=volume.node_id, description=NodeDescription(hostname=former.hostname)
            )
    try:
        return asked_nodes(view, ref) | removed
    except NotFound:
        if not removed:
            raise
        return removed


def _claims(view: View, node_id: str, name: str) -> tuple[VolumeClaim, ...]:
    """Returns the entries of a node's volume that say which replicas of existing services keep data in it. The
    replicas of a job service are numbered from 0, as users see them.
    """
    volume = view.volumes.get(volume_id(node_id, name))
    if volume is None:
        return ()
    found = []
    for claim in volume.claims:
        service = view.services.get(claim.service_id)
        if service is not None:
            # Users see the slots of jobs numbered from 0.
            found.append(replace(claim, slot=claim.slot - 1) if service.spec.mode.is_job and claim.slot else claim)
    return tuple(found)


def _with_lost(found: list[VolumeInfo], view: View, node_id: str) -> list[VolumeInfo]:
    """Returns the volumes ``found`` that a node has listed, and in addition the node's host paths of which the
    swarm has a record, and the recorded volumes that the node lacks although they had data or their restore has
    failed. The latter are listed so that users can remove their records.
    """
    shown = {volume.name: volume for volume in found}
    for volume in view.volumes.values():
        if volume.node_id != node_id:
            continue
        name, listed = volume.spec.name, shown.get(volume.spec.name)
        is_expected = volume.has_data or volume.restore is RestoreState.FAILED
        if is_path(name) and not volume.is_missing:
            shown[name] = replace(
                _info_from_record(volume), mountpoint="" if volume.restore.is_incomplete else name
            )
        elif is_expected and (listed is None or is_substitute(volume, listed)):
            advice = remedies(view, replace(volume, is_missing=True))
            problem = f"volume {name} is missing on {hostname_of(view, volume)}: {advice}"
            usage = VolumeUsage(problem=problem, is_damaged=True)
            shown[name] = replace(_info_from_record(volume), usage=usage, used_by=listed.used_by if listed else ())
    return list(shown.values())


def _info_from_record(volume: Volume) -> VolumeInfo:
    """Returns an entry for a list of volumes that is made from the managers' record of the volume alone, without
    asking its node.
    """
    spec = volume.spec
    settings = volume.settings
    usage = (
        VolumeUsage(size_bytes=settings.size_bytes, file_system=settings.file_system)
        if settings.size_bytes
        else None
    )
    return VolumeInfo(
        name=spec.name, driver=spec.driver, scope="local", labels=spec.labels, options=spec.options, usage=usage
    )
