"""Starts the backups of all data of a project: one operation for each set. Pure."""

from collections.abc import Sequence

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, Survey
from pyswarm.common.types.operation import OperationSpec
from pyswarm.common.types.project_data import ProjectBackupRequest, ProjectData
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.copies import is_lost
from pyswarm.manager.volume_data.backups import create, defaults, records, sets
from pyswarm.manager.volume_data.backups.protection import of_present_data
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.projects import data

_OBSTACLES = {
    Obstacle.BUSY: "it changes too fast for the default schedule's pause",
    Obstacle.TOO_LARGE: "it is too large for the default schedule",
    Obstacle.NO_ROOM: "there is no room for it",
}


def begin(tx: Transaction, project: str, volumes: Sequence[Volume], request: ProjectBackupRequest) -> ProjectData:
    """The answer has each volume with the backup that it had before."""
    view, is_for_deployment = tx.view, request.is_for_deployment
    backups = records.by_volume(records.existing(view, view.backups.values()))
    if is_for_deployment:
        volumes = [each for each in volumes if defaults.interval_s(view, each, backups.get(each.uid, ()))]
    if running := data.running_backup(view, volumes):
        return ProjectData(parts=tuple(data.with_newest_backup(view, v) for v in volumes), waits_for=running)
    reasons = {v.id: _obstacle(view, v, backups.get(v.uid, ()), is_for_deployment) for v in volumes}
    parts = [data.with_newest_backup(view, volume, reasons[volume.id]) for volume in volumes]
    ready = [volume for volume in volumes if not reasons[volume.id]]
    # A schedule that allows no pause cannot be part of a set.
    alone = [v for v in ready if is_for_deployment and not sets.can_join(view, v, backups.get(v.uid, ()))]
    about = OperationSpec(labels={STACK_LABEL: project}, is_for_deployment=is_for_deployment)
    operations = []
    for together in [*sets.divided(view, [v for v in ready if v not in alone]), *([each] for each in alone)]:
        members = [_member(view, each, backups.get(each.uid, ()), is_for_deployment) for each in together]
        max_pause_s = _scheduled_pause_s(members) if is_for_deployment else request.max_pause_s
        operations.append(create.begin_for_project(tx, members, max_pause_s, request.store, about).id)
    return ProjectData(
        parts=tuple(part for part in parts if not part.reason),
        left_out=tuple(part for part in parts if part.reason),
        operations=tuple(operations),
    )


def _obstacle(view: View, volume: Volume, backups: Sequence[Backup], is_for_deployment: bool) -> str:
    if is_lost(view, volume):
        return "it is missing on its host" if volume.is_missing else "its host is down"
    if read_by(view.nodes.find(volume.node_id).description) < features.PROJECT_BACKUPS:
        return "its host runs an earlier release of pyswarm"
    if (op := steps.running_on(view, volume.id)) is not None:
        return f"the {steps.title(op)} is in progress"
    is_default = is_for_deployment and defaults.applies(view, volume, backups)
    return _OBSTACLES.get(defaults.obstacle_of(volume), "") if is_default else ""


def _member(view: View, volume: Volume, backups: Sequence[Backup], is_for_deployment: bool) -> sets.Member:
    """A user's backup never expires, so no scheduled one can stand for it."""
    usable = (each for each in of_present_data(volume, backups) if records.is_reachable(view, each.repository))
    comparable = (each for each in usable if each.fingerprint and is_for_deployment)
    latest = max(comparable, key=lambda backup: backup.made_at, default=None)
    return sets.Member(volume, Survey(), defaults.applies(view, volume, backups), latest)


def _scheduled_pause_s(members: Sequence[sets.Member]) -> float:
    """The shortest of their schedules' limits. Snapshots have none: a short pause aligns several."""
    plain = [each for each in members if not has_snapshots(each.volume.settings)]
    limits_s = (sets.pause_limit_s(each.volume, is_default=each.is_default) for each in plain)
    return min(limits_s, default=defaults.SHORT_PAUSE_S)
