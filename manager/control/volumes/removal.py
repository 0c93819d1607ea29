"""Removes and prunes volumes. Their data goes into the trash of their host, unless it is purged or a cache."""

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.volume_removal import may_prune
from pyswarm.common.types import (
    Volume,
    VolumeInfo,
    VolumePrune,
    VolumeQuery,
)
from pyswarm.common.types.replication import Replication
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.removal_messages import trash_cannot_keep
from pyswarm.common.volumes.trash_refs import DELETION_ID
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import left_out
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.volumes.filters import prune_order
from pyswarm.manager.control.volumes.listing import (
    VolumeControl,
    ambiguous,
    not_found,
    silent_nodes,
    without_abandoned,
)
from pyswarm.manager.control.volumes.paths import require_unused
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.resources.volume_records import give_up_volume, release_volume, volume_id
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import next_task
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.resources.volume_records.losses import removal_notes
from pyswarm.manager.resources.volume_records.mounts import named_volumes, stand_in
from pyswarm.manager.resources.volume_records.stranded import stranded_volumes
from pyswarm.manager.resources.volume_records.successors import successor_uid
from pyswarm.manager.volume_data.backups.keeping.last_backups import keep_last_backups
from pyswarm.manager.volume_data.operations.preemption import preempt
from pyswarm.manager.volume_data.operations.steps import require_idle, unfinished
from pyswarm.proto.control import calls
from pyswarm.proto.queries import PRUNE_VOLUMES, REMOVE_VOLUME
from pyswarm.proto.v1 import control_pb2 as pb

#: The time that a node gets for a removal, in addition to a query's usual timeout. Callers wait longer.
REMOVAL_EXTRA_S = 15.0


