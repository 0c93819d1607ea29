"""Chooses which backup, or which data that an earlier restore has set aside, each volume of a Compose project gets
in a restore. Pure.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.text import excerpt
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.project_data import Part, ProjectData, ProjectRestoreRequest
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import RecoveryCopy, is_gone
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring import replacement
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan, plan_replacement
from pyswarm.manager.volume_data.operations.restorability import PathReports, room_for, why_inner_paths_cannot_stay
from pyswarm.manager.volume_data.operations.targets import candidate_nodes
from pyswarm.manager.volume_data.projects import data, foreign_backups, predecessor_backups
from pyswarm.manager.volume_data.recovery.moments import CopyChooser

_END_OF_TIME = datetime.max.replace(tzinfo=UTC)


class RestoreChoice(NamedTuple):
    """What a project's restore would do: the ``plan`` that the user sees, and in ``sources`` each volume with what
    it gets. That is a backup, or the volume in which an earlier restore has kept the data that it replaced.
    """

    plan: ProjectData
    sources: list[tuple[Volume, Backup | Volume]]


def choose(
    view: View,
    project: str,
    request: ProjectRestoreRequest,
    foreign: foreign_backups.ForeignBackups,
    withheld_ids: Container[str] = (),
) -> RestoreChoice:
    """Chooses what each volume of a project gets in a restore: a backup or, with ``request.replaced``, the data
    that an earlier restore has set aside. The plan lists the volumes that are left out, such as those without a
    backup, and those whose data the caller may not touch (``withheld_ids``). If a running backup has to end first,
    nothing is chosen, and the plan's ``waits_for`` names it. The backups are this swarm's own, or else all from
    ``foreign``.

    Raises NotFound if a backup that was asked for is unknown, damaged or out of reach, as the other volumes' data
    would not fit together without it. Raises FailedPrecondition if no volume is there to get such a backup.
    """
    volumes = data.volumes_of(view, project)
    if running := data.running_backup(view, volumes):
        return RestoreChoice(ProjectData(waits_for=running), [])
    backups = _readable_backups(view)
    has_own = any(_own_copies(volume, backups, request) for volume in volumes)
    match = foreign_backups.choose_store(view, project, request, foreign, has_own=has_own)
    store, usable = "", backups
    if match is not None:
        store, usable, backups = match.store, match.backups, {}
    _require_backups(view, request.backups, (backup for own in usable.values() for backup in own))

    def copies(volume: Volume) -> list[RecoveryCopy]:
        if match is None:
            return _own_copies(volume, backups, request)
        # With a time, a backup also counts if it is older than the volume's last restore.
        return _copies(volume, match.backups.get(volume.id, ()), replace(request, at=request.at or _END_OF_TIME))

    wanted = [backup for own in backups.values() for backup in own if backup.original_id in request.backups]
    used = [copy.backup for volume in volumes for copy in copies(volume)] if wanted else []
    predecessor_backups.require_volumes(view, project, (b for b in wanted if b not in used), volumes)

    chooser, parts, left_out = CopyChooser(view, copies, is_consistent=True), [], []
    sources: list[tuple[Volume, Backup | Volume]] = []
    if request.at is not None:
        left_out += predecessor_backups.without_successor(view, project, backups, request.at)
    for volume in volumes:
        name, copy = data.shown(view, volume), next(iter(chooser.copies(volume)), None)
        source: Backup | Volume | None = copy.backup if copy is not None else None
        note = predecessor_backups.note_for(view, project, volume, backups, copy.backup if copy else None)
        if request.replaced:
            source, note = replacement.replaced_data(view, volume, request.replaced), ""
        node = None if is_gone(view, volume.node_id) else view.nodes.find(volume.node_id)
        if volume.id in withheld_ids:
            left_out.append(Part(volume=name, reason=why_withheld(view, volume, project)))
        elif source is None:
            left_out.append(Part(volume=name, reason="; ".join(filter(None, (_why_none(request, store), note)))))
        elif refusal := why_inner_paths_cannot_stay(view, volume, node):
            left_out.append(Part(volume=name, reason=str(refusal.error())))
        elif data.is_shared(view, volume, project):
            backup_id = source.original_id if isinstance(source, Backup) else ""
            left_out.append(Part(volume=name, backup_id=backup_id, reason="other services keep data in it too"))
        else:
            sources.append((volume, source))
            if isinstance(source, Backup) and copy is not None:
                parts.append(Part(volume=name, backup_id=source.original_id, at=copy.at, note=note))
            else:
                parts.append(Part(volume=name))
    if match is not None:
        left_out += foreign_backups.left_out(view, project, match)
    return RestoreChoice(ProjectData(parts=tuple(parts), left_out=tuple(left_out), store=store), sources)


def _own_copies(
    volume: Volume, backups: predecessor_backups.BackupsByUid, request: ProjectRestoreRequest
) -> list[RecoveryCopy]:
    candidates = [*backups.get(volume.uid, ()), *predecessor_backups.inherited(volume, backups, request)]
    return _copies(volume, candidates, request)


def why_withheld(view: View, volume: Volume, project: str) -> str:
    """Returns why a user who is limited to stacks gets no backup or restore of one of the project's volumes."""
    if data.is_shared(view, volume, project) or is_path(volume.spec.name):
        return "services of other stacks keep data in it too"
    return "it lacks the stack's label, so ask an admin"