class VolumeRemoval(ControlHandlers):
    """Handles the calls that remove, purge and prune volumes. Runs on the leader only."""

    def __init__(self, shared: ControlContext, volumes: VolumeControl) -> None:
        super().__init__(shared)
        self._volumes = volumes

    @handles(calls.REMOVE_VOLUME)
    async def remove(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Removes a volume, so that it no longer keeps tasks on its node. Of a host path, only the swarm's record
        is removed, and the files stay. Returns warnings that name the affected services, standby copies and
        backups.

        With ``force`` it is no error if all nodes answer that the volume does not exist. And if the volume's node
        does not answer, ``force`` makes the swarm forget the data there.
        """
        return await self._remove(request, purge=False)

    @handles(calls.PURGE_VOLUME)
    async def purge(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Removes a volume as ``remove`` does, but deletes its data at once."""
        return await self._remove(request, purge=True)

    async def _remove(self, request: pb.VolumesRequest, *, purge: bool) -> pb.WarningsReply:
        name = request.name
        if not name:
            raise InvalidArgument("the volume's name is missing")
        if request.deletion_id and not DELETION_ID.fullmatch(request.deletion_id):
            raise InvalidArgument("the ID of a deletion must have six hexadecimal digits")
        found, nodes, answers = await self._volumes.ask(request.node, name)
        if not found:
            warnings = silent_nodes(self._store.view, nodes, answers)
            if request.force and not warnings:
                return pb.WarningsReply()
            raise not_found(name, warnings)
        if not request.all_nodes and len(found := without_abandoned(found)) > 1:
            raise InvalidArgument(f"{ambiguous(found)}, or say --all-nodes")
        notes: list[str] = []
        failures = []
        for volume in found:
            failed = answers.failed.get(volume.node_id)
            query = VolumeQuery(
                name=volume.name,
                force=request.force,
                purge=purge or _is_cache(volume),
                must_keep=on_host(volume.node_id, volume.name) in request.must_keep,
                uid=volume.stored.uid if volume.stored is not None else "",
                deletion_id=request.deletion_id,
            )
            try:
                notes += await self._remove_one(volume, failed, query)
            except PyswarmError as exc:
                failures.append(exc)
        if failures:
            raise failures[0]
        return pb.WarningsReply(warnings=notes)

    async def _remove_one(self, volume: VolumeInfo, failed: PyswarmError | None, query: VolumeQuery) -> list[str]:
        """Removes a volume from its node first and then from the managers' records, so that it stays known which
        services use it if the Docker engine refuses. Of a host path, only the record is removed. Returns notes for
        the user.

        ``failed`` is the node's error from when it was asked for its volumes, or None.
        """
        forget: Callable[[Transaction, str, str], None] = release_volume
        is_lost = volume.usage is not None and volume.usage.is_damaged
        has_standby = volume.stored is not None and bool(volume.stored.replication.any_standby_id)
        if has_standby and (is_lost or failed is not None) and not query.force:
            ref = on_host(self._store.view.nodes.ref_of(volume.node_id), volume.name)
            raise FailedPrecondition(
                f"remove {volume.name}: its standby may be the last copy; continue with it by "
                f"{quoted_command('pyswarm volume failover', ref)}, or give "
                "the volume up with --force",
                ErrorCause.NEEDS_FORCE,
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
            if not query.force:
                raise Unavailable(
                    f"remove {volume.name}: {volume.hostname} does not answer ({exc}); "
                    "with --force the cluster stops counting on the data there",
                    ErrorCause.NEEDS_FORCE,
                ) from exc
            forget, is_lost = give_up_volume, True
        if is_lost:
            lost_id = volume_id(volume.node_id, volume.name)
            await self._store.update(lambda tx: keep_last_backups(tx, lost_id), reason="volume remove")
        stored = self._store.view.volumes.get(volume_id(volume.node_id, volume.name))
        notes: list[str] = []
        if stored is not None:
            is_in_trash = query.must_keep and not query.purge and not is_lost
            notes += removal_notes(self._store.view, stored, keeps_standby=is_lost, is_in_trash=is_in_trash)
        if has_standby and is_lost:
            await self._store.update(lambda tx: _detach_standby(tx, volume), reason="volume remove")
        elif is_lost:
            await self._store.update(lambda tx: _note_loss(tx, volume), reason="volume remove")
        await self._store.update(lambda tx: forget(tx, volume.node_id, volume.name), reason="volume remove")
        return notes

    @handles(calls.PRUNE_VOLUMES)
    async def prune(self, request: pb.VolumesRequest, _context: HandlerContext) -> pb.ListReply:
        """Removes the volumes that pass the filters, that no container uses and that the swarm does not need.
        Returns those that were removed.
        """
        order = prune_order(decode_filters(request.filters))
        found, nodes, listings = await self._volumes.ask(request.node, "")
        warnings = silent_nodes(self._store.view, nodes, listings)
        promised = set(request.must_keep)
        must_keep = [volume for volume in found if on_host(volume.node_id, volume.name) in promised]
        warnings += [trash_cannot_keep(v.name, v.hostname) for v in must_keep if not v.trash_s and not v.claims]
        orders = {
            node_id: _order_for(self._store.view, node_id, order, found, must_keep) for node_id in listings.replies
        }
        answers = await self._queries.ask_all(PRUNE_VOLUMES, orders, REMOVAL_EXTRA_S)
        gone: list[VolumeInfo] = []
        for node_id, node in nodes.items():
            removed = answers.replies.get(node_id, ())
            gone += [replace(volume, node_id=node_id, hostname=node.display_name, claims=()) for volume in removed]
        known = [v for v in gone if volume_id(v.node_id, v.name) in self._store.view.volumes]
        view = self._store.view
        stored = (view.volumes.find(volume_id(v.node_id, v.name)) for v in known)
        notes: list[str] = []
        for record in stored:
            is_in_trash = on_host(record.node_id, record.spec.name) in promised
            notes += removal_notes(view, record, keeps_standby=False, is_in_trash=is_in_trash)
        if known:

            def release(tx: Transaction, volume: VolumeInfo) -> bool:
                release_volume(tx, volume.node_id, volume.name)
                return True

            await self._store.update_each(known, release, reason="volume prune")
        return list_reply(gone, [*warnings, *left_out(nodes, answers), *notes])


def _order_for(
    view: View, node_id: str, order: VolumePrune, listed: Iterable[VolumeInfo], must_keep: Iterable[VolumeInfo]
) -> VolumePrune:
    """Returns the order to prune for one node, with the names of the volumes that the node has to keep. ``listed``
    has the volumes of all nodes that are pruned.
    """
    here = [volume for volume in listed if volume.node_id == node_id]
    records = [volume.stored for volume in here if volume.stored is not None]
    with_copies = {record.spec.name for record in records if Dataset(record).copies(view)}
    kept = [volume.name for volume in here if not may_prune(volume, has_copies=volume.name in with_copies)]
    return replace(
        order,
        keep=tuple(dict.fromkeys((*kept, *_needed_names(view, node_id)))),
        purge=tuple(volume.name for volume in here if _is_cache(volume)),
        must_keep=tuple(volume.name for volume in must_keep if volume.node_id == node_id),
        uids={record.spec.name: record.uid for record in records},
    )


def _needed_names(view: View, node_id: str) -> list[str]:
    """Returns the names under which the node has, or may get at any moment, data that a service or an operation
    needs.
    """
    own = [volume for volume in view.volumes.values() if volume.node_id == node_id]
    claimed = (volume for volume in own if any(claim.service_id in view.services for claim in volume.claims))
    unplaced = _names_before_placement(view)
    unclaimed = (volume for volume in own if volume.spec.name in unplaced or _awaits_replica(view, volume))
    # A host that has joined again may have the only copy of the data that a slot waits for, or will.
    lost = (*stranded_volumes(view), *(v for v in view.volumes.values() if Dataset(v).is_missing_on_host))
    awaited = (v for v in lost if v.claims)
    # Volumes of operations are matched by name, as the copy on the target of a move has no record yet.
    locked = {locked_id for op in unfinished(view) for locked_id in op.spec.volumes}
    busy = (v for v in view.volumes.values() if volume_id(node_id, v.spec.name) in locked)
    return [volume.spec.name for volume in (*claimed, *unclaimed, *awaited, *busy)]


def _names_before_placement(view: View) -> set[str]:
    """Returns the names of the volumes that services mount whose tasks wait for a node, or that have no tasks. A
    task claims its volumes only when it is placed.
    """
    names: set[str] = set()
    for service in view.services.values():
        tasks = view.tasks.by_service(service.id) or [stand_in(service.spec, 1)]
        for task in tasks:
            if task.is_wanted and not task.is_placed:
                names.update(spec.name for spec in named_volumes(task))
    return names


def _awaits_replica(view: View, volume: Volume) -> bool:
    """Returns whether a replica that has no placed task would get the volume back, as after its service was
    removed and created again with fewer replicas.
    """
    # A restored volume has no claims, but still names its replica if it was made for a ``VOLUME`` of an image.
    for former in filter(None, (*volume.claims, volume.spec.image_mount)):
        if (service := view.services.by_name(former.service_name)) is None:
            continue
        if any(t.is_wanted and t.is_placed for t in view.tasks.by_slot(service.id, former.slot or volume.node_id)):
            continue
        for version in versions_of(service).running:
            task = with_image_volumes([volume], next_task(service, former.slot, volume.node_id, version))
            if any(spec.name == volume.spec.name for spec in named_volumes(task)):
                return True
    return False


def _is_cache(volume: VolumeInfo) -> bool:
    return volume.stored is not None and volume.stored.settings.is_cache


def _note_loss(tx: Transaction, lost: VolumeInfo) -> None:
    """Records a lost volume as missing, which its node may not have reported yet. A standby that a restored swarm
    does not know of then outlasts the volume's removal.
    """
    volume = tx.view.volumes.get(volume_id(lost.node_id, lost.name))
    if volume is not None and not Dataset(volume).is_lost(tx.view):
        tx.update(replace(volume, is_missing=True))


def _detach_standby(tx: Transaction, lost: VolumeInfo) -> None:
    """Gives a lost volume's record another ``uid``, the identity by which its standby copy on another node refers
    to it. The standby copy then becomes an ordinary volume, instead of being deleted with the lost volume or
    overwritten by an empty volume that takes its place.
    """
    if (volume := tx.view.volumes.get(volume_id(lost.node_id, lost.name))) is not None:
        replication = Replication(epoch=volume.replication.epoch)
        tx.update(replace(volume, uid=successor_uid(volume.uid), replication=replication))