def latest_backups(view: View, volumes: Iterable[Volume]) -> dict[str, Backup]:
    """Returns the backup that each of the volumes would get in a restore without options, by volume ID. Volumes
    without such a backup are left out.
    """
    backups = _readable_backups(view)

    def copies(volume: Volume) -> list[RecoveryCopy]:
        return _copies(volume, backups.get(volume.uid, ()), ProjectRestoreRequest())

    chooser, chosen = CopyChooser(view, copies, is_consistent=True), {}
    for volume in volumes:
        if (found := chooser.copies(volume)) and found[0].backup is not None:
            chosen[volume.id] = found[0].backup
    return chosen


def _readable_backups(view: View) -> dict[str, list[Backup]]:
    """Returns one reachable copy of each backup that may be intact, by the ``uid`` of its volume."""
    readable = (backup for backup in records.listed(view) if records.is_reachable(view, backup.repository))
    return records.by_volume(records.distinct(view, (backup for backup in readable if backup.may_be_intact)))


def plan_replacements(
    view: View, sources: Iterable[tuple[Volume, Backup | StreamEnd | Volume]], reports: PathReports
) -> list[ReplacementPlan]:
    """Returns a plan for replacing each volume's data by its source. Volumes that must be on one node, and whose
    node is down or removed, all get the same new node.

    Raises the error of the first volume that cannot get its data, as the data of the other volumes would not fit
    together without it.
    """
    plans = []
    reserved_for: dict[str, int] = {}
    #: The space that the planned restores need, by node and mount point.
    reserved_bytes = Counter[tuple[str, str]]()
    for volume, source in sources:
        disk = volume.node_id, volume.mount_point
        reserved_for[volume.id] = reserved_bytes[disk]
        plans.append(plan_replacement(view, volume, source, reports, reserved_bytes=reserved_bytes[disk]))
        if volume.mount_point:
            reserved_bytes[disk] += room_for(source)
    moving = {plan.volume.id: plan for plan in plans if plan.node.id != plan.volume.node_id}
    for volume in [plan.volume for plan in moving.values()]:
        members = [moving[member.id] for member in group_of(view, volume).volumes if member.id in moving]
        if len({plan.node.id for plan in members}) > 1:
            moving.update((plan.volume.id, plan) for plan in _on_one_node(view, members, reports, reserved_for))
    return [moving.get(plan.volume.id, plan) for plan in plans]


def _on_one_node(
    view: View, plans: Sequence[ReplacementPlan], reports: PathReports, reserved_for: Mapping[str, int]
) -> list[ReplacementPlan]:
    """Returns the ``plans`` for replacing volumes' data, made again for the best node that can take all of these
    volumes. If no node can, raises the best node's error.
    """
    errors = []
    for node in candidate_nodes(view, plans[0].volume):
        try:
            return [
                plan_replacement(
                    view, volume, source, reports, reserved_bytes=reserved_for[volume.id], shared=node
                )
                for volume, source, *_ in plans
            ]
        except FailedPrecondition as exc:
            errors.append(exc)
    raise errors[0]


def _copies(volume: Volume, backups: Iterable[Backup], request: ProjectRestoreRequest) -> list[RecoveryCopy]:
    """Returns the volume's backups from which the requested restore of its project may choose, newest first.
    Backups of data that was replaced since count only if the request names them, or names a time.
    """
    if request.backups:
        backups = (backup for backup in backups if backup.original_id in request.backups)
    elif request.at is not None:
        backups = (backup for backup in backups if backup.is_good and backup.made_at <= request.at)
    else:
        backups = (b for b in backups if b.is_good and not volume.is_superseded(b.fresh_at, b.original_id))
    copies = (RecoveryCopy(min(b.fresh_at, request.at or b.fresh_at), b.repository.node_id, b) for b in backups)
    return sorted(copies, key=lambda copy: copy.at)[::-1]


def _require_backups(view: View, ids: Iterable[str], usable: Iterable[Backup]) -> None:
    """Raises NotFound, with the reason, if a backup in ``ids`` is not among the ``usable`` backups."""
    missing_ids = set(ids) - {backup.original_id for backup in usable}
    if not missing_ids:
        return
    missing = min(missing_ids)
    copies = records.by_original(records.listed(view)).get(missing, [])
    if not copies:
        why = "it was removed, or never completed"
    elif not any(copy.may_be_intact for copy in copies):
        why = "it is damaged"
    else:
        why = "the host that keeps it is down"
    raise NotFound(f"backup {excerpt(missing)} cannot be used, as {why}: 'restore --at' takes others")


def _why_none(request: ProjectRestoreRequest, store: str) -> str:
    if request.replaced:
        return "it has no replaced data of that time"
    if store:
        return f"the store {store} has no intact backup for it"
    return "it has no backup from then" if request.backups or request.at is not None else "it has no backup"
